//! The reasons why a scale-in is blocked, with their codes and remedies.

use druid_api::names;
use druid_upgrade::MemberProblem;
use druid_upgrade::etcd::cluster::AlarmKind;
use druid_upgrade::etcd::links::{LINK_REMEDY, Link, SETTLE_TIME};
use druid_upgrade::etcd::member::{MemberId, MemberName};
use druid_upgrade::problem::Diagnostic;
use thiserror::Error;

/// Why no member can be removed now. The operator retries automatically.
///
/// `docs/reference/codes.md` is generated from the doc comments of the variants.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ScaleInBlocker {
    /// Reconciliation of the spec is suspended.
    #[error("reconciliation of the spec is suspended")]
    Suspended,
    /// An `EtcdOpsTask` is running on the members.
    #[error("EtcdOpsTask {0} is running on the members")]
    Task(String),
    /// An upgrade or another rolling update is in progress.
    #[error("an upgrade or another rolling update is in progress")]
    RollingUpdate,
    /// The member list, the alarms or the leader cannot be queried.
    #[error("cannot query the cluster's members: {0}")]
    MembersUnknown(String),
    /// A member was added to the cluster but has never started.
    #[error("member {0} was added but has never started")]
    Nameless(MemberId),
    /// An etcd alarm is active.
    #[error("alarm {0} is active")]
    Alarm(AlarmKind),
    /// A remaining member is unhealthy.
    #[error("remaining member {member} {problem}")]
    Unhealthy {
        member: MemberName,
        problem: MemberProblem,
    },
    /// Two remaining members cannot reach each other.
    #[error("{0}")]
    LinkDown(Link),
    /// A pod is new, and the link between two remaining members is not confirmed by both.
    #[error("{0}")]
    LinkSettling(Link),
    /// The pod of a member is being evicted or deleted.
    #[error("pod {0} is being evicted or deleted")]
    Eviction(String),
    /// The full snapshot that precedes the scale-in is in progress.
    #[error("snapshot {0} is in progress")]
    SnapshotTaking(String),
    /// The full snapshot that precedes the scale-in failed.
    #[error("snapshot {name} failed: {why}")]
    SnapshotFailed { name: String, why: String },
    /// The data of the members is being compared.
    #[error("the data of the members is being compared: {0}")]
    Comparing(String),
    /// The members hold different data at the same revision.
    #[error("members hold different data at revision {0}")]
    DataDiffers(i64),
    /// The data of the members could not be compared.
    #[error("the data of the members could not be compared: {0}")]
    NotComparable(String),
    /// Removing the next member would leave too few healthy members for a quorum.
    #[error(
        "without {member}, only {serve} of {voters} voting members would be healthy, which is not a quorum"
    )]
    Quorum {
        member: MemberName,
        serve: usize,
        voters: usize,
    },
}

impl Diagnostic for ScaleInBlocker {
    fn code(&self) -> &'static str {
        match self {
            Self::Suspended => "Suspended",
            Self::Task(_) => "TaskAtWork",
            Self::RollingUpdate => "PodsChange",
            Self::MembersUnknown(_) => "MembersUnknown",
            Self::Nameless(_) => "MemberNeverStarted",
            Self::Alarm(_) => "AlarmActive",
            Self::Unhealthy { .. } => "MemberUnwell",
            Self::LinkDown(_) => "LinkDown",
            Self::LinkSettling(_) => "LinkSettling",
            Self::Eviction(_) => "PodEvicted",
            Self::SnapshotTaking(_) => "SnapshotTaking",
            Self::SnapshotFailed { .. } => "SnapshotFailed",
            Self::Comparing(_) => "ComparingData",
            Self::DataDiffers(_) => "DataDiffers",
            Self::NotComparable(_) => "DataNotComparable",
            Self::Quorum { .. } => "NoMajorityLeft",
        }
    }

    fn remedy(&self) -> String {
        match self {
            Self::Suspended => format!("remove the annotation {}", names::SUSPEND_RECONCILE),
            Self::Task(_) => "wait for the task to finish, or delete it".to_owned(),
            Self::RollingUpdate => {
                "wait for it to finish; `kubectl druid upgrade status` shows its progress".to_owned()
            }
            Self::MembersUnknown(_) => {
                "check that a majority of the members is running; after quorum loss, run `kubectl druid recover`"
                    .to_owned()
            }
            Self::Nameless(member) => format!(
                "check why its pod does not start, or run `etcdctl member remove {member}`"
            ),
            Self::Alarm(_) => "run `kubectl druid doctor` to see how to clear the alarm".to_owned(),
            Self::Unhealthy { .. } => {
                "check that its pod is running, or restore the previous spec.replicas".to_owned()
            }
            Self::LinkDown(_) => LINK_REMEDY.to_owned(),
            Self::LinkSettling(_) => format!(
                "the scale-in continues once all pods have been ready for {} s",
                SETTLE_TIME.as_secs()
            ),
            Self::Eviction(_) => "wait for the pod to be recreated".to_owned(),
            Self::SnapshotTaking(_) => "wait for the snapshot to finish".to_owned(),
            Self::SnapshotFailed { name, .. } => format!(
                "to retry, delete the EtcdOpsTask whose name ends with {name}; to skip the snapshot, annotate the \
                 Etcd with {}=",
                names::SKIP_UPDATE_SNAPSHOT
            ),
            Self::Comparing(_) => "wait for the comparison to finish".to_owned(),
            Self::DataDiffers(_) => {
                "restore the previous spec.replicas, and investigate the mismatch with `kubectl druid doctor`"
                    .to_owned()
            }
            Self::NotComparable(_) => "check that all members respond".to_owned(),
            Self::Quorum { .. } => "check that the other members' pods are running".to_owned(),
        }
    }
}
