//! Stores that an earlier version wrote restore to the data that etcd had. `data/released/generate.sh` created them.
//!
//! Git does not preserve modification times, so the stores also look as if another tool had copied them.

use std::fs;

use serde_json::{Value, json};
use test_support::etcd::Release;
use test_support::etcd_gateway as gateway;
use test_support::snapshotter::restored_with_defaults;
use test_support::workdir::{druid, json, succeed};

const DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data");

/// The released commits that wrote timelines.
const VERSIONS: [&str; 4] = ["9cd7a8a", "3b4c33c", "cf1d0f2", "dfff0ac4"];

#[test]
fn forked_store_restores_every_timeline() {
    for version in VERSIONS {
        check(&format!("{version}/forked"), &[]);
    }
}

#[test]
fn encrypted_store_restores_across_a_key_rotation() {
    let keys = format!("--encryption-key={DATA}/keys");
    for version in VERSIONS {
        check(&format!("{version}/encrypted"), &[&keys]);
    }
}

#[test]
fn encrypted_store_restores_with_the_recovery_key() {
    let key = format!("--encryption-key={DATA}/keys/recovery.txt");
    for version in VERSIONS {
        check(
            &format!("{version}/encrypted"),
            &[&key, "--allow-unauthenticated"],
        );
    }
}

fn check(name: &str, encryption: &[&str]) {
    let store = format!("{DATA}/released/{name}");
    succeed(druid(&["verify", &store]).args(encryption));
    for line in fs::read_to_string(format!("{store}.jsonl"))
        .unwrap()
        .lines()
    {
        let point: Value = serde_json::from_str(line).unwrap();
        let flags = point["flags"].as_str().unwrap();
        let restore = || {
            let mut command = druid(&["restore", &store]);
            command.args(encryption).args(flags.split_whitespace());
            command
        };
        let etcd = restored_with_defaults(restore(), Release::V3_5_27);
        let all_keys = json!({"key": "AA==", "range_end": "AA=="});
        let mut found = gateway::call(&etcd.nodes[0].client_url, "/v3/kv/range", &all_keys);

        // The member has the bumped revision, so the restored one comes from the report.
        let scratch = tempfile::tempdir().unwrap();
        let report = succeed(
            restore()
                .args(["--output=json", "--data-dir"])
                .arg(scratch.path()),
        );
        found["header"]["revision"] = json(&report)["restored_revision"].to_string().into();
        assert_eq!(content(&found), content(&point["etcd"]), "{name} {flags}");
    }
}

/// Returns the revision and the keys. The gateway quotes numbers and etcdctl does not, so the quotes are removed.
fn content(response: &Value) -> String {
    let mut content = json!([response["header"]["revision"], response["kvs"]]);
    content.sort_all_objects();
    content.to_string().replace('"', "")
}
