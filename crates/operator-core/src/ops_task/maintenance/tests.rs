//! Tests of the maintenance decision.

use std::collections::BTreeMap;

use druid_upgrade::etcd::cluster::{Alarm, Answer, Listed, MAX_RAFT_LAG, Status};
use druid_upgrade::etcd::version::Version;

use super::*;

const NOW: &str = "2026-11-24T10:00:00Z";

fn at(text: &str) -> Timestamp {
    text.parse().unwrap()
}

/// Returns three members at revision 100. The first is the leader.
fn seen(change: impl FnOnce(&mut [Status; 3])) -> ClusterState {
    let mut all = [1, 2, 3].map(|id| Status {
        id: MemberId(id),
        version: Version::new(3, 5, 27),
        cluster_version: None,
        leader: MemberId(1),
        term: 2,
        raft_index: 900,
        raft_applied_index: 900,
        active_peers: None,
        revision: 100,
        db_size: 30 << 20,
        db_size_in_use: 10 << 20,
        quota: Some(100 << 20),
        storage_version: None,
        downgrade: None,
        learner: false,
        ready: Ok(()),
        errors: Vec::new(),
    });
    change(&mut all);
    let named = |(index, status)| {
        let name = MemberName(format!("e-{index}"));
        (name, Answer::Status(status))
    };
    let listed = [1, 2, 3].map(|id| Listed {
        id: MemberId(id),
        name: MemberName(format!("e-{}", id - 1)),
        learner: false,
    });
    ClusterState {
        members: all.into_iter().enumerate().map(named).collect(),
        membership: Answered::Known(listed.into()),
        alarms: Answered::Known(Vec::new()),
        has_new_pod: false,
    }
}

/// Leaves no free space in any member's database.
fn use_all(all: &mut [Status; 3]) {
    for it in all {
        it.db_size_in_use = it.db_size;
    }
}

fn well_seen() -> ClusterState {
    seen(|_| {})
}

const DEFRAGMENT: Maintenance = Maintenance {
    compact: None,
    defragment: true,
};
const COMPACT: Maintenance = Maintenance {
    compact: Some(CompactionTarget::Covered),
    defragment: false,
};

fn next(
    wanted: &Maintenance,
    result: &TaskResult,
    seen: &ClusterState,
) -> Result<Next, TaskFailure> {
    wanted.next(result, seen, &Backups::None, at(NOW))
}

fn of(name: &str) -> MemberName {
    name.into()
}

#[test]
fn compacts_then_defragments_followers_then_the_leader() {
    let both = Maintenance {
        compact: Some(CompactionTarget::Covered),
        defragment: true,
    };
    let mut result = TaskResult::default();
    assert_eq!(next(&both, &result, &well_seen()), Ok(Next::Compact(100)));
    record_compaction(&mut result, 100);
    for name in ["e-1", "e-2"] {
        let wanted = Ok(Next::Defragment(of(name)));
        assert_eq!(next(&both, &result, &well_seen()), wanted);
        record_defragmentation(&mut result, &of(name), 3, 1);
    }
    let (from, to) = (of("e-0"), of("e-1"));
    let handed = Ok(Next::HandOver { from, to });
    assert_eq!(next(&both, &result, &well_seen()), handed);
    let led_by_another = seen(|all| all.iter_mut().for_each(|it| it.leader = MemberId(2)));
    let last = Ok(Next::Defragment(of("e-0")));
    assert_eq!(next(&both, &result, &led_by_another), last);
    record_defragmentation(&mut result, &of("e-0"), 3, 1);
    assert_eq!(next(&both, &result, &led_by_another), Ok(Next::Finished));
    assert_eq!(result.reclaimed_bytes, Some(6));
}

#[test]
fn defragments_all_after_compaction_otherwise_only_fragmented_members() {
    let full = seen(use_all);
    let mut result = TaskResult::default();
    assert_eq!(next(&DEFRAGMENT, &result, &full), Ok(Next::Finished));
    record_compaction(&mut result, 100);
    let both = Maintenance {
        compact: Some(CompactionTarget::Covered),
        defragment: true,
    };
    let first = Ok(Next::Defragment(of("e-1")));
    assert_eq!(next(&both, &result, &full), first);
    assert_eq!(next(&COMPACT, &result, &well_seen()), Ok(Next::Finished));
}

#[test]
fn requires_all_members_to_be_healthy() {
    type Change = fn(&mut [Status; 3]);
    let unhealthy: [(Change, &str); 7] = [
        (
            |all| all[1].id = MemberId(9),
            "e-1 is not in the member list",
        ),
        (|all| all[2].ready = Err("r".to_owned()), "e-2: r"),
        (|all| all[1].learner = true, "e-1 is a learner"),
        (
            |all| all[2].leader = MemberId::NONE,
            "e-2 does not know the leader",
        ),
        (
            |all| all.iter_mut().for_each(|it| it.leader = MemberId::NONE),
            "there is no leader that a majority agrees on",
        ),
        (
            |all| all[0].raft_index = 901 + MAX_RAFT_LAG,
            "e-0 is 101 raft entries behind",
        ),
        (
            |all| all[2].raft_applied_index = 900 - MAX_RAFT_LAG - 1,
            "e-2 is 101 raft entries behind",
        ),
    ];
    for (change, why) in unhealthy {
        let seen = seen(change);
        for wanted in [&DEFRAGMENT, &COMPACT] {
            let problem = next(wanted, &TaskResult::default(), &seen).unwrap_err();
            assert_eq!(problem, TaskFailure::Unhealthy(why.to_owned()));
        }
    }
    let enough = seen(|all| all[2].raft_applied_index = 900 - MAX_RAFT_LAG);
    assert!(next(&DEFRAGMENT, &TaskResult::default(), &enough).is_ok());

    let mut silent = well_seen();
    let why = Answer::Silent("no answer".to_owned());
    silent.members.insert(of("e-1"), why);
    let mut unknown = well_seen();
    unknown.alarms = Answered::Unknown("no answer".to_owned());
    let mut nobody = well_seen();
    nobody.members = BTreeMap::new();
    for (seen, why) in [
        (silent, "e-1: no answer"),
        (unknown, "cannot list alarms: no answer"),
        (nobody, "no member was queried"),
    ] {
        let problem = next(&DEFRAGMENT, &TaskResult::default(), &seen).unwrap_err();
        assert_eq!(problem, TaskFailure::Unhealthy(why.to_owned()));
        assert!(problem.is_transient());
    }
    let corrupt = alarmed(AlarmKind::Corrupt, |_| {});
    let problem = next(&DEFRAGMENT, &TaskResult::default(), &corrupt).unwrap_err();
    assert_eq!(problem, TaskFailure::Corrupt);
    assert!(!problem.is_transient());
}

fn alarmed(kind: AlarmKind, change: impl FnOnce(&mut [Status; 3])) -> ClusterState {
    let member = MemberId(3);
    ClusterState {
        alarms: Answered::Known(vec![Alarm { member, kind }]),
        ..seen(change)
    }
}

#[test]
fn clears_nospace_after_defragmentation_if_quota_has_headroom() {
    let mut result = TaskResult::default();
    let full = |size: u64| {
        alarmed(AlarmKind::NoSpace, |all| {
            use_all(all);
            all[2].db_size = size;
            all[2].db_size_in_use = size;
        })
    };
    let fragmented = alarmed(AlarmKind::NoSpace, |_| {});
    let first = Ok(Next::Defragment(of("e-1")));
    assert_eq!(next(&DEFRAGMENT, &result, &fragmented), first);
    let clear = Ok(Next::ClearNoSpace(vec![MemberId(3)]));
    assert_eq!(next(&DEFRAGMENT, &result, &full(80 << 20)), clear);
    let over = full((80 << 20) + 1);
    assert_eq!(next(&DEFRAGMENT, &result, &over), Ok(Next::Finished));
    let no_quota = alarmed(AlarmKind::NoSpace, |all| {
        use_all(all);
        all[0].quota = None;
    });
    assert_eq!(next(&DEFRAGMENT, &result, &no_quota), Ok(Next::Finished));
    // Compaction alone reclaims no space.
    record_compaction(&mut result, 100);
    assert_eq!(next(&COMPACT, &result, &full(1)), Ok(Next::Finished));
}

#[test]
fn mixed_versions_are_defragmented_only_to_end_nospace() {
    let mix = |all: &mut [Status; 3]| all[2].version = Version::new(3, 4, 34);
    let result = TaskResult::default();
    assert_eq!(
        next(&DEFRAGMENT, &result, &seen(mix)),
        Err(TaskFailure::MixedVersions { has_begun: false })
    );
    assert_eq!(
        next(&DEFRAGMENT, &result, &alarmed(AlarmKind::NoSpace, mix)),
        Ok(Next::Defragment(of("e-1")))
    );
}

#[test]
fn takes_a_delta_snapshot_if_the_backups_end_before_the_target() {
    let up_to = |revision| {
        vec![Covered {
            revision,
            at: at(NOW),
        }]
    };
    let age = CompactionTarget::Age(SignedDuration::from_mins(1));
    for (compact, listed, expected) in [
        (Some(CompactionTarget::Covered), up_to(99), true),
        (Some(CompactionTarget::Covered), Vec::new(), true),
        (Some(CompactionTarget::Covered), up_to(100), false),
        (Some(CompactionTarget::Revision(90)), up_to(89), true),
        (Some(CompactionTarget::Revision(90)), up_to(90), false),
        (Some(age), up_to(80), false),
        (None, up_to(80), false),
    ] {
        let wanted = Maintenance { compact, ..COMPACT };
        assert_eq!(
            wanted.needs_delta(&well_seen(), &listed),
            expected,
            "{compact:?} {listed:?}"
        );
    }
}

#[test]
fn reports_history_that_was_kept_for_the_backups() {
    let shortfall = COMPACT.shortfall(&well_seen(), &chain());
    assert!(shortfall.unwrap().contains("later revisions were kept"));
    assert_eq!(COMPACT.shortfall(&well_seen(), &Backups::Failing), None);
}

#[test]
fn insists_on_a_snapshot_only_if_space_is_short() {
    assert_eq!(COMPACT.revision_to_back_up(&well_seen()), None);
    for short in [
        alarmed(AlarmKind::NoSpace, |_| {}),
        seen(|all| all[1].db_size = 81 << 20),
    ] {
        assert_eq!(COMPACT.revision_to_back_up(&short), Some(100));
    }
}

/// Returns three snapshots that reach revision 80.
fn chain() -> Backups {
    let created = |revision, time: &str| Covered {
        revision,
        at: at(time),
    };
    Backups::Covering(vec![
        created(40, "2026-11-24T09:00:00Z"),
        created(60, "2026-11-24T09:30:00Z"),
        created(80, "2026-11-24T09:45:00Z"),
    ])
}

#[test]
fn never_compacts_revisions_that_are_not_backed_up() {
    let minutes = SignedDuration::from_mins;
    let empty = || Backups::Covering(Vec::new());
    for (reach, backups, wanted) in [
        (CompactionTarget::Covered, Backups::None, Ok(100)),
        (CompactionTarget::Covered, chain(), Ok(80)),
        (
            CompactionTarget::Covered,
            empty(),
            Err(TaskFailure::NothingCovered),
        ),
        (CompactionTarget::Revision(100), Backups::None, Ok(100)),
        (CompactionTarget::Revision(80), chain(), Ok(80)),
        (CompactionTarget::Revision(7), chain(), Ok(7)),
        (
            CompactionTarget::Revision(81),
            chain(),
            Err(TaskFailure::Uncovered {
                wanted: 81,
                covered: 80,
            }),
        ),
        (
            CompactionTarget::Revision(7),
            empty(),
            Err(TaskFailure::NothingCovered),
        ),
        (
            CompactionTarget::Revision(101),
            Backups::None,
            Err(TaskFailure::Ahead {
                wanted: 101,
                present: 100,
            }),
        ),
        (CompactionTarget::Age(minutes(15)), chain(), Ok(80)),
        (CompactionTarget::Age(minutes(16)), chain(), Ok(60)),
        (CompactionTarget::Age(minutes(60)), chain(), Ok(40)),
        (
            CompactionTarget::Age(minutes(61)),
            chain(),
            Err(TaskFailure::NothingThatOld(minutes(61))),
        ),
        (
            CompactionTarget::Age(minutes(1)),
            empty(),
            Err(TaskFailure::NothingThatOld(minutes(1))),
        ),
        (
            CompactionTarget::Age(minutes(1)),
            Backups::None,
            Err(TaskFailure::AgeWithoutBackups),
        ),
    ] {
        let asked = Maintenance {
            compact: Some(reach),
            defragment: false,
        };
        let next = asked.next(&TaskResult::default(), &well_seen(), &backups, at(NOW));
        assert_eq!(next, wanted.map(Next::Compact), "{reach:?} {backups:?}");
    }
}

#[test]
fn rejects_backups_that_are_ahead_of_the_cluster() {
    let ahead = Backups::Covering(vec![
        Covered {
            revision: 40,
            at: at("2026-11-24T08:00:00Z"),
        },
        Covered {
            revision: 101,
            at: at("2026-11-24T09:00:00Z"),
        },
    ]);
    let age = CompactionTarget::Age(SignedDuration::from_mins(1));
    for reach in [
        CompactionTarget::Covered,
        CompactionTarget::Revision(7),
        age,
    ] {
        let asked = Maintenance {
            compact: Some(reach),
            defragment: false,
        };
        let next = asked.next(&TaskResult::default(), &well_seen(), &ahead, at(NOW));
        let (covered, present) = (101, 100);
        let refused = TaskFailure::OtherHistory { covered, present };
        assert!(!refused.is_transient());
        assert_eq!(next, Err(refused), "{reach:?}");
    }
}

#[test]
fn every_step_has_a_description() {
    let (from, to) = (of("e-0"), of("e-1"));
    for (step, words) in [
        (Next::Compact(7), "Compacting the history up to revision 7"),
        (
            Next::HandOver { from, to },
            "Transferring leadership from e-0 to e-1",
        ),
        (Next::Defragment(of("e-0")), "Defragmenting member e-0"),
        (
            Next::ClearNoSpace(vec![MemberId(3)]),
            "Clearing the NOSPACE alarm",
        ),
        (Next::Finished, "Finished"),
    ] {
        assert_eq!(step.to_string(), words);
    }
}

#[test]
fn sidecar_skips_defragmentation_during_an_upgrade() {
    use druid_sidecar_core::defragment::require_same_version;

    assert!(require_same_version(&well_seen()).is_ok());
    let rolled = seen(|all| all[2].version = Version::new(3, 4, 34));
    let why = require_same_version(&rolled).unwrap_err().to_string();
    assert!(why.contains("3.4.34 and 3.5.27"), "{why}");
}

#[test]
fn a_failing_store_limits_the_compaction_unless_writes_are_blocked() {
    let mut full = well_seen();
    full.alarms = Answered::Known(vec![Alarm {
        member: MemberId(1),
        kind: AlarmKind::NoSpace,
    }]);
    let up_to = |revision| {
        Ok(vec![Covered {
            revision,
            at: at(NOW),
        }])
    };
    let denied = Err(TaskFailure::BackupsUnknown("denied".to_owned()));
    for (listed, cluster, expected) in [
        (denied.clone(), well_seen(), None),
        (up_to(90), well_seen(), Some(90)),
        (denied, full.clone(), Some(100)),
        (up_to(90), full.clone(), Some(100)),
        (up_to(101), full, None),
    ] {
        let step = Backups::after_snapshots(listed, &cluster, &cluster)
            .and_then(|it| COMPACT.next(&TaskResult::default(), &cluster, &it, at(NOW)));
        assert_eq!(step.ok(), expected.map(Next::Compact));
    }
}

#[test]
fn the_summary_reports_history_that_was_compacted_without_a_backup() {
    for (backups, is_reported) in [(Backups::Failing, true), (Backups::None, false)] {
        let mut result = TaskResult::default();
        begin_compaction(&mut result, 100, &backups);
        // The store has recovered before the retry.
        begin_compaction(&mut result, 100, &Backups::Covering(Vec::new()));
        record_compaction(&mut result, 100);
        let summary = maintenance_summary(&result);
        assert_eq!(summary.contains("possibly lost"), is_reported, "{summary}");
    }
}

#[test]
fn a_leader_change_is_retried_instead_of_counting_as_a_store_failure() {
    let before = alarmed(AlarmKind::NoSpace, |_| {});
    let after = alarmed(AlarmKind::NoSpace, |all| {
        for it in all {
            it.leader = MemberId(2);
        }
    });
    let backups = Backups::after_snapshots(Ok(Vec::new()), &before, &after);
    assert!(backups.unwrap_err().is_transient());
}
