//! One etcd member, and the data that it serves.

use std::fs;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use test_support::etcd::{Cluster, Release};
use test_support::etcd_gateway as gateway;
use test_support::wait::until;

pub(super) struct Member(Cluster);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Data {
    /// Covers the keys under `/app/` with their values, versions, revisions and lease IDs.
    digest: u64,
    /// The keys under `/bulk/` are too many to read at every revision.
    bulk_keys: u64,
    /// An upper bound for the size of all keys and values.
    pub(super) bytes: u64,
}

impl Member {
    pub(super) fn prepare(release: Release) -> Self {
        let flags = [
            "--heartbeat-interval=10",
            "--election-timeout=50",
            "--max-txn-ops=1000",
        ];
        Self(Cluster::prepare(
            &[release],
            "http",
            &flags.map(String::from),
        ))
    }

    pub(super) fn start(&mut self) {
        self.0.spawn_all();
        self.0.await_health();
    }

    /// A graceful shutdown would wait for the snapshotter's watch.
    pub(super) fn kill(&mut self) {
        self.0.nodes[0].kill();
    }

    pub(super) fn url(&self) -> &str {
        &self.0.nodes[0].client_url
    }

    pub(super) fn data_dir(&self) -> &Path {
        &self.0.nodes[0].data
    }

    pub(super) fn database(&self) -> fs::Metadata {
        fs::metadata(self.data_dir().join("member/snap/db")).unwrap()
    }

    /// The cluster ID stays the same, so druid cannot recognize a restore by it.
    pub(super) fn restore_flags(&self) -> String {
        let (peer, token) = (&self.0.nodes[0].peer_url, self.0.token());
        format!(
            "--name=m0 --initial-cluster=m0={peer} --initial-advertise-peer-urls={peer} \
             --initial-cluster-token={token} --data-dir={}",
            self.data_dir().display()
        )
    }

    pub(super) fn call(&self, method: &str, body: &Value) -> Value {
        gateway::call(self.url(), &format!("/v3/{method}"), body)
    }

    /// On a busy machine, the deletion can exceed etcd's request timeout. A retry deletes nothing more, and adds no revision.
    pub(super) fn delete_bulk_keys(&self) {
        until("etcd confirms the deletion", || {
            let response = gateway::ask("POST", self.url(), "/v3/kv/deleterange", &range("/bulk"));
            response.get("header").is_some()
        });
    }

    /// Returns the current revision and data.
    pub(super) fn read(&self) -> (i64, Data) {
        let (app, mut bulk) = (self.call("kv/range", &range("/app")), range("/bulk"));
        bulk["count_only"] = true.into();
        let number = |it: &Value| it.as_str().map_or(0_u64, |it| it.parse().unwrap());
        let bulk_keys = number(&self.call("kv/range", &bulk)["count"]);
        let text = app["kvs"].to_string();
        let data = Data {
            digest: BuildHasherDefault::<DefaultHasher>::new().hash_one(&text),
            bulk_keys,
            bytes: text.len() as u64 + 100 * bulk_keys,
        };
        (number(&app["header"]["revision"]).cast_signed(), data)
    }
}

/// Selects the keys under `directory/`.
pub(super) fn range(directory: &str) -> Value {
    let [key, end] = ['/', '0'].map(|last| STANDARD.encode(format!("{directory}{last}")));
    json!({"key": key, "range_end": end})
}
