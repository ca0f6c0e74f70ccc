//! Tests rollout policies, windows, history and schedules.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::*;
use crate::config::{API_VERSION, Config, KIND};
use crate::etcds::NEXT;

fn policy(rollout: &Value) -> Result<Policy, String> {
    let read = Config::read(json!({ "apiVersion": API_VERSION, "kind": KIND, "rollout": rollout }));
    read.map(|it| it.config.rollout.unwrap())
        .map_err(|it| it.to_string())
}

fn at(text: &str) -> Timestamp {
    text.parse().unwrap()
}

fn entry(wave: usize, state: State) -> Entry {
    let pause_ends = state.soaked_at();
    let mut entry = Entry::new(String::new(), wave, state);
    entry.pause_ends = pause_ends;
    entry
}

fn done(soaked_at: &str) -> State {
    State::Done {
        soaked_at: at(soaked_at),
    }
}

/// An Etcd on 3.5.27 whose last attempt succeeded at 01:00, as operators without `history` wrote it.
fn without_history(from: &str, direction: &str) -> Value {
    let start = "2026-01-01T00:00:00Z";
    let record = json!({
        "attempt": 1, "from": from, "to": "3.5.27", "phase": "Succeeded", "started": start,
        "snapshot": { "tries": 0, "failures": 0, "state": "Missing" }, "touched": true, "members": [],
    });
    json!({
        "metadata": {},
        "spec": { "replicas": 3, "labels": {}, "etcd": {}, "backup": {} },
        "status": {
            "conditions": [{
                "type": "AllMembersReady", "status": "True", "reason": "", "message": "",
                "lastTransitionTime": "2025-01-01T00:00:00Z", "lastUpdateTime": "2025-01-01T00:00:00Z",
            }],
            "upgrade": {
                "from": from, "to": "3.5.27", "direction": direction, "phase": "Succeeded", "record": record,
                "startedAt": start, "finishedAt": "2026-01-01T01:00:00Z",
                "revisions": [{ "name": "r", "version": "3.5.27", "template": "" }],
            },
        },
    })
}

fn state_of(etcd: Value, policy: &Policy, target: &str) -> State {
    let target = Target {
        series: target.parse().ok(),
        ..Target::default()
    };
    let entry = Entry::of(&serde_json::from_value(etcd).unwrap(), policy, target);
    entry.state(Timestamp::UNIX_EPOCH).clone()
}

#[test]
fn a_status_without_history_is_judged_by_its_last_attempt() {
    let policy = policy(&json!({ "pauseBetweenWaves": "24h" })).unwrap();
    let upgraded = without_history("3.4.34", "Upgrade");
    let mut rolled_back = without_history("3.6.15", "Rollback");
    rolled_back["spec"]["upgrade"] = json!({ "version": "3.5" });
    for (etcd, target, expected) in [
        (upgraded.clone(), "3.5.27", done("2026-01-02T01:00Z")),
        (upgraded, "3.5.34", State::Pending),
        (
            without_history("3.5.27", "Roll"),
            "3.5.27",
            done("2026-01-02T00:00Z"),
        ),
        (rolled_back.clone(), "3.5.27", done("2026-01-02T00:00Z")),
        (
            rolled_back,
            "3.6.15",
            State::RolledBack("3.6.15".parse().unwrap()),
        ),
    ] {
        assert_eq!(state_of(etcd, &policy, target), expected);
    }
}

#[test]
fn an_etcd_whose_spec_is_not_approved_is_refused() {
    let policy = policy(&json!({})).unwrap();
    let observed_at = |observed_generation: Option<i64>| {
        let mut etcd = without_history("3.4.34", "Upgrade");
        etcd["metadata"]["generation"] = json!(2);
        etcd["status"]["observedGeneration"] = json!(observed_generation);
        etcd
    };
    let is_refused = |etcd| matches!(state_of(etcd, &policy, "3.5.34"), State::Refused(_));

    assert!(!is_refused(observed_at(None)));
    assert!(!is_refused(observed_at(Some(2))));
    assert!(is_refused(observed_at(Some(1))));
    // A backup tool that recreates an Etcd with its status resets only `metadata.generation`.
    assert!(is_refused(observed_at(Some(7))));

    let mut annotated = observed_at(Some(1));
    annotated["metadata"]["annotations"] = json!({ druid_api::names::OPERATION: "reconcile" });
    assert!(!is_refused(annotated));
}

#[test]
fn the_first_status_write_preserves_the_upgrade_of_an_older_operator() {
    let status = |mut etcd: Value| serde_json::from_value(etcd["status"].take()).unwrap();
    let before = status(without_history("3.4.34", "Upgrade"));
    let mut after = status(without_history("3.5.27", "Roll"));
    record_history(&before, &mut after, false, at("2026-01-05T00:00Z"));
    assert_eq!(
        json!(after)["upgrade"]["history"],
        json!({ "upgradedTo": "3.5.27", "upgradedFrom": "3.4.34", "finishedAt": "2026-01-01T01:00:00Z" })
    );
}

/// Writes these values of `status.upgrade` in turn, and returns the final `upgradedFrom`.
fn origin_after(upgrades: &[&Value]) -> Value {
    let status = |upgrade: &Value| serde_json::from_value(json!({ "upgrade": upgrade })).unwrap();
    let mut before = status(upgrades[0]);
    for upgrade in &upgrades[1..] {
        let mut after = status(upgrade);
        record_history(&before, &mut after, false, at("2026-01-05T00:00Z"));
        before = after;
    }
    json!(before)["upgrade"]["history"]["upgradedFrom"].take()
}

#[test]
fn the_history_has_the_origin_of_the_last_upgrade_even_if_it_was_withdrawn() {
    let upgrade = |from, direction| without_history(from, direction)["status"]["upgrade"].take();
    let upgraded = upgrade("3.4.34", "Upgrade");
    let restarted = upgrade("3.5.27", "Roll");
    let rolled_back = upgrade("3.6.15", "Rollback");

    let mut without_origin = upgraded.clone();
    without_origin["history"] =
        json!({ "upgradedTo": "3.5.27", "finishedAt": upgraded["finishedAt"] });
    assert_eq!(origin_after(&[&without_origin, &restarted]), "3.4.34");
    assert_eq!(origin_after(&[&upgraded, &rolled_back]), Value::Null);

    let mut refused = upgrade("3.5.27", "Upgrade");
    refused["to"] = json!("3.6.15");
    refused["finishedAt"] = Value::Null;
    refused["record"]["to"] = json!("3.6.15");
    refused["record"]["phase"] = json!("Preflight");
    refused["record"]["touched"] = json!(false);
    let mut withdrawn = rolled_back;
    withdrawn["record"]["touched"] = json!(false);
    let statuses = [&upgraded, &refused, &withdrawn, &restarted];
    assert_eq!(origin_after(&statuses), "3.5.27");

    let mut without_image = upgraded.clone();
    without_image["phase"] = json!("Refused");
    without_image["reason"] = json!("NoImage");
    without_image["targetVersion"] = json!("3.5.27");
    let mut not_started = upgraded.clone();
    not_started["path"] = json!(["3.6.15"]);
    for request in [without_image, not_started] {
        assert_eq!(origin_after(&[&upgraded, &request, &upgraded]), "3.5.27");
    }
}

/// Writes the status of an upgraded Etcd once per step, an hour apart from 10:00. A step tells whether all members are
/// ready, and whether a maintenance task runs. Returns the Etcd's state in a rollout that pauses for a day.
fn state_after(steps: &[(bool, bool)]) -> State {
    let mut etcd = without_history("3.4.34", "Upgrade");
    let mut now = at("2026-01-01T10:00Z");
    for &(is_ready, is_in_maintenance) in steps {
        let before = serde_json::from_value(etcd["status"].clone()).unwrap();
        let condition = &mut etcd["status"]["conditions"][0];
        condition["status"] = json!(if is_ready { "True" } else { "False" });
        condition["lastUpdateTime"] = json!(now.to_string());

        let mut after = serde_json::from_value(etcd["status"].take()).unwrap();
        record_history(&before, &mut after, is_in_maintenance, now);
        etcd["status"] = json!(after);
        now += SignedDuration::from_hours(1);
    }

    let policy = policy(&json!({ "pauseBetweenWaves": "24h" })).unwrap();
    state_of(etcd, &policy, "3.5.27")
}

#[test]
fn maintenance_does_not_restart_the_soak_time_unless_a_member_stays_unready() {
    let [ready, unready] = [(true, false), (false, false)];
    let [between_members, defragmenting] = [(true, true), (false, true)];

    let round = [defragmenting, between_members, defragmenting, ready];
    assert_eq!(state_after(&round), done("2026-01-02T01:00Z"));
    assert!(matches!(state_after(&[defragmenting]), State::Unhealthy(_)));

    for steps in [
        [defragmenting, unready, ready],
        [unready, defragmenting, ready],
    ] {
        assert_eq!(state_after(&steps), done("2026-01-02T12:00Z"));
    }
    let later_fault = [defragmenting, ready, unready, ready];
    assert_eq!(state_after(&later_fault), done("2026-01-02T13:00Z"));
}

#[test]
fn a_rollback_stops_only_a_rollout_that_has_yet_to_pass_its_version() {
    for (runs, stops) in [("3.4.34", true), ("3.5.27", false)] {
        let mut pending = entry(0, State::Pending);
        pending.runs = runs.parse().ok();
        let fleet = [(0, entry(0, State::RolledBack(NEXT))), (1, pending)].into();
        let schedule = Schedule::of(&Policy::default(), &fleet, 5, Timestamp::UNIX_EPOCH);
        assert_eq!(schedule.hold.is_some(), stops);
    }
}

#[test]
fn invalid_policy_is_rejected_with_the_field_name() {
    let window = |zone: &str, day: &str| json!({ "windows": [{ "from": "22:00", "to": "04:00", "timeZone": zone, "days": [day] }] });
    for (rollout, says) in [
        (
            json!({ "waves": [{ "name": "a", "selector": { "tier": "dev" } }] }),
            "rollout.waves[0]: unknown field `tier`",
        ),
        (
            json!({ "waves": [{ "name": "a" }, { "name": "b", "atATime": "0%" }] }),
            "rollout.waves[1]: atATime",
        ),
        (json!({ "wave": [] }), "rollout.wave: "),
        (json!({ "stop": { "gap": "1s" } }), "rollout.stop.gap: "),
        (window("Berlin", "Mon"), "unknown time zone \"Berlin\""),
        (window("UTC", "Monday"), "expected one of `Mon`"),
    ] {
        let why = policy(&rollout).unwrap_err();
        assert!(why.contains(says), "{why}");
    }
}

#[test]
fn window_crosses_midnight_in_its_time_zone() {
    let window =
        json!({ "days": ["Sat"], "from": "22:00", "to": "04:00", "timeZone": "Europe/Berlin" });
    let policy = policy(&json!({ "windows": [window] })).unwrap();
    // Daylight saving time starts on March 29.
    for (now, opens) in [
        ("2026-03-25T12:00Z", "2026-03-28T21:00Z"),
        ("2026-03-29T01:59Z", "2026-03-29T01:59Z"),
        ("2026-03-29T02:00Z", "2026-04-04T20:00Z"),
    ] {
        assert_eq!(policy.opens(at(now)), at(opens));
        let schedule = Schedule::of(&policy, &[(0, entry(0, State::Pending))].into(), 5, at(now));
        assert_eq!(schedule.turns.is_empty(), now != opens);
    }
}

#[test]
fn excessive_write_gap_counts_until_the_etcd_is_paused() {
    let policy = policy(&json!({ "stop": { "writeGap": "500ms" } })).unwrap();
    let state = |gap: i64, paused: bool| {
        let mut etcd = without_history("3.4.34", "Upgrade");
        etcd["spec"]["upgrade"] = json!({ "paused": paused });
        etcd["status"]["upgrade"]["longestWriteGapMilliseconds"] = json!(gap);
        state_of(etcd, &policy, "3.5.27")
    };
    assert_eq!(state(500, false), done("2026-01-01T01:00Z"));
    assert_eq!(
        state(501, false),
        State::WriteGap(SignedDuration::from_millis(501))
    );
    assert_eq!(state(501, true), State::Skipped("it is paused"));
}

/// Covers every combination of states for two waves of two Etcds.
#[test]
fn no_etcd_starts_out_of_turn_or_waits_without_a_cause() {
    let waves = json!([{ "name": "a", "atATime": 1 }, { "name": "b", "atATime": "50%" }]);
    let policy = policy(&json!({ "waves": waves, "pauseBetweenWaves": "1h" })).unwrap();
    let now = at("2026-01-01T12:00Z");
    let states = [
        done("2026-01-01T12:00Z"),
        State::Skipped(""),
        done("2026-01-01T12:01Z"),
        State::Pending,
        State::Rolling,
        State::Refused(String::new()),
        State::Failed(String::new()),
        State::WriteGap(SignedDuration::MAX),
    ];
    let (over, alarming) = (&states[..2], &states[6..]);
    for number in 0..8_usize.pow(4) {
        let state = |etcd: usize| &states[number >> (3 * etcd) & 7];
        let fleet = (0..4)
            .map(|it| (it, entry(it / 2, state(it).clone())))
            .collect();
        let turns = Schedule::of(&policy, &fleet, 5, now).turns;
        for etcd in (0..4).filter(|it| *state(*it) == State::Pending) {
            let other = state(etcd ^ 1);
            let first = states[..3].contains(other) || *other == State::Pending && etcd % 2 == 0;
            let has_evidence = (0..2).any(|it| *state(it) == states[0]);
            let open = etcd < 2 || has_evidence && (0..2).all(|it| over.contains(state(it)));
            let calm = (0..4).all(|it| !alarming.contains(state(it)));
            assert_eq!(
                turns.get(&etcd) == Some(&Turn::Now),
                first && open && calm,
                "{etcd} of {fleet:?}"
            );
        }
    }
}

#[test]
fn failed_wave_stops_a_fleet_of_ten_thousand() {
    let waves = json!([{ "name": "a", "atATime": 5 }, { "name": "b", "atATime": "10%" }]);
    let policy = policy(&json!({ "waves": waves, "stop": { "failures": 3 } })).unwrap();
    for (bad, untouched) in [(None, 0), (Some(0), 9995), (Some(1), 9890)] {
        let wave = |etcd: usize| [10, 1010].iter().filter(|it| etcd >= **it).count();
        let mut fleet: BTreeMap<_, _> = (0..10_000)
            .map(|it| (it, entry(wave(it), State::Pending)))
            .collect();
        for _ in 0..30 {
            let turns = Schedule::of(&policy, &fleet, 500, Timestamp::UNIX_EPOCH).turns;
            for (etcd, _) in turns.into_iter().filter(|(_, it)| *it == Turn::Now) {
                let end = if bad == Some(wave(etcd)) {
                    State::Failed(String::new())
                } else {
                    done("1970-01-01T00:00Z")
                };
                fleet.insert(etcd, entry(wave(etcd), end));
            }
        }
        assert_eq!(
            fleet
                .values()
                .filter(|it| *it.state(Timestamp::UNIX_EPOCH) == State::Pending)
                .count(),
            untouched
        );
    }
}

#[test]
fn an_etcd_that_other_work_blocks_gives_up_its_turn() {
    let policy = json!({ "waves": [{ "name": "all", "atATime": 1 }], "stop": { "failures": 2 } });
    let policy = self::policy(&policy).unwrap();
    let target = Target {
        series: "3.5.34".parse().ok(),
        auto_reconcile: true,
        gate: None,
    };
    let waiting = |description: &str| {
        let mut etcd = without_history("3.4.34", "Upgrade");
        etcd["status"]["upgrade"]["pendingVersion"] = json!("3.5.34");
        etcd["status"]["lastOperation"] = json!({
            "type": "Reconcile", "state": "Processing", "runID": "", "description": description,
            "lastUpdateTime": "2026-02-01T00:00:00Z",
        });
        Entry::of(&serde_json::from_value(etcd).unwrap(), &policy, target)
    };
    let fleet = BTreeMap::from([
        (
            "a",
            waiting("the rolling update waits for EtcdOpsTask restore"),
        ),
        ("b", waiting("the Etcd waits for its turn in the rollout")),
    ]);
    for (now, turns) in [
        ("2026-02-01T00:09Z", [Turn::Now, Turn::Soon]),
        ("2026-02-01T00:11Z", [Turn::Soon, Turn::Now]),
    ] {
        let schedule = Schedule::of(&policy, &fleet, 1, at(now));
        assert_eq!([schedule.turns["a"], schedule.turns["b"]], turns);
    }
}
