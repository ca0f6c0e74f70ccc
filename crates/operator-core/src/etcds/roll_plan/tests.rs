//! Tests for `etcds::roll_plan`.

use druid_upgrade::etcd::cluster::{Alarm, Answered};
use druid_upgrade::etcd::member::MemberId;
use druid_upgrade::etcd::member_template::TemplateHash;
use serde_json::json;

use super::*;
use crate::etcds::{BASE, NEXT};

const NOW: Timestamp = Timestamp::constant(1_800_000_000, 0);

fn template(version: Version, hash: &str) -> MemberTemplate {
    let template = TemplateHash(hash.to_owned());
    MemberTemplate { version, template }
}

/// Three members on the base version whose upgrade has started together with a spec change.
struct Case {
    spec: Spec,
    role: Role,
    pods: Vec<MemberTemplate>,
    has_failing_pod: bool,
    record: Record,
    status: UpgradeStatus,
    acknowledged: u32,
    next: Version,
    permit: Permit,
    readiness: Option<ReadinessUpdate>,
}

impl Case {
    fn refuse(&mut self) {
        self.status.phase = Some("Refused".to_owned());
    }

    fn fail_snapshots(&mut self) {
        let (failures, last) = (3, String::new());
        self.record.halt = Some(Halt::SnapshotFailed { failures, last });
    }

    fn update_pods(&mut self) {
        self.pods.fill(template(BASE, "new"));
    }

    fn finish(&mut self) {
        (self.record.to, self.record.phase) = (template(BASE, "new"), Phase::Done);
    }
}

fn spec() -> Spec {
    let etcd = json!({
        "metadata": { "name": "main", "namespace": "n", "uid": "u" },
        "spec": { "replicas": 3, "labels": {}, "etcd": {}, "backup": {} },
    });
    Spec::parse(&serde_json::from_value(etcd).unwrap()).unwrap()
}

fn plan(changes: &[fn(&mut Case)]) -> RollPlan {
    let mut case = Case {
        spec: spec(),
        role: Role::Alone,
        pods: vec![template(BASE, "old"); 3],
        has_failing_pod: false,
        record: Record {
            attempt: 1,
            from: template(BASE, "old"),
            phase: Phase::Preflight,
            ..Record::new(template(NEXT, "new"), NOW)
        },
        status: UpgradeStatus::default(),
        acknowledged: 0,
        next: NEXT,
        permit: Permit::Roll,
        readiness: Some(ReadinessUpdate::NotApplicable),
    };
    for change in changes {
        change(&mut case);
    }
    let inputs = RollInputs {
        spec: &case.spec,
        role: case.role,
        is_applied: true,
        template: &template(BASE, "new"),
        pods: &case.pods,
        has_failing_pod: case.has_failing_pod,
        record: &case.record,
        status: Some(&case.status),
        acknowledged: case.acknowledged,
        next: case.next,
        permit: case.permit,
        readiness: case.readiness,
    };
    inputs.plan(NOW + SignedDuration::from_secs(1))
}

const UPGRADE: RollPlan = RollPlan::ChangeVersion(NEXT);

#[test]
fn a_spec_change_overtakes_only_a_blocked_and_untouched_upgrade() {
    assert_eq!(plan(&[]), UPGRADE);
    let overdue = |it: &mut Case| it.status.waiting_until = Some(Time::seconds(NOW));
    let waiting = |it: &mut Case| it.status.phase = Some("Waiting".to_owned());
    assert_eq!(plan(&[overdue]), UPGRADE);
    assert_eq!(plan(&[overdue, waiting]), RollPlan::UpdateSpec);
    let blockers: [fn(&mut Case); 4] = [
        Case::refuse,
        |it| it.has_failing_pod = true,
        |it| it.status.waiting_until = Some(Time::seconds(NOW - SLOW_STEP)),
        |it| it.permit = Permit::Nothing,
    ];
    for block in blockers {
        assert_eq!(plan(&[block]), RollPlan::UpdateSpec);
    }
    assert_eq!(plan(&[Case::refuse, Case::update_pods]), UPGRADE);
    assert_eq!(
        plan(&[Case::refuse, |it| it.record.touched = true]),
        UPGRADE
    );
    assert_eq!(
        plan(&[Case::refuse, |it| it.pods[0].version = NEXT]),
        UPGRADE
    );
}

#[test]
fn a_spec_update_finishes_before_the_upgrade_resumes() {
    let is_updating = |it: &mut Case| it.record.to.version = BASE;
    assert_eq!(
        plan(&[is_updating, Case::update_pods]),
        RollPlan::UpdateSpec
    );
    assert_eq!(plan(&[Case::finish, Case::update_pods]), UPGRADE);
}

#[test]
fn the_rollback_of_an_unfinished_upgrade_does_not_wait_for_a_spec_update() {
    const OLDER: Version = Version::new(3, 4, 33);
    let roll_back = |it: &mut Case| (it.record.to.version, it.next) = (BASE, OLDER);
    let unfinished = |it: &mut Case| it.record.mixed = Some((OLDER, BASE));
    assert_eq!(plan(&[roll_back]), RollPlan::UpdateSpec);
    assert_eq!(
        plan(&[roll_back, unfinished]),
        RollPlan::ChangeVersion(OLDER)
    );
}

#[test]
fn only_manual_intervention_lets_a_spec_change_end_a_snapshot_halt() {
    assert_eq!(plan(&[Case::fail_snapshots]), UPGRADE);
    let edit = |it: &mut Case| it.record.to = template(NEXT, "old");
    assert_eq!(plan(&[Case::fail_snapshots, edit]), RollPlan::UpdateSpec);
    assert_eq!(
        plan(&[Case::fail_snapshots, |it| it.acknowledged = 1]),
        RollPlan::UpdateSpec
    );
    assert_eq!(
        plan(&[|it| it.record.halt = Some(Halt::Corrupt), edit]),
        UPGRADE
    );
}

#[test]
fn the_rollout_limits_how_far_an_upgrade_goes() {
    let updated = |change| plan(&[Case::update_pods, change]);
    assert_eq!(
        updated(|it| it.permit = Permit::Nothing),
        RollPlan::WaitForRollout
    );
    assert_eq!(
        updated(|it| it.permit = Permit::Snapshot),
        RollPlan::Prepare(NEXT)
    );
    let keep = |it: &mut Case| it.permit = Permit::KeepVersion;
    assert_eq!(plan(&[Case::finish, keep]), RollPlan::UpdateSpec);
    assert_eq!(
        plan(&[Case::finish, Case::update_pods, keep]),
        RollPlan::UpToDate
    );
}

#[test]
fn the_engine_does_not_run_for_an_etcd_that_is_suspended_hibernated_or_starting() {
    assert_eq!(plan(&[|it| it.spec.suspended = true]), RollPlan::Hold);
    assert_eq!(plan(&[|it| it.spec.replicas = 0]), RollPlan::Hold);
    assert_eq!(
        plan(&[|it| it.record.attempt = 0, |it| it.pods.truncate(2)]),
        RollPlan::Hold
    );
    assert_eq!(
        plan(&[|it| it.readiness = None]),
        RollPlan::TryReadinessUpdate
    );
    assert_eq!(
        plan(&[|it| it.readiness = Some(ReadinessUpdate::InProgress)]),
        RollPlan::Hold
    );
}

#[test]
fn neither_side_of_a_move_restarts_a_member_even_on_pod_readiness() {
    assert_eq!(plan(&[|it| it.role = Role::Source]), RollPlan::WaitForMove);
    assert_eq!(
        plan(&[|it| (it.role, it.readiness) = (Role::Target, None)]),
        RollPlan::WaitForMove
    );
}

#[test]
fn no_member_gets_a_new_spec_during_a_corrupt_alarm() {
    let process = Process::NotStarted {
        incarnation: 1,
        member_template: template(BASE, "old"),
        why: String::new(),
    };
    for (kind, restarts) in [(AlarmKind::NoSpace, true), (AlarmKind::Corrupt, false)] {
        let cluster = ClusterState {
            members: [].into(),
            membership: Answered::Known(Vec::new()),
            alarms: Answered::Known(vec![Alarm {
                member: MemberId::NONE,
                kind,
            }]),
            has_new_pod: false,
        };
        assert_eq!(
            needs_spec_now(&process, &template(BASE, "new"), &spec(), &cluster),
            restarts
        );
    }
}
