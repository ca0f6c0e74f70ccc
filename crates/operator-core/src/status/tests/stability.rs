//! Tests that the status stays the same while its inputs do.

use druid_api::Time;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use super::*;

fn an_answer(ordinal: u64) -> impl Strategy<Value = Answer> {
    let leader = prop_oneof![Just(0xa0), Just(0xa1), Just(0)];
    let status = (leader, 1..3_u64, any::<bool>(), any::<bool>());
    let status = status.prop_map(move |(leader, term, ready, learner)| {
        Answer::Status(Status {
            leader: MemberId(leader),
            term,
            learner,
            ready: if ready { Ok(()) } else { Err("no".to_owned()) },
            ..answer(ordinal)
        })
    });
    prop_oneof![Just(Answer::Silent("no".to_owned())), status]
}

fn a_lease() -> impl Strategy<Value = Option<MemberLease>> {
    let holder = prop_oneof![
        Just(None),
        "a[0-9]:c[12]:(Leader|Member|King)".prop_map(Some),
        "a[0-9]:(Leader|Member)".prop_map(Some),
        "[a:]{0,4}".prop_map(Some),
    ];
    let lease = (holder, option::of(-500..500_i64));
    option::of(lease.prop_map(|(holder, renewed)| MemberLease {
        start: None,
        standing: None,
        backup_failure: None,
        is_failure_lasting: false,
        restore: None,
        loss: None,
        corruption: None,
        auth: None,
        holder,
        renewed: renewed.map(at),
    }))
}

fn a_pod() -> impl Strategy<Value = Option<PodFacts>> {
    let pod = (option::of("r[12]"), any::<bool>());
    option::of(pod.prop_map(|(revision, is_ready)| PodFacts {
        revision,
        is_ready,
        is_etcd_ready: is_ready,
        is_scheduled: true,
        ..PodFacts::default()
    }))
}

fn a_set() -> impl Strategy<Value = Lookup<StatefulSet>> {
    let set = (0..2_i64, 0..4_u16, 0..4_u16, 0..4_u16, "r[12]");
    let set = set.prop_map(
        |(observed_generation, wanted, existing, ready, update_revision)| {
            Lookup::Found(StatefulSet {
                generation: 1,
                observed_generation,
                wanted,
                existing,
                ready,
                update_revision,
                good_revisions: BTreeSet::new(),
            })
        },
    );
    prop_oneof![
        4 => set,
        1 => Just(Lookup::Missing),
        1 => Just(Lookup::Unknown("no".to_owned())),
    ]
}

fn some_backup() -> impl Strategy<Value = Option<Backup>> {
    let lease = || {
        option::of(
            (-500..500_i64, option::of(-500..500_i64)).prop_map(|(created, renewed)| {
                SnapshotLease {
                    created: at(created),
                    renewed: renewed.map(at),
                }
            }),
        )
    };
    let backup = (option::of(0..100_i64), lease(), lease());
    option::of(backup.prop_map(|(period, full, delta)| {
        let plan = BackupPlan {
            delta_period: period.map(secs),
            schedule: None,
            timeout: secs(-86_400),
        };
        Backup::new(&plan, full, delta)
    }))
}

fn some_conditions() -> impl Strategy<Value = Vec<Condition>> {
    let condition = (
        "Ready|BackupReady|AllMembersReady|Foreign",
        "True|False|Unknown",
        "Quorate|QuorumLost|NoLeader|NotChecked|QuorumNotFormed|Other",
        -20..20_i64,
    );
    let condition = condition.prop_map(|(kind, status, reason, second)| Condition {
        kind,
        status,
        reason,
        message: "m".to_owned(),
        last_transition_time: Time::seconds(at(second)),
        last_update_time: Time::seconds(at(second)),
    });
    vec(condition, 0..4)
}

prop_compose! {
    fn any_inputs()(
        replicas in 0..4_u16,
        backup in some_backup(),
        leases in vec(a_lease(), 3),
        set in a_set(),
        pods in vec(a_pod(), 3),
        answers in option::of((an_answer(0), an_answer(1), an_answer(2))),
        conditions in some_conditions(),
        reported in option::of(1..3_i64),
    ) -> StatusInputs {
        let named = |ordinal: usize| format!("e-{ordinal}");
        let leases = leases.into_iter().enumerate();
        let pods = pods.into_iter().enumerate();
        StatusInputs {
            replicas,
            backup,
            leases: leases.filter_map(|(it, lease)| Some((MemberName(named(it)), lease?))).collect(),
            stateful_set: set,
            pods: pods.filter_map(|(it, pod)| Some((named(it), pod?))).collect(),
            live: answers.map(|(a, b, c)| live([a, b, c])),
            previous: EtcdStatus {
                conditions: Some(conditions),
                observed_generation: reported,
                ..EtcdStatus::default()
            },
            ..inputs()
        }
    }
}

/// Returns the status with its timestamps cleared.
fn without_times(status: &EtcdStatus) -> EtcdStatus {
    let mut status = status.clone();
    for member in status.members.iter_mut().flatten() {
        member.last_transition_time = Time(String::new());
    }
    for condition in status.conditions.iter_mut().flatten() {
        condition.last_transition_time = Time(String::new());
        condition.last_update_time = Time(String::new());
    }
    status
}

fn statuses(status: &EtcdStatus) -> BTreeMap<String, (String, Time)> {
    let members = status.members.iter().flatten().map(|it: &EtcdMember| {
        let message = (it.status.clone(), it.last_transition_time.clone());
        (format!("member {}", it.name), message)
    });
    let conditions = status.conditions.iter().flatten().map(|it| {
        let message = (it.status.clone(), it.last_transition_time.clone());
        (it.kind.clone(), message)
    });
    members.chain(conditions).collect()
}

/// Late snapshots are not reported while a cluster is starting. If only `status` counts as starting, and has no verdict on the
/// backup, gives it the failure that `other` reports.
fn end_backup_grace(status: &mut EtcdStatus, other: &EtcdStatus) {
    let is_only_undetermined_here = |kind| {
        let [here, there] = [&*status, other].map(|it| Some(find(it, kind)?.status.as_str()));
        here == Some("Unknown") && there == Some("False")
    };
    if !is_only_undetermined_here(Kind::Ready) || !is_only_undetermined_here(Kind::BackupReady) {
        return;
    }

    let failure = find(other, Kind::BackupReady).unwrap();
    let mut conditions = status.conditions.iter_mut().flatten();
    *conditions.find(|it| it.kind == failure.kind).unwrap() = failure.clone();
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn status_is_stable_until_its_expiry(inputs in any_inputs(), wait in 0..1000_i64) {
        let reported = status(&inputs, at(0));
        let inputs = StatusInputs { previous: reported.status.clone(), ..inputs };
        let again = status(&inputs, at(0));
        prop_assert_eq!(&again.status, &reported.status);
        let later = at(wait);
        if again.next_change.is_none_or(|next| later < next) {
            prop_assert_eq!(&status(&inputs, later).status, &reported.status);
        }
        if let Some(next) = again.next_change {
            prop_assert!(next > at(0));
        }
    }

    #[test]
    fn transition_time_changes_only_with_the_status(inputs in any_inputs(), wait in 0..1000_i64) {
        let before = status(&inputs, at(0)).status;
        let inputs = StatusInputs { previous: before.clone(), ..inputs };
        let after = status(&inputs, at(wait)).status;
        let before = statuses(&before);
        for (what, (status, time)) in statuses(&after) {
            match before.get(&what) {
                Some((same, since)) if *same == status => prop_assert_eq!(&time, since),
                Some(_) | None => prop_assert_eq!(&time, &Time::seconds(at(wait))),
            }
        }
    }

    #[test]
    fn a_renewed_lease_changes_nothing_while_it_is_fresh(
        inputs in any_inputs(),
        renewals in vec(0..40_i64, 3),
    ) {
        let mut inputs = inputs;
        for lease in inputs.leases.values_mut() {
            lease.renewed = lease.renewed.map(|_| at(0));
        }
        inputs.backup = None;
        let reported = status(&inputs, at(1)).status;
        inputs.previous = reported.clone();
        // An ongoing election may change the status as time passes.
        let election = find(&reported, Kind::Ready).is_some_and(|it| it.reason == "NoLeader");
        for (lease, renewal) in inputs.leases.values_mut().zip(renewals) {
            lease.renewed = lease.renewed.map(|_| at(renewal));
        }
        let again = status(&inputs, at(41)).status;
        prop_assert_eq!(election || again == reported, true, "{:?}", again);
    }

    #[test]
    fn previous_status_does_not_override_leases(
        inputs in any_inputs(),
        conditions in some_conditions(),
    ) {
        let inputs = StatusInputs { live: None, ..inputs };
        prop_assume!(inputs.replicas > 0);
        let other = EtcdStatus { conditions: Some(conditions), ..inputs.previous.clone() };
        let other = StatusInputs { previous: other, ..inputs.clone() };
        let [mut one, mut two] = [&inputs, &other].map(|inputs| without_times(&status(inputs, at(0)).status));
        // The previous status only determines how long a cluster without a ready pod has been starting.
        end_backup_grace(&mut one, &two);
        end_backup_grace(&mut two, &one);
        let is_down = !inputs.pods.values().any(|it| it.is_ready);
        let is_starting = |it: &Condition| {
            it.reason == "QuorumNotFormed" || is_down && it.kind == "Ready" && it.status == "Unknown"
        };
        for it in [&mut one, &mut two] {
            let all = it.conditions.iter_mut().flatten();
            for ready in all.filter(|it| it.kind == "Foreign" || is_starting(it)) {
                ready.reason = "QuorumLost".to_owned();
                ready.status = "False".to_owned();
                ready.message = "The majority of ETCD members is not ready".to_owned();
            }
            it.conditions.iter_mut().for_each(|all| all.retain(|it| it.kind != "Foreign"));
        }
        prop_assert_eq!(one, two);
    }
}
