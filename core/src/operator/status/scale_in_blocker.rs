//! What keeps a member from leaving.

use thiserror::Error;

use crate::api::names;
use crate::etcd::cluster::AlarmKind;
use crate::etcd::member::{MemberId, MemberName};
use crate::problem::Diagnostic;
use crate::upgrade::MemberProblem;

/// Why no member leaves now. It is reconciled again by itself.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ScaleInBlocker {
    /// The Etcd is left as it is.
    #[error("reconciliation of its spec is suspended")]
    Suspended,
    /// Somebody else works on the members.
    #[error("EtcdOpsTask {0} is at work on the members")]
    Task(String),
    /// Members are being restarted.
    #[error("an upgrade or another change of the pods is under way")]
    Roll,
    /// The cluster does not say who its members are, or what is wrong with it.
    #[error("the cluster does not tell of its members: {0}")]
    MembersUnknown(String),
    /// A member was added and has never started.
    #[error("member {0} was added and has never started")]
    Nameless(MemberId),
    /// An alarm is raised.
    #[error("the alarm {0} is raised")]
    Alarm(AlarmKind),
    /// A member that stays is not well.
    #[error("{member}, which stays, {problem}")]
    Unwell {
        member: MemberName,
        /// What is wrong with it.
        problem: MemberProblem,
    },
    /// The snapshot before it is not there yet.
    #[error("the snapshot {0} is being taken")]
    SnapshotTaking(String),
    /// The snapshot before it could not be taken.
    #[error("the snapshot {name} failed: {why}")]
    SnapshotFailed { name: String, why: String },
    /// Members do not hold the same data.
    #[error("members hold different data at revision {0}")]
    DataDiffers(i64),
    /// It is not known whether they do.
    #[error("the data of the members could not be compared: {0}")]
    NotComparable(String),
    /// Too few members would be left that serve.
    #[error("without {member}, {serve} of {voters} members would serve, which is no majority")]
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
            Self::Roll => "PodsChange",
            Self::MembersUnknown(_) => "MembersUnknown",
            Self::Nameless(_) => "MemberNeverStarted",
            Self::Alarm(_) => "AlarmActive",
            Self::Unwell { .. } => "MemberUnwell",
            Self::SnapshotTaking(_) => "SnapshotTaking",
            Self::SnapshotFailed { .. } => "SnapshotFailed",
            Self::DataDiffers(_) => "DataDiffers",
            Self::NotComparable(_) => "DataNotComparable",
            Self::Quorum { .. } => "NoMajorityLeft",
        }
    }

    fn remedy(&self) -> String {
        match self {
            Self::Suspended => format!("remove the annotation {}", names::SUSPEND_RECONCILE),
            Self::Task(_) => "wait until it is done, or delete it".to_owned(),
            Self::Roll => {
                "wait until it is done; `kubectl druid upgrade status` says how far it is".to_owned()
            }
            Self::MembersUnknown(_) => {
                "see that a majority of the members runs; if it is lost: kubectl druid recover".to_owned()
            }
            Self::Nameless(member) => format!(
                "see that its pod starts, or remove it: etcdctl member remove {member}"
            ),
            Self::Alarm(_) => "`kubectl druid doctor` says what to do about it".to_owned(),
            Self::Unwell { .. } => {
                "see that its pod runs, or set spec.replicas back".to_owned()
            }
            Self::SnapshotTaking(_) => "wait until it is there".to_owned(),
            Self::SnapshotFailed { name, .. } => format!(
                "delete the EtcdOpsTask whose name ends with {name} to try again, or go on without: annotate the \
                 Etcd with {}=",
                names::SKIP_UPDATE_SNAPSHOT
            ),
            Self::DataDiffers(_) => {
                "set spec.replicas back and find out which member is wrong; `kubectl druid doctor` helps"
                    .to_owned()
            }
            Self::NotComparable(_) => "see that all members answer".to_owned(),
            Self::Quorum { .. } => "see that the pods of the other members run".to_owned(),
        }
    }
}
