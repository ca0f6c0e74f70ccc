//! Feature gates, and the settings that etcd 3.6 accepts in two spellings.

use std::collections::BTreeMap;

use super::Failures;
use crate::settings::catalog::{has_gate, type_of};
use crate::settings::loaded::{Entry, Failure, Loaded};
use crate::settings::spelling::{FEATURE_GATES, GATES, stable_name};
use crate::settings::value::parse_bool;
use crate::settings::{Origin, Value};

const CHECKPOINT: &str = "LeaseCheckpoint";
const PERSIST: &str = "LeaseCheckpointPersist";

pub(super) fn check<'a>(loaded: &Loaded<'a>) -> Failures<'a> {
    let mut failures = Failures::new();
    for entry in loaded.all(FEATURE_GATES) {
        failures.extend(pairs(entry).filter_map(|pair| check_pair(loaded, entry, pair)));
    }

    failures.extend(both_spellings(loaded));
    failures.extend(gate_and_setting(loaded));
    failures.extend(lease_checkpoints(loaded));
    failures.extend(keys_without_value(loaded));
    failures
}

/// Returns the gates that `feature-gates` sets. A repeated flag adds to the earlier ones.
pub(in crate::settings) fn gate_values<'l>(loaded: &'l Loaded<'_>) -> BTreeMap<&'l str, bool> {
    let all = loaded.all(FEATURE_GATES).flat_map(pairs);
    all.filter_map(parse_pair).collect()
}

fn pairs<'l>(entry: &'l Entry<'_>) -> impl Iterator<Item = &'l str> {
    let items = entry.value.items().unwrap_or_default();
    items.into_iter().filter(|pair| !pair.is_empty())
}

fn parse_pair(pair: &str) -> Option<(&str, bool)> {
    let (gate, value) = pair.split_once('=')?;
    Some((gate.trim(), parse_bool(value.trim())?))
}

fn check_pair<'a>(loaded: &Loaded<'a>, entry: &Entry<'a>, pair: &str) -> Option<Failure<'a>> {
    let Some((gate, _)) = parse_pair(pair) else {
        return Some(entry.invalid("a comma-separated list of `GATE=true` or `GATE=false`"));
    };

    (!has_gate(gate, loaded.minor)).then(|| {
        entry.fails(
            format!("with the gate `{gate}`"),
            format!("remove `{gate}` from `{}`", entry.setting.spelled()),
        )
    })
}

/// etcd compares the names that are written, so a key conflicts even if it has no value, or exists only as a flag.
fn both_spellings<'a>(loaded: &Loaded<'a>) -> Failures<'a> {
    const UNARY: &str = "warning-unary-request-duration";
    let is_known = |name: &str| {
        let origins = [Origin::Flag, Origin::File];
        origins
            .into_iter()
            .any(|origin| type_of(origin, name, loaded.minor).is_some())
    };
    let written = || {
        let settings = loaded.settings.iter();
        settings.filter(|it| it.origin == Origin::File || !it.is_unset())
    };

    let mut failures = Failures::new();
    for old in written().filter(|setting| is_known(&setting.name)) {
        let stable = stable_name(&old.name);
        if stable != old.name && stable != UNARY && is_known(stable) {
            let new = written().find(|setting| setting.flag_name() == stable);
            failures.extend(new.map(|new| Failure::conflict(old, new)));
        }
    }

    // For this pair, etcd compares the values.
    let non_zero = |name: &str| loaded.get(name).filter(|it| it.value != Value::Integer(0));
    if let (Some(old), Some(new)) = (non_zero(&format!("experimental-{UNARY}")), non_zero(UNARY)) {
        failures.push(old.conflicts_with(new));
    }
    failures
}

fn gate_and_setting<'a>(loaded: &Loaded<'a>) -> Failures<'a> {
    let Some(gates) = loaded.get(FEATURE_GATES) else {
        return Failures::new();
    };
    let values = gate_values(loaded);

    let mut failures = Failures::new();
    for (gate, name) in GATES {
        // etcd searches the text for the name, which also finds a longer name. The flag has expanded its groups by then.
        let is_named = values.keys().any(|named| named.contains(gate));
        let is_in_group = gates.setting.origin != Origin::File && values.contains_key(group(gate));
        if is_named || is_in_group {
            failures.extend(loaded.get(name).map(|old| old.conflicts_with(gates)));
        }
    }
    failures
}

/// Returns the gate that sets all gates of the same maturity.
fn group(gate: &str) -> &'static str {
    match gate {
        "TxnModeWriteWithSharedBuffer" => "AllBeta",
        _ => "AllAlpha",
    }
}

/// Returns the setting that enables a gate, in either spelling.
fn enabled_by<'l, 'a>(loaded: &'l Loaded<'a>, gate: &str) -> Option<&'l Entry<'a>> {
    let (_, name) = GATES.iter().find(|(known, _)| *known == gate)?;
    if loaded.get(name).is_some() {
        return loaded.enabled(name);
    }

    let values = gate_values(loaded);
    let is_enabled = values.get(gate).or_else(|| values.get(group(gate))) == Some(&true);
    loaded.get(FEATURE_GATES).filter(|_| is_enabled)
}

fn lease_checkpoints<'a>(loaded: &Loaded<'a>) -> Option<Failure<'a>> {
    match (enabled_by(loaded, CHECKPOINT), enabled_by(loaded, PERSIST)) {
        (None, Some(persist)) => Some(persist.fails(
            "if lease checkpoints are persisted, but not enabled".to_owned(),
            "enable lease checkpoints too".to_owned(),
        )),
        // 3.4 panics when it logs its warning about this combination without zap.
        (Some(checkpoint), None) if super::logging::uses_capnslog(loaded) => {
            Some(checkpoint.requires("experimental-enable-lease-checkpoint-persist"))
        }
        (Some(_) | None, _) => None,
    }
}

/// 3.6 reads these keys a second time to translate them, and then panics if they have no value.
fn keys_without_value<'a>(loaded: &Loaded<'a>) -> Failures<'a> {
    if !loaded.is_since(6) {
        return Failures::new();
    }

    let names = GATES.map(|(_, name)| name).into_iter().chain([
        "experimental-snapshot-catch-up-entries",
        "peer-transport-security",
    ]);
    names
        .flat_map(|name| loaded.all(name))
        .filter(|entry| entry.value == Value::Null)
        .map(|entry| entry.remove("if this key has no value"))
        .collect()
}
