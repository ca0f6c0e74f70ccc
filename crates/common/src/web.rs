//! The HTTP [`client`], the HTTP server ([`serve`]) and their TLS certificates.

pub mod certificates;
mod client;
#[cfg(feature = "full")]
pub mod serve;

pub use client::{HttpClient, HttpError, HttpResponse, Trust, UnixConnector, tcp_connector};
