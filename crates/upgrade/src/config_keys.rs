//! Validates the keys of an etcd configuration file. etcd silently ignores unknown and removed keys, so this module
//! lists the keys of each minor version.
//!
//! Source: `etcd --help` and the field names in the binaries of 3.4.34, 3.5.27, 3.6.15 and 3.7.2. Flags without a key
//! of the same name (the TLS flags and a few others) are in [`super::flags`].

use std::collections::{BTreeMap, BTreeSet};

use crate::etcd::version::{Minor, Version};
use crate::refusal::Refusal;

/// A flattened configuration file. Nested keys are joined with dots, and list items with commas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Config(pub BTreeMap<String, String>);

/// Keys in 3.4 and later. 3.7 removed some keys from each table; see [`keys`].
const ALWAYS: &[&str] = &[
    "advertise-client-urls",
    "auth-token",
    "auth-token-ttl",
    "auto-compaction-mode",
    "auto-compaction-retention",
    "backend-batch-interval",
    "backend-batch-limit",
    "bcrypt-cost",
    "cipher-suites",
    "client-transport-security.auto-tls",
    "client-transport-security.cert-file",
    "client-transport-security.client-cert-auth",
    "client-transport-security.key-file",
    "client-transport-security.trusted-ca-file",
    "cors",
    "data-dir",
    "discovery",
    "discovery-fallback",
    "discovery-proxy",
    "discovery-srv",
    "discovery-srv-name",
    "election-timeout",
    "enable-grpc-gateway",
    "enable-pprof",
    "experimental-compaction-batch-limit",
    "experimental-corrupt-check-time",
    "experimental-enable-lease-checkpoint",
    "experimental-enable-lease-checkpoint-persist",
    "experimental-initial-corrupt-check",
    "experimental-warning-apply-duration",
    "experimental-watch-progress-notify-interval",
    "force-new-cluster",
    "grpc-keepalive-interval",
    "grpc-keepalive-min-time",
    "grpc-keepalive-timeout",
    "heartbeat-interval",
    "host-whitelist",
    "initial-advertise-peer-urls",
    "initial-cluster",
    "initial-cluster-state",
    "initial-cluster-token",
    "initial-election-tick-advance",
    "listen-client-http-urls",
    "listen-client-urls",
    "listen-metrics-urls",
    "listen-peer-urls",
    "log-level",
    "log-outputs",
    "logger",
    "max-concurrent-streams",
    "max-request-bytes",
    "max-snapshots",
    "max-txn-ops",
    "max-wals",
    "metrics",
    "name",
    "peer-transport-security.auto-tls",
    "peer-transport-security.cert-file",
    "peer-transport-security.client-cert-auth",
    "peer-transport-security.key-file",
    "peer-transport-security.trusted-ca-file",
    "pre-vote",
    "quota-backend-bytes",
    "snapshot-count",
    "strict-reconfig-check",
    "tls-max-version",
    "tls-min-version",
    "unsafe-no-fsync",
    "wal-dir",
];

/// In 3.4 and 3.5.
const UNTIL_3_5: &[&str] = &[
    "enable-v2",
    "experimental-enable-v2v3",
    "proxy",
    "proxy-dial-timeout",
    "proxy-failure-wait",
    "proxy-read-timeout",
    "proxy-refresh-interval",
    "proxy-write-timeout",
];

/// Only in 3.4.
const ONLY_3_4: &[&str] = &[
    "debug",
    FREELIST_3_4,
    "log-output",
    "log-package-levels",
    COMPATIBLE,
];

/// In 3.5 and later.
const SINCE_3_5: &[&str] = &[
    FREELIST_3_5,
    "client-transport-security.allowed-cn",
    "client-transport-security.allowed-hostname",
    "client-transport-security.client-cert-file",
    "client-transport-security.client-key-file",
    "enable-log-rotation",
    "experimental-bootstrap-defrag-threshold-megabytes",
    "experimental-compact-hash-check-enabled",
    "experimental-compact-hash-check-time",
    "experimental-compaction-sleep-interval",
    "experimental-distributed-tracing-address",
    "experimental-distributed-tracing-instance-id",
    "experimental-distributed-tracing-sampling-rate",
    "experimental-distributed-tracing-service-name",
    "experimental-downgrade-check-time",
    "experimental-enable-distributed-tracing",
    "experimental-memory-mlock",
    "experimental-snapshot-catch-up-entries",
    "experimental-stop-grpc-service-on-defrag",
    "experimental-txn-mode-write-with-shared-buffer",
    "log-rotation-config-json",
    "peer-transport-security.allowed-cn",
    "peer-transport-security.allowed-hostname",
    "peer-transport-security.client-cert-file",
    "peer-transport-security.client-key-file",
    "self-signed-cert-validity",
    "socket-options.reuse-address",
    "socket-options.reuse-port",
    "v2-deprecation",
];

/// In 3.6 and later.
const SINCE_3_6: &[&str] = &[
    "bootstrap-defrag-threshold-megabytes",
    "compact-hash-check-time",
    "compaction-batch-limit",
    "compaction-sleep-interval",
    "corrupt-check-time",
    "distributed-tracing-address",
    "distributed-tracing-instance-id",
    "distributed-tracing-sampling-rate",
    "distributed-tracing-service-name",
    "downgrade-check-time",
    "enable-distributed-tracing",
    "experimental-warning-unary-request-duration",
    "feature-gates",
    "log-format",
    "max-learners",
    "memory-mlock",
    "peer-transport-security.skip-client-san-verification",
    "snapshot-catchup-entries",
    "warning-apply-duration",
    "warning-unary-request-duration",
    "watch-progress-notify-interval",
];

/// Lets a 3.4 member run at cluster version 3.5.
pub(super) const COMPATIBLE: &str = "next-cluster-version-compatible";
/// The key for the freelist type in 3.4.
const FREELIST_3_4: &str = "experimental-backend-bbolt-freelist-type";
/// The key for the freelist type in 3.5 and later.
const FREELIST_3_5: &str = "backend-bbolt-freelist-type";

const V3_4: Minor = Minor::new(3, 4);
const V3_5: Minor = Minor::new(3, 5);
const V3_6: Minor = Minor::new(3, 6);
const V3_7: Minor = Minor::new(3, 7);

/// The feature gates of 3.6, each with the key that it replaces.
const GATES_3_6: &[(&str, &str)] = &[
    ("AllAlpha", ""),
    ("AllBeta", ""),
    (
        "CompactHashCheck",
        "experimental-compact-hash-check-enabled",
    ),
    ("InitialCorruptCheck", "experimental-initial-corrupt-check"),
    ("LeaseCheckpoint", "experimental-enable-lease-checkpoint"),
    (
        "LeaseCheckpointPersist",
        "experimental-enable-lease-checkpoint-persist",
    ),
    ("SetMemberLocalAddr", ""),
    (
        "StopGRPCServiceOnDefrag",
        "experimental-stop-grpc-service-on-defrag",
    ),
    (
        "TxnModeWriteWithSharedBuffer",
        "experimental-txn-mode-write-with-shared-buffer",
    ),
];
const GATES_SINCE_3_7: &[&str] = &["FastLeaseKeepAlive", "PriorityRequest"];

/// Returns the feature gates of a minor version.
pub fn gates(minor: Minor) -> BTreeSet<&'static str> {
    let first = GATES_3_6
        .iter()
        .map(|(gate, _)| gate)
        .filter(|_| minor >= V3_6);
    let later = GATES_SINCE_3_7.iter().filter(|_| minor >= V3_7);
    first.chain(later).copied().collect()
}

/// Returns the keys of a minor version, or `None` if the version is unsupported.
pub fn keys(minor: Minor) -> Option<BTreeSet<&'static str>> {
    let parts: &[&[&str]] = match minor {
        V3_4 => &[ALWAYS, UNTIL_3_5, ONLY_3_4],
        V3_5 => &[ALWAYS, UNTIL_3_5, SINCE_3_5],
        V3_6 | V3_7 => &[ALWAYS, SINCE_3_5, SINCE_3_6],
        _ => return None,
    };
    let dropped = |key: &str| {
        key.starts_with("experimental-") || ["discovery", "discovery-proxy"].contains(&key)
    };
    let all = parts.iter().flat_map(|part| part.iter().copied());
    Some(all.filter(|key| minor < V3_7 || !dropped(key)).collect())
}

/// The result of checking a configuration file for a version step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    pub refusals: Vec<Refusal>,
    /// The checks that could not be made.
    pub unknowns: Vec<String>,
    pub warnings: Vec<String>,
}

/// Checks that a configuration file works on both versions, so that a member can restart on either at any time.
pub fn evaluate(config: &Config, from: Version, to: Version) -> Findings {
    let mut found = Findings::default();
    let (Some(before), Some(after)) = (keys(from.minor), keys(to.minor)) else {
        let no_table = format!(
            "the configuration keys of etcd {} or {} are unknown",
            from.minor, to.minor
        );
        found.unknowns.push(no_table);
        return found;
    };
    for key in config.0.keys().map(String::as_str) {
        if is_for_other_version(key, config) {
            continue;
        }
        match (before.contains(key), after.contains(key)) {
            (true, true) => {}
            (false, false) => found.refusals.push(unknown_key(key, from, to)),
            (true, false) if is_default(key, &config.0[key]) => {}
            (true, false) => found.refusals.push(removed_key(key, to)),
            (false, true) => found.warnings.push(format!(
                "configuration key `{key}`: etcd {} ignores it, so it has no effect after a rollback",
                from.minor
            )),
        }
    }
    found.refusals.extend(rejected_values(config, to));
    found
        .refusals
        .extend(require_compatibility_key(config, from, to));
    found.warnings.extend(freelist_warning(config, from, to));
    found.warnings.extend(v2_warning(config, to));
    found
}

/// Whether the value is the default, so that ignoring the key changes nothing.
fn is_default(key: &str, value: &str) -> bool {
    let off = matches!(value, "" | "false" | "0" | "0s" | "off");
    match key {
        "experimental-txn-mode-write-with-shared-buffer" => value == "true",
        "log-output" => matches!(value, "" | "default"),
        "proxy-dial-timeout" => value == "1000",
        "proxy-failure-wait" | "proxy-write-timeout" | "experimental-snapshot-catch-up-entries" => {
            value == "5000"
        }
        "proxy-refresh-interval" => value == "30000",
        "experimental-distributed-tracing-address" => value == "localhost:4317",
        "experimental-distributed-tracing-service-name" => value == "etcd",
        "experimental-downgrade-check-time" => value == "5s",
        "experimental-compact-hash-check-time" => matches!(value, "1m" | "1m0s"),
        "self-signed-cert-validity" => value == "1",
        "v2-deprecation" => value == "not-yet",
        _ => off,
    }
}

/// Whether the key is deliberately set for one version although the other version ignores it.
fn is_for_other_version(key: &str, config: &Config) -> bool {
    match key {
        COMPATIBLE => true,
        FREELIST_3_4 => config.0.contains_key(FREELIST_3_5),
        FREELIST_3_5 => config.0.contains_key(FREELIST_3_4),
        _ => false,
    }
}

fn unknown_key(key: &str, from: Version, to: Version) -> Refusal {
    Refusal::ConfigKeyUnsupported {
        key: key.to_owned(),
        why: format!(
            "etcd {} and {} do not recognize this key and ignore it",
            from.minor, to.minor
        ),
        remedy: format!("correct the spelling of `{key}`, or remove it"),
    }
}

fn removed_key(key: &str, to: Version) -> Refusal {
    let remedy = match key {
        FREELIST_3_4 => format!("also set `{FREELIST_3_5}` to the same value"),
        FREELIST_3_5 => format!("also set `{FREELIST_3_4}` to the same value"),
        _ => replacement_remedy(key, to.minor, |name| {
            keys(to.minor).is_some_and(|it| it.contains(name))
        }),
    };
    Refusal::ConfigKeyUnsupported {
        key: key.to_owned(),
        why: format!(
            "etcd {} does not recognize this key and ignores it",
            to.minor
        ),
        remedy,
    }
}

/// The name under which a minor version accepts a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Spelling {
    Key(String),
    /// An entry of `feature-gates`.
    Gate(&'static str),
}

/// Translates a key of any version for `minor`. Returns `None` if that version lacks the setting.
pub fn translate(key: &str, minor: Minor) -> Option<Spelling> {
    let known = keys(minor)?;
    spelling(key, minor, |name| known.contains(name))
}

/// Returns whether any supported version has this key.
pub fn is_known(key: &str) -> bool {
    [V3_4, V3_5, V3_6, V3_7]
        .into_iter()
        .any(|minor| translate(key, minor).is_some())
}

/// Returns the name of a setting without its `experimental-` prefix.
pub fn stable_name(key: &str) -> &str {
    match key {
        "experimental-snapshot-catch-up-entries" => "snapshot-catchup-entries",
        _ => key.strip_prefix("experimental-").unwrap_or(key),
    }
}

fn spelling(key: &str, minor: Minor, exists: impl Fn(&str) -> bool) -> Option<Spelling> {
    let stable = stable_name(key);
    let experimental = format!("experimental-{stable}");
    let gate = GATES_3_6.iter().find(|(_, of)| *of == experimental);
    if let Some((gate, _)) = gate.filter(|_| minor >= V3_6) {
        return Some(Spelling::Gate(gate));
    }
    let renamed = match stable {
        "debug" | "log-package-levels" => "log-level",
        "log-output" => "log-outputs",
        "snapshot-catchup-entries" => "experimental-snapshot-catch-up-entries",
        _ => stable,
    };
    let name = [stable, &experimental, renamed]
        .into_iter()
        .find(|it| exists(it))?;
    Some(Spelling::Key(name.to_owned()))
}

/// Returns the remedy for a key or a flag that a minor version lacks. `exists` reports whether it accepts a name.
pub(super) fn replacement_remedy(key: &str, minor: Minor, exists: impl Fn(&str) -> bool) -> String {
    if key == "feature-gates" {
        return "replace each gate in `feature-gates` with its `experimental-` option".to_owned();
    }
    match spelling(key, minor, exists) {
        Some(Spelling::Gate(gate)) => format!("set `{gate}` in `feature-gates` instead"),
        Some(Spelling::Key(name)) => format!("use `{name}` instead"),
        None => format!("remove `{key}`"),
    }
}

/// Returns the values that prevent `to` from starting.
pub(super) fn rejected_values(config: &Config, to: Version) -> Vec<Refusal> {
    let known = gates(to.minor);
    let set = config.0.get("feature-gates").filter(|_| !known.is_empty());
    let pairs = set.into_iter().flat_map(|it| it.split(','));
    let named = pairs.filter_map(|it| Some(it.split_once('=')?.0.trim()));
    let unknown =
        named
            .filter(|it| !known.contains(it))
            .map(|gate| Refusal::ConfigKeyUnsupported {
                key: "feature-gates".to_owned(),
                why: format!("etcd {} does not start with the gate `{gate}`", to.minor),
                remedy: format!("remove `{gate}` from `feature-gates`"),
            });
    unknown.chain(capnslog(config, to)).collect()
}

fn capnslog(config: &Config, to: Version) -> Option<Refusal> {
    let refused = to.minor >= V3_5 && config.0.get("logger").is_some_and(|v| v == "capnslog");
    refused.then(|| Refusal::ConfigKeyUnsupported {
        key: "logger".to_owned(),
        why: format!("etcd {} does not start with `capnslog`", to.minor),
        remedy: "set `logger: zap`".to_owned(),
    })
}

fn require_compatibility_key(config: &Config, from: Version, to: Version) -> Option<Refusal> {
    let crosses = [(V3_4, V3_5), (V3_5, V3_4)].contains(&(from.minor, to.minor));
    let set = config.0.get(COMPATIBLE).is_some_and(|v| v == "true");
    (crosses && !set).then(|| Refusal::ConfigKeyUnsupported {
        key: COMPATIBLE.to_owned(),
        why: "a rollback requires this key, because a 3.4 member otherwise does not start at cluster version 3.5"
            .to_owned(),
        remedy: format!("set `{COMPATIBLE}: true` permanently; 3.5 ignores this key in a file"),
    })
}

/// Returns a warning for a step between 3.4 and 3.5 whose configuration file was not provided.
pub fn unchecked_warning(from: Version, to: Version) -> Option<String> {
    let crosses = [(V3_4, V3_5), (V3_5, V3_4)].contains(&(from.minor, to.minor));
    crosses.then(|| {
        format!(
            "a rollback to 3.4 requires `{COMPATIBLE}: true` in the members' configuration: pass the file with \
             --config to check it"
        )
    })
}

fn freelist_warning(config: &Config, from: Version, to: Version) -> Option<String> {
    let crosses = (from.minor == V3_4) != (to.minor == V3_4);
    let pinned = config.0.contains_key(FREELIST_3_4) || config.0.contains_key(FREELIST_3_5);
    (crosses && !pinned).then(|| {
        format!(
            "the default freelist type changes with the version (array in 3.4, map later), which affects \
             the size of the database file; pin it with `{FREELIST_3_4}: array` and \
             `{FREELIST_3_5}: array`"
        )
    })
}

fn v2_warning(config: &Config, to: Version) -> Option<String> {
    let enabled = config.0.get("enable-v2").is_some_and(|v| v == "true");
    (enabled && to.minor < V3_6).then(|| {
        "`enable-v2` is set; data written through the v2 API prevents a later upgrade to etcd 3.6"
            .to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::problem::Diagnostic as _;

    const OLD: Version = Version::new(3, 4, 34);
    const NEW: Version = Version::new(3, 5, 27);
    const GOOD: &[(&str, &str)] = &[
        ("name", "m0"),
        ("logger", "zap"),
        (COMPATIBLE, "true"),
        (FREELIST_3_4, "array"),
        (FREELIST_3_5, "array"),
    ];

    fn with(change: &[(&str, &str)]) -> Config {
        let pairs = GOOD.iter().chain(change);
        Config(
            pairs
                .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
                .collect(),
        )
    }

    fn without(keys: &[&str]) -> Config {
        let mut config = with(&[]);
        config.0.retain(|key, _| !keys.contains(&key.as_str()));
        config
    }

    fn refused(config: &Config, from: Version, to: Version) -> Vec<String> {
        let refusals = evaluate(config, from, to).refusals;
        assert!(
            refusals
                .iter()
                .all(|refusal| refusal.code() == "ConfigKeyUnsupported")
        );
        let messages = refusals.iter().map(ToString::to_string);
        messages
            .map(|text| text.split('`').nth(1).unwrap().to_owned())
            .collect()
    }

    #[test]
    fn file_for_both_versions_passes_in_both_directions() {
        assert_eq!(evaluate(&with(&[]), OLD, NEW), Findings::default());
        assert_eq!(evaluate(&with(&[]), NEW, OLD), Findings::default());
    }

    #[test]
    fn unknown_key_is_refused() {
        let typo = with(&[("quota-backend-byte", "1")]);
        assert_eq!(refused(&typo, OLD, NEW), ["quota-backend-byte"]);
        assert_eq!(refused(&typo, NEW, NEW), ["quota-backend-byte"]);
        let flag_style = with(&[("peer-cert-file", "/x")]);
        assert_eq!(refused(&flag_style, OLD, NEW), ["peer-cert-file"]);
    }

    #[test]
    fn a_key_that_the_target_dropped_is_refused() {
        for key in ["debug", "log-output", "log-package-levels"] {
            assert_eq!(refused(&with(&[(key, "x")]), OLD, NEW), [key]);
        }
        assert_eq!(
            refused(&with(&[("socket-options.reuse-port", "true")]), NEW, OLD).len(),
            1
        );
    }

    #[test]
    fn removed_key_with_its_default_value_is_allowed() {
        for (key, value) in [
            ("debug", "false"),
            ("log-output", "default"),
            ("log-package-levels", ""),
        ] {
            assert!(
                refused(&with(&[(key, value)]), OLD, NEW).is_empty(),
                "{key}"
            );
        }
        for (key, value) in [
            ("socket-options.reuse-port", "false"),
            ("v2-deprecation", "not-yet"),
            ("self-signed-cert-validity", "1"),
        ] {
            assert!(
                refused(&with(&[(key, value)]), NEW, OLD).is_empty(),
                "{key}"
            );
        }
    }

    #[test]
    fn missing_configuration_is_a_warning_between_3_4_and_3_5() {
        for (from, to, reported) in [
            (OLD, NEW, true),
            (NEW, OLD, true),
            (NEW, Version::new(3, 5, 36), false),
            (NEW, Version::new(3, 6, 15), false),
        ] {
            assert_eq!(
                unchecked_warning(from, to).is_some(),
                reported,
                "{from} {to}"
            );
        }
    }

    #[test]
    fn a_key_that_only_the_target_knows_is_a_warning() {
        let found = evaluate(&with(&[("v2-deprecation", "not-yet")]), OLD, NEW);
        assert_eq!((found.refusals.len(), found.warnings.len()), (0, 1));
    }

    #[test]
    fn capnslog_is_refused_from_3_5_on() {
        let old_logger = with(&[("logger", "capnslog")]);
        assert_eq!(refused(&old_logger, OLD, NEW), ["logger"]);
        assert!(refused(&old_logger, OLD, Version::new(3, 4, 45)).is_empty());
    }

    #[test]
    fn rollback_to_3_4_requires_the_compatibility_key() {
        for config in [without(&[COMPATIBLE]), with(&[(COMPATIBLE, "false")])] {
            assert_eq!(refused(&config, OLD, NEW), [COMPATIBLE]);
            assert_eq!(refused(&config, NEW, OLD), [COMPATIBLE]);
        }
        let alone = without(&[COMPATIBLE, FREELIST_3_4]);
        assert!(refused(&alone, NEW, Version::new(3, 5, 34)).is_empty());
    }

    #[test]
    fn one_freelist_key_is_refused_and_none_is_a_warning() {
        assert_eq!(refused(&without(&[FREELIST_3_5]), OLD, NEW), [FREELIST_3_4]);
        assert_eq!(refused(&without(&[FREELIST_3_4]), NEW, OLD), [FREELIST_3_5]);
        let unpinned = without(&[FREELIST_3_4, FREELIST_3_5]);
        let across = evaluate(&unpinned, OLD, NEW);
        assert_eq!((across.refusals.len(), across.warnings.len()), (0, 1));
        let within = evaluate(&unpinned, NEW, Version::new(3, 5, 34));
        assert_eq!(within, Findings::default());
    }

    #[test]
    fn v2_data_warns_until_its_key_is_removed() {
        let on = with(&[("enable-v2", "true")]);
        assert_eq!(evaluate(&on, OLD, NEW).warnings.len(), 1);
        let off = with(&[("enable-v2", "false")]);
        assert!(evaluate(&off, OLD, NEW).warnings.is_empty());
        let last = evaluate(&on, NEW, Version::new(3, 6, 15));
        assert_eq!((last.refusals.len(), last.warnings.len()), (1, 0));
    }

    #[test]
    fn unsupported_minor_version_is_unknown() {
        let found = evaluate(&with(&[]), NEW, Version::new(3, 8, 0));
        assert_eq!((found.refusals.len(), found.unknowns.len()), (0, 1));
    }

    #[test]
    fn no_key_is_in_two_tables() {
        let tables = [ALWAYS, UNTIL_3_5, ONLY_3_4, SINCE_3_5, SINCE_3_6];
        let all: Vec<_> = tables.concat();
        let distinct: BTreeSet<_> = all.iter().collect();
        assert_eq!(all.len(), distinct.len());
    }

    #[test]
    fn experimental_keys_are_renamed_in_3_7() {
        let (six, seven) = (Version::new(3, 6, 15), Version::new(3, 7, 2));
        let remedies = |key: &str, value: &str, from, to| -> Vec<_> {
            let config = Config([(key.to_owned(), value.to_owned())].into());
            evaluate(&config, from, to)
                .refusals
                .iter()
                .map(Refusal::remedy)
                .collect()
        };
        assert_eq!(
            remedies("experimental-initial-corrupt-check", "true", six, seven),
            ["set `InitialCorruptCheck` in `feature-gates` instead"]
        );
        assert_eq!(
            remedies("experimental-corrupt-check-time", "1h", six, seven),
            ["use `corrupt-check-time` instead"]
        );
        let gates = "LeaseCheckpoint=true, PriorityRequest=true";
        assert_eq!(
            remedies("feature-gates", gates, seven, six),
            ["remove `PriorityRequest` from `feature-gates`"]
        );
        assert!(remedies("feature-gates", gates, seven, seven).is_empty());
    }
}
