//! Why a server's certificates cannot be used.

use std::path::PathBuf;

use thiserror::Error;

use crate::web::certificates::Unreadable;

/// Why the files cannot be used.
#[derive(Debug, Error)]
pub(crate) enum CertificateError {
    #[error("{}: cannot be read: {source}", path.display())]
    Read {
        path: PathBuf,
        source: std::io::Error,
    },
    /// One of them is not what it should be.
    #[error("{}: {why}", path.display())]
    Parse { path: PathBuf, why: Unreadable },
    #[error("{} and {} cannot be used: {source}", cert.display(), key.display())]
    NoPair {
        cert: PathBuf,
        key: PathBuf,
        source: rustls::Error,
    },
}
