//! The options and the timeouts of a recovery.

use druid_api::{RecoverFromQuorumLoss, RecoveryTimeouts, names};
use druid_backup_core::restorable::Loss;
use druid_upgrade::etcd::size::MAX_ALLOWANCE;
use druid_util::duration::GoDuration;
use jiff::SignedDuration;

use super::Restore;
use crate::arbiter::Activity;
use crate::ops_task::policy::{Policy, Requirement, Timed};
use crate::ops_task::unsupported::Unsupported;

pub(in crate::ops_task) const POLICY: Policy = Policy {
    activity: Activity::Recovery,
    requires: &[Requirement::Pods],
};

pub(in crate::ops_task) fn parse(
    config: &RecoverFromQuorumLoss,
    confirms: impl Fn(&str) -> bool,
    annotated_loss: Loss,
) -> Result<Timed<Recovery>, Unsupported> {
    let recovery = Recovery {
        annotated_loss,
        ..Recovery::from_config(config)?
    };
    if !confirms(names::CONFIRM_RECOVERY) {
        return Err(Unsupported::Unconfirmed);
    }
    let limit = recovery.limit();
    Ok((recovery, limit))
}

/// The timeout of a test restore, sized for the largest backup.
pub const TEST_RESTORE_TIMEOUT: SignedDuration = SignedDuration::from_mins(30);
/// The minimum number of test restore attempts while no sidecar is available.
pub(super) const MIN_TEST_RESTORES: u32 = 2;

/// A validated `recoverFromQuorumLoss` or `restore` config.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// Whether to proceed although the backup or an unavailable member may have newer data.
    pub allow_data_loss: bool,
    /// The loss that the task's annotation accepts.
    pub annotated_loss: Loss,
    /// Whether rejoining members get new volumes.
    pub remove_volumes: bool,
    /// Whether the user has stopped the members that the operator cannot hold, and gives up their data.
    pub abandon_other_etcd: bool,
    /// Who deletes the PVC of a member that gets a new volume.
    pub pvc_removal: PvcRemoval,
    /// The timeout for pods to stop (`scaleDownTimeout`).
    pub stop_timeout: SignedDuration,
    /// The timeout for a pod to start (`podReadyTimeout`).
    pub pod_timeout: SignedDuration,
    /// The timeout for all members to rejoin (`etcdReadyTimeout`).
    pub join_timeout: SignedDuration,
    /// Set for a restore task.
    pub restore: Option<Box<Restore>>,
}

/// Who deletes PVCs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PvcRemoval {
    /// The operator.
    Automatic,
    /// An administrator, because the operator lacks the RBAC permission, as it does with Gardener's role.
    Manual,
}

impl Recovery {
    pub(super) fn from_config(config: &RecoverFromQuorumLoss) -> Result<Self, Unsupported> {
        let invalid_timeout = |field, text: &str| Unsupported::InvalidTimeout {
            field,
            text: text.to_owned(),
        };
        Ok(Self {
            allow_data_loss: config.allow_data_loss.unwrap_or(false),
            remove_volumes: config.remove_volumes.unwrap_or(false),
            abandon_other_etcd: config.abandon_other_etcd.unwrap_or(false),
            ..Self::with_timeouts(&config.timeouts, invalid_timeout)?
        })
    }

    /// Returns a recovery without options. `invalid` builds the error for a field and its value.
    pub(super) fn with_timeouts(
        timeouts: &RecoveryTimeouts,
        invalid: impl Fn(&'static str, &str) -> Unsupported,
    ) -> Result<Self, Unsupported> {
        let parse = |field, text: &str| positive_duration(text).ok_or_else(|| invalid(field, text));
        Ok(Self {
            allow_data_loss: false,
            annotated_loss: Loss::Refused,
            remove_volumes: false,
            abandon_other_etcd: false,
            pvc_removal: PvcRemoval::Automatic,
            stop_timeout: parse("scaleDownTimeout", &timeouts.scale_down)?,
            pod_timeout: parse("podReadyTimeout", &timeouts.pod_ready)?,
            join_timeout: parse("etcdReadyTimeout", &timeouts.etcd_ready)?,
            restore: None,
        })
    }

    /// Returns the loss with which the seed may restore a backup.
    pub(super) fn accepted_loss(&self) -> Loss {
        if self.allow_data_loss {
            Loss::Accepted
        } else {
            self.annotated_loss
        }
    }

    /// Returns the timeout of the entire task. The margin lets a phase time out first, with a more specific error.
    pub(in crate::ops_task) fn limit(&self) -> SignedDuration {
        let admission = TEST_RESTORE_TIMEOUT.saturating_add(self.pod_timeout);
        let margin = MAX_ALLOWANCE.try_into().unwrap_or(SignedDuration::MAX);

        // A restore task can stop the members in two steps.
        let first_stop = match self.restore {
            Some(_) => self.stop_timeout,
            None => SignedDuration::ZERO,
        };

        admission
            .saturating_add(first_stop)
            .saturating_add(self.report_timeout())
            .saturating_add(self.seed_timeout())
            .saturating_add(self.join_timeout)
            .saturating_add(margin)
    }

    /// Returns the timeout for all members to stop, restart and report their data.
    pub(super) fn report_timeout(&self) -> SignedDuration {
        self.stop_timeout.saturating_add(self.pod_timeout)
    }

    /// Returns the timeout for the seed to serve, which includes the time to rewrite the database.
    pub(super) fn seed_timeout(&self) -> SignedDuration {
        self.failing_seed_timeout()
            .saturating_add(TEST_RESTORE_TIMEOUT)
    }

    /// Returns the timeout for the seed of a recovery while it reports a failure.
    pub(super) fn failing_seed_timeout(&self) -> SignedDuration {
        self.pod_timeout.saturating_add(self.pod_timeout)
    }
}

fn positive_duration(text: &str) -> Option<SignedDuration> {
    let duration = text.parse::<GoDuration>().ok()?;
    SignedDuration::try_from(duration.0)
        .ok()
        .filter(SignedDuration::is_positive)
}
