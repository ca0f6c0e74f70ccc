//! A minimal Kubernetes client that gets, patches and watches one Lease, and reads one pod and one `StatefulSet`. A full
//! client library would use more memory than the rest of the sidecar.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use druid_common::files::stamp::Stamp;
use druid_common::web::{HttpClient, HttpError, Trust};
use druid_sidecar_core::hibernation::Lookup;
use druid_sidecar_core::kubeconfig::{DataOrFile, Kubeconfig, KubeconfigError};
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt as _, Full};
use serde_json::Value;
use thiserror::Error;

const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// The API server ends a watch after this time.
const WATCH_DURATION: Duration = Duration::from_mins(5);
/// The time allowed for a watch to start, and to end after [`WATCH_DURATION`].
const WATCH_MARGIN: Duration = Duration::from_secs(10);
/// No watch event is larger than the largest object that an API server stores.
const MAX_EVENT_BYTES: usize = 4 << 20;

/// A failure to read or write a Lease.
#[derive(Debug, Error)]
pub enum ApiError {
    #[error(transparent)]
    HttpClient(#[from] HttpError),
    /// A credentials file cannot be read.
    #[error("{}: {source}", path.display())]
    Read {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("{}: {source}", path.display())]
    Kubeconfig {
        path: PathBuf,
        source: KubeconfigError,
    },
    #[error("{}: invalid YAML: {why}", path.display())]
    Yaml {
        path: PathBuf,
        why: druid_common::text::YamlError,
    },
    #[error("Lease {namespace}/{name} does not exist; the operator must create it")]
    NoLease { namespace: String, name: String },
    #[error("Lease {0} was modified concurrently")]
    Conflict(String),
    #[error("{method} of Lease {name} failed: {status}: {text}")]
    Status {
        /// `GET` or `PATCH`.
        method: Method,
        name: String,
        status: StatusCode,
        text: String,
    },
    #[error("invalid JSON in Lease {name}: {source}")]
    Json {
        name: String,
        source: serde_json::Error,
    },
    /// The request cannot be built.
    #[error("{0}")]
    Http(#[from] http::Error),
}

impl ApiError {
    /// Returns whether a retry may succeed.
    pub fn is_transient(&self) -> bool {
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

/// The address of an API server and the credentials for it.
#[derive(Debug)]
pub(crate) struct ApiServer {
    access: Kubeconfig,
    namespace: String,
    connection: Mutex<Option<(HttpClient, Vec<Option<Stamp>>)>>,
    /// Why the last request got no response, if it did not.
    outage: Mutex<Option<String>>,
}

impl ApiServer {
    /// Uses `kubeconfig` if it is set, otherwise the pod's service account. Returns `None` if there is neither.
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
            outage: Mutex::new(None),
        }))
    }

    /// Uses the pod's service account and namespace, for a container without the sidecar's environment variables.
    pub(crate) fn from_service_account() -> Option<Self> {
        let namespace = std::fs::read_to_string(Path::new(SERVICE_ACCOUNT_DIR).join("namespace"));
        Self::find(None, namespace.ok()?.trim().to_owned()).ok()?
    }

    /// Returns why the API server is unreachable. No Lease can report that.
    pub(crate) fn outage(&self) -> Option<String> {
        let outage = self.outage.lock();
        outage.unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) async fn lease(&self, name: &str, deadline: Duration) -> Result<Value, ApiError> {
        self.send(Method::GET, name, Bytes::new(), deadline).await
    }

    pub(crate) async fn pod(&self, name: &str, deadline: Duration) -> Lookup {
        self.look_up("api/v1", "pods", name, deadline).await
    }

    pub(crate) async fn stateful_set(&self, name: &str, deadline: Duration) -> Lookup {
        self.look_up("apis/apps/v1", "statefulsets", name, deadline)
            .await
    }

    /// Like [`Self::lease`], for a caller that needs no error message.
    pub(crate) async fn look_up_lease(&self, name: &str, deadline: Duration) -> Lookup {
        self.look_up("apis/coordination.k8s.io/v1", "leases", name, deadline)
            .await
    }

    async fn look_up(&self, group: &str, resource: &str, name: &str, deadline: Duration) -> Lookup {
        let (server, namespace) = (&self.access.server, &self.namespace);
        let url = format!("{server}/{group}/namespaces/{namespace}/{resource}/{name}");
        let request = self.request_to(&Method::GET, url, Bytes::new());
        let (Ok(request), Ok(http_client)) = (request, self.http_client()) else {
            return Lookup::Unknown;
        };
        let Ok(answer) = http_client.send(request, deadline).await else {
            return Lookup::Unknown;
        };

        match answer.status {
            StatusCode::OK => {
                serde_json::from_slice(&answer.body).map_or(Lookup::Unknown, Lookup::Found)
            }
            StatusCode::NOT_FOUND => Lookup::Missing,
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Lookup::Denied,
            _ => Lookup::Unknown,
        }
    }

    /// Applies a merge patch to a Lease.
    pub(crate) async fn patch(
        &self,
        name: &str,
        patch: &Value,
        deadline: Duration,
    ) -> Result<(), ApiError> {
        self.patched(name, patch, deadline).await.map(drop)
    }

    /// Applies a merge patch to a Lease, and returns the result.
    pub(crate) async fn patched(
        &self,
        name: &str,
        patch: &Value,
        deadline: Duration,
    ) -> Result<Value, ApiError> {
        let body = patch.to_string().into();
        self.send(Method::PATCH, name, body, deadline).await
    }

    /// Passes the lease to `changed` as it is now and after each change, until the watch ends.
    pub(crate) async fn watch(&self, name: &str, changed: impl Fn(&Value)) -> Result<(), ApiError> {
        let query = format!(
            "?watch=true&fieldSelector=metadata.name%3D{name}&timeoutSeconds={}",
            WATCH_DURATION.as_secs()
        );
        let request = self.request(&Method::GET, &query, Bytes::new())?;
        let answer = self.http_client()?.stream(request, WATCH_MARGIN).await?;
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
        self.request_to(method, url, body)
    }

    fn request_to(
        &self,
        method: &Method,
        url: String,
        body: Bytes,
    ) -> Result<Request<Full<Bytes>>, ApiError> {
        let mut request = Request::builder().method(method).uri(url);
        if method == Method::PATCH {
            request = request.header(CONTENT_TYPE, "application/merge-patch+json");
        }
        // The token is rotated, so it is read for every request.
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
        let answer = self.http_client()?.send(request, deadline).await;
        *self.outage.lock().unwrap_or_else(PoisonError::into_inner) =
            answer.as_ref().err().map(ToString::to_string);

        let answer = answer?;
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

    /// Returns the cached HTTP client, and rebuilds it if a certificate file has changed.
    fn http_client(&self) -> Result<HttpClient, ApiError> {
        let mut connection = self
            .connection
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let stamps = stamps(&self.access);
        if let Some((http_client, cached_stamps)) = connection.as_ref()
            && *cached_stamps == stamps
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
        DataOrFile::File(path) => {
            druid_common::files::bounded::read_small(path).map_err(|source| ApiError::Read {
                path: path.clone(),
                source,
            })
        }
    }
}

fn read_kubeconfig(path: PathBuf) -> Result<Kubeconfig, ApiError> {
    let text = match druid_common::text::read(&path) {
        Ok(text) => text,
        Err(source) => return Err(ApiError::Read { path, source }),
    };
    let file: Value = match druid_common::text::yaml(&text) {
        Ok(file) => file,
        Err(why) => return Err(ApiError::Yaml { path, why }),
    };
    let mut access = Kubeconfig::new(&file).map_err(|source| ApiError::Kubeconfig {
        path: path.clone(),
        source,
    })?;
    // Paths in a kubeconfig are relative to that file.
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

/// Returns whether kubelet has started this process.
pub(crate) fn runs_in_pod() -> bool {
    in_pod().is_some()
}

fn in_pod() -> Option<Kubeconfig> {
    let host = std::env::var("KUBERNETES_SERVICE_HOST").ok()?;
    let port = std::env::var("KUBERNETES_SERVICE_PORT").unwrap_or_else(|_| "443".to_owned());
    let host = if host.contains(':') {
        format!("[{host}]")
    } else {
        host
    };
    let mounted = Path::new(SERVICE_ACCOUNT_DIR);
    Some(Kubeconfig {
        server: format!("https://{host}:{port}"),
        ca: Some(DataOrFile::File(mounted.join("ca.crt"))),
        pair: None,
        token: Some(DataOrFile::File(mounted.join("token"))),
    })
}
