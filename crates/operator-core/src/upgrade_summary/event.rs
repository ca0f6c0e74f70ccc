//! Events about an upgrade. Each Event costs an API write, so only significant transitions emit one.

use druid_api::UpgradeStatus;

use super::{StatusPhase, UpgradeSummary};

/// An Event about an Etcd.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Whether the type is `Warning` rather than `Normal`.
    pub warning: bool,
    pub reason: String,
    pub message: String,
}

impl UpgradeSummary {
    /// Returns the Event for the transition from the previous status, if any.
    pub fn event(&self, before: Option<&UpgradeStatus>) -> Option<Event> {
        let attempt = |status: &UpgradeStatus| status.record.as_ref().map(|it| it.attempt);
        let before = before.filter(|before| attempt(before) == attempt(&self.status));
        let phase = before.and_then(|before| before.phase.as_deref());
        let entered = phase != Some(self.phase.word());
        let other_reason = before.is_none_or(|before| before.reason != self.reason);
        let message = before.and_then(|before| before.message.as_ref());
        let began = has_begun(&self.status) && !before.is_some_and(has_begun);
        let (happened, warning, what) = match self.phase {
            // Withdrawing a refused change starts an attempt in the opposite direction, which has nothing to do.
            StatusPhase::Succeeded => (entered && has_begun(&self.status), false, "Succeeded"),
            StatusPhase::PuttingBack => (entered, true, "MemberFailed"),
            StatusPhase::RolledBack => (entered, true, "RolledBack"),
            StatusPhase::Blocked => (entered, true, "Halted"),
            StatusPhase::Refused => (entered || other_reason, true, "Refused"),
            StatusPhase::Paused => (entered || other_reason, false, "Paused"),
            StatusPhase::Waiting if self.overdue => {
                (message != Some(&self.message), true, "Overdue")
            }
            StatusPhase::Waiting
            | StatusPhase::Preflight
            | StatusPhase::Snapshot
            | StatusPhase::Rolling
            | StatusPhase::Finalizing => (began, false, "Started"),
        };
        let direction = self.status.direction.as_deref().unwrap_or_default();
        happened.then(|| Event {
            warning,
            reason: format!("{direction}{what}"),
            message: self.event_message(),
        })
    }

    fn event_message(&self) -> String {
        let from = self.status.from.as_deref().unwrap_or_default();
        let to = self.status.to.as_deref().unwrap_or_default();
        format!("from {from} to {to}: {}", self.message)
    }
}

/// Whether the attempt has requested a snapshot or changed the cluster.
fn has_begun(status: &UpgradeStatus) -> bool {
    let record = status.record.as_ref();
    record.is_some_and(|record| record.touched || record.snapshot.tries > 0)
}
