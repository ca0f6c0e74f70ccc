//! The values and combinations on which a member with existing data does not start.
//!
//! The facts are from `Config.Validate`, `StartEtcd` and the flag parser of each version. What depends on the host, such
//! as a missing file or a used port, is not checked.

mod gates;
mod logging;
mod tls;
mod urls;

use std::collections::BTreeSet;

pub(super) use gates::gate_values;

use super::loaded::{Entry, Failure, Loaded};
use super::value::parse_duration;
use super::{Origin, Setting, Value};
use crate::etcd::version::Minor;

const DEFAULT_HEARTBEAT_MS: i128 = 100;
const DEFAULT_ELECTION_TIMEOUT_MS: i128 = 1000;
const MAX_ELECTION_TIMEOUT_MS: i128 = 50_000;

/// From 3.6 on, a member publishes its name and URLs in an ordinary request, which has about this size.
const MIN_REQUEST_BYTES: i128 = 64;

const DEFAULT_INITIAL_CLUSTER: &str = "default=http://localhost:2380";

const V2_STAGES: [&str; 5] = [
    "not-yet",
    "write-only",
    "write-only-skip-check",
    "write-only-drop-data",
    "gone",
];

type Failures<'a> = Vec<Failure<'a>>;

/// Returns what `minor` reads from the settings, and why it does not start with them.
pub(super) fn check(settings: &[Setting], minor: Minor) -> (Loaded<'_>, Failures<'_>) {
    let (loaded, mut failures) = Loaded::new(settings, minor);

    failures.extend(choices(&loaded));
    failures.extend(not_for_servers(&loaded));
    failures.extend(minimums(&loaded));
    failures.extend(election_timeout(&loaded));
    failures.extend(compaction_retention(&loaded));
    failures.extend(v2_deprecation(&loaded));
    failures.extend(discovery(&loaded));
    failures.extend(tracing(&loaded));
    failures.extend(gates::check(&loaded));
    failures.extend(logging::check(&loaded));
    failures.extend(tls::check(&loaded));
    failures.extend(urls::check(&loaded));
    (loaded, failures)
}

/// Checks that a text is one of `allowed`. An empty string in `allowed` is not suggested.
fn one_of<'a>(entry: &Entry<'a>, text: &str, allowed: &[&str]) -> Option<Failure<'a>> {
    if allowed.contains(&text) {
        return None;
    }

    let suggested = allowed.iter().filter(|choice| !choice.is_empty());
    let suggested: Vec<_> = suggested.map(|choice| format!("`{choice}`")).collect();
    Some(entry.invalid(suggested.join(" or ")))
}

fn choice<'a>(loaded: &Loaded<'a>, name: &str, allowed: &[&str]) -> Option<Failure<'a>> {
    one_of(loaded.get(name)?, loaded.text(name)?, allowed)
}

/// Like [`choice`], for a flag whose parser checks every occurrence. In a file, an empty string selects the default.
fn parsed_choice<'a>(loaded: &Loaded<'a>, name: &str, allowed: &[&str]) -> Option<Failure<'a>> {
    loaded.all(name).find_map(|entry| {
        let text = entry.value.text()?;
        let is_default = text.is_empty() && entry.setting.origin == Origin::File;
        one_of(entry, text, allowed).filter(|_| !is_default)
    })
}

fn choices<'a>(loaded: &Loaded<'a>) -> Failures<'a> {
    let modes: &[&str] = if loaded.is_since(6) {
        &["periodic", "revision"]
    } else {
        &["periodic", "revision", ""]
    };

    let checks = [
        choice(loaded, "auto-compaction-mode", modes),
        parsed_choice(loaded, "initial-cluster-state", &["new", "existing"]),
        parsed_choice(loaded, "proxy", &["off", "on", "readonly"]),
        discovery_fallback(loaded),
        auth_token(loaded),
    ];
    checks.into_iter().flatten().collect()
}

/// 3.6 still parses `proxy`, and then rejects it.
fn discovery_fallback<'a>(loaded: &Loaded<'a>) -> Option<Failure<'a>> {
    const NAME: &str = "discovery-fallback";
    let removed = choice(loaded, NAME, &["exit"]).filter(|_| loaded.is_since(6));
    removed.or_else(|| parsed_choice(loaded, NAME, &["exit", "proxy"]))
}

fn auth_token<'a>(loaded: &Loaded<'a>) -> Option<Failure<'a>> {
    let entry = loaded.get("auth-token")?;
    let items = entry.value.items()?;
    let (token_type, options) = items.split_first()?;

    let names: BTreeSet<_> = options
        .iter()
        .filter_map(|option| Some(option.split_once('=')?.0))
        .collect();
    if names.len() != options.len() {
        return Some(entry.invalid("a type, followed by distinct options as `NAME=VALUE`"));
    }

    let has_key = names.contains("priv-key") || names.contains("pub-key");
    if *token_type == "jwt" && !(has_key && names.contains("sign-method")) {
        return Some(entry.invalid("`jwt` with the options `sign-method` and `priv-key`"));
    }
    one_of(entry, token_type, &["simple", "jwt", ""])
}

/// The settings that no server can have.
fn not_for_servers<'a>(loaded: &Loaded<'a>) -> Failures<'a> {
    // etcd prints its version and exits before it reads any variable.
    let version = loaded.enabled("version");
    let version = version.filter(|entry| entry.setting.origin == Origin::Flag);
    // Only a Go program can provide the items of this list.
    let options = loaded.non_empty("grpc-additional-server-options");

    let remove = |entry: &Entry<'a>| entry.remove("with this setting");
    version.into_iter().chain(options).map(remove).collect()
}

fn minimums<'a>(loaded: &Loaded<'a>) -> Failures<'a> {
    let mut minimums = vec![
        ("heartbeat-interval", 1, "a number above 0"),
        ("max-learners", 0, "a number that is not negative"),
        ("compact-hash-check-time", 1, "a duration above 0"),
        (
            "experimental-compact-hash-check-time",
            1,
            "a duration above 0",
        ),
    ];
    if loaded.is_since(6) {
        let expected = "a size that a request fits in, such as 1572864";
        minimums.push(("max-request-bytes", MIN_REQUEST_BYTES, expected));
    }

    let mut failures = Failures::new();
    for (name, minimum, expected) in minimums {
        if loaded.integer(name).is_some_and(|value| value < minimum) {
            failures.extend(loaded.get(name).map(|entry| entry.invalid(expected)));
        }
    }
    failures
}

fn election_timeout<'a>(loaded: &Loaded<'a>) -> Option<Failure<'a>> {
    let milliseconds = |name, default| match loaded.get(name) {
        Some(_) => loaded.integer(name),
        None => Some(default),
    };
    let heartbeat = milliseconds("heartbeat-interval", DEFAULT_HEARTBEAT_MS)?;
    let election = milliseconds("election-timeout", DEFAULT_ELECTION_TIMEOUT_MS)?;

    if (5 * heartbeat..=MAX_ELECTION_TIMEOUT_MS).contains(&election) {
        return None;
    }
    Some(match loaded.get("election-timeout") {
        Some(entry) => entry.invalid(format!(
            "at least five times the heartbeat interval, and at most {MAX_ELECTION_TIMEOUT_MS}"
        )),
        None => loaded
            .get("heartbeat-interval")?
            .invalid("at most a fifth of the election timeout"),
    })
}

fn compaction_retention<'a>(loaded: &Loaded<'a>) -> Option<Failure<'a>> {
    const MODE: &str = "auto-compaction-mode";
    let entry = loaded.non_empty("auto-compaction-retention")?;
    let text = entry.value.text()?;
    if text.parse::<u64>().is_ok() {
        return None;
    }

    let Some(nanoseconds) = parse_duration(text) else {
        return Some(entry.invalid("a number, or a duration such as `30m`"));
    };

    // Before 3.6, only the flag has a default mode.
    let lacks_mode = match loaded.get(MODE) {
        Some(mode) => mode.value.text() == Some(""),
        None => entry.setting.origin == Origin::File,
    };
    (lacks_mode && nanoseconds != 0 && !loaded.is_since(6)).then(|| entry.requires(MODE))
}

fn v2_deprecation<'a>(loaded: &Loaded<'a>) -> Option<Failure<'a>> {
    const NAME: &str = "v2-deprecation";
    let entry = loaded.get(NAME)?;

    // Only the parser of the flag checks the value. 3.6 has dropped the first stage.
    let stages = &V2_STAGES[usize::from(loaded.is_since(6))..];
    let is_in_file = entry.setting.origin == Origin::File;
    if let Some(failure) = parsed_choice(loaded, NAME, stages).filter(|_| !is_in_file) {
        return Some(failure);
    }

    // 3.5 joins the values of a repeated flag, and then does not know the result.
    let is_repeated = loaded.all(NAME).count() > 1;
    let allows_v2_api = !is_repeated && ["", "not-yet"].contains(&entry.value.text()?);
    let v2_api = loaded.enabled("enable-v2").filter(|_| !allows_v2_api)?;
    Some(entry.conflicts_with(v2_api))
}

/// etcd validates these settings at every start, although only the bootstrap uses them.
fn discovery<'a>(loaded: &Loaded<'a>) -> Failures<'a> {
    const ENDPOINTS: &str = "discovery-endpoints";
    const TOKEN: &str = "discovery-token";
    let mut failures = Failures::new();

    let mut methods = ["initial-cluster", "discovery", "discovery-srv", ENDPOINTS]
        .into_iter()
        .filter_map(|name| loaded.non_empty(name))
        .filter(|entry| !is_default_cluster(entry));
    if let Some(first) = methods.next() {
        failures.extend(methods.map(|other| other.conflicts_with(first)));
    }

    match (loaded.get(ENDPOINTS), loaded.non_empty(TOKEN)) {
        (Some(endpoints), _) if endpoints.value.text() == Some("") => {
            failures.push(endpoints.invalid("a list of endpoints"));
        }
        (Some(endpoints), None) => failures.push(endpoints.requires(TOKEN)),
        (None, Some(token)) => failures.push(token.requires(ENDPOINTS)),
        (Some(_), Some(_)) | (None, None) => {}
    }

    let v3_setting = ["token", "cert", "key", "cacert", "user", "password"]
        .into_iter()
        .find_map(|suffix| loaded.non_empty(&format!("discovery-{suffix}")));
    if let (Some(proxy), Some(v3_setting)) = (loaded.non_empty("discovery-proxy"), v3_setting) {
        failures.push(proxy.conflicts_with(v3_setting));
    }
    failures
}

/// etcd cannot tell the default in a file from a key that is not set.
fn is_default_cluster(entry: &Entry<'_>) -> bool {
    entry.setting.origin == Origin::File && entry.value.text() == Some(DEFAULT_INITIAL_CLUSTER)
}

fn tracing<'a>(loaded: &Loaded<'a>) -> Option<Failure<'a>> {
    let in_either_spelling = |name: &str| {
        let experimental = loaded.get(&format!("experimental-{name}"));
        experimental.or_else(|| loaded.get(name))
    };
    let switch = in_either_spelling("enable-distributed-tracing")?;
    if switch.value != Value::Bool(true) {
        return None;
    }

    if let Some(rate) = in_either_spelling("distributed-tracing-sampling-rate")
        && matches!(rate.value, Value::Integer(rate) if !(0..=1_000_000).contains(&rate))
    {
        return Some(rate.invalid("a number from 0 to 1000000"));
    }

    // Before 3.6, etcd needs an address, and only the flag has a default.
    if loaded.is_since(6) {
        return None;
    }
    match in_either_spelling("distributed-tracing-address") {
        Some(address) if address.value.text() == Some("") => {
            Some(address.invalid("a host and a port"))
        }
        None if switch.setting.origin == Origin::File => {
            Some(switch.requires("experimental-distributed-tracing-address"))
        }
        Some(_) | None => None,
    }
}
