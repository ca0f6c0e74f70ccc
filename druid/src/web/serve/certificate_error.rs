//! Why a server's certificates cannot be used.

use std::path::PathBuf;

use thiserror::Error;

use crate::web::certificates::Unreadable;

/// Why the files cannot be used.
#[derive(Debug, Error)]
pub(crate) enum CertificateError {
    /// One of them cannot be read.
    #[error("{}: cannot be read: {source}", path.display())]
    Read {
        /// Which.
        path: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// One of them is not what it should be.
    #[error("{}: {why}", path.display())]
    Parse {
        /// Which.
        path: PathBuf,
        /// Why.
        why: Unreadable,
    },
    /// They are no pair.
    #[error("{} and {} cannot be used: {source}", cert.display(), key.display())]
    NoPair {
        /// The certificate.
        cert: PathBuf,
        /// The key.
        key: PathBuf,
        /// Why.
        source: rustls::Error,
    },
}
