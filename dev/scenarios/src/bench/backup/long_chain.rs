//! Lists, plans and restores long chains of deltas. The time per delta is constant if the work is linear.
//!
//! The deltas are generated with one event each, because a snapshotter stores at most one per period.
#![expect(clippy::print_stdout, reason = "output of a developer command")]

use std::fs;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use serde_json::json;
use sha2::{Digest as _, Sha256};

use super::sidecar::require_revision;
use super::{Bench, Result, snapshots};
use crate::bench::etcd::Etcd;
use crate::bench::measure::{Cost, seconds};

const DELTAS: [u64; 2] = [10_000, 100_000];
/// The Unix time of revision 0. Each revision is one delta period later.
const START_SECONDS: u64 = 1_700_000_000;
const PERIOD_SECONDS: u64 = 20;

pub(super) fn run(bench: &Bench) -> Result<()> {
    println!("\n| Command | Deltas | Time | Per delta | Memory |\n|---|--:|--:|--:|--:|");
    for deltas in DELTAS.map(|it| it.div_ceil(bench.divide)) {
        let store = tempfile::tempdir_in(&bench.dir)?;
        generate(bench, store.path(), deltas)?;
        for subcommand in ["inspect", "restore"] {
            let measure = |_| -> Result<Cost> {
                let scratch = tempfile::tempdir_in(&bench.dir)?;
                let mut druid = bench.druid(subcommand);
                if subcommand == "restore" {
                    druid
                        .args(["--bump-revision=0", "--data-dir"])
                        .arg(scratch.path().join("data"));
                }
                Cost::of(druid.arg(store.path()))
            };
            let cost = Cost::summarize(&(0..bench.runs).map(measure).collect::<Result<Vec<_>>>()?);
            println!(
                "| `druid {subcommand}` | {deltas} | {} | {} µs | {} |",
                seconds(cost.took),
                cost.took.as_micros() / u128::from(deltas),
                cost.memory(),
            );
        }
    }
    Ok(())
}

/// Stores a full snapshot at revision 2, and the deltas after it.
fn generate(bench: &Bench, store: &Path, deltas: u64) -> Result<()> {
    let scratch = tempfile::tempdir_in(&bench.dir)?;
    let etcd = Etcd::start(&bench.etcd, &scratch.path().join("etcd"))?;
    bench.bulk(&etcd, &["--puts=1".to_owned()])?;
    let source = scratch.path().join("store");
    Cost::of(bench.full_snapshot(&etcd).arg(&source))?;
    let full = snapshots(&source)
        .pop()
        .ok_or("no full snapshot was stored")?;
    fs::create_dir(store.join("v2"))?;
    let name = format!("v2/Full-00000000-00000002-{START_SECONDS}.gz");
    fs::rename(full.path(), store.join(name))?;
    for revision in 3..3 + deltas {
        let created = START_SECONDS + revision * PERIOD_SECONDS;
        let time = Timestamp::from_second(created.cast_signed())?.to_string();
        let key = STANDARD.encode(format!("/chain/{revision}"));
        let kv = json!({"key": key, "value": key, "version": 1, "create_revision": revision, "mod_revision": revision});
        let mut bytes = serde_json::to_vec(&json!([{"etcdEvent": {"kv": kv}, "time": time}]))?;
        let digest = Sha256::digest(&bytes);
        bytes.extend_from_slice(&digest);
        let name = format!("v2/Incr-{revision:08}-{revision:08}-{created}");
        fs::write(store.join(name), bytes)?;
    }
    rustix::fs::sync();
    require_revision(bench, store, 2 + deltas)
}
