//! The Kubernetes API, as far as leases need it: read one, patch one, watch one. What a whole client library
//! holds in memory would be more than all the rest of the server.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use druid_core::sidecar::kubeconfig::{DataOrFile, Kubeconfig, KubeconfigError};
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt as _, Full};
use serde_json::Value;
use thiserror::Error;

use crate::files::stamp::Stamp;
use crate::web::{HttpClient, HttpError, Trust};

/// Where a pod finds its credentials.
const MOUNTED: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// The API server ends a watch after this time.
const WATCH_DURATION: Duration = Duration::from_mins(5);
/// The time allowed for a watch to start, and to end after [`WATCH_DURATION`].
const WATCH_MARGIN: Duration = Duration::from_secs(10);
/// No watch event is larger than the largest object that an API server stores.
const MAX_EVENT_BYTES: usize = 4 << 20;

/// Why a lease could not be read or written.
#[derive(Debug, Error)]
pub(crate) enum ApiError {
    #[error(transparent)]
    HttpClient(#[from] HttpError),
    /// A file of the credentials.
    #[error("{}: {source}", path.display())]
    Read {
        path: PathBuf,
        source: std::io::Error,
    },
    /// The kubeconfig.
    #[error("{}: {source}", path.display())]
    Kubeconfig {
        path: PathBuf,
        source: KubeconfigError,
    },
    /// The kubeconfig is no YAML.
    #[error("{}: not YAML: {why}", path.display())]
    Yaml { path: PathBuf, why: String },
    /// There is no such lease.
    #[error("there is no lease {namespace}/{name}; the operator has to create it")]
    NoLease { namespace: String, name: String },
    /// Another wrote it meanwhile.
    #[error("lease {0} was changed by another meanwhile")]
    Conflict(String),
    /// It answered something else.
    #[error("{method} of lease {name}: {status}: {text}")]
    Status {
        /// `GET` or `PATCH`.
        method: Method,
        name: String,
        status: StatusCode,
        text: String,
    },
    #[error("lease {name}: {source}")]
    Json {
        name: String,
        source: serde_json::Error,
    },
    /// The request cannot be made.
    #[error("{0}")]
    Http(#[from] http::Error),
}

impl ApiError {
    /// Whether the same request may go through a moment later.
    pub(crate) fn may_pass(&self) -> bool {
        match self {
            Self::HttpClient(_) | Self::Conflict(_) => true,
            Self::Status { status, .. } => {
                status.is_server_error() || *status == StatusCode::TOO_MANY_REQUESTS
            }
            Self::Read { .. }
            | Self::Kubeconfig { .. }
            | Self::Yaml { .. }
            | Self::NoLease { .. }
            | Self::Json { .. }
            | Self::Http(_) => false,
        }
    }
}

/// An API server, and as whom we come to it.
#[derive(Debug)]
pub(crate) struct ApiServer {
    access: Kubeconfig,
    namespace: String,
    connection: Mutex<Option<(HttpClient, Vec<Option<Stamp>>)>>,
}

impl ApiServer {
    /// `kubeconfig`: `KUBECONFIG`. Without it, what a pod is given; `None` if this is no pod.
    pub(crate) fn find(
        kubeconfig: Option<PathBuf>,
        namespace: String,
    ) -> Result<Option<Self>, ApiError> {
        let access = match kubeconfig {
            Some(path) => Some(read_kubeconfig(path)?),
            None => in_pod(),
        };
        Ok(access.map(|access| Self {
            access,
            namespace,
            connection: Mutex::new(None),
        }))
    }

    /// Reads a lease.
    pub(crate) async fn lease(&self, name: &str, deadline: Duration) -> Result<Value, ApiError> {
        self.send(Method::GET, name, Bytes::new(), deadline).await
    }

    /// Writes what differs.
    pub(crate) async fn patch(
        &self,
        name: &str,
        patch: &Value,
        deadline: Duration,
    ) -> Result<(), ApiError> {
        let body = patch.to_string().into();
        self.send(Method::PATCH, name, body, deadline).await?;
        Ok(())
    }

    /// Passes the lease to `changed` as it is now and after each change, until the watch ends.
    pub(crate) async fn watch(&self, name: &str, changed: impl Fn(&Value)) -> Result<(), ApiError> {
        let query = format!(
            "?watch=true&fieldSelector=metadata.name%3D{name}&timeoutSeconds={}",
            WATCH_DURATION.as_secs()
        );
        let request = self.request(&Method::GET, &query, Bytes::new())?;
        let answer = self.web()?.stream(request, WATCH_MARGIN).await?;
        if !answer.status().is_success() {
            return Err(ApiError::Status {
                method: Method::GET,
                name: name.to_owned(),
                status: answer.status(),
                text: "the watch was refused".to_owned(),
            });
        }
        let (mut body, mut pending) = (answer.into_body(), Vec::new());
        let end = tokio::time::Instant::now() + WATCH_DURATION + WATCH_MARGIN;
        while pending.len() < MAX_EVENT_BYTES
            && let Ok(Some(Ok(frame))) = tokio::time::timeout_at(end, body.frame()).await
        {
            pending.extend_from_slice(&frame.into_data().unwrap_or_default());
            while let Some(end) = pending.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = pending.drain(..=end).collect();
                let event: Value = serde_json::from_slice(&line).unwrap_or_default();
                match event["type"].as_str() {
                    Some("ADDED" | "MODIFIED") => changed(&event["object"]),
                    Some("DELETED") => changed(&Value::Null),
                    Some(_) | None => return Ok(()),
                }
            }
        }
        Ok(())
    }

    /// `suffix` follows the path of the namespace's leases.
    fn request(
        &self,
        method: &Method,
        suffix: &str,
        body: Bytes,
    ) -> Result<Request<Full<Bytes>>, ApiError> {
        let url = format!(
            "{}/apis/coordination.k8s.io/v1/namespaces/{}/leases{suffix}",
            self.access.server, self.namespace
        );
        let mut request = Request::builder().method(method).uri(url);
        if method == Method::PATCH {
            request = request.header(CONTENT_TYPE, "application/merge-patch+json");
        }
        // Read each time: it is renewed.
        if let Some(token) = &self.access.token {
            let token = bytes_of(token)?;
            let token = String::from_utf8_lossy(&token);
            request = request.header(AUTHORIZATION, format!("Bearer {}", token.trim()));
        }
        Ok(request.body(Full::new(body))?)
    }

    async fn send(
        &self,
        method: Method,
        name: &str,
        body: Bytes,
        deadline: Duration,
    ) -> Result<Value, ApiError> {
        let request = self.request(&method, &format!("/{name}"), body)?;
        let answer = self.web()?.send(request, deadline).await?;
        let name = name.to_owned();
        match answer.status {
            status if status.is_success() => serde_json::from_slice(&answer.body)
                .map_err(|source| ApiError::Json { name, source }),
            StatusCode::NOT_FOUND => Err(ApiError::NoLease {
                namespace: self.namespace.clone(),
                name,
            }),
            StatusCode::CONFLICT => Err(ApiError::Conflict(name)),
            status => Err(ApiError::Status {
                method,
                name,
                status,
                text: answer.text(),
            }),
        }
    }

    /// Made again when a file that it was made of changes.
    fn web(&self) -> Result<HttpClient, ApiError> {
        let mut connection = self
            .connection
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let stamps = stamps(&self.access);
        if let Some((http_client, made_of)) = connection.as_ref()
            && *made_of == stamps
        {
            return Ok(http_client.clone());
        }
        let ca = self.access.ca.as_ref().map(bytes_of).transpose()?;
        let pair = match &self.access.pair {
            Some((cert, key)) => Some((bytes_of(cert)?, bytes_of(key)?)),
            None => None,
        };
        let http_client = HttpClient::new(&Trust {
            ca: ca.unwrap_or_default(),
            pair,
        })?;
        *connection = Some((http_client.clone(), stamps));
        Ok(http_client)
    }
}

fn stamps(access: &Kubeconfig) -> Vec<Option<Stamp>> {
    let pair = access.pair.as_ref();
    let files = [
        access.ca.as_ref(),
        pair.map(|(cert, _)| cert),
        pair.map(|(_, key)| key),
    ];
    let stamp = |given: Option<&DataOrFile>| match given {
        Some(DataOrFile::File(path)) => Stamp::of(path),
        Some(DataOrFile::Inline(_)) | None => None,
    };
    files.map(stamp).into()
}

fn bytes_of(given: &DataOrFile) -> Result<Vec<u8>, ApiError> {
    match given {
        DataOrFile::Inline(bytes) => Ok(bytes.clone()),
        DataOrFile::File(path) => std::fs::read(path).map_err(|source| ApiError::Read {
            path: path.clone(),
            source,
        }),
    }
}

fn read_kubeconfig(path: PathBuf) -> Result<Kubeconfig, ApiError> {
    let text = match crate::text::read(&path) {
        Ok(text) => text,
        Err(source) => return Err(ApiError::Read { path, source }),
    };
    let file: Value = match crate::text::yaml(&text) {
        Ok(file) => file,
        Err(why) => return Err(ApiError::Yaml { path, why }),
    };
    let mut access = Kubeconfig::new(&file).map_err(|source| ApiError::Kubeconfig {
        path: path.clone(),
        source,
    })?;
    // Other files are named relative to it.
    let dir = path.parent().unwrap_or(Path::new("."));
    let resolve = |given: &mut DataOrFile| match given {
        DataOrFile::File(path) => *path = dir.join(&*path),
        DataOrFile::Inline(_) => {}
    };
    if let Some((cert, key)) = &mut access.pair {
        resolve(cert);
        resolve(key);
    }
    access
        .ca
        .iter_mut()
        .chain(&mut access.token)
        .for_each(resolve);
    Ok(access)
}

fn in_pod() -> Option<Kubeconfig> {
    let host = std::env::var("KUBERNETES_SERVICE_HOST").ok()?;
    let port = std::env::var("KUBERNETES_SERVICE_PORT").unwrap_or_else(|_| "443".to_owned());
    let host = if host.contains(':') {
        format!("[{host}]")
    } else {
        host
    };
    let mounted = Path::new(MOUNTED);
    Some(Kubeconfig {
        server: format!("https://{host}:{port}"),
        ca: Some(DataOrFile::File(mounted.join("ca.crt"))),
        pair: None,
        token: Some(DataOrFile::File(mounted.join("token"))),
    })
}
