//! The HTTP client for members, sidecars and a sidecar's API server: one request, one answer of a limited size, one
//! deadline for all of it. Remote stores go through reqwest, which their library takes; it is on the same hyper, and
//! a rehearsal is built without it.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use druid_core::lines::excerpt;
use http::{Request, StatusCode};
use http_body_util::Full;
use hyper::body::Bytes;
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client as Pool;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use rustls::RootCertStore;
use rustls::client::Resumption;
use rustls::pki_types::{InvalidDnsNameError, ServerName};
use thiserror::Error;

use crate::body_budget;
use crate::web::certificates::{self, Unreadable, certificates};

/// The largest answer that is read, bytes; `/metrics` of a busy member has some 100 KiB.
const MAX_BODY: usize = 16 << 20;
/// For one address to take a connection.
const CONNECT: Duration = Duration::from_secs(10);
/// How long a connection is silent before the other side is asked whether it lives, and how long
/// between two such questions. An answer may take a quarter of an hour; a dead machine should not.
const SILENT: Duration = Duration::from_secs(15);
/// How many of them may stay without an answer.
const UNANSWERED: u32 = 4;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Whom to trust, and as whom to come. PEM.
#[derive(Clone, Default)]
pub(crate) struct Trust {
    /// The certificates of the servers' CA.
    pub(crate) ca: Vec<u8>,
    /// Our certificate and its key.
    pub(crate) pair: Option<(Vec<u8>, Vec<u8>)>,
}

/// Connects when first used; keeps connections for a while.
#[derive(Clone, Debug)]
pub(crate) struct HttpClient {
    pool: Pool<HttpsConnector<HttpConnector>, Full<Bytes>>,
}

/// An answer, whatever its status.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    /// Its `Content-Type`.
    pub(crate) content_type: Option<http::HeaderValue>,
    pub(crate) body: Bytes,
}

/// Why there is no answer.
#[derive(Debug, Error)]
pub(crate) enum HttpError {
    /// A certificate or key cannot be used.
    #[error("{what} cannot be used ({why})")]
    Pem { what: &'static str, why: Unreadable },
    /// A file cannot be read.
    #[error("{}: cannot be read: {source}", path.display())]
    Read {
        path: PathBuf,
        source: std::io::Error,
    },
    /// TLS has no provider, or certificate and key are no pair.
    #[error("TLS cannot be set up: {0}")]
    Tls(#[from] rustls::Error),
    /// No certificate can be for it.
    #[error("{name:?} is no name of a server: {why}")]
    Name { name: String, why: String },
    /// The address cannot be one.
    #[error("{0}")]
    Http(#[from] http::Error),
    /// Nothing came back in time.
    #[error("{url}: no answer within {deadline:?}")]
    Deadline {
        url: String,
        /// How long it was waited for.
        deadline: Duration,
    },
    /// Its certificate is not trusted.
    #[error("{url}: {}", innermost(cause.as_ref()))]
    Untrusted { url: String, cause: BoxError },
    #[error("{url}: {}", innermost(cause.as_ref()))]
    Failed { url: String, cause: BoxError },
}

impl fmt::Debug for Trust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Trust")
    }
}

impl Trust {
    /// Trusts the certificates of a file.
    pub(crate) fn of_file(path: &std::path::Path) -> Result<Self, HttpError> {
        let ca = std::fs::read(path).map_err(|source| HttpError::Read {
            path: path.to_owned(),
            source,
        })?;
        Ok(Self { ca, pair: None })
    }

    /// Whether there is anybody to trust.
    pub(crate) fn is_any(&self) -> bool {
        certificates(&self.ca).is_ok()
    }

    fn config(&self) -> Result<rustls::ClientConfig, HttpError> {
        let pem = |what| move |why| HttpError::Pem { what, why };
        // Nobody to trust is no mistake: plain HTTP needs none.
        let authorities = match certificates(&self.ca) {
            Err(Unreadable::NoCertificate) => Vec::new(),
            found => found.map_err(pem("the CA"))?,
        };
        let config = rustls::ClientConfig::builder_with_provider(certificates::provider())
            .with_safe_default_protocol_versions()?;
        let config = if authorities.is_empty() {
            config.with_root_certificates(RootCertStore::empty())
        } else {
            config
                .dangerous()
                .with_custom_certificate_verifier(certificates::trust(&authorities)?)
        };
        let mut config = match &self.pair {
            None => config.with_no_client_auth(),
            Some((cert, key)) => {
                let chain = certificates(cert).map_err(pem("the client certificate"))?;
                let key = certificates::key(key).map_err(pem("the client key"))?;
                config.with_client_auth_cert(chain, key)?
            }
        };
        if authorities.is_empty() {
            // It would keep room for sessions that there cannot be.
            config.resumption = Resumption::disabled();
        }
        Ok(config)
    }
}

impl HttpClient {
    /// For `http`, and for `https` servers that `trust` covers.
    pub(crate) fn new(trust: &Trust) -> Result<Self, HttpError> {
        Self::with_tls(trust.config()?, None, 1)
    }

    /// For servers that are asked by address: their certificate is for `name`.
    pub(crate) fn for_server(trust: &Trust, name: &str) -> Result<Self, HttpError> {
        Self::with_tls(trust.config()?, Some(name), 1)
    }

    /// For `http` alone, and without keeping a connection.
    pub(crate) fn plain() -> Result<Self, HttpError> {
        Self::with_tls(Trust::default().config()?, None, 0)
    }

    /// Keeps up to `max_idle` connections to each server.
    pub(crate) fn with_tls(
        tls: rustls::ClientConfig,
        server_name: Option<&str>,
        max_idle: usize,
    ) -> Result<Self, HttpError> {
        let mut builder = HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_or_http();
        if let Some(name) = server_name {
            let invalid = |error: InvalidDnsNameError| HttpError::Name {
                name: name.to_owned(),
                why: error.to_string(),
            };
            let name = ServerName::try_from(name.to_owned()).map_err(invalid)?;
            builder = builder.with_server_name_resolver(FixedServerNameResolver::new(name));
        }
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT));
        tcp.set_keepalive(Some(SILENT));
        tcp.set_keepalive_interval(Some(SILENT));
        tcp.set_keepalive_retries(Some(UNANSWERED));
        let connector = builder.enable_http1().wrap_connector(tcp);
        let pool = Pool::builder(TokioExecutor::new())
            .pool_idle_timeout(Duration::from_secs(20))
            .pool_max_idle_per_host(max_idle)
            .build(connector);
        Ok(Self { pool })
    }

    /// `GET`.
    pub(crate) async fn get(&self, url: &str, deadline: Duration) -> Result<Answer, HttpError> {
        let request = Request::get(url).body(Full::default())?;
        self.send(request, deadline).await
    }

    /// Sends a request.
    pub(crate) async fn send(
        &self,
        request: Request<Full<Bytes>>,
        deadline: Duration,
    ) -> Result<Answer, HttpError> {
        let url = request.uri().to_string();
        match tokio::time::timeout(deadline, self.exchange(request)).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(cause)) if is_untrusted(cause.as_ref()) => {
                Err(HttpError::Untrusted { url, cause })
            }
            Ok(Err(cause)) => Err(HttpError::Failed { url, cause }),
            Err(_) => Err(HttpError::Deadline { url, deadline }),
        }
    }

    /// Sends a request whose answer is a stream. The deadline covers only the head of the answer.
    #[cfg(feature = "full")]
    pub(crate) async fn stream(
        &self,
        request: Request<Full<Bytes>>,
        deadline: Duration,
    ) -> Result<http::Response<hyper::body::Incoming>, HttpError> {
        let url = request.uri().to_string();
        match tokio::time::timeout(deadline, self.pool.request(request)).await {
            Ok(answer) => answer.map_err(|cause| HttpError::Failed {
                url,
                cause: cause.into(),
            }),
            Err(_) => Err(HttpError::Deadline { url, deadline }),
        }
    }

    async fn exchange(&self, request: Request<Full<Bytes>>) -> Result<Answer, BoxError> {
        let (head, body) = self.pool.request(request).await?.into_parts();
        Ok(Answer {
            status: head.status,
            content_type: head.headers.get(http::header::CONTENT_TYPE).cloned(),
            body: body_budget::collect(body, MAX_BODY).await?,
        })
    }
}

impl Answer {
    /// Its text, cut, for a message.
    pub(crate) fn text(&self) -> String {
        let text = String::from_utf8_lossy(&self.body);
        excerpt(text.trim(), 300)
    }
}

/// Whether a certificate was refused. That is told below errors of the system, which hide it as their source.
fn is_untrusted(error: &(dyn std::error::Error + 'static)) -> bool {
    if let Some(rustls::Error::InvalidCertificate(_)) = error.downcast_ref() {
        return true;
    }
    let system = error.downcast_ref::<std::io::Error>();
    match system.and_then(std::io::Error::get_ref) {
        Some(inner) => is_untrusted(inner),
        None => error.source().is_some_and(is_untrusted),
    }
}

/// The cause below all others: what the system said.
fn innermost(error: &(dyn std::error::Error + 'static)) -> String {
    let mut cause = error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    cause.to_string()
}
