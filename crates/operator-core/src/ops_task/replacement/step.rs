//! The steps of a replacement, and their descriptions in the task's status.

use std::collections::BTreeMap;
use std::fmt;

use druid_api::{ReplacementResult, TaskResult};
use druid_upgrade::etcd::member::{MemberId, MemberName};

use crate::ops_task::Sidecar;

/// The next step of a replacement. `through` is the member that receives the request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Compare the data of these members.
    Compare(BTreeMap<MemberName, MemberId>),
    /// Record the IDs of the old member, pod and PVC in the task's status, which admits the task.
    Pin(ReplacementResult),
    MoveLeader {
        from: MemberName,
        to: MemberId,
    },
    /// Remove a member from etcd's member list.
    Remove {
        id: MemberId,
        through: MemberName,
    },
    /// Delete the observed pod, and then the observed PVC. In the other order, an interruption could leave a member
    /// running on a PVC that disappears at its next restart.
    Delete {
        pod: bool,
        pvc: bool,
    },
    /// Delete the observed pod without waiting for its kubelet. Its etcd may still run, but is no longer a member.
    ForceDeletePod,
    /// Disarm the CORRUPT alarm that names the member `id`.
    Disarm {
        id: MemberId,
        through: MemberName,
    },
    /// Observe again shortly. The text completes the phrase "waiting for".
    Wait(String),
    /// Another member keeps the new member from joining. If that lasts, end with this result, so that the next task can
    /// replace that member.
    Defer(ReplacementResult),
    Finished(ReplacementResult),
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Compare(_) => f.write_str("Comparing the members' data"),
            Self::Pin(pinned) => write!(f, "Recording the IDs of {}", pinned.member),
            Self::MoveLeader { from, .. } => write!(f, "Transferring leadership from {from}"),
            Self::Remove { id, .. } => write!(f, "Removing member {id} from the cluster"),
            Self::Delete { pvc: false, .. } => f.write_str("Deleting the pod"),
            Self::Delete { pod: false, .. } => f.write_str("Deleting the PVC"),
            Self::Delete { .. } => f.write_str("Deleting the pod and the PVC"),
            Self::ForceDeletePod => {
                f.write_str("Force-deleting the pod, because its node does not respond")
            }
            Self::Disarm { .. } => f.write_str("Clearing the CORRUPT alarm"),
            Self::Wait(what) => write!(f, "Waiting for {what}"),
            Self::Defer(result) => {
                let blocker = result.join_blocked_by.as_deref().unwrap_or_default();
                write!(f, "Waiting for {blocker}, which blocks the join")
            }
            Self::Finished(_) => f.write_str("Finished"),
        }
    }
}

/// Summarizes a replacement.
pub fn replacement_summary(result: &TaskResult) -> String {
    let replacement = result.replacement.clone().unwrap_or_default();
    let member = &replacement.member;

    let mut parts = vec![match &replacement.join_blocked_by {
        None if replacement.new_member_id.is_none() => format!(
            "Member {member} was removed; its replacement joins on the etcd version of the other members"
        ),
        None => format!("Member {member} was replaced"),
        Some(blocker) => format!(
            "Member {member} was removed, but {blocker} blocks the join of its replacement; if {blocker} is \
             down, start or replace it; if it belongs to another Etcd, delete the PVC and the pod of {member}, or end \
             the move"
        ),
    }];

    if replacement.volume_kept == Some(true) {
        parts.push("the PVC was kept, because the operator may not delete PVCs".to_owned());
    }
    if result.cleared_alarms.is_some() {
        parts.push("alarm CORRUPT cleared".to_owned());
    }
    parts.join("; ")
}

/// Describes why a replacement has ended without its full snapshot, and how to take that snapshot.
pub fn missing_snapshot_warning(sidecar: &Sidecar, why: &str) -> String {
    let Sidecar {
        namespace, etcd, ..
    } = sidecar;
    format!(
        "the latest full snapshot may come from the replaced member, so run kubectl druid snapshot {etcd} -n \
         {namespace} --full --wait; the task's own snapshot failed: {why}"
    )
}
