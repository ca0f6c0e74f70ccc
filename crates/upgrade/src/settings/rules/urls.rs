//! The URLs on which etcd listens, and those that it advertises.

use std::net::IpAddr;

use super::Failures;
use crate::settings::Origin;
use crate::settings::loaded::{Entry, Failure, Loaded};

const LISTEN_CLIENT: &str = "listen-client-urls";
const LISTEN_CLIENT_HTTP: &str = "listen-client-http-urls";
const ADVERTISE_CLIENT: &str = "advertise-client-urls";

/// Each listener, with the prefix of its TLS flags.
const LISTENERS: [(&str, &str); 4] = [
    (LISTEN_CLIENT, ""),
    (LISTEN_CLIENT_HTTP, ""),
    ("listen-metrics-urls", ""),
    ("listen-peer-urls", "peer-"),
];

enum Address<'a> {
    Host(&'a str),
    /// A unix socket in the form `host:port`.
    NamedSocket,
    /// Any other unix socket.
    SocketPath,
}

pub(super) fn check<'a>(loaded: &Loaded<'a>) -> Failures<'a> {
    let mut failures = Failures::new();

    for (name, tls_prefix) in LISTENERS {
        let failure = check_urls(loaded, name, |entry| {
            listener(loaded, entry).or_else(|| certificate(loaded, entry, tls_prefix))
        });
        failures.extend(failure);
    }
    for name in [ADVERTISE_CLIENT, "initial-advertise-peer-urls"] {
        failures.extend(check_urls(loaded, name, |entry| advertised(loaded, entry)));
    }

    failures.extend(advertised_client_urls(loaded));
    failures.extend(shared_client_url(loaded));
    failures.extend(cors(loaded));
    failures
}

/// Checks the syntax of each occurrence of a setting, and applies `check` to the last one. An empty one changes nothing.
fn check_urls<'a>(
    loaded: &Loaded<'a>,
    name: &str,
    check: impl Fn(&Entry<'a>) -> Option<Failure<'a>>,
) -> Option<Failure<'a>> {
    let is_set = |entry: &&Entry<'_>| entry.value.text().is_some_and(|text| !text.is_empty());
    let mut occurrences = loaded.all(name).filter(is_set);

    check(occurrences.next_back()?).or_else(|| {
        let malformed = occurrences.find(|entry| !has_urls(loaded, entry))?;
        Some(malformed.invalid("URLs with a scheme, a host and a port"))
    })
}

fn has_urls(loaded: &Loaded<'_>, entry: &Entry<'_>) -> bool {
    let is_url = |url: &&str| match parse(url) {
        Some(Address::Host(_) | Address::NamedSocket) => true,
        Some(Address::SocketPath) => loaded.is_since(5),
        None => false,
    };
    entry
        .value
        .items()
        .is_none_or(|urls| urls.iter().all(is_url))
}

/// Returns `None` unless the URL has a supported scheme, and nothing but a host and a port.
fn parse(url: &str) -> Option<Address<'_>> {
    let (scheme, rest) = url.trim().split_once(':')?;
    let authority = rest.strip_prefix("//").filter(|it| !it.contains('/'));
    let host = authority
        .and_then(|it| it.rsplit_once(':'))
        .filter(|(_, port)| port.bytes().all(|it| it.is_ascii_digit()))
        .map(|(host, _)| host.trim_matches(['[', ']']));

    match (scheme, host) {
        ("http" | "https", Some(host)) => Some(Address::Host(host)),
        ("unix" | "unixs", Some(_)) => Some(Address::NamedSocket),
        ("unix" | "unixs", None) => Some(Address::SocketPath),
        _ => None,
    }
}

fn listener<'a>(loaded: &Loaded<'a>, entry: &Entry<'a>) -> Option<Failure<'a>> {
    let can_bind = |url: &&str| match parse(url) {
        Some(Address::Host(host)) => host == "localhost" || host.parse::<IpAddr>().is_ok(),
        Some(Address::NamedSocket | Address::SocketPath) | None => true,
    };

    let is_valid = has_urls(loaded, entry) && entry.value.items()?.iter().all(can_bind);
    (!is_valid).then(|| entry.invalid("URLs with a scheme, an IP address and a port"))
}

fn certificate<'a>(loaded: &Loaded<'a>, entry: &Entry<'a>, prefix: &str) -> Option<Failure<'a>> {
    let urls = entry.value.items()?;
    let uses_tls = urls.iter().any(|url| url.trim().starts_with("https:"));

    let has_certificate = loaded.non_empty(&format!("{prefix}cert-file")).is_some();
    let generates_one = loaded.enabled(&format!("{prefix}auto-tls")).is_some();
    (uses_tls && !has_certificate && !generates_one).then(|| {
        entry.fails(
            "with an https URL, but without a certificate".to_owned(),
            "set the certificate and the key for this listener".to_owned(),
        )
    })
}

fn advertised<'a>(loaded: &Loaded<'a>, entry: &Entry<'a>) -> Option<Failure<'a>> {
    let can_advertise = |url: &&str| match parse(url) {
        Some(Address::Host(host)) => !host.is_empty(),
        Some(Address::NamedSocket) => true,
        Some(Address::SocketPath) => loaded.is_since(7),
        None => false,
    };

    let is_valid = entry.value.items()?.iter().all(can_advertise);
    (!is_valid).then(|| entry.invalid("URLs with a scheme, a host and a port"))
}

/// Only a file keeps the default of the advertised URLs if the listener is set. A v2 proxy advertises nothing.
fn advertised_client_urls<'a>(loaded: &Loaded<'a>) -> Option<Failure<'a>> {
    let entry = loaded.get(LISTEN_CLIENT)?;
    let is_proxy = loaded.text("proxy").is_some_and(|mode| mode != "off");

    let is_missing = entry.setting.origin != Origin::File && loaded.get(ADVERTISE_CLIENT).is_none();
    (is_missing && !is_proxy).then(|| entry.requires(ADVERTISE_CLIENT))
}

fn shared_client_url<'a>(loaded: &Loaded<'a>) -> Option<Failure<'a>> {
    let http = loaded.non_empty(LISTEN_CLIENT_HTTP)?;
    let grpc_urls = loaded.non_empty(LISTEN_CLIENT)?.value.items()?;

    let is_shared = http
        .value
        .items()?
        .iter()
        .any(|url| grpc_urls.contains(url));
    is_shared.then(|| http.invalid("URLs with a port of their own"))
}

fn cors<'a>(loaded: &Loaded<'a>) -> Option<Failure<'a>> {
    let is_default = |entry: &Entry<'_>| match entry.value.text() {
        Some("") => entry.setting.origin == Origin::File,
        text => text == Some("*"),
    };

    let mut occurrences = loaded.all("cors");
    let invalid = occurrences.find(|entry| !is_default(entry) && !has_urls(loaded, entry))?;
    Some(invalid.invalid("`*`, or to URLs with a scheme, a host and a port"))
}
