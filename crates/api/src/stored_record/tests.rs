//! Tests that stored records round-trip and stay compatible across druid versions.

use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;

fn versions() -> impl Strategy<Value = Version> {
    (3u16..5, 0u16..9, any::<u16>()).prop_map(|(a, b, c)| Version::new(a, b, c))
}

fn templates() -> impl Strategy<Value = MemberTemplate> {
    (versions(), ".*").prop_map(|(version, template)| MemberTemplate {
        version,
        template: TemplateHash(template),
    })
}

fn moments() -> impl Strategy<Value = Timestamp> {
    (0i64..4_000_000_000, 0i32..1_000_000_000).prop_map(|(s, n)| Timestamp::new(s, n).unwrap())
}

fn names() -> impl Strategy<Value = MemberName> {
    "[a-z]{1,4}-[0-9]".prop_map(MemberName)
}

fn problems() -> impl Strategy<Value = MemberProblem> {
    prop_oneof![
        Just(MemberProblem::Absent),
        (any::<u32>(), ".*")
            .prop_map(|(exits, last_words)| MemberProblem::Failing { exits, last_words }),
        ".*".prop_map(MemberProblem::NotStarted),
        ".*".prop_map(MemberProblem::Silent),
        Just(MemberProblem::Learner),
        Just(MemberProblem::NotListed),
        ".*".prop_map(MemberProblem::NotReady),
        Just(MemberProblem::NoLeader),
        (0..u64::MAX / 2).prop_map(MemberProblem::Behind),
        versions().prop_map(MemberProblem::OtherVersion),
        ".*".prop_map(MemberProblem::NoWrites),
        Just(MemberProblem::TargetChanged),
    ]
}

fn halts() -> impl Strategy<Value = Halt> {
    prop_oneof![
        (any::<u32>(), ".*").prop_map(|(failures, last)| Halt::SnapshotFailed { failures, last }),
        (names(), versions(), versions(), problems()).prop_map(
            |(member, version, back, problem)| Halt::PutBack {
                member,
                version,
                back,
                problem
            }
        ),
        (names(), problems()).prop_map(|(member, problem)| Halt::StaysDown { member, problem }),
        (names(), versions(), problems()).prop_map(|(member, version, problem)| {
            Halt::PutBackFailed {
                member,
                version,
                problem,
            }
        }),
        (any::<i64>(), ".*").prop_map(|(revision, hashes)| Halt::HashMismatch { revision, hashes }),
        Just(Halt::RestartLimit {
            member: MemberName("m-0".to_owned()),
            restarts: 5
        }),
        Just(Halt::Corrupt),
    ]
}

fn snapshots() -> impl Strategy<Value = Snapshot> {
    let states = prop_oneof![
        Just(SnapshotState::Missing),
        (any::<i64>(), moments()).prop_map(|(floor, at)| SnapshotState::Asked { floor, at }),
        (any::<i64>(), "[0-9a-f]{64}", moments()).prop_map(|(revision, sha256, at)| {
            SnapshotState::Verified {
                revision,
                sha256,
                at,
            }
        }),
    ];
    (any::<u32>(), any::<u32>(), states).prop_map(|(tries, failures, state)| Snapshot {
        tries,
        failures,
        state,
    })
}

fn records() -> impl Strategy<Value = Record> {
    let member_restart = (
        names(),
        templates(),
        templates(),
        moments(),
        proptest::option::of(problems()),
    )
        .prop_map(|(member, from, to, since, failed)| MemberRestart {
            member,
            from,
            to,
            since,
            failed,
        });
    let members = proptest::collection::btree_map(
        names(),
        proptest::sample::select(MEMBER_PHASES.to_vec()),
        0..4,
    );
    (
        (any::<u32>(), templates(), templates(), moments()),
        proptest::sample::select(PHASES.to_vec()),
        (
            proptest::option::of((versions(), versions())),
            any::<bool>(),
            proptest::option::of(moments()),
        ),
        snapshots(),
        proptest::option::of(member_restart),
        members,
        proptest::option::of(("[A-Z][a-z]*", moments())),
        proptest::option::of(halts()),
    )
        .prop_map(
            |(
                (attempt, from, to, started),
                phase,
                (mixed, touched, cleared),
                snapshot,
                current,
                members,
                waiting,
                halt,
            )| Record {
                attempt,
                from,
                to,
                phase,
                started,
                mixed,
                cleared,
                snapshot,
                touched,
                current,
                restarts: Restarts {
                    count: attempt % 3,
                    last: None,
                },
                begun: None,
                startup: Startup::default(),
                links_awaited: None,
                members,
                waiting,
                halt,
            },
        )
}

proptest! {
    #[test]
    fn record_round_trips(record in records()) {
        let stored = UpgradeRecord::from(&record);
        let text = serde_json::to_string(&stored).unwrap();
        let read: UpgradeRecord = serde_json::from_str(&text).unwrap();
        let present = TemplateHash("present".to_owned());
        prop_assert_eq!(read.read(&present), Ok(record));
    }
}

type Mutation = fn(&mut UpgradeRecord);

#[test]
fn invalid_record_is_rejected_with_the_field_name() {
    let now = Timestamp::constant(1_800_000_000, 0);
    let good = MemberTemplate::plain(Version::new(3, 4, 34));
    let good = UpgradeRecord::from(&Record::new(good, now));
    let cases: [(Mutation, &str, FieldDefect); 7] = [
        (
            |it| it.phase = "Levitating".to_owned(),
            "phase",
            FieldDefect::Word("Levitating".to_owned()),
        ),
        (
            |it| it.to = "four".to_owned(),
            "to",
            FieldDefect::Version("four".to_owned()),
        ),
        (
            |it| it.started = Time("once".to_owned()),
            "started",
            FieldDefect::Time("once".to_owned()),
        ),
        (|it| it.attempt = -1, "attempt", FieldDefect::Number(-1)),
        (
            |it| it.mixed = vec!["3.4.34".to_owned()],
            "mixed",
            FieldDefect::Number(1),
        ),
        (
            |it| it.snapshot.state = "Asked".to_owned(),
            "snapshot.revision",
            FieldDefect::Missing,
        ),
        (
            |it| {
                it.halt = Some(HaltRecord {
                    code: "Bored".to_owned(),
                    ..HaltRecord::default()
                });
            },
            "halt.code",
            FieldDefect::Word("Bored".to_owned()),
        ),
    ];
    for (mutate, field, what) in cases {
        let mut stored = good.clone();
        mutate(&mut stored);
        let error = stored.read(&TemplateHash::default()).unwrap_err();
        assert_eq!(error, StoredError { field, what });
        assert!(error.to_string().contains(&format!("record.{field}: ")));
    }
}

#[test]
fn record_without_templates_gets_the_current_template() {
    let now = Timestamp::constant(1_800_000_000, 0);
    let of = |template: &str| {
        let member_template = MemberTemplate {
            version: Version::new(3, 4, 34),
            template: TemplateHash(template.to_owned()),
        };
        let current = MemberRestart {
            member: MemberName("m-0".to_owned()),
            from: member_template.clone(),
            to: member_template.clone(),
            since: now,
            failed: None,
        };
        Record {
            current: Some(current),
            ..Record::new(member_template, now)
        }
    };
    let mut stored = UpgradeRecord::from(&of("past"));
    let present = TemplateHash("present".to_owned());
    assert_eq!(stored.read(&present), Ok(of("past")));
    (stored.from_template, stored.to_template) = (None, None);
    if let Some(current) = &mut stored.current {
        (current.from_template, current.to_template) = (None, None);
    }
    assert_eq!(stored.read(&present), Ok(of("present")));
}

/// The golden file lists every value that any druid version has stored in a status. Never remove a line.
#[test]
fn every_previously_stored_value_is_readable() {
    let at = "2026-01-02T03:04:05.000000006Z";
    let full = json!({
        "attempt": 1, "from": "3.4.34", "fromTemplate": "a", "to": "3.5.27", "toTemplate": "b",
        "phase": "Preflight", "started": at, "mixed": ["3.4.34", "3.5.27"], "cleared": at,
        "snapshot": { "tries": 1, "failures": 0, "state": "Verified", "revision": 5, "sha256": "ab", "at": at },
        "touched": true,
        "current": {
            "member": "m-0", "from": "3.4.34", "fromTemplate": "a", "to": "3.5.27", "toTemplate": "b",
            "since": at, "failed": { "code": "Absent" },
        },
        "members": [{ "name": "m-0", "phase": "Replacing" }],
        "waiting": { "code": "NoLeader", "since": at },
        "halt": { "code": "Corrupt" },
    });
    let problem = |it: Value| ("/current/failed", it);
    let halt = |it: Value| ("/halt", it);
    let mut words = vec![
        problem(json!({ "code": "Failing", "exits": 2, "text": "x" })),
        problem(json!({ "code": "Silent", "text": "x" })),
        problem(json!({ "code": "Learner" })),
        problem(json!({ "code": "NotListed" })),
        problem(json!({ "code": "NotReady", "text": "x" })),
        problem(json!({ "code": "NoLeader" })),
        problem(json!({ "code": "Behind", "behind": 101 })),
        problem(json!({ "code": "OtherVersion", "version": "3.4.34" })),
        problem(json!({ "code": "NoWrites", "text": "x" })),
        problem(json!({ "code": "TargetChanged" })),
        halt(json!({ "code": "SnapshotFailed", "failures": 3, "text": "x" })),
        halt(
            json!({ "code": "PutBack", "member": "m-0", "version": "3.5.27", "back": "3.4.34",
            "trouble": { "code": "Absent" } }),
        ),
        halt(json!({ "code": "StaysDown", "member": "m-0", "trouble": { "code": "Absent" } })),
        halt(
            json!({ "code": "PutBackFailed", "member": "m-0", "version": "3.5.27",
            "trouble": { "code": "Absent" } }),
        ),
        halt(json!({ "code": "HashMismatch", "revision": 5, "text": "x" })),
        (
            "/snapshot",
            json!({ "tries": 1, "failures": 1, "state": "Missing" }),
        ),
        (
            "/snapshot",
            json!({ "tries": 1, "failures": 1, "state": "Asked", "revision": 5, "at": at }),
        ),
    ];
    let phases = [
        "Snapshot",
        "Rolling",
        "Finalizing",
        "Succeeded",
        "PuttingBack",
        "RolledBack",
        "Blocked",
    ];
    words.extend(phases.map(|it| ("/phase", json!(it))));
    words.extend(["Replaced", "PutBack"].map(|it| ("/members/0/phase", json!(it))));
    for (place, word) in words {
        let mut stored = full.clone();
        *stored.pointer_mut(place).unwrap() = word;
        let record: UpgradeRecord = serde_json::from_value(stored.clone()).unwrap();
        let read = record.read(&TemplateHash::default()).unwrap();
        let again = serde_json::to_value(UpgradeRecord::from(&read)).unwrap();
        assert_eq!(again, stored);
    }
}
