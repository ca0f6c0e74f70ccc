//! The inputs of the compaction decision: an Etcd, its snapshot Leases and its Job.

use druid_api::Etcd;
use jiff::SignedDuration;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;

use super::outcome::{LastCompaction, Outcome};
use super::skip_reason::SkipReason;
use crate::config::Compaction;
use crate::jobs::{self, JobPurpose, ObservedJob};
use crate::ops_task::{Cluster, Sidecar};
use crate::pod_blocker::PodBlocker;
use crate::render::{COMPACTION_CONTAINER, Identity, Spec};

/// Matches etcd-druid's default.
const DEFAULT_SNAPSHOT_TIMEOUT: SignedDuration = SignedDuration::from_mins(15);

/// An Etcd, classified for snapshot compaction.
#[derive(Clone, Debug, PartialEq)]
pub enum Subject {
    Deleting,
    /// The Etcd has no backup store or no snapshot Leases.
    NoBackups,
    /// The spec is invalid. Contains the errors.
    Unusable(String),
    Backed(Box<BackedUpEtcd>),
}

#[derive(Clone, Debug, PartialEq)]
pub struct BackedUpEtcd {
    pub identity: Identity,
    pub sidecar: Sidecar,
    /// The timeout of a full snapshot.
    pub snapshot_limit: SignedDuration,
    /// The number of events that starts a Job.
    pub(super) events: u64,
    /// The number of events that triggers a full snapshot instead.
    pub(super) full_events: u64,
    pub(super) hibernated: bool,
    pub(super) last: Option<LastCompaction>,
}

impl Subject {
    /// Classifies an Etcd. `config` provides the default thresholds.
    pub fn of(etcd: &Etcd, config: &Compaction) -> Self {
        if etcd.metadata.deletion_timestamp.is_some() {
            return Self::Deleting;
        }
        let spec = match Spec::parse(etcd) {
            Ok(spec) => spec,
            Err(problems) => return Self::Unusable(problems.to_string()),
        };
        if !spec.has_store || !spec.runtime_components {
            return Self::NoBackups;
        }
        let pods = match &spec.pods {
            Ok(pods) => pods,
            Err(problems) => return Self::Unusable(problems.to_string()),
        };
        let cluster = Cluster::of(etcd);
        let positive = |own: Option<i64>, otherwise: i64| {
            let own = own.filter(|it| *it > 0).unwrap_or(otherwise);
            own.max(1).unsigned_abs()
        };
        let own = &pods.compaction;
        let limit = pods.sidecar.snapshot_timeout;
        Self::Backed(Box::new(BackedUpEtcd {
            events: positive(own.events_threshold, config.events),
            full_events: positive(own.full_snapshot_threshold, config.full_snapshot_events),
            hibernated: spec.replicas == 0,
            last: etcd.status.as_ref().and_then(LastCompaction::of),
            snapshot_limit: limit.map_or(DEFAULT_SNAPSHOT_TIMEOUT, |it| {
                SignedDuration::try_from(it.0).unwrap_or(SignedDuration::MAX)
            }),
            sidecar: cluster.sidecar,
            identity: spec.identity,
        }))
    }
}

/// The revision of the latest snapshot, which a snapshot Lease stores as its holder identity.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Revision {
    /// The Lease does not exist or has no holder yet.
    #[default]
    None,
    /// The holder is not a number.
    Invalid(String),
    At(u64),
}

impl Revision {
    pub fn of(lease: &Lease) -> Self {
        let holder = lease
            .spec
            .as_ref()
            .and_then(|it| it.holder_identity.as_ref());
        match holder {
            None => Self::None,
            Some(text) => text
                .parse()
                .map_or_else(|_| Self::Invalid(text.clone()), Self::At),
        }
    }
}

/// The revisions of the latest full and delta snapshots.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// The name of the Etcd.
    pub etcd: String,
    /// The last revision in the newest full snapshot.
    pub full: Revision,
    /// The last revision in the newest delta snapshot.
    pub delta: Revision,
}

impl Backlog {
    /// Returns the number of events since the last full snapshot.
    ///
    /// # Errors
    /// Fails if a Lease is invalid or no full snapshot exists.
    pub fn events(&self) -> Result<u64, SkipReason> {
        let lease = |kind: &str| format!("{}-{kind}-snap", self.etcd);
        let invalid = |kind: &str, holder: &str| SkipReason::Invalid {
            lease: lease(kind),
            holder: holder.to_owned(),
        };
        match (&self.full, &self.delta) {
            (Revision::Invalid(holder), _) => Err(invalid("full", holder)),
            (_, Revision::Invalid(holder)) => Err(invalid("delta", holder)),
            (Revision::None, Revision::None | Revision::At(_)) => {
                Err(SkipReason::NoFullSnapshot(lease("full")))
            }
            (Revision::At(_), Revision::None) => Ok(0),
            (Revision::At(full), Revision::At(delta)) => Ok(delta.saturating_sub(*full)),
        }
    }
}

/// The state of an Etcd's compaction Job.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum JobState {
    #[default]
    None,
    /// The Job has another owner, such as an earlier Etcd of the same name.
    Foreign,
    /// A task's Job is running.
    OfTask,
    /// A task's Job has finished. It is kept for inspection until its name is needed.
    LeftByTask {
        uid: String,
    },
    Deleting,
    Running {
        uid: String,
        blocker: Option<PodBlocker>,
    },
    Ended {
        uid: String,
        outcome: Outcome,
    },
}

impl JobState {
    /// Classifies a Job. `etcd` is the UID of the Etcd.
    pub fn of(observed: &ObservedJob, etcd: &str) -> Self {
        let job = &observed.job;
        let metadata = &job.metadata;
        let uid = metadata.uid.clone().unwrap_or_default();
        if metadata.deletion_timestamp.is_some() {
            return Self::Deleting;
        }
        if !jobs::is_owned_by(job, etcd) {
            return match (jobs::purpose(job), observed.outcome(COMPACTION_CONTAINER)) {
                (JobPurpose::Task, None) => Self::OfTask,
                (JobPurpose::Task, Some(_)) => Self::LeftByTask { uid },
                (JobPurpose::Etcd | JobPurpose::Other, _) => Self::Foreign,
            };
        }
        let Some(ended) = observed.outcome(COMPACTION_CONTAINER) else {
            return Self::Running {
                uid,
                blocker: observed.blocker.clone(),
            };
        };
        let is_owned = |pod: &&Pod| {
            let owners = pod.metadata.owner_references.as_deref();
            owners.unwrap_or_default().iter().any(|it| it.uid == uid)
        };
        let outcome = Outcome::of(job, &ended, observed.pod.iter().filter(is_owned));
        Self::Ended { uid, outcome }
    }
}
