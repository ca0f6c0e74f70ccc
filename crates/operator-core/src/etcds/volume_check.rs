//! Judges the Job of [`crate::render::volume_check_job`].
//!
//! The PVCs are read one at a time, and the first that has data decides. A scale-in leaves outdated PVCs only at the
//! highest ordinals. Parallel Jobs could also bind all restored volumes to one zone, against the members' anti-affinity.

use druid_etcd_format::data_dir::summary::DataSummary;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;

use super::image_check::{USAGE_ERROR, age};
use super::in_place::statuses;
use super::is_bound;
use crate::jobs::ObservedJob;

/// After this time, the next PVC is read too, because the node of this PVC may be lost.
const TIMEOUT: SignedDuration = SignedDuration::from_mins(1);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VolumeCheck {
    Running,
    Data(DataSummary),
    NoData,
    /// The image has no such check, like etcd-wrapper's.
    Unsupported,
    Failed(String),
}

impl VolumeCheck {
    /// Returns whether this result for the PVC at `ordinal` replaces the result of the PVCs before it.
    pub fn replaces(&self, earlier: &Self, ordinal: u16) -> bool {
        match (self, earlier) {
            (Self::NoData, _) => false,
            // A scale-in removes the last member, so a PVC that lists no later member may be outdated.
            (Self::Data(it), Self::Failed(_)) => it.members.len() > usize::from(ordinal) + 1,
            _ => true,
        }
    }

    pub fn needs_next_pvc(&self) -> bool {
        match self {
            Self::NoData | Self::Failed(_) => true,
            Self::Data(it) => it.version.is_none(),
            Self::Running | Self::Unsupported => false,
        }
    }

    pub fn of(observed: &ObservedJob, now: Timestamp) -> Self {
        let job = &observed.job;
        let pod = observed.pod.as_ref();
        let name = job.metadata.name.as_deref().unwrap_or_default();
        let status = pod.and_then(|it| statuses(it).find(|it| it.name == "etcd"));
        let Some(ended) = status.and_then(|it| it.state.as_ref()?.terminated.as_ref()) else {
            return if age(job, now) < TIMEOUT {
                Self::Running
            } else if let Some(blocker) = &observed.blocker {
                Self::Failed(format!("Job {name}: {blocker}"))
            } else if let Some(rejection) =
                pod.and_then(|pod| pod.status.as_ref()?.message.as_ref())
            {
                Self::Failed(format!("Job {name}: {rejection}"))
            } else {
                Self::Failed(format!(
                    "Job {name} has not finished (see the Events of the Job and its pod)"
                ))
            };
        };
        let output = ended.message.as_deref().unwrap_or_default().trim();
        match (ended.exit_code, serde_json::from_str::<DataSummary>(output)) {
            (0, Ok(data)) if data.members.is_empty() => Self::NoData,
            (0, Ok(data)) => Self::Data(data),
            (0 | USAGE_ERROR, _) => Self::Unsupported,
            (code, _) => Self::Failed(format!("Job {name} exited with code {code}: {output}")),
        }
    }
}

/// Returns whether a PVC has a volume, or will get an existing or restored volume.
pub fn may_have_data(pvc: &PersistentVolumeClaim) -> bool {
    let has_source = pvc.spec.as_ref().is_some_and(|it| {
        it.volume_name.is_some() || it.selector.is_some() || it.data_source_ref.is_some()
    });
    pvc.metadata.deletion_timestamp.is_none() && (is_bound(pvc) || has_source)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_pod_that_kubelet_rejects_is_reported_with_the_reason() {
        let job =
            json!({ "metadata": { "name": "check", "creationTimestamp": Timestamp::UNIX_EPOCH } });
        let pod =
            json!({ "status": { "phase": "Failed", "message": "Pod was rejected: OutOfcpu" } });
        let observed = ObservedJob {
            job: from_value(job).unwrap(),
            pod: from_value(pod).unwrap(),
            blocker: None,
        };

        let expected = VolumeCheck::Failed("Job check: Pod was rejected: OutOfcpu".to_owned());
        assert_eq!(
            VolumeCheck::of(&observed, Timestamp::UNIX_EPOCH + TIMEOUT),
            expected
        );
    }

    #[test]
    fn a_pvc_that_a_scale_in_may_have_left_does_not_stand_in_for_an_unreadable_pvc() {
        let listing = |members| {
            VolumeCheck::Data(DataSummary {
                members: vec![String::new(); members],
                ..DataSummary::default()
            })
        };
        let failed = VolumeCheck::Failed(String::new());
        assert!(listing(3).replaces(&failed, 1));
        assert!(!listing(2).replaces(&failed, 1));
        assert!(listing(3).replaces(&VolumeCheck::NoData, 2));
    }
}
