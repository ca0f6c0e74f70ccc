//! Reads the expiry time of the certificates in a Secret.

use druid_util::certificate::{self, CertificateUsage};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

/// Returns when the certificates under one key of the Secret expire, or `None` if none can be parsed.
pub fn expiry(secret: &Secret, key: &str, usage: CertificateUsage) -> Option<Timestamp> {
    let pem = secret.data.as_ref()?.get(key)?;
    let each = CertificateDer::pem_slice_iter(&pem.0)
        .filter_map(|it| certificate::not_after(&it.ok()?).ok());
    certificate::expiry(usage, each)
}
