//! The last released version must restore what this version writes, so that druid itself can be rolled back.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::process::Command;

use flate2::read::GzDecoder;
use test_support::released;
use test_support::snapshotter::restored_with_defaults;

use super::*;

const COMMIT: &str = "dfff0ac4";
const RELEASE: Release = Release::V3_5_27;
const TTL_SECONDS: &str = "7200";

/// What a restore must reproduce.
#[derive(Debug, PartialEq, Eq)]
struct Content {
    keys: BTreeMap<String, String>,
    /// The granted TTL of each key's lease.
    ttls: Vec<serde_json::Value>,
}

impl Content {
    fn read(etcd: &Cluster) -> Self {
        let url = &etcd.nodes[0].client_url;
        let keys = gateway::everything(url);
        let ttl = |kv: &String| {
            let kv: serde_json::Value = serde_json::from_str(kv).unwrap();
            let lease = json!({ "ID": kv.get("lease")? });
            Some(gateway::call(url, "/v3/lease/timetolive", &lease)["grantedTTL"].clone())
        };
        let ttls = keys.values().filter_map(ttl).collect();
        Self { keys, ttls }
    }
}

/// Backs up the member with a full snapshot and two deltas. Returns the revision between the deltas.
fn write_timeline(live: &Live, name: &str) -> i64 {
    // A restored member without a bump leaves its parent timeline only with a write.
    gateway::put(live.url(), "timeline", name.as_bytes());
    live.once("full");

    let lease = gateway::call(
        live.url(),
        "/v3/lease/grant",
        &json!({ "TTL": TTL_SECONDS }),
    );
    let leased = json!({ "key": STANDARD.encode(format!("leased/{name}")), "lease": lease["ID"] });
    gateway::call(live.url(), "/v3/kv/put", &leased);
    let middle = gateway::put(live.url(), "deleted", name.as_bytes());
    live.once("delta");

    gateway::delete(live.url(), "deleted");
    gateway::put(live.url(), &format!("last/{name}"), b"value");
    live.once("delta");
    middle
}

fn assert_deltas_name_their_history(store: &Path, expected_deltas: usize) {
    let mut deltas = files(store);
    deltas.retain(|path, _| path.to_string_lossy().contains("Incr-"));
    assert_eq!(deltas.len(), expected_deltas, "{:?}", deltas.keys());

    for (path, compressed) in deltas {
        let mut delta = Vec::new();
        GzDecoder::new(&compressed[..])
            .read_to_end(&mut delta)
            .unwrap();
        let has_field = String::from_utf8_lossy(&delta).contains(r#""continues":"#);
        assert!(has_field, "{}", path.display());
    }
}

#[test]
#[ignore = "slow: the binary of the last released version reads the deltas and timelines that this version writes"]
fn released_version_restores_every_timeline() {
    let Some(released) = released::druid_binary(COMMIT) else {
        return;
    };
    let mut live = Live::start(RELEASE);
    let store = live.workdir.text("store");
    let fork_point = format!("--to-revision={}", write_timeline(&live, "initial"));
    // The first fork must not pass the last revision of its parent, because it would then return to `v2/`.
    live.write(10);
    live.once("delta");
    let mut timelines = vec![Content::read(&live.etcd)];

    // The fork without a bump reuses revisions, so the store keeps it in a directory of its own.
    for (name, flags) in [("exact", &["--bump-revision=0"][..]), ("bumped", &[])] {
        let mut restore = druid(&["restore", &store, "--timeline=1", &fork_point]);
        restore.args(flags);
        live.etcd = restored_with_defaults(restore, RELEASE);
        write_timeline(&live, name);
        timelines.push(Content::read(&live.etcd));
    }
    assert_deltas_name_their_history(&live.store(), 2 * timelines.len() + 1);
    assert_eq!(timelines[2].ttls, [TTL_SECONDS; 2]);

    succeed(Command::new(&released).args(["verify", &store]));
    for (flags, expected) in [
        (&["--timeline=1"][..], &timelines[0]),
        (&["--timeline=2"], &timelines[1]),
        (&[], &timelines[2]),
    ] {
        let mut restore = Command::new(&released);
        restore.args(["restore", &store]).args(flags);
        let restored = restored_with_defaults(restore, RELEASE);
        assert_eq!(&Content::read(&restored), expected, "{flags:?}");
    }
}
