//! The upgrade blockers that are visible in the Kubernetes API.

use druid_api::upgrade_settings::UPGRADE_ANNOTATION;
use druid_api::{Condition, names};
use druid_operator_core::render::SpecError;
use druid_upgrade::problem::Diagnostic;
use serde::{Serialize, Serializer};
use thiserror::Error;

use crate::logic::version_change::VersionRefusal;

/// A blocker that `kubectl druid preflight` finds in the Kubernetes objects of an Etcd.
///
/// `docs/reference/codes.md` is generated from the doc comments of the variants.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum UpgradeBlocker {
    /// The Etcd object cannot be parsed.
    #[error("the Etcd cannot be read: {0}")]
    Unreadable(String),
    /// The Etcd is being deleted.
    #[error("the Etcd is being deleted")]
    Deleting,
    /// Reconciliation of the spec is suspended.
    #[error("the Etcd has the annotation {}", names::SUSPEND_RECONCILE)]
    Suspended,
    /// `enabled` is `false` in `spec.upgrade` or in the upgrade annotation.
    #[error("enabled is false in spec.upgrade or in the annotation {UPGRADE_ANNOTATION}")]
    OptedOut,
    /// `paused` is `true` in `spec.upgrade` or in the upgrade annotation.
    #[error("paused is true in spec.upgrade or in the annotation {UPGRADE_ANNOTATION}")]
    Paused { name: String, namespace: String },
    /// The spec is invalid; see the spec errors.
    #[error("{0}")]
    Spec(SpecError),
    /// The version in the spec or in `--to` is refused; see the refusals of `upgrade start`.
    #[error("{0}")]
    Version(VersionRefusal),
    /// No operator has written the status of the Etcd.
    #[error("the Etcd has no status")]
    NoStatus,
    /// A required condition is missing from the status.
    #[error("the status has no condition {0}")]
    NoCondition(&'static str),
    /// A condition does not have the status that an upgrade requires.
    #[error("{kind} is {status} ({reason}): {message}")]
    Condition {
        kind: String,
        /// `True`, `False` or `Unknown`.
        status: String,
        reason: String,
        message: String,
    },
    /// The operator has refused the upgrade.
    #[error("the operator refused the upgrade ({reason}): {message}")]
    Refused { reason: String, message: String },
    /// The last upgrade attempt has halted and needs manual intervention.
    #[error("the last attempt is halted ({reason}): {message}")]
    Halted {
        reason: String,
        message: String,
        name: String,
        namespace: String,
    },
    /// The upgrade is waiting for the cause in the message.
    #[error("the operator is waiting ({reason}): {message}")]
    Waiting { reason: String, message: String },
    /// The `StatefulSet` does not exist.
    #[error("StatefulSet {0} does not exist")]
    NoStatefulSet(String),
    /// The Etcd has fewer pods than replicas.
    #[error("only {found} of {wanted} pods exist")]
    PodsMissing { found: usize, wanted: i64 },
    /// A member's pod is not ready.
    #[error("pod {pod} is not ready")]
    PodNotReady { pod: String, namespace: String },
    /// A member's pod is being deleted.
    #[error("pod {0} is being deleted")]
    PodLeaving(String),
    /// Members run different etcd versions, and no upgrade is in progress.
    #[error("members run {} and no upgrade is in progress", versions.join(" and "))]
    VersionsDiffer { versions: Vec<String> },
    /// A check could not be completed, because its input could not be read.
    #[error("{what} could not be read: {why}")]
    Unknown { what: &'static str, why: String },
}

#[derive(Serialize)]
struct BlockerJson<'a> {
    code: &'a str,
    what: String,
    remedy: String,
}

pub(super) fn serialize<S: Serializer>(all: &[UpgradeBlocker], to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(all.iter().map(|it| BlockerJson {
        code: it.code(),
        what: it.to_string(),
        remedy: it.remedy(),
    }))
}

impl UpgradeBlocker {
    pub(super) fn condition(condition: &Condition) -> Self {
        Self::Condition {
            kind: condition.kind.clone(),
            status: condition.status.clone(),
            reason: condition.reason.clone(),
            message: condition.message.clone(),
        }
    }
}

impl Diagnostic for UpgradeBlocker {
    fn code(&self) -> &'static str {
        match self {
            Self::Unreadable(_) => "Unreadable",
            Self::Deleting => "Deleting",
            Self::Suspended => "Suspended",
            Self::OptedOut => "OptedOut",
            Self::Paused { .. } => "Paused",
            Self::Spec(problem) => problem.code(),
            Self::Version(refusal) => refusal.code(),
            Self::NoStatus => "NoStatus",
            Self::NoCondition(_) => "NoCondition",
            Self::Condition { .. } => "Condition",
            Self::Refused { .. } => "Refused",
            Self::Halted { .. } => "Halted",
            Self::Waiting { .. } => "Waiting",
            Self::NoStatefulSet(_) => "NoStatefulSet",
            Self::PodsMissing { .. } => "PodsMissing",
            Self::PodNotReady { .. } => "PodNotReady",
            Self::PodLeaving(_) => "PodLeaving",
            Self::VersionsDiffer { .. } => "VersionsDiffer",
            Self::Unknown { .. } => "Unknown",
        }
    }

    fn remedy(&self) -> String {
        match self {
            Self::Unreadable(_) => "update kubectl-druid, or correct the Etcd".to_owned(),
            Self::Deleting => {
                "wait for the deletion to complete, then create a new Etcd if needed".to_owned()
            }
            Self::Suspended => format!("remove the annotation {}", names::SUSPEND_RECONCILE),
            Self::OptedOut => "set enabled to true".to_owned(),
            Self::Paused { name, namespace } => {
                format!("kubectl druid upgrade resume {name} -n {namespace}")
            }
            Self::Spec(problem) => problem.remedy(),
            Self::Version(refusal) => refusal.remedy(),
            Self::NoStatus | Self::NoCondition(_) => {
                "check that the operator is running, and read its log for this Etcd".to_owned()
            }
            Self::Condition { .. } => {
                "check the affected members with kubectl describe pod".to_owned()
            }
            Self::Refused { .. } => {
                "fix the reported cause; the operator retries automatically".to_owned()
            }
            Self::Halted {
                name, namespace, ..
            } => format!(
                "fix the reported cause, then run: kubectl druid upgrade acknowledge {name} -n {namespace}"
            ),
            Self::Waiting { .. } => "wait, or fix the reported cause".to_owned(),
            Self::NoStatefulSet(_) => {
                "wait for the operator to create it, or read the operator's log for this Etcd"
                    .to_owned()
            }
            Self::PodsMissing { .. } => {
                "find the cause with kubectl describe statefulset".to_owned()
            }
            Self::PodNotReady { pod, namespace } => {
                format!("find the cause: kubectl describe pod {pod} -n {namespace}")
            }
            Self::PodLeaving(pod) => format!("wait until pod {pod} is recreated"),
            Self::VersionsDiffer { .. } => {
                "wait for the operator to finish, or read its log for this Etcd".to_owned()
            }
            Self::Unknown { .. } => {
                "check your RBAC permissions, or retry when the API server is available".to_owned()
            }
        }
    }
}
