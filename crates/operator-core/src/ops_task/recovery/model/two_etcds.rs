//! Recovery of a cluster that two Etcds share.

use druid_api::JoinedMember;

use super::*;
use crate::render::Source;

type Volumes = BTreeMap<MemberName, Option<i64>>;

/// Returns the state in which all members hold and have reported. All volumes and stores share one history.
fn holding(members: &Volumes, joined: &Joined, stores: [Option<i64>; 2]) -> ModelState {
    let [own, other] = stores.map(|it| it.map_or(Backup::Empty(String::new()), restorable_to));
    let mut model = ModelState {
        other_backup: other,
        joined: joined.clone(),
        ..ModelState::of(&[], own)
    };
    model.result.backup_revision = stores[0].max(stores[1]);
    for (name, revision) in members {
        let hold = Instruction::new(TASK, Order::Hold);
        let data = revision.map_or(MemberData::Nothing, |it| data(1, it.unsigned_abs(), it));
        let mut report = hold.report(OrderProgress::Holds { data });
        report.lineage = Some(
            if stores[usize::from(joined.members.contains(name))] > *revision {
                Lineage::Behind {
                    timeline: TimelineId::INITIAL,
                }
            } else {
                Lineage::Current
            },
        );
        let resources = MemberResources {
            stage: None,
            instruction: Some(hold),
            report: Some(report),
            ..MemberResources::from_objects(None, None, None)
        };
        model.resources.insert(name.clone(), resources);
    }
    model
}

/// Returns the seed, the revision that it starts with, and its instruction.
fn selected(
    model: &ModelState,
    wanted: &Recovery,
) -> Result<(MemberName, i64, Instruction), RecoveryBlocker> {
    let RecoveryStep::Instruct(mut all) = model.next(wanted, true)? else {
        panic!("no seed: {model:#?}")
    };
    let (seed, instruction) = all.pop_first().unwrap();
    let instruction = instruction.unwrap();
    let revision = match (instruction.order, model.joined.side_of(&seed)) {
        (Order::Restore, Side::Own) => model.backup.revision(),
        (Order::Restore, Side::Other) => model.other_backup.revision(),
        (_, _) => model.resources[&seed].reported_data(TASK).and_then(present),
    };
    Ok((seed, revision.unwrap(), instruction))
}

/// Returns the seed and the revision of a recovery without options. `stores` starts with that of the task's Etcd.
pub(crate) fn recovery_seed(
    members: &Volumes,
    joined: &Joined,
    stores: [Option<i64>; 2],
) -> Result<(MemberName, i64), RecoveryBlocker> {
    selected(&holding(members, joined, stores), &wanted(false, false)).map(|it| (it.0, it.1))
}

fn with_other(members: std::ops::Range<usize>) -> Joined {
    Joined {
        etcd: Some("ns/next".to_owned()),
        members: members.map(member).collect(),
        ..Joined::default()
    }
}

/// Each member has no data, old data or new data, or has the newest data on a lost node or on a read-only disk.
#[test]
fn no_write_of_any_volume_or_store_is_lost_without_consent_and_a_report() {
    const VOLUMES: [Option<i64>; 5] = [None, Some(10), Some(20), Some(22), Some(23)];
    const STORES: [Option<i64>; 4] = [None, Some(5), Some(15), Some(25)];
    for case in 0..625 * 16 * 3 {
        let volumes: Volumes = [1, 5, 25, 125]
            .iter()
            .enumerate()
            .map(|(at, it)| (member(at), VOLUMES[case / it % 5]))
            .collect();
        let stores = [STORES[case / 625 % 4], STORES[case / 2500 % 4]];
        let joined = with_other(1 + case / 10_000..4);
        let mut model = ModelState {
            seconds: 240,
            ..holding(&volumes, &joined, stores)
        };
        for (name, resources) in &mut model.resources {
            match volumes[name] {
                Some(22) => resources.report = None,
                Some(23) => resources.report.as_mut().unwrap().disk = Some("read-only".to_owned()),
                Some(_) | None => {}
            }
        }
        let newest = volumes.values().chain(&stores).max().unwrap();
        let usable = volumes.values().filter(|it| **it <= Some(20));
        match selected(&model, &wanted(false, false)) {
            Ok((_, revision, _)) => assert_eq!(Some(revision), *newest, "{model:#?}"),
            Err(why) => assert!(
                usable.clone().count() < 4 || stores == [None; 2],
                "{why}: {model:#?}"
            ),
        }
        let Ok((seed, revision, instruction)) = selected(&model, &wanted(true, false)) else {
            continue;
        };
        assert!(volumes[&seed] <= Some(20), "{model:#?}");
        assert!(
            instruction.order != Order::Fork || usable.clone().count() >= 2,
            "{model:#?}"
        );
        assert_eq!(
            Some(revision),
            *usable.chain(&stores).max().unwrap(),
            "{model:#?}"
        );
        let skipped = instruction.unused.unwrap_or_default().skipped;
        assert!(
            volumes
                .iter()
                .all(|(name, it)| *it <= Some(revision) || skipped.contains(name)),
            "{model:#?}"
        );
    }
}

#[test]
fn other_etcds_backup_is_restored_across_operator_restarts() {
    for crash in [0, 5, 7] {
        let mut model = ModelState::of(
            &[data(1, 5, 5), MemberData::Nothing, MemberData::Nothing],
            restorable_to(3),
        );
        (model.joined, model.other_backup) = (with_other(2..3), restorable_to(9));
        assert_eq!(
            seeds(&model.run(&wanted(false, false), crash)),
            [("m-2".to_owned(), Order::Restore)]
        );
        assert_eq!((model.revision, model.cluster.len()), (9, 3));
        assert_eq!(model.result.joined_etcd, model.joined.etcd);
    }
}

#[test]
fn higher_backup_of_another_history_replaces_nothing() {
    let earlier = BEGAN - SignedDuration::from_hours(1);
    for (volume, written, cluster) in [
        (Some(5), BEGAN, "d"),
        (Some(5), earlier, "c"),
        (None, earlier, "c"),
    ] {
        let volumes = [(member(0), volume), (member(1), None)].into();
        let mut model = holding(&volumes, &with_other(1..2), [Some(5), Some(9)]);
        model.other_backup = Backup::Restorable {
            loss: None,
            revision: 9,
            written: Some(written),
            cluster: Some(cluster.to_owned()),
            version: None,
        };
        assert_eq!(
            selected(&model, &wanted(false, false)),
            Err(RecoveryBlocker::TwoBackups)
        );
        let (_, revision, instruction) = selected(&model, &wanted(true, false)).unwrap();
        assert_eq!(revision, 5);
        assert_eq!(
            instruction.unused.unwrap().copies,
            ["the backup that ends at revision 9"]
        );
    }
}

#[test]
fn members_that_cannot_be_held_must_be_abandoned_explicitly() {
    let volumes = [(member(0), Some(5))].into();
    let joined = Joined {
        outside: [member(1), member(2)].into(),
        ..Joined::default()
    };
    let refusal = RecoveryBlocker::OutsideMembers("m-1, m-2".to_owned());
    assert_eq!(
        recovery_seed(&volumes, &joined, [Some(1), None]),
        Err(refusal.clone())
    );
    let mut model = ModelState {
        joined,
        lineage: Some(Lineage::Current),
        ..ModelState::of(&[data(1, 5, 5)], restorable_to(1))
    };
    assert_eq!(model.next(&wanted(true, true), true), Err(refusal));
    let steps = model.run(
        &Recovery {
            abandon_other_etcd: true,
            ..wanted(false, false)
        },
        0,
    );
    assert_eq!(
        seeds(&steps)[0].1,
        Order::Alone,
        "a returning majority must learn of its removal"
    );
    assert!(
        model
            .result
            .possible_loss
            .unwrap()
            .contains("m-1, m-2 (abandoned)")
    );
}

#[test]
fn restore_rival_task_and_unreadable_other_store_are_rejected() {
    let mut model = ModelState::of(&[data(1, 5, 5), data(1, 5, 5)], restorable_to(1));
    (model.joined, model.other_backup) = (with_other(1..2), Backup::Unverified("503".to_owned()));
    assert_eq!(
        blocker(model.clone(), &wanted(false, false)),
        RecoveryBlocker::Unverified("503".to_owned())
    );
    let refused = model
        .next(&restore(json!({"revision": 1})).unwrap(), true)
        .unwrap_err();
    assert!(refused.rejects() && refused.to_string().contains("roll back the move"));
    model.joined.rival = Some("r".to_owned());
    assert_eq!(
        model.next(&wanted(true, false), true),
        Err(RecoveryBlocker::RivalTask("r".to_owned()))
    );
}

#[test]
fn scope_omits_removed_members_and_crosses_namespaces_only_if_both_sides_agree() {
    let listed = |at: usize, domain: &str| JoinedMember {
        name: member(at).0,
        peer_urls: vec![format!("http://m-{at}.{domain}.svc:2380")],
    };
    let mut own = ModelState::of(&vec![MemberData::Nothing; 3], Backup::None).resources;
    let (other, shared) = (own.split_off(&member(2)), [listed(2, "next-peer.b")]);
    let (none, joins) = (
        Source::default(),
        Source {
            dropped: vec![listed(1, "main-peer.a")],
            ..Source::default()
        },
    );
    let source = EtcdMembers {
        namespace: "a",
        name: "main",
        resources: &own,
        source: &none,
        shared: &shared,
    };
    let target = EtcdMembers {
        namespace: "b",
        name: "next",
        resources: &other,
        source: &joins,
        shared: &[],
    };
    assert!(source.may_recover_with(&target) && target.may_recover_with(&source));
    assert!(!source.may_recover_with(&EtcdMembers {
        namespace: "c",
        ..target
    }));
    assert!(!target.may_recover_with(&EtcdMembers {
        namespace: "c",
        ..source
    }));

    let (joined, all) = Joined::from_etcds(TASK, Some(source), Some(target));
    assert!(joined.outside.is_empty());
    assert!(all.into_keys().eq([member(1), member(2)]));
    assert_eq!(
        Joined::from_etcds(TASK, Some(source), None).0.outside,
        [member(2)].into()
    );
    assert_eq!(
        Joined::from_etcds(TASK, Some(target), None).0.outside,
        [member(1)].into()
    );
}
