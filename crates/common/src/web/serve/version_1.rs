//! Verifies client certificates of X.509 version 1, which etcd accepts and webpki does not parse.
//!
//! Such a certificate has no extensions, so Go checks only its validity period and its issuer's signature, and so does
//! this module. It trusts less than Go: the issuer must be in the CA bundle itself, and must have no name constraints.

use druid_util::certificate::Version1;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, RootCertStore};

use crate::web::certificates::provider;

pub(super) fn is_trusted(certificate: &Version1<'_>, roots: &RootCertStore, now: UnixTime) -> bool {
    let supported = provider().signature_verification_algorithms.all.iter();
    let algorithms: Vec<_> = supported
        .filter(|algorithm| *algorithm.signature_alg_id() == *certificate.algorithm)
        .copied()
        .collect();

    let mut issuers = roots
        .roots
        .iter()
        .filter(|root| *root.subject == *certificate.issuer && root.name_constraints.is_none());
    let is_signed = issuers.any(|issuer| {
        let key = webpki::spki_for_anchor(issuer);
        verifies(&key, &algorithms, certificate.signed, certificate.signature)
    });

    is_signed && certificate.validity.contains(&now.as_secs())
}

/// Checks that the client holds the key of its certificate, in TLS 1.2.
pub(super) fn verify_tls12_signature(
    message: &[u8],
    certificate: &Version1<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, rustls::Error> {
    let mut schemes = provider().signature_verification_algorithms.mapping.iter();
    let is_valid = schemes.any(|(scheme, algorithms)| {
        let key = certificate.public_key.into();
        *scheme == signed.scheme && verifies(&key, algorithms, message, signed.signature())
    });

    if is_valid {
        Ok(HandshakeSignatureValid::assertion())
    } else {
        Err(CertificateError::BadSignature.into())
    }
}

pub(super) fn verify_tls13_signature(
    message: &[u8],
    certificate: &Version1<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, rustls::Error> {
    let algorithms = provider().signature_verification_algorithms;
    let key = certificate.public_key.into();
    rustls::crypto::verify_tls13_signature_with_raw_key(message, &key, signed, &algorithms)
}

fn verifies(
    key: &SubjectPublicKeyInfoDer<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let Ok(key) = webpki::RawPublicKeyEntity::try_from(key) else {
        return false;
    };
    algorithms
        .iter()
        .any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
}
