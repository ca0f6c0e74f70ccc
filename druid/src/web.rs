//! The HTTP [`client`], the HTTP server ([`serve`]) and their TLS certificates.

pub(crate) mod certificates;
mod client;
#[cfg(feature = "full")]
pub(crate) mod serve;

pub(crate) use client::{Answer, HttpClient, HttpError, Trust, UnixConnector};
