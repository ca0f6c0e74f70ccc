//! Translates the name of a setting between versions. etcd 3.6 has replaced most `experimental-` settings with stable
//! names or feature gates, and 3.7 has removed them.

use super::{Origin, catalog};
use crate::etcd::version::{MINORS, Minor};

pub(super) const FEATURE_GATES: &str = "feature-gates";

/// Each feature gate that replaces a setting, with that setting.
pub(super) const GATES: [(&str, &str); 6] = [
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
    (
        "StopGRPCServiceOnDefrag",
        "experimental-stop-grpc-service-on-defrag",
    ),
    (
        "TxnModeWriteWithSharedBuffer",
        "experimental-txn-mode-write-with-shared-buffer",
    ),
];

/// The name under which a minor version accepts a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Spelling {
    Key(String),
    /// An entry of `feature-gates`.
    Gate(&'static str),
}

/// Translates the name that a setting has in any version for `minor`. Returns `None` if that version lacks the setting.
pub fn translate(origin: Origin, name: &str, minor: Minor) -> Option<Spelling> {
    let stable = stable_name(name);
    let experimental = format!("experimental-{stable}");

    let gate = GATES.iter().find(|(_, setting)| *setting == experimental);
    if let Some((gate, _)) = gate
        && catalog::has_gate(gate, minor)
    {
        return Some(Spelling::Gate(gate));
    }

    let renamed = match stable {
        "debug" | "log-package-levels" => "log-level",
        "log-output" => "log-outputs",
        "snapshot-catchup-entries" => "experimental-snapshot-catch-up-entries",
        // Only the nested key has an effect.
        "peer-skip-client-san-verification" if origin == Origin::File => {
            "peer-transport-security.skip-client-san-verification"
        }
        _ => stable,
    };
    [stable, &experimental, renamed]
        .into_iter()
        .find(|candidate| catalog::type_of(origin, candidate, minor).is_some())
        .map(|found| Spelling::Key(found.to_owned()))
}

/// Returns whether any supported version has this configuration key.
pub fn is_known_key(key: &str) -> bool {
    MINORS
        .iter()
        .any(|minor| translate(Origin::File, key, *minor).is_some())
}

/// Returns the name of a setting without its `experimental-` prefix.
pub fn stable_name(name: &str) -> &str {
    match name {
        "experimental-snapshot-catch-up-entries" => "snapshot-catchup-entries",
        _ => name.strip_prefix("experimental-").unwrap_or(name),
    }
}
