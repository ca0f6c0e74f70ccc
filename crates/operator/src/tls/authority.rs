//! Generates CAs and leaf certificates, with ECDSA P-256 keys.

use std::time::Duration;

use druid_operator_core::tls::bundle_digest;
use druid_operator_core::tls::managed::{BACKDATING, CA_VALIDITY, LEAF_VALIDITY};
use jiff::{SignedDuration, Timestamp};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose,
};

/// A certificate and its private key, in PEM format.
pub(crate) struct Pair {
    pub(super) certificate: Vec<u8>,
    pub(super) key: Vec<u8>,
}

impl Pair {
    pub(super) fn new_ca(now: Timestamp) -> Result<Self, rcgen::Error> {
        let key = KeyPair::generate()?;
        Ok(Self::of(&ca_params(&key, now)?.self_signed(&key)?, &key))
    }

    /// Issues a client certificate from this CA. With `names`, it is also a server certificate.
    pub(super) fn issue(
        &self,
        common_name: Option<&str>,
        names: &[String],
        now: Timestamp,
    ) -> Result<Self, rcgen::Error> {
        // The parser's error could quote the key.
        let ca_key = KeyPair::from_pem(&String::from_utf8_lossy(&self.key))
            .map_err(|_| rcgen::Error::CouldNotParseKeyPair)?;
        let issuer = Issuer::new(ca_params(&ca_key, now)?, ca_key);
        let mut leaf = params(common_name, names, now, LEAF_VALIDITY)?;
        leaf.use_authority_key_identifier_extension = true;
        leaf.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        leaf.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if !names.is_empty() {
            leaf.extended_key_usages
                .push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        let key = KeyPair::generate()?;
        Ok(Self::of(&leaf.signed_by(&key, &issuer)?, &key))
    }

    fn of(certificate: &rcgen::Certificate, key: &KeyPair) -> Self {
        Self {
            certificate: certificate.pem().into(),
            key: key.serialize_pem().into(),
        }
    }
}

/// The subject follows from the key, so it is unique in a bundle, and issuing needs no X.509 parser. Existing CAs
/// depend on this format.
fn ca_params(key: &KeyPair, now: Timestamp) -> Result<CertificateParams, rcgen::Error> {
    let subject = format!("etcd CA {}", bundle_digest(&[key.public_key_raw()]));
    let mut params = params(Some(&subject), &[], now, CA_VALIDITY)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    Ok(params)
}

fn params(
    common_name: Option<&str>,
    names: &[String],
    now: Timestamp,
    validity: SignedDuration,
) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name = DistinguishedName::new();
    match common_name {
        Some(name) => params.distinguished_name.push(DnType::CommonName, name),
        // Without alternative names, the subject must not be empty.
        None => params
            .distinguished_name
            .push(DnType::OrganizationName, "etcd clients"),
    }
    let now =
        rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(now.as_second().unsigned_abs());
    (params.not_before, params.not_after) = (
        now - BACKDATING.unsigned_abs(),
        now + validity.unsigned_abs(),
    );
    Ok(params)
}
