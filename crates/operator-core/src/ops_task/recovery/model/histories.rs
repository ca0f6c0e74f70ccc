//! The restore task, and the choice of a recovery's source by history.

use druid_api::EtcdOpsTask;
use druid_backup_core::restorable::DataLoss;
use druid_sidecar_core::recovery::SeedPlan;

use super::*;
use crate::arbiter::Activity;
use crate::ops_task::{Kind, NotRestorable, Task, restore_check};

fn current(holds: &[MemberData], backup: Backup, lineage: Lineage) -> ModelState {
    ModelState {
        lineage: Some(lineage),
        ..ModelState::of(holds, backup)
    }
}

fn serving(holds: &[MemberData]) -> ModelState {
    let mut model = current(
        holds,
        Backup::Tested(point(50), Some("clocks disagree".to_owned())),
        Lineage::Current,
    );
    model.cluster = model.resources.keys().cloned().collect();
    model
}

#[test]
fn higher_backup_wins_only_if_it_continues_the_members_history() {
    let holds = [data(2, 9, 90), data(1, 20, 120), MemberData::Nothing];
    let timeline = TimelineId::INITIAL;
    let unknown = Lineage::Unknown {
        why: "compacted".to_owned(),
    };
    for (lineage, allow, order, source) in [
        (Lineage::Current, false, Order::Fork, 90),
        (Lineage::Behind { timeline }, false, Order::Restore, 100),
        (unknown.clone(), true, Order::Fork, 90),
    ] {
        let mut model = current(&holds, restorable_to(100), lineage);
        assert_eq!(seeds(&model.run(&wanted(allow, false), 0))[0].1, order);
        assert_eq!(model.result.source_revision, Some(source));
        assert_eq!(model.result.recovered_revision, Some(120 + REVISION_BUMP));
    }
    let blocker = blocker(
        current(&holds, restorable_to(100), unknown),
        &wanted(false, false),
    );
    assert!(matches!(blocker, RecoveryBlocker::UnknownHistory { .. }));
}

#[test]
fn restore_of_any_size_survives_operator_restarts_and_names_its_undo() {
    let holds = [data(2, 9, 90), data(2, 10, 91), data(2, 11, 92)];
    let wanted = restore(json!({"time": "2026-01-01T00:00:00Z"})).unwrap();
    for (size, crash) in [1, 3]
        .into_iter()
        .flat_map(|size| [0, 2, 3, 4, 5].map(|it| (size, it)))
    {
        let mut model = serving(&holds[3 - size..]);
        let steps = model.run(&wanted, crash);
        assert!(matches!(
            steps[..2],
            [RecoveryStep::VerifyBackup, RecoveryStep::Record(_)]
        ));
        assert_eq!(seeds(&steps), [(format!("m-{}", size - 1), Order::Rewind)]);
        assert_eq!(model.cluster.len(), size);
        assert_eq!(
            recovery_summary(&model.result),
            "Restored revision 50 of timeline 1, written at 1970-01-01T00:00:00Z (warning: clocks disagree); \
             the revision was bumped to \
             1000000092; to undo: kubectl druid restore ns/m --timeline 1 --to-revision 92 --confirm --wait"
        );
    }
}

#[test]
fn restore_continues_if_an_older_crd_prunes_the_mark_of_a_late_write() {
    let wanted = restore(json!({"revision": 50})).unwrap();
    let late = Point {
        before_is_late: true,
        ..point(50)
    };
    let mut model = ModelState {
        backup: Backup::Tested(late, None),
        ..serving(&[data(1, 1, 60)])
    };

    let Ok(RecoveryStep::Record(mut result)) = model.next(&wanted, true) else {
        panic!("the point is not recorded");
    };
    let recorded = result.restore.as_mut().unwrap();
    assert_eq!(recorded.last_write_late.take(), Some(true));
    model.result = *result;

    let next = model.next(&wanted, true);
    assert!(matches!(next, Ok(RecoveryStep::Instruct(_))), "{next:?}");
}

#[test]
fn end_of_the_own_timeline_includes_the_writes_after_admission() {
    let mut model = serving(&[data(2, 9, 90)]);
    model.run(&restore(json!({"timeline": "1"})).unwrap(), 0);
    assert_eq!(model.result.restore.unwrap().revision, 90);
}

#[test]
fn restore_names_corrupt_volumes_only_if_they_may_have_acknowledged_writes() {
    let intact = || data(2, 9, 90);
    let corrupt = || MemberData::Broken {
        why: "corrupt page".to_owned(),
    };
    let both = "the volume of m-1 (corrupt page), the volume of m-2 (corrupt page)";
    let only_last = "the volume of m-2 (corrupt page)";

    for (holds, volumes) in [
        ([intact(), intact(), corrupt()], None),
        ([intact(), corrupt(), corrupt()], Some(both)),
        ([intact(), MemberData::Nothing, corrupt()], Some(only_last)),
        ([corrupt(), corrupt(), corrupt()], Some(both)),
    ] {
        let mut model = serving(&holds);
        model.run(&restore(json!({"revision": 50})).unwrap(), 0);

        let loss = volumes.map(|it| format!("writes that only these unused copies have: {it}"));
        assert_eq!(model.result.possible_loss, loss, "{holds:?}");
        let is_summarized = recovery_summary(&model.result).contains("possibly lost");
        assert_eq!(is_summarized, loss.is_some(), "{holds:?}");
    }
}

/// Returns a serving cluster in which a scan has reported the first `corrupt` members.
fn with_corrupt_members(members: usize, corrupt: usize) -> ModelState {
    let mut model = serving(&vec![data(2, 9, 90); members]);
    for at in 0..corrupt {
        model.resources_of(at).is_corrupt = true;
    }
    model
}

/// Returns the members that each step puts on hold.
fn stop_batches(steps: &[RecoveryStep]) -> Vec<Vec<&str>> {
    let mut batches = Vec::new();
    for step in steps {
        if let RecoveryStep::Instruct(all) = step
            && all.values().flatten().any(|it| it.order == Order::Hold)
        {
            batches.push(all.keys().map(|name| name.0.as_str()).collect());
        }
    }
    batches
}

/// Admits a restore of the latest state, and stores its first holds.
fn admit(model: &mut ModelState) -> (Recovery, RecoveryStep) {
    let wanted = restore(json!({"timeline": "1"})).unwrap();
    model.act(&model.next(&wanted, true).unwrap());

    let first_holds = model.next(&wanted, true).unwrap();
    model.act(&first_holds);
    (wanted, first_holds)
}

#[test]
fn restore_stops_corrupt_members_first_until_every_quorum_has_an_intact_member() {
    let wanted = restore(json!({"timeline": "1"})).unwrap();
    for members in 1..=7 {
        for (corrupt, crash) in (0..=members).flat_map(|it| [(it, 0), (it, 3)]) {
            let mut model = with_corrupt_members(members, corrupt);
            let steps = model.run(&wanted, crash);
            assert_eq!(model.cluster.len(), members);

            let sizes: Vec<_> = stop_batches(&steps).iter().map(Vec::len).collect();
            let largest_minority = members / 2;
            let expected = if corrupt > largest_minority && corrupt < members {
                let first = corrupt - largest_minority;
                vec![first, members - first]
            } else if corrupt == members && members > 1 {
                vec![members - 1, 1]
            } else {
                vec![members]
            };
            assert_eq!(sizes, expected, "{corrupt} of {members} are corrupt");
        }
    }
}

#[test]
fn restore_waits_for_a_lagging_intact_member_until_the_loss_is_accepted() {
    let mut model = with_corrupt_members(3, 2);
    model.cluster.retain(|name| *name != member(2));
    let (wanted, first_holds) = admit(&mut model);
    assert_eq!(stop_batches(&[first_holds]), [["m-0"]]);
    model.act(&model.next(&wanted, true).unwrap());

    let waiting = model.next(&wanted, true).unwrap().to_string();
    assert_eq!(waiting, "Waiting for a member with intact data to catch up");

    let mut caught_up = model.clone();
    caught_up.cluster.push(member(2));
    let mut overdue = model;
    overdue.seconds = wanted.stop_timeout.as_secs();
    let waiting = overdue.next(&wanted, true).unwrap().to_string();
    let command = "`kubectl annotate etcd m -n ns --overwrite druid.gardener.cloud/accept-loss=50`";
    assert!(waiting.ends_with(command), "{waiting}");

    overdue.resources_of(1).accepted_loss = Loss::from_annotation(Some("49"));
    assert_eq!(overdue.next(&wanted, true).unwrap().to_string(), waiting);
    overdue.resources_of(1).accepted_loss = Loss::from_annotation(Some("50"));

    for model in [caught_up, overdue] {
        let next = model.next(&wanted, true).unwrap();
        assert_eq!(stop_batches(&[next]), [["m-1", "m-2"]]);
    }
}

#[test]
fn restore_stops_the_leader_after_its_followers_if_all_are_corrupt() {
    let mut model = with_corrupt_members(3, 3);
    let (wanted, first_holds) = admit(&mut model);
    assert_eq!(stop_batches(&[first_holds]), [["m-1", "m-2"]]);

    let deletions = model.next(&wanted, true).unwrap();
    assert!(matches!(deletions, RecoveryStep::Delete(_)), "{deletions}");
    model.act(&deletions);
    let last_hold = model.next(&wanted, true).unwrap();
    assert_eq!(stop_batches(&[last_hold]), [["m-0"]]);
}

#[test]
fn diverged_member_is_the_seed_only_if_it_is_ahead_and_the_user_accepts_it() {
    let with_diverged_first = |index| {
        let holds = [data(2, index, 90), data(2, 9, 90), MemberData::Nothing];
        let mut model = current(&holds, restorable_to(80), Lineage::Current);
        model.resources_of(0).is_diverged = true;
        model
    };
    let seed = |mut model: ModelState, allow| seeds(&model.run(&wanted(allow, false), 0));

    assert_eq!(seed(with_diverged_first(9), false)[0].0, "m-1");
    assert_eq!(seed(with_diverged_first(10), true)[0].0, "m-0");
    assert_eq!(
        blocker(with_diverged_first(10), &wanted(false, false)),
        RecoveryBlocker::DivergedSeed(member(0))
    );
}

#[test]
fn recovery_ends_below_the_snapshot_leases_only_if_that_loss_is_accepted() {
    let loss = DataLoss {
        id: "95".parse().unwrap(),
        description: "the store ends early".to_owned(),
    };
    let with_survivor = |revision| {
        let mut backup = restorable_to(80);
        if let Backup::Restorable { loss: missing, .. } = &mut backup {
            *missing = Some(Box::new(loss.clone()));
        }
        current(
            &[data(2, 9, revision), MemberData::Nothing],
            backup,
            Lineage::Current,
        )
    };
    let accepting = Recovery {
        annotated_loss: Loss::Only(loss.id),
        ..wanted(false, false)
    };

    assert_eq!(
        blocker(with_survivor(90), &wanted(false, false)),
        RecoveryBlocker::IncompleteBackup(loss.clone())
    );

    let (mut model, refusing) = (with_survivor(90), wanted(false, false));
    // This ends, because the same model has reached its blocker above.
    while let Ok(step) = model.next(&refusing, true) {
        model.act(&step);
        model.obey();
    }
    let after_takeover = model.next(&refusing, false);
    assert_eq!(after_takeover, Ok(RecoveryStep::VerifyBackup));

    for (revision, wanted) in [(95, wanted(false, false)), (90, accepting)] {
        let steps = with_survivor(revision).run(&wanted, 0);
        assert_eq!(seeds(&steps)[0].1, Order::Fork);
    }
}

#[test]
fn restore_stops_no_other_member_while_a_corrupt_one_may_run() {
    let mut model = with_corrupt_members(3, 2);
    let (wanted, _) = admit(&mut model);
    model.resources_of(0).pod.as_mut().unwrap().deleting = true;

    let waiting = model.next(&wanted, true).unwrap().to_string();
    assert_eq!(waiting, "Waiting for the pods of m-0 to stop");

    model.seconds = wanted.stop_timeout.as_secs();
    let failure = RecoveryBlocker::NotStopped("m-0".to_owned());
    assert_eq!(model.next(&wanted, true), Err(failure));
}

#[test]
fn restore_waits_for_a_corrupt_member_whose_pod_was_terminating_before_its_hold() {
    let mut model = with_corrupt_members(3, 2);
    model.resources_of(0).pod.as_mut().unwrap().deleting = true;
    let (wanted, _) = admit(&mut model);

    let next = model.next(&wanted, true).unwrap();
    assert!(matches!(next, RecoveryStep::Wait(_)), "{next}");
}

#[test]
fn restore_keeps_the_quorum_if_a_corrupt_member_has_crashed() {
    let mut model = with_corrupt_members(3, 2);
    model.cluster.retain(|name| *name != member(1));

    let (_, first_holds) = admit(&mut model);
    assert_eq!(stop_batches(&[first_holds]), [["m-1"]]);
}

#[test]
fn restore_stops_all_members_at_once_without_a_quorum() {
    let mut model = with_corrupt_members(3, 2);
    model.cluster.clear();

    let (_, first_holds) = admit(&mut model);
    assert_eq!(stop_batches(&[first_holds]), [["m-0", "m-1", "m-2"]]);
}

#[test]
fn members_without_data_are_restored_without_an_undo() {
    let mut model = serving(&[MemberData::Nothing, MemberData::Nothing]);
    model.cluster.clear();
    model.run(&restore(json!({"revision": 50})).unwrap(), 0);
    assert_eq!(model.result.restore.unwrap().undo, None);
}

#[test]
fn failed_check_rejects_the_restore() {
    let (wanted, why) = (restore(json!({"revision": 50})).unwrap(), || {
        "cause".to_owned()
    });
    for backup in [
        Backup::Corrupt(why()),
        Backup::Unverified(why()),
        Backup::Deferred {
            tries: 2,
            why: why(),
        },
    ] {
        let blocker = blocker(
            ModelState {
                backup,
                ..serving(&[data(1, 1, 1)])
            },
            &wanted,
        );
        assert_eq!(blocker, RecoveryBlocker::RestoreRefused(why()));
        assert!(blocker.rejects());
    }
}

const INCOMPLETE: &str = "Full-00000000-00000040-1700000000";

fn missing_keys() -> DataLoss {
    DataLoss {
        id: INCOMPLETE.parse().unwrap(),
        description: "keys are missing".to_owned(),
    }
}

fn with_annotation(config: &serde_json::Value, accepted: &str) -> Recovery {
    let object = json!({
        "metadata": {
            "name": "t",
            "annotations": {names::CONFIRM_RESTORE: "true", names::CONFIRM_RECOVERY: "true", names::ACCEPT_LOSS: accepted},
        },
        "spec": {"etcdName": "m", "config": config},
    });
    let task = Task::of(&serde_json::from_value::<EtcdOpsTask>(object).unwrap());
    let Kind::Recovery(recovery) = task.wanted.unwrap().kind else {
        panic!("{config}");
    };
    recovery
}

fn seed_plan(steps: &[RecoveryStep]) -> SeedPlan {
    let plan = steps.iter().find_map(|step| {
        let RecoveryStep::Instruct(instructions) = step else {
            return None;
        };
        instructions
            .iter()
            .find_map(|(_, instruction)| instruction.as_ref()?.plan)
    });
    plan.unwrap()
}

#[test]
fn restore_task_passes_on_the_loss_that_it_names_and_its_choice_of_users() {
    let config = json!({"restore": {"revision": 50, "restoreUsers": true}});
    let tested = json!({"point": point(50), "bytes": 1, "loss": missing_keys()});
    let model = |wanted: &Recovery| ModelState {
        backup: wanted.tested_backup(serde_json::from_value(tested.clone()).unwrap()),
        ..serving(&[data(1, 1, 60)])
    };

    let wanted = with_annotation(&config, "true");
    let refusal = blocker(model(&wanted), &wanted);
    assert!(
        refusal.rejects()
            && refusal
                .to_string()
                .contains(&format!("--accept-loss {INCOMPLETE}"))
    );

    let wanted = with_annotation(&config, INCOMPLETE);
    let mut model = model(&wanted);
    let plan = seed_plan(&model.run(&wanted, 0));
    assert!(plan.restores_users && plan.loss.accepts(&missing_keys()));
    assert!(
        model
            .result
            .restore
            .unwrap()
            .undo
            .unwrap()
            .contains("--restore-users")
    );
}

#[test]
fn recovery_needs_an_accepted_loss_only_if_it_restores_the_incomplete_backup() {
    let config = json!({"recoverFromQuorumLoss": {}});
    let response =
        json!({"revision": 100, "writtenAt": BEGAN, "cluster": "c", "loss": missing_keys()});
    let backup =
        Backup::NotChecked.after_response("m-0", 200, None, response.to_string().as_bytes());
    let nothing = [
        MemberData::Nothing,
        MemberData::Nothing,
        MemberData::Nothing,
    ];
    let without_data = || ModelState::of(&nothing, backup.clone());

    let unaccepted = with_annotation(&config, "");
    assert_eq!(
        blocker(without_data(), &unaccepted),
        RecoveryBlocker::IncompleteBackup(missing_keys())
    );

    for accepted in [with_annotation(&config, INCOMPLETE), wanted(true, false)] {
        let plan = seed_plan(&without_data().run(&accepted, 0));
        assert!(plan.loss.accepts(&missing_keys()));
    }

    let holds = [data(2, 9, 120), MemberData::Nothing, MemberData::Nothing];
    let mut intact = current(&holds, backup.clone(), Lineage::Current);
    assert_eq!(seeds(&intact.run(&unaccepted, 0))[0].1, Order::Fork);
}

#[test]
fn failing_seed_ends_the_restore_early() {
    let (wanted, mut model) = (
        restore(json!({"revision": 50})).unwrap(),
        serving(&[data(1, 1, 1)]),
    );
    let instruction = Instruction::new(TASK, Order::Rewind);
    model.resources_of(0).report = Some(instruction.report(OrderProgress::Failed {
        why: "x".to_owned(),
    }));
    model.resources_of(0).instruction = Some(instruction);
    assert!(matches!(
        model.next(&wanted, true),
        Ok(RecoveryStep::Wait(_))
    ));
    model.seconds = 60;
    assert!(matches!(
        model.next(&wanted, true),
        Err(RecoveryBlocker::RestoreFailed { .. })
    ));
}

#[test]
fn invalid_config_names_its_field() {
    for (config, expected) in [
        (json!({}), "one target"),
        (
            json!({"revision": 5, "time": "2026-01-01T00:00:00Z"}),
            "one target",
        ),
        (json!({"revision": 0}), "restore.revision"),
        (json!({"time": "15m ago"}), "restore.time"),
        (json!({"timeline": "x"}), "restore.timeline"),
        (
            json!({"revision": 5, "podReadyTimeout": "0s"}),
            "restore.podReadyTimeout",
        ),
    ] {
        let message = restore(config).unwrap_err().to_string();
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn restore_needs_its_own_confirmation_and_excludes_rolling_updates() {
    let task = |confirms: &str, state: &str| {
        let object = json!({
            "metadata": {
                "name": "t",
                "annotations": {format!("druid.gardener.cloud/confirm-{confirms}"): "true"},
                "finalizers": [names::OPS_TASK_FINALIZER],
            },
            "spec": {"etcdName": "m", "config": {"restore": {"revision": 5}}},
            "status": {"state": state},
        });
        Task::of(&serde_json::from_value::<EtcdOpsTask>(object).unwrap())
    };
    assert_eq!(
        task("recovery", "Pending").wanted,
        Err(Unsupported::RestoreUnconfirmed)
    );
    for state in ["Pending", "InProgress"] {
        assert_eq!(
            task("restore", state).claim(false).unwrap().activity,
            Activity::Restore
        );
    }
}

#[test]
fn older_sidecar_is_not_retried() {
    let answer = restore_check::<Point>(404, b"404 page not found");
    assert!(matches!(answer, Err(NotRestorable::Unknown(why)) if why.contains("does not support")));
}

#[test]
fn member_that_the_recovery_has_stopped_is_not_skipped() {
    let mut model = one_is_silent(true);
    let member = model.resources_of(1);
    (member.instruction, member.pod) = (None, Some(held("running", true)));
    model.act(&model.next(&wanted(true, true), true).unwrap());
    (model.resources_of(1).pod, model.seconds) = (Some(held("attaching", false)), 240);
    assert_eq!(
        model.next(&wanted(true, true), true),
        Err(RecoveryBlocker::NotRestarted("m-1".to_owned()))
    );
}

#[test]
fn seed_keeps_its_identity_while_a_majority_could_return() {
    let mut model = ModelState {
        seconds: 240,
        ..one_is_silent(true)
    };
    model.resources_of(0).report.as_mut().unwrap().lineage = Some(Lineage::Current);
    let order = |model: &ModelState| seeds(&[model.next(&wanted(true, false), true).unwrap()])[0].1;
    assert_eq!(order(&model), Order::Fork);
    let member = model.resources_of(2);
    (member.pod, member.report) = (None, None);
    member.instruction = Some(Instruction::new(TASK, Order::Hold));
    assert_eq!(order(&model), Order::Alone);
}
