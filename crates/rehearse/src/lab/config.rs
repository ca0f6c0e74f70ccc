//! A member's configuration file: the settings that the operator renders, with the lab's addresses and paths.

use std::collections::BTreeMap;
use std::path::Path;

use druid_etcd_format::settings::EtcdSettings;
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::version::Minor;
use serde::Serialize;
use serde_json::{Value, json};

use super::sockets::{client_url, peer_url};

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum InitialClusterState {
    /// The member bootstraps a new cluster.
    New,
    /// The member joins a running cluster.
    Existing,
}

/// The configuration of one member, for any etcd version.
#[derive(Debug)]
pub(crate) struct Config {
    settings: EtcdSettings<'static>,
    /// The keys that are specific to this member.
    pub(super) own_keys: BTreeMap<&'static str, Value>,
}

impl Config {
    /// `initial_cluster` is `NAME=PEER_URL,...`.
    pub(crate) fn new(
        name: &MemberName,
        data_dir: &Path,
        initial_cluster: &str,
        state: InitialClusterState,
        settings: EtcdSettings<'static>,
    ) -> serde_json::Result<Self> {
        let own_keys = BTreeMap::from([
            ("name", json!(name.0)),
            ("data-dir", serde_json::to_value(data_dir)?),
            ("listen-client-urls", json!(client_url(name))),
            ("advertise-client-urls", json!(client_url(name))),
            ("listen-peer-urls", json!(peer_url(name))),
            ("initial-advertise-peer-urls", json!(peer_url(name))),
            ("initial-cluster", json!(initial_cluster)),
            ("initial-cluster-state", json!(state)),
        ]);
        Ok(Self { settings, own_keys })
    }

    /// Renders the file for a start on `minor` as JSON, which etcd's YAML parser accepts.
    pub(crate) fn render(&self, minor: Minor) -> String {
        let mut file = json!(self.settings.keys(minor));
        for (key, value) in &self.own_keys {
            file[key] = value.clone();
        }
        format!("{file:#}\n")
    }
}
