//! Errors from loading a server's certificate files.

use std::path::PathBuf;

use thiserror::Error;

use crate::web::certificates::Unreadable;

#[derive(Debug, Error)]
pub enum CertificateError {
    #[error("{}: cannot be read: {source}", path.display())]
    Read {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("{}: {why}", path.display())]
    Parse { path: PathBuf, why: Unreadable },
    #[error("cannot use certificate {} with key {}: {source}", cert.display(), key.display())]
    NoPair {
        cert: PathBuf,
        key: PathBuf,
        source: rustls::Error,
    },
}
