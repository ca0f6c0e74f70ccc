//! Restores a day of churn: a full snapshot, and deltas that rewrite every object five times.
//!
//! The size of the live data is the size of the cluster's own database after compaction and defragmentation.
#![expect(clippy::print_stdout, reason = "output of a developer command")]

use std::fs;
use std::path::Path;

use super::peers::BUMP;
use super::{Bench, Result, await_stored, count_names, mb, size, snapshots};
use crate::bench::data::BYTES_PER_OBJECT;
use crate::bench::etcd::{Etcd, Status};
use crate::bench::measure::{Cost, seconds, terminate};

const LIVE_BYTES: u64 = 1 << 30;
const REWRITES: u64 = 5;

pub(super) fn run(bench: &Bench) -> Result<()> {
    let store = bench.dir.join("store");
    let live = back_up(bench, &store)?;
    let (mut costs, mut restored) = (Vec::new(), 0);
    for _ in 0..bench.runs {
        let scratch = tempfile::tempdir_in(&bench.dir)?;
        let data = scratch.path().join("data");
        let mut restore = bench.druid("restore");
        restore.arg(&store).arg("--data-dir").arg(&data);
        restore.arg(format!("--bump-revision={BUMP}"));
        rustix::fs::sync();
        costs.push(Cost::of(restore.arg("--mark-compacted"))?);
        restored = fs::metadata(data.join("member/snap/db"))?.len();
        let found = Etcd::start(&bench.etcd, &data)?.status()?.revision;
        let expected = live.revision + BUMP;
        if found != expected {
            return Err(format!("restored revision {found}, expected {expected}").into());
        }
    }
    let cost = Cost::summarize(&costs);
    println!("\n| Day of churn | Live data | Restored file | Time | Memory |");
    println!("|---|--:|--:|--:|--:|");
    println!(
        "| {} deltas, {} compressed | {} | {} ({}%) | {} | {} |",
        snapshots(&store).len() - 1,
        mb(size(&store)?),
        mb(live.bytes),
        mb(restored),
        restored * 100 / live.bytes,
        seconds(cost.took),
        cost.memory(),
    );
    Ok(())
}

/// Fills the store, and returns the status of the defragmented member.
fn back_up(bench: &Bench, store: &Path) -> Result<Status> {
    let data = tempfile::tempdir_in(&bench.dir)?;
    let etcd = Etcd::start(&bench.etcd, &data.path().join("etcd"))?;
    let etcdctl = |args: &[&str]| Cost::of(etcd.etcdctl().arg("--command-timeout=10m").args(args));
    let write = |first: u64, count: u64, seed: u64| {
        let flags = [
            format!("--objects-from={first}"),
            format!("--puts={count}"),
            format!("--seed={seed}"),
        ];
        bench.bulk(&etcd, &flags)
    };
    let (target, mut objects) = (LIVE_BYTES / bench.divide, 0);
    loop {
        let missing = target.saturating_sub(etcd.status()?.bytes);
        if missing <= target / 200 {
            break;
        }
        let count = missing.div_ceil(BYTES_PER_OBJECT);
        write(objects, count, 0)?;
        objects += count;
    }
    Cost::of(bench.full_snapshot(&etcd).arg(store))?;
    let mut capture = bench.capture(store, &etcd, "1s")?;
    for round in 1..=REWRITES {
        eprintln!("rewriting {objects} objects, round {round} of {REWRITES}");
        write(0, objects, round)?;
        // An earlier compaction would cancel the watch, and a full snapshot would replace the deltas.
        let revision = await_stored(store, &etcd)?;
        etcdctl(&["compact", "--physical", &revision.to_string()])?;
    }
    terminate(&mut capture)?;
    if count_names(store, "Full-") != 1 {
        return Err("a second full snapshot superseded the deltas of the churn".into());
    }
    etcdctl(&["defrag"])?;
    etcd.status()
}
