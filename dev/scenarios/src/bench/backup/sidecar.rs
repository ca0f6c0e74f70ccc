//! Delta capture, a restore of mostly deltas, snapshot compaction and the idle sidecar. etcd-backup-restore was measured
//! with the same workloads.
#![expect(clippy::print_stdout, reason = "output of a developer command")]

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use testbed::cluster::ports;
use xtask::command;

use super::{Bench, Result, mb, size, snapshots};
use crate::bench::etcd::Etcd;
use crate::bench::measure::{Cost, seconds, terminate, wait_until};

/// Write counts for the full snapshot and the delta snapshots.
const BASE: u64 = 50_000;
const EVENTS: u64 = 188_168;
/// Puts per second while delta snapshots are captured.
const RATE: u64 = 8_000;
/// How long the sidecar idles before its memory is measured.
const IDLE: Duration = Duration::from_secs(30);

pub(super) fn run(bench: &Bench) -> Result<()> {
    println!("\n| Workload | druid | etcdbrctl |\n|---|---|---|");
    let store = capture(bench)?;
    restore_and_compact(bench, &store)?;
    idle(bench)
}

/// Captures delta snapshots at a fixed write rate, and returns the store.
fn capture(bench: &Bench) -> Result<PathBuf> {
    let store = bench.dir.join("set");
    let etcd = Etcd::start(&bench.etcd, &bench.dir.join("etcd-set"))?;
    write(bench, &etcd, BASE, 0)?;
    Cost::of(bench.full_snapshot(&etcd).arg(&store))?;
    let mut capture = bench.capture(&store, &etcd, "1h")?;
    // Give the process time to list the store and open its watch.
    std::thread::sleep(Duration::from_secs(2));
    let rate = write(bench, &etcd, EVENTS, RATE)?;
    let memory = capture.memory();
    let flushed = seconds(terminate(&mut capture)?);
    require_revision(
        bench,
        &store,
        1 + BASE / bench.divide + EVENTS / bench.divide,
    )?;
    println!(
        "| Delta capture, limit 100 MiB | {memory}; {rate}; flushed on SIGTERM in {flushed} | 519 MB |"
    );
    Ok(store)
}

fn restore_and_compact(bench: &Bench, store: &Path) -> Result<()> {
    let row = |workload: &str, etcdbrctl: &str, command: &dyn Fn(&Path) -> Result<Command>| {
        let run = |_| {
            let scratch = tempfile::tempdir_in(&bench.dir)?;
            Cost::of(&mut command(scratch.path())?)
        };
        let cost = Cost::summarize(&(0..bench.runs).map(run).collect::<Result<Vec<_>>>()?);
        println!(
            "| {workload} | {}, {} | {etcdbrctl} |",
            seconds(cost.took),
            cost.memory()
        );
        Result::Ok(())
    };
    let (keys, events) = (BASE / bench.divide, EVENTS / bench.divide);
    let workload = format!(
        "Restore of {keys} keys and {events} events, {} compressed",
        mb(size(store)?)
    );
    row(&workload, "33.6 s, 705 MB", &|scratch| {
        let mut restore = bench.druid("restore");
        restore
            .arg(store)
            .args(["--bump-revision=0", "--data-dir"])
            .arg(scratch.join("data"));
        Ok(restore)
    })?;
    row("Verification", "", &|_| {
        let mut verify = bench.druid("verify");
        verify.arg(store);
        Ok(verify)
    })?;
    row("Snapshot compaction", "At least 33.6 s", &|scratch| {
        bench.compact_copy(store, scratch)
    })
}

/// Measures the sidecar of an idle member after its first full snapshot.
fn idle(bench: &Bench) -> Result<()> {
    let data = bench.dir.join("etcd-idle");
    let etcd = Etcd::start(&bench.etcd, &data)?;
    write(bench, &etcd, BASE, 0)?;
    let [port] = ports::free()?;
    let mut server = etcd.start_sidecar(&bench.druid, &data, &bench.dir, port)?;
    let has_snapshot = || Ok(!snapshots(&bench.dir.join("backups/etcd-main")).is_empty());
    wait_until(
        "the sidecar has stored a full snapshot",
        Duration::from_mins(1),
        has_snapshot,
    )?;
    std::thread::sleep(IDLE);
    if let Some(status) = server.try_wait()? {
        return Err(format!("`druid server` ended with {status}").into());
    }
    println!(
        "| Idle sidecar, after a full snapshot | {} | 62 MB |",
        server.memory()
    );
    Ok(())
}

/// Writes random values and returns the achieved rate.
fn write(bench: &Bench, etcd: &Etcd, puts: u64, rate: u64) -> Result<String> {
    let flags = [
        format!("--puts={}", puts / bench.divide),
        format!("--keys={}", (BASE / bench.divide).max(1)),
        format!("--rate={rate}"),
    ];
    let summary = bench.bulk(etcd, &flags)?;
    Ok(summary
        .split(", ")
        .nth(1)
        .unwrap_or_default()
        .replace("a second", "puts/s"))
}

/// Checks that the backup store restores to exactly `revision`.
pub(super) fn require_revision(bench: &Bench, store: &Path, revision: u64) -> Result<()> {
    let mut verify = bench.druid("verify");
    let text = command::output(verify.args(["--output", "json"]).arg(store))?;
    let json: serde_json::Value = serde_json::from_str(&text)?;
    match json
        .pointer("/restore/revision")
        .and_then(serde_json::Value::as_u64)
    {
        Some(found) if found == revision => Ok(()),
        found => {
            Err(format!("expected revision {revision} in the backup store, found {found:?}").into())
        }
    }
}
