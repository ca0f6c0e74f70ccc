//! Runs `cargo xtask bench fleet` with a few Etcds, a real API server and simulated members. The command fails if a bad
//! image spreads, a wave starts early or a member is upgraded unsafely. Timings are not checked.
#![allow(clippy::unwrap_used, reason = "a failed setup fails the test")]

use std::path::Path;
use std::process::Command;

#[test]
#[ignore = "slow: the fleet benchmark drives the operator binary through a real API server"]
fn a_bad_image_stops_a_fleet_and_a_good_one_reaches_all_in_waves() {
    let scenarios = Path::new(env!("CARGO_BIN_EXE_scenarios"));
    let output = Command::new(scenarios)
        .args("bench fleet --etcds 4 --idle 6 --druid".split(' '))
        .arg(scenarios.with_file_name("druid"))
        .output()
        .unwrap();
    let [table, errors] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
    if errors.contains("cannot create a network namespace") {
        return test_support::skip(errors);
    }
    assert!(output.status.success(), "{table}{errors}");
    for row in [
        "Etcds affected and reverted | 1 |",
        "every Lease renewed once | 0 writes",
        "upgrade 4 Etcds in waves of 1, 1, 2,",
    ] {
        assert!(table.contains(row), "{row} is not in {table}");
    }
}
