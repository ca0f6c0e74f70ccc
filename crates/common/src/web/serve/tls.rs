//! Server certificates that rotate without a restart: reloaded when their files change, or received over a channel.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

use super::certificate_error::CertificateError;
use super::clients::Clients;
use crate::files::stamp::Stamp;
use crate::web::certificates::{self, certificates};

/// The minimum interval between checks for changed files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

/// The source of the server certificate and key.
pub enum Certificates {
    Files(Box<Files>),
    /// Supplied and rotated by another task.
    Given(watch::Receiver<TlsAcceptor>),
}

#[derive(Clone)]
pub(super) struct Acceptor {
    pub(super) tls: TlsAcceptor,
    /// Set if client authentication is enabled.
    pub(super) clients: Option<Clients>,
}

impl Certificates {
    pub fn read(cert: &Path, key: &Path) -> Result<Self, CertificateError> {
        Self::read_with(cert, key, None)
    }

    /// Reads the certificate, the key and an optional client CA bundle, which enables client authentication.
    pub fn read_with(
        cert: &Path,
        key: &Path,
        clients: Option<&Path>,
    ) -> Result<Self, CertificateError> {
        let paths = Paths {
            cert: cert.to_owned(),
            key: key.to_owned(),
            clients: clients.map(Path::to_owned),
        };
        Files::read(paths).map(|it| Self::Files(Box::new(it)))
    }

    /// Returns the acceptor for the next connection.
    pub(super) fn acceptor(&self) -> Acceptor {
        match self {
            Self::Files(files) => files.acceptor(),
            Self::Given(given) => Acceptor {
                tls: given.borrow().clone(),
                clients: None,
            },
        }
    }
}

pub struct Files {
    paths: Paths,
    state: Mutex<State>,
}

struct Paths {
    cert: PathBuf,
    key: PathBuf,
    clients: Option<PathBuf>,
}

struct State {
    acceptor: Acceptor,
    stamp: Stamps,
    checked_at: Instant,
}

/// The stamps of the certificate, key and client CA files.
type Stamps = [Option<Stamp>; 3];

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Files(files) => f.debug_tuple("Files").field(&files.paths.cert).finish(),
            Self::Given(_) => f.write_str("Given"),
        }
    }
}

impl Files {
    fn read(paths: Paths) -> Result<Self, CertificateError> {
        let stamp = paths.stamps();
        let state = State {
            acceptor: paths.load()?,
            stamp,
            checked_at: Instant::now(),
        };
        let state = Mutex::new(state);
        Ok(Self { paths, state })
    }

    /// Returns the current acceptor. If the files have become invalid, the previous certificate stays in use.
    fn acceptor(&self) -> Acceptor {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if state.checked_at.elapsed() >= RELOAD_INTERVAL {
            state.checked_at = Instant::now();
            self.refresh(&mut state);
        }
        state.acceptor.clone()
    }

    fn refresh(&self, state: &mut State) {
        let stamp = self.paths.stamps();
        if stamp == state.stamp {
            return;
        }
        match self.paths.load() {
            Ok(acceptor) => {
                tracing::info!(cert = %self.paths.cert.display(), "server certificate reloaded");
                state.acceptor = acceptor;
                state.stamp = stamp;
            }
            // The files may be only partly updated. Keeping the old stamps makes the next check retry.
            Err(error) => {
                tracing::warn!(%error, "server certificate reload failed; keeping the previous one");
            }
        }
    }
}

impl Paths {
    fn stamps(&self) -> Stamps {
        let of = |path: &PathBuf| Stamp::of(path);
        [
            of(&self.cert),
            of(&self.key),
            self.clients.as_ref().and_then(of),
        ]
    }

    fn load(&self) -> Result<Acceptor, CertificateError> {
        let read = |path: &Path| {
            crate::files::bounded::read_small(path).map_err(|source| CertificateError::Read {
                path: path.to_owned(),
                source,
            })
        };
        let parse = |path: &Path, why| CertificateError::Parse {
            path: path.to_owned(),
            why,
        };
        let (cert, key) = (&self.cert, &self.key);
        let chain = certificates(&read(cert)?).map_err(|why| parse(cert, why))?;
        let private = certificates::key(&read(key)?).map_err(|why| parse(key, why))?;
        let clients = self.clients.as_deref();
        let clients = clients.map(|path| Clients::of(path, &read(path)?));
        let clients = clients.transpose()?;
        let tls = build_acceptor(chain, private, clients.as_ref()).map_err(|source| {
            CertificateError::NoPair {
                cert: cert.clone(),
                key: key.clone(),
                source,
            }
        })?;
        Ok(Acceptor { tls, clients })
    }
}

/// Builds an acceptor from a certificate chain and the matching key.
pub fn acceptor(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<TlsAcceptor, rustls::Error> {
    build_acceptor(chain, key, None)
}

/// Builds an acceptor that requests client certificates if `clients` is set.
fn build_acceptor(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    clients: Option<&Clients>,
) -> Result<TlsAcceptor, rustls::Error> {
    let config = ServerConfig::builder_with_provider(certificates::provider())
        .with_safe_default_protocol_versions()?;
    let config = match clients {
        Some(clients) => config.with_client_cert_verifier(clients.asked()),
        None => config.with_no_client_auth(),
    };
    let mut config = config.with_single_cert(chain, key)?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(TlsAcceptor::from(Arc::new(config)))
}
