//! Tests `druid rehearse` on real processes: normal runs, every fault, and invalid input. Rehearsals run one at a time
//! so that they do not disturb each other, except for slow tests that have little load and count no elections.

mod versions;

use druid_rehearse::logic::report::{Outcome, StepResult};
use druid_upgrade::etcd::version::Version;
use scenarios::rehearsal::{
    ALL, NEW, OLD, RehearsalRun, no_orphans, nothing_was_lost, passed, rehearse,
    rehearse_concurrently, rehearse_in,
};
use test_support::docs::{arguments, example};

/// Runs a rehearsal command from the manual.
fn documented(command: &str) -> RehearsalRun {
    let words = arguments(command);
    rehearse(&words.iter().skip(1).map(String::as_str).collect::<Vec<_>>())
}

#[test]
fn three_members_go_up_back_and_up_again() {
    // The test harness already sets the report path.
    let instead = [("--report report", "--seed 7 --writes-per-second 450")];
    let rehearsal = documented(&example(
        "getting-started/rehearsal.md",
        "--report",
        &instead,
    ));
    let report = passed(&rehearsal, ALL);
    assert_eq!(report.seed, 7);
    let preflight = report.steps.iter().find(|it| it.name == "preflight");
    assert!(report.rolls[0].started_ms <= report.since_start_ms(preflight.unwrap().started));
    for roll in &report.rolls {
        assert_eq!(roll.leader_changes, 1, "{roll:?}");
        let impact = roll.client_impact.as_ref().unwrap();
        assert!(rehearsal.text.contains(&impact.to_string()), "{roll:?}");
        assert_eq!(impact.ended_watches, 0, "{roll:?}");
    }
    let golden = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/rehearsal.txt");
    expect_test::expect_file![golden].assert_eq(&rehearsal.transcript());
    let html = rehearsal.file("report.html");
    assert!(html.contains("no acknowledged write was lost"), "{html}");
    for reference in ["src=", "href=", "url(http", "@import", "<script"] {
        assert!(
            !html.contains(reference),
            "the page is not self-contained: {reference}"
        );
    }
}

#[test]
#[ignore = "slow: five etcd members keep every write while their cluster version goes up and back"]
fn five_members_go_up_and_back() {
    let run = [
        "--keys",
        "500",
        "--members",
        "5",
        "--stop-after",
        "rollback",
    ];
    passed(&rehearse_concurrently(&run), &ALL[..2]);
}

#[test]
#[ignore = "slow: etcd elects a leader in a cluster of mixed versions, and keeps every write"]
fn the_leader_is_killed() {
    let rehearsal =
        documented(&(example("reference/rehearsal.md", "kill-leader", &[]) + " --keys 500"));
    let report = passed(&rehearsal, &ALL[..2]);
    let recovered: u64 = report.members.iter().map(|member| member.restarts).sum();
    assert_eq!(recovered, 3 * 2 + 2, "two kills and six demanded restarts");
    assert!(
        rehearsal.text.contains("fault: the leader is killed"),
        "{}",
        rehearsal.text
    );
}

#[test]
fn the_engine_is_killed_at_every_boundary() {
    let run = [
        "--keys",
        "500",
        "--fault",
        "kill-engine",
        "--stop-after",
        "rollback",
    ];
    let rehearsal = rehearse(&run);
    let report = passed(&rehearsal, &ALL[..2]);
    for member in &report.members {
        assert_eq!(
            member.restarts, 2,
            "{}: once in each direction",
            member.name
        );
    }
    let acts = rehearsal.acts();
    assert!(acts.len() >= 9, "{acts:?}");
    for act in acts {
        for side in ["before", "after"] {
            let killed = format!("fault: the engine is killed at {act}: {side}");
            assert!(
                rehearsal.count(&killed) > 0,
                "not `{killed}`: {}",
                rehearsal.text
            );
        }
    }
    assert!(
        rehearsal.count(": before recording") >= 10,
        "{}",
        rehearsal.text
    );
}

#[test]
#[ignore = "slow: the quorum depends on a throttled etcd process while another member restarts"]
fn a_follower_is_slow() {
    let run = [
        "--keys",
        "500",
        "--fault",
        "slow-follower",
        "--stop-after",
        "upgrade",
    ];
    passed(&rehearse_concurrently(&run), &ALL[..1]);
}

const STORE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/store");

#[test]
fn a_backup_goes_up_back_and_up_again_and_its_keys_survive() {
    let rehearsal = documented(&example(
        "getting-started/rehearsal.md",
        "--from-store",
        &[("druid/tests/data/store", STORE)],
    ));
    let report = passed(&rehearsal, ALL);
    let source = report.source.expect("a source");
    assert_eq!(source.base, "v2/Full-00000000-00000101-1795355041.gz");
    assert_eq!((source.deltas, source.revision, source.keys), (1, 102, 101));
    assert!(source.database_bytes >= source.bytes_in_use && source.bytes_in_use > 0);
    // One of the keys has a lease.
    assert_eq!((source.survived.keys, source.survived.checks), (100, 3));
    assert_eq!(source.survived.same, Some(true));
    assert!(report.snapshot.unwrap().revision > 102);
    assert!(
        !report.steps.iter().any(|step| step.name == "fill"),
        "it has data of its own"
    );
    let codes: Vec<_> = report.warnings.iter().map(|it| it.code.as_str()).collect();
    assert_eq!(codes, ["FreelistType", "MetricsRemoved", "FlagsRemoved"]);
    assert_eq!(
        rehearsal.count("unchanged in 3 checks"),
        1,
        "{}",
        rehearsal.text
    );
    let html = rehearsal.file("report.html");
    for words in ["The restored data is unchanged", "MetricsRemoved"] {
        assert!(html.contains(words), "{words}: {html}");
    }
}

#[test]
fn backup_with_authentication_is_rehearsed_without_its_users() {
    let live = test_support::snapshotter::Live::start(test_support::etcd::Release::V3_4_34);
    crate::snapshot::failures::enable_auth(live.url());
    test_support::workdir::succeed(&mut live.snapshot(&["--once=full", "--user=root:secret"]));
    let rehearsal = rehearse(&[
        "--from-store",
        &live.workdir.text("store"),
        "--members=1",
        "--stop-after=upgrade",
    ]);
    assert_eq!(
        passed(&rehearsal, &ALL[..1]).warnings[0].code,
        "UsersOmitted"
    );
}

#[test]
fn a_damaged_backup_is_refused_by_the_name_of_the_object() {
    for name in [
        "Full-00000000-00000101-1795355041.gz",
        "Incr-00000102-00000102-1795355046.gz",
    ] {
        let copy = tempfile::tempdir().unwrap();
        std::fs::create_dir(copy.path().join("v2")).unwrap();
        for entry in std::fs::read_dir(format!("{STORE}/v2")).unwrap() {
            let entry = entry.unwrap();
            let mut bytes = std::fs::read(entry.path()).unwrap();
            if entry.file_name() == name {
                let middle = bytes.len() / 2;
                bytes[middle] ^= 1;
            }
            std::fs::write(copy.path().join("v2").join(entry.file_name()), bytes).unwrap();
        }
        let rehearsal = rehearse(&["--from-store", &copy.path().display().to_string()]);
        assert_eq!(rehearsal.code, 1, "{}", rehearsal.text);
        assert!(
            rehearsal.text.contains(&format!("v2/{name}")),
            "{}",
            rehearsal.text
        );
    }
}

/// Injects the faults in order, and checks that the upgrade is refused with each of the expected codes.
fn refused(faults: &[&str], expected_codes: &[&str], runs: Version) {
    let mut flags = vec!["--keys", "500"];
    for fault in faults {
        flags.extend(["--fault", fault]);
    }

    let rehearsal = rehearse_concurrently(&flags);
    let report = rehearsal.report();
    assert_eq!(
        (report.outcome, rehearsal.code),
        (Outcome::Refused, 3),
        "{}",
        rehearsal.text
    );
    nothing_was_lost(&report);
    let codes: Vec<_> = report
        .refusals
        .iter()
        .map(|refusal| refusal.code.as_str())
        .collect();
    for code in expected_codes {
        assert!(codes.contains(code), "{codes:?}: {}", rehearsal.text);
    }
    for refusal in &report.refusals {
        assert!(
            rehearsal.text.contains(&refusal.remedy),
            "{}",
            rehearsal.text
        );
    }
    assert_eq!(
        report.rolls.iter().map(|roll| roll.restarts).sum::<u64>(),
        0
    );
    // There are no writes after the fault, and restarts that inject it do not count toward the upgrade.
    assert_eq!(
        (report.writes.longest_gap_ms, report.writes.gaps_over_100ms),
        (None, 0)
    );
    assert_eq!(rehearsal.count("write gap not measured"), 1);
    for member in &report.members {
        assert_eq!(
            (&member.versions[..], member.restarts),
            (&[runs][..], 0),
            "{}",
            member.name
        );
    }
}

#[test]
fn a_refusal_under_load_is_reported_with_its_write_gap() {
    // The step to 3.7 skips a minor version.
    let etcd = format!("3.7.2={}", testbed::etcd::path("3.7.2").unwrap().display());
    let rehearsal = rehearse(&["--keys=0", "--from=3.5.27", "--to=3.7.2", "--etcd", &etcd]);
    let report = rehearsal.report();
    assert_eq!(report.rolls[0].result, StepResult::Refused);
    assert!(report.writes.longest_gap_ms > Some(0));
    for words in [
        "preflight: refused",
        "3.7.2: refused after",
        "for one client",
    ] {
        assert!(rehearsal.text.contains(words), "{}", rehearsal.text);
    }
}

#[test]
#[ignore = "slow: etcd reports the injected learner and alarm while a member is down"]
fn a_learner_an_alarm_and_a_member_that_is_down_each_refuse() {
    // etcd adds a learner only while all members are up.
    refused(
        &["learner", "alarm", "member-down"],
        &["LearnerPresent", "AlarmActive", "MemberUnreachable"],
        OLD,
    );
}

#[test]
#[ignore = "slow: etcd starts on the byte that the fault flips, and reports a different hash"]
fn a_member_that_has_diverged_refuses() {
    refused(&["diverged-member"], &["HashMismatch"], OLD);
}

#[test]
#[ignore = "slow: all three members of etcd 3.4 require the authentication that the fault enables"]
fn authentication_refuses() {
    refused(&["auth"], &["AuthEnabled"], OLD);
}

#[test]
#[ignore = "slow: etcd 3.5 starts the downgrade job that the fault requests, although it times out"]
fn a_downgrade_of_etcds_own_refuses() {
    refused(&["downgrade-enabled"], &["DowngradeInProgress"], NEW);
}

/// A run that stops before the first member.
fn halted(fault: &str) {
    let rehearsal = rehearse(&["--keys", "500", "--fault", fault]);
    let report = rehearsal.report();
    assert_eq!(
        (report.outcome, rehearsal.code),
        (Outcome::Halted, 4),
        "{}",
        rehearsal.text
    );
    nothing_was_lost(&report);
    assert_eq!(report.refusals[0].code, "SnapshotFailed");
    assert_eq!(
        rehearsal.count("take full snapshot upgrade-1-try-3"),
        1,
        "{}",
        rehearsal.text
    );
    assert_eq!(rehearsal.count("try-4"), 0, "{}", rehearsal.text);
    for member in &report.members {
        assert_eq!(
            (&member.versions[..], member.restarts),
            (&[OLD][..], 0),
            "{}",
            member.name
        );
    }
}

#[test]
#[ignore = "slow: the engine process retries a failing snapshot, and restarts no etcd process"]
fn snapshots_that_fail_halt() {
    halted("snapshot-fails");
}

#[test]
fn snapshots_that_are_damaged_halt() {
    halted("snapshot-corrupt");
}

#[test]
fn version_that_does_not_start_is_reverted() {
    let rehearsal = rehearse(&["--keys", "500", "--fault", "bad-image"]);
    let report = rehearsal.report();
    assert_eq!(
        (report.outcome, rehearsal.code),
        (Outcome::PutBack, 4),
        "{}",
        rehearsal.text
    );
    nothing_was_lost(&report);
    assert_eq!(report.refusals[0].code, "PutBack");
    let tried: Vec<_> = report
        .members
        .iter()
        .filter(|m| m.versions.contains(&NEW))
        .collect();
    assert_eq!(tried.len(), 1, "one member tries it: {:?}", report.members);
    assert_eq!(tried[0].versions, [OLD, NEW, OLD]);
}

#[test]
#[ignore = "slow: etcd 3.4 starts on data that 3.5 wrote while the last member was held"]
fn last_member_is_held_and_rollback_is_possible() {
    let run = ["--keys", "500", "--hold-last", "--stop-after", "rollback"];
    let rehearsal = rehearse_concurrently(&run);
    let report = rehearsal.report();
    assert_eq!(
        (report.outcome, rehearsal.code),
        (Outcome::Passed, 0),
        "{}",
        rehearsal.text
    );
    nothing_was_lost(&report);
    let restarts: Vec<_> = report
        .rolls
        .iter()
        .map(|roll| (roll.restarts, roll.partial))
        .collect();
    assert_eq!(restarts, [(2, true), (2, false)]);
    assert!(
        rehearsal.text.contains("is held on the old version"),
        "{}",
        rehearsal.text
    );
}

#[test]
#[ignore = "slow: etcd serves the load with one upgraded member, where --pause-after stops"]
fn upgrade_pauses_after_the_requested_member_count() {
    let run = [
        "--keys",
        "500",
        "--pause-after",
        "1",
        "--stop-after",
        "upgrade",
    ];
    let report = rehearse_concurrently(&run).report();
    assert_eq!(report.outcome, Outcome::Passed);
    assert_eq!(
        (report.rolls[0].restarts, report.rolls[0].partial),
        (1, true)
    );
}

#[test]
fn bad_input_is_named_and_leaves_nothing_behind() {
    let (old, new) = (scenarios::rehearsal::old(), scenarios::rehearsal::new());
    let table: &[(&[&str], i32, &str)] = &[
        (&["--from", "3.x"], 64, "`3.x` is not an etcd version"),
        (
            &["--to", "3.6"],
            1,
            "no etcd 3.6 was found; specify --etcd 3.6=PATH",
        ),
        (
            &["--from-store", STORE, "--to", "3.5"],
            1,
            "3.5.27, which is also its target",
        ),
        (&["--members", "4"], 64, "choose 1, 3 or 5"),
        (&["--fault", "nonsense"], 64, "possible values: kill-leader"),
        (
            &["--to", "3.5.99"],
            1,
            "no etcd 3.5.99 was found; specify --etcd 3.5.99=PATH",
        ),
        (
            &["--etcd", "3.5.99=/nowhere", "--to", "3.5.99"],
            1,
            "/nowhere does not exist",
        ),
        (
            &["--etcd", "3.5.99=/etc/passwd", "--to", "3.5.99"],
            1,
            "is not executable",
        ),
        (
            &["--members", "1", "--fault", "member-down"],
            1,
            "use --members 3",
        ),
        (&["--dir", "/nowhere"], 1, "/nowhere"),
        (&["--from-store", "/nowhere"], 1, "/nowhere does not exist"),
        (
            &["--from-store", "ftp://x"],
            1,
            "unknown store scheme ftp://",
        ),
        (&["--base", "Full-1"], 64, "--from-store <STORE>"),
    ];
    for (words, code, message) in table {
        let rehearsal = rehearse(words);
        assert_eq!(rehearsal.code, *code, "{words:?}: {}", rehearsal.text);
        assert!(
            rehearsal.text.contains(message),
            "{words:?}: {}",
            rehearsal.text
        );
        assert!(!rehearsal.text.contains("panicked"), "{}", rehearsal.text);
    }
    let swapped = rehearse_in(
        None,
        &[],
        &format!("3.4.34={new}"),
        &format!("3.5.27={old}"),
    );
    assert_eq!(swapped.code, 1);
    assert!(
        swapped
            .text
            .contains("should be etcd 3.4.34 but reports 3.5.27"),
        "{}",
        swapped.text
    );
}

#[test]
fn an_interrupted_run_leaves_nothing_behind() {
    for (signal, code) in [("INT", 130), ("TERM", 130)] {
        let dir = tempfile::tempdir().unwrap();
        let mut run = scenarios::rehearsal::start(dir.path(), &["--keys", "200"]);
        run.wait_for("restart etcd-");
        run.signal(signal);
        assert_eq!(run.wait(), Some(code));
        no_orphans(dir.path());
        let left: Vec<_> = std::fs::read_dir(dir.path()).unwrap().collect();
        assert!(left.is_empty(), "{left:?}");
    }
}

#[test]
fn a_killed_run_leaves_no_process_behind() {
    let dir = tempfile::tempdir().unwrap();
    let mut run = scenarios::rehearsal::start(dir.path(), &["--keys", "200"]);
    run.wait_for("restart etcd-");
    run.signal("KILL");
    assert_eq!(run.wait(), None);
    no_orphans(dir.path());
}
