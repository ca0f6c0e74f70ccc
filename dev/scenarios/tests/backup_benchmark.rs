//! Runs `cargo xtask bench backup` on a small database. The command fails unless etcd starts on every restored directory,
//! at the revision of the original. Timings are not checked.
#![allow(clippy::unwrap_used, reason = "a failed setup fails the test")]

use std::path::Path;
use std::process::Command;

#[test]
#[ignore = "slow: etcd starts on each directory that the benchmark restores, also with etcd's own tools"]
fn every_store_of_the_benchmark_restores_the_original_revision() {
    let scenarios = Path::new(env!("CARGO_BIN_EXE_scenarios"));
    let output = Command::new(scenarios)
        .args("bench backup --mib 1024 --divide 64 --runs 1 --druid".split(' '))
        .arg(scenarios.with_file_name("druid"))
        .output()
        .unwrap();
    let [table, errors] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
    assert!(output.status.success(), "{table}{errors}");
    for row in [
        "| Snapshot, Local, encrypted |",
        "| Restore, S3, with deltas |",
        "| Snapshot compaction |",
        "| Idle sidecar, after a full snapshot |",
    ] {
        assert!(table.contains(row), "{row} is not in {table}");
    }
}

#[test]
#[ignore = "slow: the benchmark measures writes to a real etcd while its sidecar runs a restore test"]
fn write_gaps_are_measured_until_a_successful_restore_test() {
    let scenarios = Path::new(env!("CARGO_BIN_EXE_scenarios"));
    let output = Command::new(scenarios)
        .args("bench write-gaps --mib 16 --druid".split(' '))
        .arg(scenarios.with_file_name("druid"))
        .output()
        .unwrap();

    assert!(output.status.success(), "{output:?}");
    let table = String::from_utf8(output.stdout).unwrap();
    assert!(table.contains("| Restore test |"), "{table}");
}
