//! The certificate that a client presents, and the checks whether druid can use a certificate at all.

use std::sync::Arc;

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use thiserror::Error;

use super::{is_authority, is_outside_validity_period, provider, trust};

/// The remedy for a server certificate with `CA:TRUE`, which Go accepts and webpki does not.
pub const SERVER_IS_CA: &str =
    "issue the server certificate with CA:FALSE, or add it to the CA bundle";

/// Why druid cannot use a well-formed certificate. Each message ends with its remedy.
#[derive(Clone, Debug, PartialEq, Error)]
pub enum Unusable {
    #[error(
        "the type or the size of the private key is not supported; use RSA with 2048 to 8192 bits, ECDSA with P-256, \
         P-384 or P-521, or Ed25519"
    )]
    UnsupportedKey,
    #[error("the private key does not match the certificate; use the key that it was issued for")]
    KeyMismatch,
    #[error("the certificate is not valid X.509 version 1 or 3; issue it again")]
    Encoding,
    #[error("the server certificate is a CA; {SERVER_IS_CA}")]
    ServerIsCa,
    #[error("{0}; issue the server certificate from a CA in the bundle, with the usage serverAuth")]
    Untrusted(rustls::Error),
}

/// Returns what a client presents. Unlike `with_client_auth_cert` of rustls, this accepts X.509 version 1, which OpenSSL
/// before 3.2 signs if it gets no extensions. Only the server has to judge the certificate.
pub fn identity(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<Arc<SingleCertAndKey>, Unusable> {
    let key = provider().key_provider.load_private_key(key);
    let key = key.map_err(|_| Unusable::UnsupportedKey)?;

    // webpki parses both versions only as a trust anchor. Nothing is trusted here.
    let own = chain.first().ok_or(Unusable::Encoding)?;
    let parsed = webpki::anchor_from_trusted_cert(own).map_err(|_| Unusable::Encoding)?;
    if key.public_key() != Some(webpki::spki_for_anchor(&parsed)) {
        return Err(Unusable::KeyMismatch);
    }

    Ok(Arc::new(CertifiedKey::new(chain, key).into()))
}

/// Checks that druid's clients can verify a server certificate. Its names and its validity period are left to the caller.
pub fn check_server(
    chain: &[CertificateDer<'static>],
    authorities: &[CertificateDer<'static>],
) -> Result<(), Unusable> {
    let (own, intermediates) = chain.split_first().ok_or(Unusable::Encoding)?;
    let verifier = trust(authorities).map_err(Unusable::Untrusted)?;

    let any_name = ServerName::from(std::net::Ipv4Addr::UNSPECIFIED);
    match verifier.verify_server_cert(own, intermediates, &any_name, &[], UnixTime::now()) {
        // The name is verified last.
        Ok(_)
        | Err(rustls::Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        )) => Ok(()),
        Err(error) if is_outside_validity_period(&error) => Ok(()),
        Err(error) if is_authority(&error) => Err(Unusable::ServerIsCa),
        Err(error) => Err(Unusable::Untrusted(error)),
    }
}
