//! A member's configuration file. The same file is valid from 3.4 to 3.6, so a member can start on any of these
//! versions: etcd ignores unknown keys in a file, but exits on unknown flags.

use std::path::Path;
use std::time::Duration;

use druid_core::etcd::member::MemberName;
use serde::Serialize;

use super::ports::Addresses;

/// An input to the member and cluster IDs.
pub(super) const TOKEN: &str = "druid-rehearsal";

#[derive(Clone, Debug)]
pub(crate) struct Tuning {
    /// Applied entries between two raft snapshots.
    pub(crate) snapshot_count: u64,
    /// The maximum database size, in bytes.
    pub(crate) quota_backend_bytes: u64,
    pub(crate) heartbeat: Duration,
    /// The election timeout.
    pub(crate) election: Duration,
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            snapshot_count: 10_000,
            quota_backend_bytes: 2 * 1024 * 1024 * 1024,
            heartbeat: Duration::from_millis(100),
            election: Duration::from_secs(1),
        }
    }
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum InitialClusterState {
    /// The member bootstraps a new cluster.
    New,
    /// The member joins a running cluster.
    Existing,
}

/// A configuration file. As in the operator, the initial corruption check is off: it stalls all peers at each restart.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Config<'a> {
    name: &'a str,
    data_dir: &'a Path,
    listen_client_urls: String,
    advertise_client_urls: String,
    listen_peer_urls: String,
    initial_advertise_peer_urls: String,
    initial_cluster: &'a str,
    initial_cluster_state: InitialClusterState,
    initial_cluster_token: &'static str,
    heartbeat_interval: u64,
    election_timeout: u64,
    snapshot_count: u64,
    quota_backend_bytes: u64,
    logger: &'static str,
    log_level: &'static str,
    enable_grpc_gateway: bool,
    log_outputs: [&'static str; 1],
    pre_vote: bool,
    /// etcd 3.4 only. Required to start on data that etcd 3.5 has used.
    next_cluster_version_compatible: bool,
    /// Set under both spellings of the key, because the default changed in 3.5 and made databases grow.
    experimental_backend_bbolt_freelist_type: &'static str,
    backend_bbolt_freelist_type: &'static str,
}

impl<'a> Config<'a> {
    /// `initial_cluster` is `NAME=PEER_URL,...`.
    pub(crate) fn new(
        name: &'a MemberName,
        data_dir: &'a Path,
        addresses: &Addresses,
        initial_cluster: &'a str,
        joins: InitialClusterState,
        tuning: &Tuning,
    ) -> Self {
        Self {
            name: &name.0,
            data_dir,
            listen_client_urls: addresses.client_url(),
            advertise_client_urls: addresses.client_url(),
            listen_peer_urls: addresses.peer_url(),
            initial_advertise_peer_urls: addresses.peer_url(),
            initial_cluster,
            initial_cluster_state: joins,
            initial_cluster_token: TOKEN,
            heartbeat_interval: millis(tuning.heartbeat),
            election_timeout: millis(tuning.election),
            snapshot_count: tuning.snapshot_count,
            quota_backend_bytes: tuning.quota_backend_bytes,
            logger: "zap",
            log_level: "info",
            // The gateway is enabled by default with flags, but not with a configuration file.
            enable_grpc_gateway: true,
            log_outputs: ["stderr"],
            pre_vote: true,
            next_cluster_version_compatible: true,
            experimental_backend_bbolt_freelist_type: "array",
            backend_bbolt_freelist_type: "array",
        }
    }

    /// Serializes to JSON, which etcd's YAML parser accepts.
    pub(crate) fn to_yaml(&self) -> serde_json::Result<String> {
        serde_json::to_string_pretty(self)
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
