//! Property test of the compaction decision.

use jiff::SignedDuration;
use proptest::prelude::*;

use super::*;

fn any_job() -> impl Strategy<Value = JobState> {
    let failure = prop_oneof![
        Just(None),
        Just(Some(Failure::DeadlineExceeded)),
        Just(Some(Failure::ProcessFailure))
    ];
    prop_oneof![
        3 => Just(JobState::None),
        1 => Just(JobState::Foreign),
        1 => Just(JobState::Deleting),
        1 => Just(JobState::OfTask),
        2 => Just(left()),
        1 => Just(runs()),
        1 => failure.prop_map(over),
    ]
}

proptest! {
    /// For any input, no second Job is created, nothing starts during another operation, and requeue times are in the
    /// future.
    #[test]
    fn compaction_never_overlaps_other_work(
        events in 0_u64..400,
        job in any_job(),
        task in proptest::option::of(Just("t")),
        last in proptest::option::of((
            any::<bool>(),
            prop_oneof![Just("None"), Just("DeadlineExceeded"), Just("ErrorTriggeringFullSnapshot")],
            -5000_i64..1,
            -5000_i64..5000,
        )),
        asked in any::<bool>(),
    ) {
        let object = last.map_or_else(etcd, |(succeeded, reason, since, updated)| {
            after(if succeeded { "True" } else { "False" }, reason, since, updated)
        });
        let case = Case {
            job: job.clone(),
            task,
            work: if asked { Work::Running } else { Work::None },
            ..Case::of(object, events)
        };
        match case.decide() {
            Decision::Act(Act::CreateJob { .. }) => {
                prop_assert_eq!(job, JobState::None);
                prop_assert!(task.is_none() && !asked);
            }
            Decision::Act(Act::TakeFullSnapshot) => {
                prop_assert!(job == JobState::None || job == left());
                prop_assert!(task.is_none() && !asked);
            }
            Decision::Act(Act::DeleteJob { .. }) if job == left() => {
                prop_assert!(task.is_none() && !asked && (100..300).contains(&events));
            }
            Decision::Act(Act::DeleteJob { .. } | Act::Conclude(_) | Act::ConcludeJob { .. }) => {
                let over = matches!(job, JobState::Ended { .. });
                prop_assert!(over);
            }
            Decision::Wait { until, .. } => {
                prop_assert!(until.is_none_or(|it| it > case.now));
                let longest = case.now + SignedDuration::from_mins(31);
                prop_assert!(until.is_none_or(|it| it <= longest));
            }
        }
    }
}
