//! `cargo xtask bench fleet` with few Etcds: the operator on a real API server, against simulated members. The command
//! itself fails when a bad image spreads, a wave begins early, or a member goes up unguarded. No time is looked at.
#![allow(clippy::unwrap_used, reason = "a test that cannot look fails")]

use std::io::Write as _;
use std::path::Path;
use std::process::Command;

#[test]
fn a_bad_image_stops_a_fleet_and_a_good_one_reaches_all_in_waves() {
    let testbed = Path::new(env!("CARGO_BIN_EXE_testbed"));
    let output = Command::new(testbed)
        .args("bench fleet --etcds 4 --idle 6 --druid".split(' '))
        .arg(testbed.with_file_name("druid"))
        .output()
        .unwrap();
    let [table, errors] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
    if errors.contains("no network namespace can be made") {
        // Not captured as what tests print is.
        return write!(std::io::stderr(), "skipped: {errors}").unwrap();
    }
    assert!(output.status.success(), "{table}{errors}");
    for row in [
        "Etcds that were touched, and are put back | 1 |",
        "every Lease is renewed once | 0 writes",
        "all are upgraded, in waves of 1, 1, 2,",
    ] {
        assert!(table.contains(row), "{row} is not in {table}");
    }
}
