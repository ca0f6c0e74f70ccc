//! HTTP: [`client`] asks, [`serve`] answers, both with the certificates that files have now.

pub(crate) mod certificates;
mod client;
#[cfg(feature = "full")]
pub(crate) mod serve;

pub(crate) use client::{Answer, HttpClient, HttpError, Trust};
