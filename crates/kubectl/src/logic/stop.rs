//! Why the operator does not continue without the user. Every wait for an Etcd ends at a [`Stop`].

use std::mem::{Discriminant, discriminant};
use std::time::Duration;

use druid_api::upgrade_settings::upgrade_settings;
use druid_api::{Etcd, UpgradeStatus};
use druid_operator_core::rollout::is_image_missing;
use druid_operator_core::status::operation::{OperationState, waiting_message};
use druid_operator_core::upgrade_summary::StatusPhase;
use druid_upgrade::WaitReason;
use druid_upgrade::etcd::member::MemberName;
use thiserror::Error;

use super::etcd_object::{is_halted, is_paused, is_suspended, upgrade_phase, upgrade_status};
use super::operator_error::OperatorError;
use super::target::{Key, command};

/// The operator repeats a refused preflight after 5 seconds. A refusal that this check clears was either fixed just
/// before the command, or as brief as a leader election between two steps.
pub(super) const RECHECK_TIME: Duration = Duration::from_secs(7);
/// The operator retries a failed reconcile with a backoff, and most errors of the API server end within this time.
const RETRY_TIME: Duration = Duration::from_secs(20);

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Stop {
    #[error("{reason}: {message}")]
    Halted { reason: String, message: String },
    #[error("{reason}: {message}")]
    Refused { reason: String, message: String },
    #[error("the operator reports an error: {0}")]
    Failing(String),
    #[error("upgrades and rolling updates are paused")]
    Paused,
    #[error("holdLast keeps the last member on its version")]
    Held,
    #[error("reconciliation is suspended")]
    Suspended,
    #[error("the Etcd is hibernated")]
    Hibernated,
}

/// What the user does about a [`Stop`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remedy {
    pub instruction: &'static str,
    pub command: Option<String>,
}

impl Stop {
    /// Returns what keeps the operator from applying the spec.
    pub(super) fn before_reconcile(etcd: &Etcd) -> Option<Self> {
        if is_suspended(etcd) {
            return Some(Self::Suspended);
        }
        Self::from_last_errors(etcd)
    }

    /// Returns what stops the current upgrade, rollback or rolling update. An acknowledged halt and a cleared pause stay
    /// in the status until the next reconcile, and do not count.
    pub fn from_attempt(etcd: &Etcd) -> Option<Self> {
        let upgrade = upgrade_status(etcd)?;
        let reason = upgrade.reason.clone().unwrap_or_default();
        let message = upgrade.message.clone().unwrap_or_default();

        match upgrade_phase(etcd)? {
            StatusPhase::Blocked | StatusPhase::RolledBack if is_halted(etcd) => {
                Some(Self::Halted { reason, message })
            }
            StatusPhase::Refused => Some(Self::Refused { reason, message }),
            StatusPhase::Paused if is_paused(etcd) => Some(Self::Paused),
            StatusPhase::Paused if is_held(etcd, upgrade) => Some(Self::Held),
            StatusPhase::Blocked
            | StatusPhase::RolledBack
            | StatusPhase::Paused
            | StatusPhase::Preflight
            | StatusPhase::Snapshot
            | StatusPhase::Rolling
            | StatusPhase::Finalizing
            | StatusPhase::PuttingBack
            | StatusPhase::Waiting
            | StatusPhase::Succeeded => None,
        }
    }

    /// An error beside an attempt that is making progress concerns another part of the spec.
    fn from_last_errors(etcd: &Etcd) -> Option<Self> {
        let is_progressing = upgrade_phase(etcd).is_some_and(is_in_progress);
        if is_progressing {
            return None;
        }

        Self::from_operator_error(etcd)
    }

    /// Returns the operator's error, unless the latest spec may have ended it.
    pub(super) fn from_operator_error(etcd: &Etcd) -> Option<Self> {
        let error = OperatorError::from_status(etcd)?;
        if error.may_be_outdated {
            return None;
        }
        Some(Self::Failing(error.causes))
    }

    /// Returns how long the operator may need to clear this stop without the user.
    pub(super) fn grace(&self) -> Duration {
        match self {
            Self::Refused { .. } => RECHECK_TIME,
            Self::Failing(_) => RETRY_TIME,
            Self::Halted { .. }
            | Self::Paused
            | Self::Held
            | Self::Suspended
            | Self::Hibernated => Duration::ZERO,
        }
    }

    /// Describes the wait during the grace. The long message of a halt or a refusal is left to the final error.
    pub(super) fn describe_wait(&self) -> String {
        match self {
            Self::Halted { reason, .. } | Self::Refused { reason, .. } => {
                format!("the operator reports {reason}; waiting for its next check")
            }
            Self::Failing(_) | Self::Paused | Self::Held | Self::Suspended | Self::Hibernated => {
                self.to_string()
            }
        }
    }

    pub fn remedy(&self, etcd: &Key) -> Remedy {
        let (instruction, subcommand) = match self {
            Self::Halted { .. } => (
                "fix the cause, and acknowledge the halt",
                Some("upgrade acknowledge"),
            ),
            Self::Refused { .. } => ("fix the cause, and the operator continues by itself", None),
            Self::Failing(_) => ("find and fix the cause", Some("doctor")),
            Self::Paused => ("resume them", Some("upgrade resume")),
            Self::Held => (
                "remove holdLast from spec.upgrade, or from the upgrade annotation",
                None,
            ),
            Self::Suspended => ("resume it", Some("reconciliation resume")),
            Self::Hibernated => ("raise spec.replicas to resume it", None),
        };
        Remedy {
            instruction,
            command: subcommand.map(|subcommand| command(subcommand, etcd)),
        }
    }

    /// Returns the cause and the remedy on one line.
    pub fn with_remedy(&self, etcd: &Key) -> String {
        let remedy = self.remedy(etcd);
        match remedy.command {
            Some(command) => format!("{self}; {}: {command}", remedy.instruction),
            None => format!("{self}; {}", remedy.instruction),
        }
    }
}

fn is_in_progress(phase: StatusPhase) -> bool {
    match phase {
        StatusPhase::Preflight
        | StatusPhase::Snapshot
        | StatusPhase::Rolling
        | StatusPhase::Finalizing
        | StatusPhase::PuttingBack
        | StatusPhase::Waiting => true,
        StatusPhase::Succeeded
        | StatusPhase::RolledBack
        | StatusPhase::Blocked
        | StatusPhase::Refused
        | StatusPhase::Paused => false,
    }
}

fn is_held(etcd: &Etcd, upgrade: &UpgradeStatus) -> bool {
    let held = WaitReason::HeldLast {
        member: MemberName(String::new()),
    };
    upgrade.reason.as_deref() == Some(held.code()) && upgrade_settings(etcd).hold_last == Some(true)
}

/// Returns what the operator is doing or waiting for, unless it is idle or has failed.
pub(super) fn operator_activity(etcd: &Etcd) -> Option<&str> {
    let status = etcd.status.as_ref()?;
    if status.upgrade.as_ref().is_some_and(is_image_missing) {
        return None;
    }

    let operation = status.last_operation.as_ref()?;
    if operation.state == OperationState::Processing.word() {
        return Some(&operation.description);
    }
    waiting_message(operation)
}

/// Measures how long successive observations have shown the same kind of [`Stop`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StopTimer {
    first_seen: Option<(Discriminant<Stop>, Duration)>,
}

impl StopTimer {
    /// Records an observation at `elapsed` since the start of the wait, and returns for how long its stop has lasted.
    pub(super) fn observe(&mut self, stop: Option<&Stop>, elapsed: Duration) -> Duration {
        let Some(kind) = stop.map(discriminant) else {
            self.first_seen = None;
            return Duration::ZERO;
        };

        let since = match self.first_seen {
            Some((seen_kind, since)) if seen_kind == kind => since,
            Some(_) | None => elapsed,
        };
        self.first_seen = Some((kind, since));
        elapsed.saturating_sub(since)
    }

    /// Records an observation, and returns whether its stop ends the wait.
    pub fn ends_wait(&mut self, stop: Option<&Stop>, elapsed: Duration) -> bool {
        let lasted = self.observe(stop, elapsed);
        stop.is_some_and(|stop| lasted >= stop.grace())
    }
}
