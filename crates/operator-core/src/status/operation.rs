//! Computes `status.lastOperation` and `status.lastErrors`.
//!
//! Types, states and codes follow etcd-druid. `Succeeded` is reported when the last member is updated, not when the pod
//! template is written. The description of an error names its codes, where etcd-druid's has only ` Operation will be
//! retried.`.

use std::fmt;

use druid_api::{EtcdStatus, LastError, LastOperation, Time};
use jiff::Timestamp;
use strum::IntoStaticStr;

use crate::upgrade_summary::{StatusPhase, UpgradeSummary};
use crate::{error_description, released_messages};

/// etcd-druid's suffix for the description of an operation that has failed or waits.
const RETRY_SUFFIX: &str = ". Operation will be retried.";
/// The code that follows the identifier in `lastOperation.runID` while other work blocks a rolling update.
const UPDATE_BLOCKED: &str = " UpdateBlocked";

/// The values of `lastOperation.type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, IntoStaticStr)]
pub enum OperationKind {
    /// druid never writes this value, but etcd-druid may have.
    Create,
    Reconcile,
    Delete,
}

/// The values of `lastOperation.state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, IntoStaticStr)]
pub enum OperationState {
    Processing,
    Succeeded,
    /// The operation failed, and will be retried.
    Error,
    /// The operation is waiting, and will be retried.
    Requeue,
}

impl OperationKind {
    pub const ALL: [Self; 3] = [Self::Create, Self::Reconcile, Self::Delete];

    /// Returns the value for `lastOperation.type`.
    pub fn word(self) -> &'static str {
        self.into()
    }

    fn noun(self) -> &'static str {
        match self {
            Self::Create => "creation",
            Self::Reconcile => "reconciliation",
            Self::Delete => "deletion",
        }
    }

    fn done(self) -> &'static str {
        match self {
            Self::Create => "created",
            Self::Reconcile => "reconciled",
            Self::Delete => "deleted",
        }
    }
}

impl OperationState {
    pub const ALL: [Self; 4] = [
        Self::Processing,
        Self::Succeeded,
        Self::Error,
        Self::Requeue,
    ];

    /// Returns the value for `lastOperation.state`.
    pub fn word(self) -> &'static str {
        self.into()
    }
}

/// Parses `lastOperation`. Returns `None` if it is absent or has unknown values.
pub fn last(status: &EtcdStatus) -> Option<(OperationKind, OperationState)> {
    let last = status.last_operation.as_ref()?;
    let mut kinds = OperationKind::ALL.into_iter();
    let mut states = OperationState::ALL.into_iter();
    Some((
        kinds.find(|it| it.word() == last.kind)?,
        states.find(|it| it.word() == last.state)?,
    ))
}

/// Returns what a waiting operation waits for, without etcd-druid's suffix, for display.
pub fn waiting_message(operation: &LastOperation) -> Option<&str> {
    if operation.state != OperationState::Requeue.word() {
        return None;
    }
    let (message, _) = operation.description.rsplit_once(RETRY_SUFFIX)?;
    Some(message)
}

/// Returns the cause in the description of an error, for display. etcd-druid's format precedes it with the operation, the
/// code and a summary.
pub fn error_cause(description: &str) -> &str {
    let is_formatted = description.starts_with("[Operation: ");
    match description.split_once(", cause: ") {
        Some((_, cause)) if is_formatted => cause,
        Some(_) | None => description,
    }
}

/// Records that the operation, if it waits, is a rolling update that other work blocks. The code lasts until
/// [`Operation::apply`] writes a different operation.
///
/// A rollout is scheduled from the Etcds alone, and `lastOperation` has no field for a reason. The code is therefore
/// appended to `runID`, like the fields of a task that its CRD prunes.
pub fn mark_update_blocked(status: &mut EtcdStatus) {
    if let Some(operation) = &mut status.last_operation
        && operation.state == OperationState::Requeue.word()
        && !operation.run_id.ends_with(UPDATE_BLOCKED)
    {
        operation.run_id.push_str(UPDATE_BLOCKED);
    }
}

pub(crate) fn is_update_blocked(operation: &LastOperation) -> bool {
    operation.run_id.ends_with(UPDATE_BLOCKED)
        || released_messages::is_update_blocked(&operation.description)
}

/// The objects that an Etcd owns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, IntoStaticStr)]
pub enum Component {
    ServiceAccount,
    Role,
    RoleBinding,
    MemberLease,
    SnapshotLease,
    PodDisruptionBudget,
    ClientService,
    PeerService,
    NetworkPolicy,
    ConfigMap,
    StatefulSet,
}

impl Component {
    pub const ALL: [Self; 11] = [
        Self::ServiceAccount,
        Self::Role,
        Self::RoleBinding,
        Self::MemberLease,
        Self::SnapshotLease,
        Self::PodDisruptionBudget,
        Self::ClientService,
        Self::PeerService,
        Self::NetworkPolicy,
        Self::ConfigMap,
        Self::StatefulSet,
    ];

    pub fn word(self) -> &'static str {
        self.into()
    }

    fn code(self) -> &'static str {
        match self {
            Self::ServiceAccount => "SERVICE_ACCOUNT",
            Self::Role => "ROLE",
            Self::RoleBinding => "ROLE_BINDING",
            Self::MemberLease => "MEMBER_LEASE",
            Self::SnapshotLease => "SNAPSHOT_LEASE",
            Self::PodDisruptionBudget => "POD_DISRUPTION_BUDGET",
            Self::ClientService => "CLIENT_SERVICE",
            Self::PeerService => "PEER_SERVICE",
            Self::NetworkPolicy => "NETWORK_POLICY",
            Self::ConfigMap => "CONFIGMAP",
            Self::StatefulSet => "STATEFULSET",
        }
    }
}

/// A stable error code, such as `ERR_SYNC_STATEFULSET`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Code {
    /// An object could not be read.
    Get(Component),
    /// An object could not be created or updated.
    Sync(Component),
    /// An object could not be removed.
    Delete(Component),
    UpgradeHalted,
    /// The operator lacks an RBAC permission that it requires.
    Forbidden,
    /// The API server keeps rejecting a write with a conflict.
    Conflict,
}

impl Code {
    /// Returns the operation that failed, as etcd-druid calls it.
    fn operation(self) -> &'static str {
        match self {
            Self::Get(_) => "GetExistingResourceNames",
            Self::Sync(_) => "Sync",
            Self::Delete(_) => "TriggerDelete",
            Self::UpgradeHalted => "Upgrade",
            Self::Forbidden => "Authorize",
            Self::Conflict => "Write",
        }
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Get(of) => write!(f, "ERR_GET_{}", of.code()),
            Self::Sync(of) => write!(f, "ERR_SYNC_{}", of.code()),
            Self::Delete(of) => write!(f, "ERR_DELETE_{}", of.code()),
            Self::UpgradeHalted => f.write_str("ERR_UPGRADE_HALTED"),
            Self::Forbidden => f.write_str("ERR_FORBIDDEN"),
            Self::Conflict => f.write_str("ERR_CONFLICT"),
        }
    }
}

/// An entry of `status.lastErrors`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub code: Code,
    /// The affected object or field.
    pub message: String,
    pub cause: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            code,
            message,
            cause,
        } = self;
        f.write_str(&error_description::format(
            code.operation(),
            code,
            message,
            cause,
        ))
    }
}

/// The content of `status.lastOperation`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    pub kind: OperationKind,
    pub outcome: Outcome,
}

/// The state of an operation, with its details.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// In progress, optionally with the current activity.
    Processing(Option<String>),
    Succeeded,
    /// All approved changes are complete. The message describes the change that awaits approval.
    Approved(String),
    /// The list is empty if the errors are reported elsewhere.
    Failed(Vec<Failure>),
    /// The message describes what the operation is waiting for.
    Waiting(String),
}

impl Outcome {
    /// Returns the outcome of a reconcile. `behind` describes why the pods do not match the spec yet.
    pub fn reconciled(
        failures: Vec<Failure>,
        upgrade: Option<&UpgradeSummary>,
        behind: Option<String>,
    ) -> Self {
        if !failures.is_empty() {
            return Self::Failed(failures);
        }
        let rest = match behind {
            Some(behind) => Self::Processing(Some(behind)),
            None => Self::Succeeded,
        };
        let Some(upgrade) = upgrade else { return rest };
        let message = upgrade.message.clone();
        match upgrade.phase {
            StatusPhase::Succeeded => rest,
            StatusPhase::Preflight
            | StatusPhase::Snapshot
            | StatusPhase::Rolling
            | StatusPhase::Finalizing
            | StatusPhase::PuttingBack => Self::Processing(Some(message)),
            StatusPhase::Refused | StatusPhase::Waiting | StatusPhase::Paused => {
                Self::Waiting(message)
            }
            StatusPhase::RolledBack | StatusPhase::Blocked => Self::Failed(vec![Failure {
                code: Code::UpgradeHalted,
                message,
                cause: upgrade.reason.clone().unwrap_or_default(),
            }]),
        }
    }

    pub fn state(&self) -> OperationState {
        match self {
            Self::Processing(_) => OperationState::Processing,
            Self::Succeeded | Self::Approved(_) => OperationState::Succeeded,
            Self::Failed(_) => OperationState::Error,
            Self::Waiting(_) => OperationState::Requeue,
        }
    }
}

impl Operation {
    /// Returns the value for `lastOperation.description`.
    pub fn description(&self) -> String {
        let noun = self.kind.noun();
        match &self.outcome {
            Outcome::Processing(None) => format!("Etcd cluster {noun} is in progress"),
            Outcome::Processing(Some(what)) => {
                format!("Etcd cluster {noun} is in progress: {what}")
            }
            Outcome::Succeeded => {
                format!("Etcd cluster has been successfully {}", self.kind.done())
            }
            Outcome::Approved(rest) => {
                let done = self.kind.done();
                format!("Etcd cluster has been successfully {done}; {rest}")
            }
            Outcome::Waiting(what) => format!("{what}{RETRY_SUFFIX}"),
            Outcome::Failed(failures) => {
                let all: Vec<_> = failures.iter().map(|it| it.code.to_string()).collect();
                let all = if all.is_empty() {
                    "an error".to_owned()
                } else {
                    all.join(", ")
                };
                format!("Etcd cluster {noun} failed with {all}{RETRY_SUFFIX}")
            }
        }
    }

    /// Writes the operation into a status, with `run` as its `runID`. Unchanged entries keep their timestamps.
    pub fn apply(&self, status: &mut EtcdStatus, run: &str, now: Timestamp) {
        let message = LastOperation {
            kind: self.kind.word().to_owned(),
            state: self.outcome.state().word().to_owned(),
            description: self.description(),
            run_id: run.to_owned(),
            last_update_time: Time::seconds(now),
        };
        let same = status.last_operation.as_ref().is_some_and(|before| {
            (&before.kind, &before.state, &before.description)
                == (&message.kind, &message.state, &message.description)
        });
        if !same {
            status.last_operation = Some(message);
        }
        let before = status.last_errors.take().unwrap_or_default();
        let failures = match &self.outcome {
            Outcome::Failed(failures) => failures.as_slice(),
            Outcome::Processing(_)
            | Outcome::Succeeded
            | Outcome::Approved(_)
            | Outcome::Waiting(_) => &[],
        };
        let errors: Vec<_> = failures
            .iter()
            .map(|failure| {
                let (code, description) = (failure.code.to_string(), failure.to_string());
                let same = |it: &&LastError| it.code == code && it.description == description;
                before
                    .iter()
                    .find(same)
                    .cloned()
                    .unwrap_or_else(|| LastError {
                        code,
                        description,
                        observed_at: Time::seconds(now),
                    })
            })
            .collect();
        status.last_errors = (!errors.is_empty()).then_some(errors);
    }
}

#[cfg(test)]
mod tests;
