//! Recoveries with lost nodes, broken disks and damaged backups.

use druid_backup_core::listing::Listing;
use druid_sidecar_core::recovery::test_restore::PARTIAL;

use super::*;

fn deleted_pvcs(steps: &[RecoveryStep]) -> Vec<MemberName> {
    let all = steps.iter().flat_map(deleted);
    all.filter_map(|it| match it {
        Deletion::Pvc(name, _) => Some(name.clone()),
        Deletion::Pod(..) => None,
    })
    .collect()
}

fn impatient() -> Recovery {
    let timeout = SignedDuration::from_secs(5);
    Recovery {
        stop_timeout: timeout,
        pod_timeout: timeout * 12,
        ..wanted(true, true)
    }
}

#[test]
fn recovery_succeeds_without_two_lost_nodes_and_keeps_their_claims_and_orders() {
    let mut model = ModelState::of(
        &[data(1, 5, 5), data(1, 6, 6), data(1, 6, 6)],
        restorable_to(1),
    );
    (model.resources_of(1).pod, model.resources_of(2).pod) = (None, None);
    assert_eq!(deleted_pvcs(&model.run(&impatient(), 0)), []);
    let summary = recovery_summary(&model.result);
    for part in ["runs without m-1, m-2", "the volume of m-2 (not reported)"] {
        assert!(summary.contains(part), "{summary}");
    }
    assert_eq!(
        model.resources_of(1).instruction,
        Some(Instruction::new(TASK, Order::Join))
    );
}

#[test]
fn member_that_reports_after_the_seed_was_selected_keeps_its_claim() {
    let mut model = ModelState {
        seconds: 240,
        ..one_is_silent(true)
    };
    model.act(&model.next(&wanted(true, true), true).unwrap());
    model.holds.insert(member(1), data(1, 6, 6));
    model.resources_of(1).pod = Some(held("returned", true));
    model.obey();
    model.obey();
    assert!(model.resources_of(1).reported_data(TASK).is_some());
    assert_eq!(
        deleted_pvcs(&model.run(&wanted(true, true), 0)),
        [member(2)]
    );
    assert_eq!(model.cluster.len(), 3);
}

#[test]
fn member_that_was_evicted_during_the_test_restore_is_not_skipped() {
    let mut model = ModelState::of(&[data(1, 9, 9), MemberData::Nothing], restorable_to(1));
    (model.resources_of(0).pod, model.ran) = (None, [member(0)].into());
    assert_eq!(
        blocker(model, &impatient()),
        RecoveryBlocker::NotRestarted("m-0".to_owned())
    );
}

#[test]
fn member_that_runs_on_a_lost_claim_is_not_stopped() {
    let mut model = ModelState::of(&[data(1, 9, 9)], Backup::Tested(point(5), None));
    (model.resources_of(0).lost, model.cluster) = (Some("lost".to_owned()), vec![member(0)]);
    let next = model.next(&restore(json!({"revision": 5})).unwrap(), true);
    assert_eq!(next, Err(RecoveryBlocker::RunsOnLostPvc(member(0))));
}

#[test]
fn broken_disk_needs_allow_data_loss_and_keeps_its_claim_only_if_it_may_be_ahead() {
    let unreadable = MemberData::Broken {
        why: "I/O error".to_owned(),
    };
    for (content, may_be_ahead) in [
        (data(1, 5, 5), false),
        (data(1, 6, 6), true),
        (unreadable, true),
    ] {
        let mut model = ModelState::of(&[content, data(1, 5, 5)], restorable_to(1));
        model.broken.insert(member(0));
        if may_be_ahead {
            let blocker = blocker(model.clone(), &wanted(false, true));
            assert_eq!(
                blocker,
                RecoveryBlocker::BrokenDisk {
                    member: member(0),
                    why: "read-only".to_owned()
                }
            );
        }
        let steps = model.run(&wanted(may_be_ahead, true), 0);
        assert_eq!(seeds(&steps)[0].0, "m-1");
        assert_eq!(deleted_pvcs(&steps).is_empty(), may_be_ahead);
        assert_eq!(model.result.missing_members.is_some(), may_be_ahead);
        assert_eq!(
            model
                .result
                .possible_loss
                .unwrap()
                .contains("m-0 (broken disk"),
            may_be_ahead
        );
    }
}

#[test]
fn intact_part_of_a_damaged_backup_is_restored_unless_a_member_has_more() {
    let backup = Backup::NotChecked.after_response(
        "m-0",
        422,
        None,
        format!("{PARTIAL}7: bad checksum").as_bytes(),
    );
    for (content, expected) in [
        (MemberData::Nothing, 7),
        (data(1, 5, 5), 7),
        (data(1, 8, 8), 8),
    ] {
        let mut model = ModelState::of(&[content, MemberData::Nothing], backup.clone());
        model.lineage = Some(Lineage::Behind {
            timeline: TimelineId::INITIAL,
        });
        assert!(matches!(
            blocker(model.clone(), &wanted(false, false)),
            RecoveryBlocker::Unverified(_)
        ));
        let pins = |step: &RecoveryStep| {
            matches!(step, RecoveryStep::Instruct(all)
                if all.values().flatten().any(|it| it.plan.is_some_and(|it| it.revision == Revision::new(7))))
        };
        assert_eq!(
            model.run(&wanted(true, false), 4).iter().any(pins),
            expected == 7
        );
        assert_eq!(model.result.source_revision, Some(expected));
        assert!(model.result.possible_loss.unwrap().contains("bad checksum"));
    }
}

#[test]
fn empty_store_is_recognized_although_another_sidecar_fails() {
    let refusal = Listing::default().newest().unwrap_err().to_string();
    let empty = Backup::NotChecked.after_response("m-0", 422, None, refusal.as_bytes());
    assert!(matches!(
        empty.or(Backup::NotChecked.after_response("m-1", 500, None, b"read-only")),
        Backup::Empty(_)
    ));
}

#[test]
fn a_backup_of_another_version_is_reported() {
    let is_reported = |version| {
        let body = serde_json::json!({ "revision": 9, "writtenAt": "2026-01-01T00:00:00Z", "etcdVersion": version });
        let backup =
            Backup::NotChecked.after_response("m-0", 200, None, body.to_string().as_bytes());
        let mut model = ModelState::of(&[MemberData::Nothing, MemberData::Nothing], backup);
        model.result.backup_revision = None;
        model.run(&wanted(false, false), 0);
        recovery_summary(&model.result).contains(&format!("is from etcd {version}"))
    };
    // The members of the model run 3.5.
    assert_eq!(["3.5", "3.6"].map(is_reported), [false, true]);
    assert!(!is_reported("3.0"));
}

#[test]
fn corrupt_or_superseded_data_keeps_its_claim_and_its_member_joins() {
    let corrupt = MemberData::Broken {
        why: "corrupt WAL".to_owned(),
    };
    let earlier = Instruction::new("earlier", Order::Restore);
    let seed = MemberData::Data {
        cluster: "restored".to_owned(),
        term: 1,
        index: 1,
        revision: 150,
        recovered_by: Some(earlier.begin(Order::Restore).done()),
    };

    for unused in [corrupt, data(1, 200, 200)] {
        let holds = [unused, seed.clone(), MemberData::Nothing];
        let mut model = ModelState::of(&holds, restorable_to(150));
        let steps = model.run(&wanted(false, true), 0);

        assert_eq!(deleted_pvcs(&steps), [member(2)]);
        assert_eq!(model.cluster.len(), 3);
        assert!(
            model
                .result
                .possible_loss
                .unwrap()
                .contains("volume of m-0")
        );
    }
}

#[test]
fn data_below_the_backup_keeps_its_claim_unless_the_histories_were_compared() {
    let behind = Lineage::Behind {
        timeline: TimelineId::INITIAL,
    };
    for (is_disk_broken, lineage) in [(true, None), (false, None), (false, Some(behind))] {
        let is_kept = lineage.is_none();
        let mut model = ModelState::of(&[data(1, 90, 90), MemberData::Nothing], restorable_to(100));
        model.lineage = lineage;
        if is_disk_broken {
            model.broken.insert(member(0));
        }
        let steps = model.run(&wanted(false, true), 0);

        assert_eq!(seeds(&steps), [("m-1".to_owned(), Order::Restore)]);
        assert_eq!(deleted_pvcs(&steps).is_empty(), is_kept);
        let loss = model.result.possible_loss.unwrap();
        assert_eq!(loss.contains("volume of m-0"), is_kept, "{loss}");
    }
}
