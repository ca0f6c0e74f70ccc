//! What the status of a member's pod shows.

use jiff::Timestamp;
use thiserror::Error;

use crate::pod_blocker::PodBlocker;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub struct PodFacts {
    /// The `controller-revision-hash` label.
    pub revision: Option<String>,
    /// Whether the pod is an endpoint of the client Service.
    pub is_ready: bool,
    /// Whether the etcd container passes its readiness probe, which requires a quorum, on a node that still reports.
    pub is_etcd_ready: bool,
    /// Whether the pod is bound to a node.
    pub is_scheduled: bool,
    /// When the pod last became ready or unready.
    pub readiness_changed_at: Option<Timestamp>,
    /// Whether the pod is ready, or has been ready before.
    pub has_been_ready: bool,
    pub is_terminating: bool,
    pub problem: Option<PodProblem>,
}

/// Why a pod will not become ready without an intervention.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum PodProblem {
    #[error("its node has stopped responding")]
    NodeLost,
    #[error("it is deleted, but its containers do not stop")]
    NotStopping,
    #[error(transparent)]
    Blocked(PodBlocker),
    #[error("{container}: OOMKilled, because the container has exceeded its memory limit")]
    OutOfMemory { container: String },
    #[error(
        "its containers have not been created; a volume may not attach, or a Secret may be missing"
    )]
    NotCreated,
    /// A container exits repeatedly, or cannot be created. The description starts with its name.
    #[error("{description}{}", describe_restarts(*restarts))]
    Failing {
        container: String,
        description: String,
        restarts: i32,
    },
}

impl PodProblem {
    pub fn is_crash(&self) -> bool {
        matches!(self, Self::Failing { .. })
    }

    /// Returns whether the member's data is out of reach, because no pod can run on the node of its volume.
    pub fn is_node_unavailable(&self) -> bool {
        match self {
            Self::NodeLost => true,
            Self::Blocked(blocker) => blocker.is_node_unavailable(),
            Self::NotStopping
            | Self::OutOfMemory { .. }
            | Self::NotCreated
            | Self::Failing { .. } => false,
        }
    }
}

fn describe_restarts(count: i32) -> String {
    match count {
        0 => String::new(),
        1 => ", 1 restart".to_owned(),
        _ => format!(", {count} restarts"),
    }
}
