//! Issues the webhook's certificate, key and CA bundle, and parses them from a Secret.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use druid_api::names;
use druid_common::web::certificates::{self, Unreadable, certificates};
use druid_common::web::serve::tls;
use druid_operator_core::webhook::certificate::{Authority, CertificateSecret, Pair, Terms};
use druid_util::certificate::{NoCertificate, not_after};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use rustls::RootCertStore;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use thiserror::Error;
use tokio_rustls::TlsAcceptor;

/// The keys of the Secret.
const CERTIFICATE: &str = "tls.crt";
const KEY: &str = "tls.key";
const CA_BUNDLE: &str = "ca.crt";

/// Returns the Secret data for a new certificate, signed by a new CA whose key is discarded.
pub(super) fn issue(
    names: &BTreeSet<String>,
    before: &[Authority],
    now: Timestamp,
    terms: Terms,
) -> Result<BTreeMap<String, String>, rcgen::Error> {
    let mut authority = params(&BTreeSet::new(), now, terms)?;
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    // A unique subject lets clients distinguish this CA from the earlier CAs in the bundle.
    let name = format!("druid webhook authority of {now}");
    authority.distinguished_name.push(DnType::CommonName, name);
    let key = KeyPair::generate()?;
    let signed = authority.self_signed(&key)?;
    let issuer = Issuer::new(authority, key);

    let mut leaf = params(names, now, terms)?;
    leaf.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    leaf.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    leaf.use_authority_key_identifier_extension = true;
    leaf.distinguished_name
        .push(DnType::CommonName, "druid webhook");
    let key = KeyPair::generate()?;
    let leaf = leaf.signed_by(&key, &issuer)?;
    let trusted = format!("{}{}", signed.pem(), bundle(before));
    Ok(BTreeMap::from([
        (
            CERTIFICATE.to_owned(),
            format!("{}{}", leaf.pem(), signed.pem()),
        ),
        (KEY.to_owned(), key.serialize_pem()),
        (CA_BUNDLE.to_owned(), trusted),
    ]))
}

fn params(
    names: &BTreeSet<String>,
    now: Timestamp,
    terms: Terms,
) -> Result<CertificateParams, rcgen::Error> {
    let names: Vec<_> = names.iter().cloned().collect();
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name = rcgen::DistinguishedName::new();
    let (since, until) = terms.validity(now);
    let at = |time: Timestamp| {
        let seconds = u64::try_from(time.as_second()).unwrap_or(0);
        rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds)
    };
    (params.not_before, params.not_after) = (at(since), at(until));
    Ok(params)
}

/// Parses the Secret, and builds a TLS acceptor if it is usable. `names` are the required server names.
pub(super) fn read(
    secret: Option<&Secret>,
    names: &BTreeSet<String>,
    now: Timestamp,
) -> (CertificateSecret, Option<TlsAcceptor>) {
    let Some(secret) = secret else {
        return (CertificateSecret::Missing, None);
    };
    if !secret
        .annotations()
        .contains_key(names::WEBHOOK_CERTIFICATE)
    {
        return (CertificateSecret::Foreign, None);
    }
    match parse(secret, names, now) {
        Ok((pair, acceptor)) => (CertificateSecret::Pair(pair), Some(acceptor)),
        Err(error) => (CertificateSecret::Unusable(error.to_string()), None),
    }
}

#[derive(Debug, Error)]
enum InvalidSecret {
    #[error("the Secret has no key {0}")]
    MissingEntry(&'static str),
    #[error("{CERTIFICATE}: {0}")]
    Chain(#[source] Unreadable),
    #[error("{CERTIFICATE} must contain one certificate followed by its CA")]
    ChainLength,
    #[error("{CERTIFICATE}: {0}")]
    Certificate(#[from] NoCertificate),
    #[error("{CA_BUNDLE} does not contain the CA of {CERTIFICATE}")]
    CaNotInBundle,
    #[error("{KEY}: {0}")]
    PrivateKey(#[source] Unreadable),
    #[error(transparent)]
    Tls(#[from] rustls::Error),
}

fn parse(
    secret: &Secret,
    names: &BTreeSet<String>,
    now: Timestamp,
) -> Result<(Pair, TlsAcceptor), InvalidSecret> {
    let value = |key: &'static str| {
        let entry = secret.data.as_ref().and_then(|data| data.get(key));
        entry
            .map(|bytes| bytes.0.as_slice())
            .ok_or(InvalidSecret::MissingEntry(key))
    };

    let chain = certificates(value(CERTIFICATE)?).map_err(InvalidSecret::Chain)?;
    let [leaf, authority] = chain.as_slice() else {
        return Err(InvalidSecret::ChainLength);
    };
    let leaf = leaf.clone();
    let authority = authority.to_vec();
    let expires = not_after(&leaf)?;

    let bundle = authorities(value(CA_BUNDLE)?);
    if !bundle.iter().any(|it| it.der == authority) {
        return Err(InvalidSecret::CaNotInBundle);
    }

    let key = certificates::key(value(KEY)?).map_err(InvalidSecret::PrivateKey)?;
    let acceptor = tls::acceptor(chain, key)?;
    let pair = Pair {
        names: valid_names(&leaf, &authority, names, now),
        certificate: leaf.to_vec(),
        expires,
        authority,
        bundle,
    };
    Ok((pair, acceptor))
}

/// Returns the names for which a client that trusts the CA accepts the certificate.
fn valid_names(
    leaf: &CertificateDer<'_>,
    authority: &[u8],
    names: &BTreeSet<String>,
    now: Timestamp,
) -> BTreeSet<String> {
    let mut roots = RootCertStore::empty();
    // An invalid CA leaves the root store empty, so no name is valid.
    let _ = roots.add(CertificateDer::from(authority.to_vec()));
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build();
    let Ok(verifier) = verifier else {
        return BTreeSet::new();
    };
    let seconds = u64::try_from(now.as_second()).unwrap_or(0);
    let now = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
    let is_valid = |name: &&String| {
        let name = ServerName::try_from(name.as_str());
        name.is_ok_and(|it| {
            verifier
                .verify_server_cert(leaf, &[], &it, &[], now)
                .is_ok()
        })
    };
    names.iter().filter(is_valid).cloned().collect()
}

/// Parses a PEM bundle, skipping invalid entries.
pub(super) fn authorities(pem: &[u8]) -> Vec<Authority> {
    let all = CertificateDer::pem_slice_iter(pem).filter_map(|it| {
        let der = it.ok()?.to_vec();
        let expires = not_after(&der).ok()?;
        Some(Authority { expires, der })
    });
    all.collect()
}

/// Encodes CA certificates as a PEM bundle.
pub(super) fn bundle(authorities: &[Authority]) -> String {
    let texts = authorities.iter().map(|it| {
        let base64 = STANDARD.encode(&it.der);
        let lines: Vec<_> = base64
            .as_bytes()
            .chunks(64)
            .map(String::from_utf8_lossy)
            .collect();
        let body = lines.join("\n");
        format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n")
    });
    texts.collect()
}
