//! The versions and cipher suites of TLS, and generated certificates.

use super::{Failures, choice};
use crate::settings::Origin;
use crate::settings::loaded::{Failure, Loaded};

const MIN_VERSION: &str = "tls-min-version";
const MAX_VERSION: &str = "tls-max-version";
const VERSIONS: [&str; 3] = ["TLS1.2", "TLS1.3", ""];

/// The names in Go's package `crypto/tls`.
const CIPHER_SUITES: [&str; 27] = [
    "TLS_AES_128_GCM_SHA256",
    "TLS_AES_256_GCM_SHA384",
    "TLS_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_RSA_WITH_RC4_128_SHA",
];

pub(super) fn check<'a>(loaded: &Loaded<'a>) -> Failures<'a> {
    let checks = [
        choice(loaded, MIN_VERSION, &VERSIONS),
        choice(loaded, MAX_VERSION, &VERSIONS),
        version_range(loaded),
        cipher_suites(loaded),
        certificate_validity(loaded),
    ];
    checks.into_iter().flatten().collect()
}

fn only_allows_tls_1_3(loaded: &Loaded<'_>) -> bool {
    loaded.text(MIN_VERSION) == Some("TLS1.3")
}

fn version_range<'a>(loaded: &Loaded<'a>) -> Option<Failure<'a>> {
    let is_empty = only_allows_tls_1_3(loaded) && loaded.text(MAX_VERSION) == Some("TLS1.2");
    let entry = loaded.get(MAX_VERSION).filter(|_| is_empty)?;
    Some(entry.invalid("at least the minimum version"))
}

fn cipher_suites<'a>(loaded: &Loaded<'a>) -> Option<Failure<'a>> {
    let entry = loaded.get("cipher-suites")?;
    let suites = entry.value.items()?;

    if suites.iter().any(|suite| !CIPHER_SUITES.contains(suite)) {
        return Some(entry.invalid("Go's names of cipher suites, without spaces"));
    }
    if suites.is_empty() || !only_allows_tls_1_3(loaded) {
        return None;
    }
    Some(entry.conflicts_with(loaded.get(MIN_VERSION)?))
}

fn certificate_validity<'a>(loaded: &Loaded<'a>) -> Option<Failure<'a>> {
    const VALIDITY: &str = "self-signed-cert-validity";
    loaded
        .enabled("auto-tls")
        .or_else(|| loaded.enabled("peer-auto-tls"))?;

    // In a file, 0 selects the default.
    let entry = loaded.get(VALIDITY)?;
    let is_in_file = entry.setting.origin == Origin::File;
    (loaded.integer(VALIDITY) == Some(0) && !is_in_file).then(|| entry.invalid("a number above 0"))
}
