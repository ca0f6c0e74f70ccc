//! Rehearsals without faults.

use druid_rehearse::logic::report::Pass;
use scenarios::rehearsal::{ALL, passed, rehearse};

const LOAD: [&str; 3] = ["--keys=500", "--writes-per-second", "100"];

#[test]
fn three_members_upgrade_and_roll_back_without_losing_a_write() {
    let rehearsal = rehearse(&[&LOAD[..], &["--stop-after=rollback"]].concat());
    passed(&rehearsal, &[Pass::Upgrade, Pass::Rollback]);
}

#[test]
fn one_member_upgrades_rolls_back_and_upgrades_again() {
    passed(&rehearse(&[&LOAD[..], &["--members=1"]].concat()), ALL);
}
