//! The snapshot compaction Job of a task.

use druid_api::{OnDemandSnapshotCompaction, names};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

use super::owner::Owner;
use super::policy::{Policy, Requirement, Timed, seconds};
use crate::arbiter::Activity;
use crate::jobs::{self, JobPurpose, ObservedJob};
use crate::pod_blocker::PodBlocker;
use crate::render::COMPACTION_CONTAINER;

/// The Job does not use etcd, so the Etcd need not be ready.
pub(super) const POLICY: Policy = Policy {
    activity: Activity::SnapshotCompaction,
    requires: &[Requirement::Store],
};

pub(super) fn parse(config: &OnDemandSnapshotCompaction) -> Timed<()> {
    ((), seconds(config.timeout_seconds, 10_800))
}

/// How long a finished Job of the Etcd is kept so that the compaction controller can report it. The wait is bounded,
/// because that controller may have been disabled since it created the Job.
const REPORT_TIMEOUT: SignedDuration = SignedDuration::from_mins(1);

const POD_TIMEOUT: SignedDuration = SignedDuration::from_secs(15);

/// The state of the compaction Job, from the perspective of one task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobState {
    /// druid did not create the Job and must not delete it.
    Foreign,
    Deleting,
    /// The Job belongs to the Etcd or an earlier task, and has not finished or is not reported yet.
    Predecessor,
    /// The Job belongs to the Etcd or an earlier task, has finished, and must be deleted to free its name.
    Obsolete {
        uid: String,
    },
    Blocked(PodBlocker),
    /// The Job has had no pod for [`POD_TIMEOUT`], and no Event has the reason.
    WithoutPod,
    Running,
    Complete {
        began: Timestamp,
    },
    /// The Job failed for this reason.
    Failed(String),
}

/// Makes the task the only owner of the Job, so that the Job is garbage-collected with the task.
pub fn job_of_task(mut job: Job, owner: &Owner) -> Job {
    job.metadata.owner_references = Some(vec![OwnerReference {
        api_version: names::API_VERSION.to_owned(),
        block_owner_deletion: Some(true),
        controller: Some(true),
        kind: "EtcdOpsTask".to_owned(),
        name: owner.name.clone(),
        uid: owner.uid.clone(),
    }]);
    job
}

fn lacks_pod(job: &Job, now: Timestamp) -> bool {
    let started = job.status.as_ref().and_then(|it| it.start_time.as_ref());
    started.is_some_and(|it| now.duration_since(it.0) >= POD_TIMEOUT) && !jobs::has_had_pod(job)
}

impl JobState {
    /// Classifies a Job. The tasks of an Etcd run one at a time, so a finished Job of another task is already reported.
    pub fn of(observed: &ObservedJob, owner: &Owner, now: Timestamp) -> Self {
        let job = &observed.job;
        if job.metadata.deletion_timestamp.is_some() {
            return Self::Deleting;
        }
        if !jobs::is_owned_by(job, &owner.uid) {
            return Self::of_another(observed, now);
        }
        match observed.outcome(COMPACTION_CONTAINER) {
            None => match &observed.blocker {
                Some(blocker) => Self::Blocked(blocker.clone()),
                None if lacks_pod(job, now) => Self::WithoutPod,
                None => Self::Running,
            },
            Some(ended) if ended.complete => Self::Complete {
                began: jobs::start_time(job).unwrap_or(now),
            },
            Some(ended) => {
                let parts = [ended.reason, ended.message];
                let parts: Vec<_> = parts.into_iter().filter(|it| !it.is_empty()).collect();
                Self::Failed(parts.join(": "))
            }
        }
    }

    fn of_another(observed: &ObservedJob, now: Timestamp) -> Self {
        let job = &observed.job;
        let purpose = jobs::purpose(job);
        if purpose == JobPurpose::Other {
            return Self::Foreign;
        }
        let uid = job.metadata.uid.clone().unwrap_or_default();
        match observed.outcome(COMPACTION_CONTAINER) {
            None => Self::Predecessor,
            Some(ended) => {
                let report_timed_out = ended
                    .at
                    .is_none_or(|at| now.duration_since(at) >= REPORT_TIMEOUT);
                if purpose == JobPurpose::Task || report_timed_out {
                    Self::Obsolete { uid }
                } else {
                    Self::Predecessor
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use serde_json::{Value, json};

    use super::*;

    fn owner() -> Owner {
        Owner {
            name: "t".to_owned(),
            uid: "u".to_owned(),
        }
    }

    #[test]
    fn task_is_the_only_owner() {
        let of_an_etcd = json!({
            "metadata": { "name": "main-compactor", "ownerReferences": [
                { "apiVersion": "v", "kind": "Etcd", "name": "main", "uid": "e" },
            ] },
        });
        let job = job_of_task(serde_json::from_value(of_an_etcd).unwrap(), &owner());
        let owners = job.metadata.owner_references.unwrap();
        assert_eq!(owners.len(), 1);
        assert_eq!(
            (owners[0].kind.as_str(), owners[0].uid.as_str()),
            ("EtcdOpsTask", "u")
        );
        assert_eq!(job.metadata.name.as_deref(), Some("main-compactor"));
    }

    fn job(kind: &str, uid: &str, conditions: &Value) -> Job {
        let version = "druid.gardener.cloud/v1alpha1";
        let owner = json!({ "apiVersion": version, "kind": kind, "name": "t", "uid": uid });
        serde_json::from_value(json!({
            "metadata": { "uid": "j", "ownerReferences": [owner] },
            "status": { "conditions": conditions },
        }))
        .unwrap()
    }

    /// Returns a condition that was set at second 100.
    fn condition(kind: &str, status: &str) -> Value {
        let at = Timestamp::from_second(100).unwrap().to_string();
        json!([{
            "type": kind, "status": status, "reason": "R", "message": "m", "lastTransitionTime": at,
        }])
    }

    fn seen(job: &Job, second: i64) -> JobState {
        JobState::of(
            &job.clone().into(),
            &owner(),
            Timestamp::from_second(second).unwrap(),
        )
    }

    fn complete(second: i64) -> JobState {
        let began = Timestamp::from_second(second).unwrap();
        JobState::Complete { began }
    }

    #[test]
    fn a_job_that_gets_no_pod_is_reported() {
        let mut job = job("EtcdOpsTask", "u", &json!([]));
        job.status.as_mut().unwrap().start_time = Some(Time(Timestamp::UNIX_EPOCH));
        assert_eq!(
            [14, 15].map(|it| seen(&job, it)),
            [JobState::Running, JobState::WithoutPod]
        );
        let mut finished = job.clone();
        let uncounted = &mut finished.status.as_mut().unwrap().uncounted_terminated_pods;
        uncounted.get_or_insert_default().succeeded = Some(vec!["pod".to_owned()]);
        assert!(!lacks_pod(&finished, Timestamp::MAX));
        job.status.as_mut().unwrap().active = Some(1);
        assert_eq!(seen(&job, 15), JobState::Running);
    }

    #[test]
    fn job_result_counts_only_for_its_owner() {
        let mine = |conditions: Value| job("EtcdOpsTask", "u", &conditions);
        for (job, expected) in [
            (Job::default(), JobState::Foreign),
            (mine(json!([])), JobState::Running),
            (mine(condition("Complete", "False")), JobState::Running),
            (mine(condition("Complete", "True")), complete(100)),
            (
                mine(condition("Failed", "True")),
                JobState::Failed("R: m".to_owned()),
            ),
        ] {
            assert_eq!(seen(&job, 100), expected, "{job:?}");
        }
        let mut dated = mine(condition("Complete", "True"));
        let second = |second| Some(Time(Timestamp::from_second(second).unwrap()));
        dated.metadata.creation_timestamp = second(40);
        assert_eq!(seen(&dated, 100), complete(40));
        dated.status.as_mut().unwrap().start_time = second(50);
        assert_eq!(seen(&dated, 100), complete(50));
        let mut leaves = mine(condition("Complete", "True"));
        leaves.metadata.deletion_timestamp = Some(Time(Timestamp::UNIX_EPOCH));
        assert_eq!(seen(&leaves, 100), JobState::Deleting);
    }

    #[test]
    fn earlier_job_is_obsolete_once_finished_and_reported() {
        let over = || JobState::Obsolete {
            uid: "j".to_owned(),
        };
        let running = json!([]);
        for end in ["Complete", "Failed"] {
            let ended = condition(end, "True");
            for (kind, conditions, second, expected) in [
                ("EtcdOpsTask", &running, 900, JobState::Predecessor),
                ("EtcdOpsTask", &ended, 100, over()),
                ("Etcd", &running, 900, JobState::Predecessor),
                ("Etcd", &ended, 159, JobState::Predecessor),
                ("Etcd", &ended, 160, over()),
                ("CronJob", &ended, 900, JobState::Foreign),
            ] {
                let job = job(kind, "x", conditions);
                assert_eq!(seen(&job, second), expected, "{job:?}");
            }
        }
        let undated = job(
            "Etcd",
            "x",
            &json!([{ "type": "Complete", "status": "True" }]),
        );
        assert_eq!(seen(&undated, 0), over());
        let mut other = job("Etcd", "x", &condition("Complete", "True"));
        other.metadata.owner_references.as_mut().unwrap()[0].api_version = "v1".to_owned();
        assert_eq!(seen(&other, 900), JobState::Foreign);
    }
}
