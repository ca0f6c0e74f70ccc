//! The part of etcd's configuration file that does not depend on where a member runs.
//!
//! The operator and the rehearsal add their addresses and paths to these keys, so a rehearsal shows how the members of
//! an Etcd behave.

use std::collections::BTreeMap;

use druid_upgrade::etcd::version::Minor;
use druid_upgrade::settings::Origin;
use druid_upgrade::settings::spelling::{self, Spelling};
use serde::Serialize;

/// An input to the member and cluster IDs.
pub const CLUSTER_TOKEN: &str = "etcd-cluster";

/// A client resumes a watch at the last revision that it was notified of. With etcd's default of 10 minutes, that
/// revision may be compacted if the watch is quiet, and a member's restart then ends the watch.
const WATCH_PROGRESS_INTERVAL_NS: i64 = 5_000_000_000;

/// A member that misses more raft entries than this during a restart can receive the whole database again. etcd's
/// default of 5,000 is too few for the start of a large member. The entries stay in memory, which limits this value.
const CATCH_UP_ENTRIES: i64 = 25_000;

const V3_4: Minor = Minor::new(3, 4);

/// A value in the units of etcd's configuration file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Scalar {
    Bool(bool),
    Number(i64),
    Text(String),
}

impl From<&str> for Scalar {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

/// The settings that all members of a cluster share, for any etcd version.
#[derive(Clone, Copy, Debug)]
pub struct EtcdSettings<'a> {
    pub auto_compaction_mode: &'a str,
    pub auto_compaction_retention: &'a str,
    pub freelist_type: &'a str,
    pub grpc_gateway: bool,
    pub metrics: &'a str,
    /// In bytes.
    pub quota: i64,
    /// The number of entries between raft snapshots.
    pub snapshot_count: i64,
    /// Further settings, by their names without the prefix `experimental-`.
    pub tuning: &'a BTreeMap<&'static str, Scalar>,
}

impl EtcdSettings<'_> {
    /// The settings of an Etcd that specifies none.
    pub const DEFAULT: Self = Self {
        auto_compaction_mode: "periodic",
        auto_compaction_retention: "30m",
        freelist_type: "array",
        grpc_gateway: false,
        metrics: "basic",
        quota: 8 << 30,
        snapshot_count: 10_000,
        tuning: &BTreeMap::new(),
    };

    /// Returns the keys of the configuration file for a member that starts on `minor`.
    pub fn keys(&self, minor: Minor) -> BTreeMap<String, Scalar> {
        let mut tuning = default_tuning(minor);
        tuning.extend(self.tuning.clone());

        let mut keys = translate(&tuning, minor);
        let mut set = |key: &str, value: Scalar| keys.insert(key.to_owned(), value);
        set("auto-compaction-mode", self.auto_compaction_mode.into());
        set(
            "auto-compaction-retention",
            self.auto_compaction_retention.into(),
        );
        // etcd 3.4 does not support this key.
        if minor != V3_4 {
            set("backend-bbolt-freelist-type", self.freelist_type.into());
        }
        set("enable-grpc-gateway", Scalar::Bool(self.grpc_gateway));
        set("initial-cluster-token", CLUSTER_TOKEN.into());
        set("metrics", self.metrics.into());
        // Always set, so that a rollback from 3.5 needs no configuration change.
        set("next-cluster-version-compatible", Scalar::Bool(true));
        set("quota-backend-bytes", Scalar::Number(self.quota));
        set("snapshot-count", Scalar::Number(self.snapshot_count));
        keys
    }
}

/// Returns the settings for which etcd's own default would let clients notice a member's restart.
fn default_tuning(minor: Minor) -> BTreeMap<&'static str, Scalar> {
    let interval = Scalar::Number(WATCH_PROGRESS_INTERVAL_NS);
    let mut tuning = BTreeMap::from([
        ("snapshot-catchup-entries", Scalar::Number(CATCH_UP_ENTRIES)),
        ("watch-progress-notify-interval", interval),
    ]);

    // Without pre-vote, a follower that was cut off returns with a higher term and deposes the leader. Later versions
    // enable it themselves.
    if minor == V3_4 {
        tuning.insert("pre-vote", Scalar::Bool(true));
    }
    tuning
}

/// Spells the settings for `minor`. A setting that this version lacks is omitted, so that it blocks no rollback.
pub fn translate(
    tuning: &BTreeMap<&'static str, Scalar>,
    minor: Minor,
) -> BTreeMap<String, Scalar> {
    let mut keys = BTreeMap::new();
    let mut gates = Vec::new();
    for (name, value) in tuning {
        match spelling::translate(Origin::File, name, minor) {
            Some(Spelling::Key(key)) => {
                keys.insert(key, value.clone());
            }
            Some(Spelling::Gate(gate)) => {
                gates.push(format!("{gate}={}", *value == Scalar::Bool(true)));
            }
            None => {}
        }
    }

    if !gates.is_empty() {
        keys.insert("feature-gates".to_owned(), Scalar::Text(gates.join(",")));
    }
    keys
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: &str = "watch-progress-notify-interval";
    const EXPERIMENTAL_INTERVAL: &str = "experimental-watch-progress-notify-interval";

    #[test]
    fn every_version_gets_progress_notifications_and_3_4_gets_pre_vote() {
        for (minor, interval, pre_vote) in [
            (4, EXPERIMENTAL_INTERVAL, Some(&Scalar::Bool(true))),
            (5, EXPERIMENTAL_INTERVAL, None),
            (6, INTERVAL, None),
            (7, INTERVAL, None),
        ] {
            let keys = EtcdSettings::DEFAULT.keys(Minor::new(3, minor));
            assert_eq!(keys[interval], Scalar::Number(5_000_000_000));
            assert_eq!(keys.get("pre-vote"), pre_vote);
        }
    }

    #[test]
    fn every_version_that_has_the_setting_keeps_more_raft_entries() {
        for (minor, expected) in [
            (4, None),
            (5, Some("experimental-snapshot-catch-up-entries")),
            (6, Some("snapshot-catchup-entries")),
            (7, Some("snapshot-catchup-entries")),
        ] {
            let keys = EtcdSettings::DEFAULT.keys(Minor::new(3, minor));
            let key = keys.keys().find(|key| key.contains("snapshot-catch"));
            assert_eq!(key.map(String::as_str), expected);
        }
    }

    #[test]
    fn tuning_overrides_the_defaults() {
        let tuning = [
            ("pre-vote", Scalar::Bool(false)),
            (INTERVAL, Scalar::Number(7)),
        ]
        .into();
        let settings = EtcdSettings {
            tuning: &tuning,
            ..EtcdSettings::DEFAULT
        };

        let keys = settings.keys(V3_4);
        assert_eq!(keys["pre-vote"], Scalar::Bool(false));
        assert_eq!(keys[EXPERIMENTAL_INTERVAL], Scalar::Number(7));
    }
}
