//! The HTTP client for members, sidecars and the sidecar's Kubernetes API requests. Responses have a size limit, and
//! one timeout covers the entire exchange. Remote backup stores use reqwest instead, which their library requires.
//! reqwest shares the same hyper and is excluded from the rehearsal-only build.

mod tcp;
mod unix;

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use druid_util::lines::excerpt;
use druid_util::routes::ERROR_CODE_HEADER;
use http::{Request, StatusCode};
use http_body_util::Full;
use hyper::body::Bytes;
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::{Client, ResponseFuture};
use hyper_util::rt::TokioExecutor;
use rustls::RootCertStore;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use thiserror::Error;

use crate::body_budget;
use crate::web::certificates::{self, AlsoAccept, Unreadable, Unusable, certificates};
pub use tcp::tcp_connector;
pub use unix::UnixConnector;

/// The maximum response size in bytes. `/metrics` of a busy member is on the order of 100 KiB.
const MAX_BODY: usize = 16 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The client's TLS configuration, in PEM.
#[derive(Clone, Default)]
pub struct Trust {
    /// The CA bundle that verifies servers.
    pub ca: Vec<u8>,
    /// The client certificate and its key.
    pub pair: Option<(Vec<u8>, Vec<u8>)>,
}

/// Connects on first use and pools idle connections.
#[derive(Clone, Debug)]
pub struct HttpClient {
    pool: Pool,
}

#[derive(Clone, Debug)]
enum Pool {
    Tcp(Client<HttpsConnector<HttpConnector>, Full<Bytes>>),
    Unix(Client<HttpsConnector<UnixConnector>, Full<Bytes>>),
}

impl Pool {
    fn request(&self, request: Request<Full<Bytes>>) -> ResponseFuture {
        match self {
            Self::Tcp(client) => client.request(request),
            Self::Unix(client) => client.request(request),
        }
    }
}

/// A response with any status code.
#[derive(Clone, Debug)]
pub struct HttpResponse {
    pub status: StatusCode,
    pub content_type: Option<http::HeaderValue>,
    /// The value of [`ERROR_CODE_HEADER`].
    pub error_code: Option<String>,
    pub body: Bytes,
}

#[derive(Debug, Error)]
pub enum HttpError {
    #[error("cannot use {what} ({why})")]
    Pem { what: &'static str, why: Unreadable },
    #[error("{}: cannot be read: {source}", path.display())]
    Read {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("cannot use the client certificate: {0}")]
    Identity(#[from] Unusable),
    #[error("invalid TLS configuration: {0}")]
    Tls(#[from] rustls::Error),
    #[error("invalid TLS server name {name:?}: {why}")]
    Name { name: String, why: String },
    /// The URL is invalid.
    #[error("{0}")]
    Http(#[from] http::Error),
    #[error("{url}: no response within {deadline:?}")]
    Deadline { url: String, deadline: Duration },
    /// The server certificate is not trusted.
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
    pub fn of_file(path: &std::path::Path) -> Result<Self, HttpError> {
        let ca = crate::files::bounded::read_small(path).map_err(|source| HttpError::Read {
            path: path.to_owned(),
            source,
        })?;
        Ok(Self { ca, pair: None })
    }

    /// Returns whether at least one CA certificate is configured.
    pub fn is_any(&self) -> bool {
        certificates(&self.ca).is_ok()
    }

    fn config(&self, also: Option<AlsoAccept>) -> Result<rustls::ClientConfig, HttpError> {
        let pem = |what| move |why| HttpError::Pem { what, why };
        // An empty CA bundle is valid, because plain HTTP does not need one.
        let authorities = match certificates(&self.ca) {
            Err(Unreadable::NoCertificate) => Vec::new(),
            found => found.map_err(pem("the CA"))?,
        };
        let config = rustls::ClientConfig::builder_with_provider(certificates::provider())
            .with_safe_default_protocol_versions()?;
        let config = if authorities.is_empty() {
            config.with_root_certificates(RootCertStore::empty())
        } else {
            let mut verifier = certificates::trust(&authorities)?;
            if let Some(also) = also {
                verifier = also.extend(verifier);
            }
            config
                .dangerous()
                .with_custom_certificate_verifier(verifier)
        };
        let mut config = match &self.pair {
            None => config.with_no_client_auth(),
            Some((cert, key)) => {
                let chain = certificates(cert).map_err(pem("the client certificate"))?;
                let key = certificates::key(key).map_err(pem("the client key"))?;
                config.with_client_cert_resolver(certificates::identity(chain, key)?)
            }
        };
        if authorities.is_empty() {
            // Avoid allocating a TLS session cache that would never be used.
            config.resumption = Resumption::disabled();
        }
        Ok(config)
    }
}

impl HttpClient {
    /// Creates a client for `http`, and for `https` servers that `trust` covers.
    pub fn new(trust: &Trust) -> Result<Self, HttpError> {
        Self::with_tls(trust.config(None)?, None, 1)
    }

    /// Creates a client that accepts a certificate for either name, for servers that are reached by IP address.
    pub fn for_server(trust: &Trust, name: &str, alternative: &str) -> Result<Self, HttpError> {
        let also = AlsoAccept::Name(parse_server_name(alternative)?);
        Self::with_tls(trust.config(Some(also))?, Some(name), 1)
    }

    /// Creates a client that also accepts the first certificate of the PEM `chain`, regardless of its issuer and names.
    pub fn with_pinned(trust: &Trust, chain: &[u8]) -> Result<Self, HttpError> {
        let chain = certificates(chain).map_err(|why| HttpError::Pem {
            what: "the server certificate",
            why,
        })?;
        let also = chain.into_iter().next().map(AlsoAccept::Pinned);
        Self::with_tls(trust.config(also)?, None, 1)
    }

    /// Creates a client without TLS or connection pooling.
    pub fn plain() -> Result<Self, HttpError> {
        Self::with_tls(Trust::default().config(None)?, None, 0)
    }

    /// Keeps up to `max_idle` connections to each server.
    pub fn with_tls(
        tls: rustls::ClientConfig,
        server_name: Option<&str>,
        max_idle: usize,
    ) -> Result<Self, HttpError> {
        let mut builder = HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_or_http();
        if let Some(name) = server_name {
            let name = parse_server_name(name)?;
            builder = builder.with_server_name_resolver(FixedServerNameResolver::new(name));
        }
        let mut tcp = tcp_connector();
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let connector = builder.enable_http1().wrap_connector(tcp);
        let pool = Client::builder(TokioExecutor::new())
            .pool_idle_timeout(Duration::from_secs(20))
            .pool_max_idle_per_host(max_idle)
            .build(connector);
        Ok(Self {
            pool: Pool::Tcp(pool),
        })
    }

    /// Creates a client that sends every request to a unix socket, without connection pooling.
    pub fn for_socket(path: PathBuf, tls: Option<rustls::ClientConfig>) -> Result<Self, HttpError> {
        let tls = tls.map_or_else(|| Trust::default().config(None), Ok)?;
        let builder = HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_or_http();
        let connector = builder.enable_http1().wrap_connector(UnixConnector(path));
        let pool = Client::builder(TokioExecutor::new())
            .pool_max_idle_per_host(0)
            .build(connector);
        Ok(Self {
            pool: Pool::Unix(pool),
        })
    }

    pub async fn get(&self, url: &str, deadline: Duration) -> Result<HttpResponse, HttpError> {
        let request = Request::get(url).body(Full::default())?;
        self.send(request, deadline).await
    }

    pub async fn send(
        &self,
        request: Request<Full<Bytes>>,
        deadline: Duration,
    ) -> Result<HttpResponse, HttpError> {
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

    /// Sends a request and streams the response. The timeout covers only the response headers.
    pub async fn stream(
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

    async fn exchange(&self, request: Request<Full<Bytes>>) -> Result<HttpResponse, BoxError> {
        let (head, body) = self.pool.request(request).await?.into_parts();
        let code = head.headers.get(ERROR_CODE_HEADER);
        Ok(HttpResponse {
            status: head.status,
            content_type: head.headers.get(http::header::CONTENT_TYPE).cloned(),
            error_code: code.and_then(|it| it.to_str().ok()).map(str::to_owned),
            body: body_budget::collect(body, MAX_BODY).await?,
        })
    }
}

impl HttpResponse {
    /// Returns an excerpt of the body for error messages.
    pub fn text(&self) -> String {
        let text = String::from_utf8_lossy(&self.body);
        excerpt(text.trim(), 300)
    }
}

fn parse_server_name(name: &str) -> Result<ServerName<'static>, HttpError> {
    ServerName::try_from(name.to_owned()).map_err(|error| HttpError::Name {
        name: name.to_owned(),
        why: error.to_string(),
    })
}

/// Returns whether a certificate was rejected. `io::Error::source` skips the wrapped error, so this uses `get_ref`.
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

/// Returns the message of the root cause.
fn innermost(error: &(dyn std::error::Error + 'static)) -> String {
    let mut cause = error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    cause.to_string()
}
