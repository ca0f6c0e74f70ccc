//! The errors that end a reconcile early.

use druid_operator_core::status::operation::{Code, Component, Failure};
use thiserror::Error;

use super::state::StateError;
use crate::request::ApiError;

/// Why a reconcile ended early.
#[derive(Debug, Error)]
pub(crate) enum ReconcileError {
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error("the StatefulSet controller has not observed the latest pod template")]
    Behind,
    /// The next reconcile plans with the version that the members report.
    #[error("the image of the pod template contains another etcd version than it declares")]
    VersionMislabeled,
    #[error(transparent)]
    Outdated(#[from] Outdated),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    State(StateError),
    /// A relayed call to a serving member was lost, so the observation is no evidence about that member.
    #[error("the operator cannot reach the members directly, and {0}")]
    Unobserved(String),
    #[error(transparent)]
    Evicted(#[from] PodEvicted),
}

/// A disruption was decided while this pod was still ready.
#[derive(Debug, Error)]
#[error("pod {0} is being evicted or deleted")]
pub(crate) struct PodEvicted(pub(crate) String);

impl From<StateError> for ReconcileError {
    fn from(error: StateError) -> Self {
        match error {
            StateError::Api(error) => Self::Api(error),
            StateError::Json(error) => Self::Json(error),
            StateError::Invalid(_) | StateError::NotOwned(..) | StateError::Outdated => {
                Self::State(error)
            }
        }
    }
}

impl ReconcileError {
    /// Returns whether an object changed between the read and the write.
    pub(super) fn is_conflict(&self) -> bool {
        matches!(self, Self::Api(error) if error.is_conflict())
            || matches!(self, Self::Outdated(_) | Self::State(StateError::Outdated))
    }

    /// Returns the entry for `status.lastErrors`, if retries alone cannot fix this error.
    pub(super) fn failure(&self) -> Option<Failure> {
        let (code, message) = match self {
            Self::Api(error) if error.status() == Some(403) => {
                return Some(forbidden(self.to_string()));
            }
            Self::State(_) => (Code::Get(Component::ConfigMap), "the operator's state"),
            Self::Api(_)
            | Self::Behind
            | Self::VersionMislabeled
            | Self::Outdated(_)
            | Self::Json(_)
            | Self::Evicted(_)
            | Self::Unobserved(_) => return None,
        };
        Some(Failure {
            code,
            message: message.to_owned(),
            cause: self.to_string(),
        })
    }
}

/// Returns the failure for a denied request. `cause` names the verb and the resource.
pub(crate) fn forbidden(cause: String) -> Failure {
    Failure {
        code: Code::Forbidden,
        message: "a request of the operator is forbidden; check the RBAC permissions of its ServiceAccount".to_owned(),
        cause,
    }
}

/// An object has changed since it was observed, so the write is skipped. A late write would otherwise revert the etcd
/// version or the replica count, or unblock evictions.
#[derive(Debug, Error, PartialEq, Eq)]
#[error("the StatefulSet or the PodDisruptionBudget has changed since it was read")]
pub(crate) struct Outdated;
