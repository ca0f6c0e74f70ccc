//! The server's certificate: read again when its files change, which are renewed while we run, or as
//! somebody else gives it.

use std::fmt;
use std::fs;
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

/// How often the files are looked at, at most.
const EVERY: Duration = Duration::from_secs(2);

/// A certificate and its key, in use.
pub(crate) enum Certificates {
    /// From files.
    Files(Box<Files>),
    /// From somebody who has another one now and then.
    Given(watch::Receiver<TlsAcceptor>),
}

/// How a connection is accepted.
#[derive(Clone)]
pub(super) struct Acceptor {
    pub(super) tls: TlsAcceptor,
    /// Who is known, if clients are asked who they are.
    pub(super) clients: Option<Clients>,
}

impl Certificates {
    /// Reads both files.
    pub(crate) fn read(cert: &Path, key: &Path) -> Result<Self, CertificateError> {
        Self::read_with(cert, key, None)
    }

    /// The same, and the authorities of the clients that are known. Without them nobody is asked.
    pub(crate) fn read_with(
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

    /// For the next connection.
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

/// Those on disk.
pub(crate) struct Files {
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

/// Of all files.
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

    /// Files that have become unusable leave the old ones in use.
    fn acceptor(&self) -> Acceptor {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if state.checked_at.elapsed() >= EVERY {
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
                tracing::info!(cert = %self.paths.cert.display(), "the server certificate was read again");
                state.acceptor = acceptor;
                state.stamp = stamp;
            }
            // Perhaps only one file is new yet: all are looked at again.
            Err(error) => tracing::warn!(%error, "the server certificate changed and is not used"),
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
            fs::read(path).map_err(|source| CertificateError::Read {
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
        let tls = asking(chain, private, clients.as_ref()).map_err(|source| {
            CertificateError::NoPair {
                cert: cert.clone(),
                key: key.clone(),
                source,
            }
        })?;
        Ok(Acceptor { tls, clients })
    }
}

/// Serves with a certificate, and those that lead from it to an authority. The key has to be its own.
pub(crate) fn acceptor(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<TlsAcceptor, rustls::Error> {
    asking(chain, key, None)
}

/// The same, and asks clients who they are.
fn asking(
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
