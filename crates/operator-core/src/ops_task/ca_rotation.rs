//! The task that rotates the managed CAs. [`crate::tls::rotation`] has its phases.

use druid_api::RotateCa;

use super::policy::{Policy, Requirement, Timed, seconds};
use crate::arbiter::Activity;

pub(super) const POLICY: Policy = Policy {
    activity: Activity::CaRotation,
    requires: &[Requirement::Pods],
};

pub(super) fn parse(config: &RotateCa) -> Timed<jiff::SignedDuration> {
    let wait = seconds(config.client_wait_seconds, 0);
    let limit = seconds(config.timeout_seconds, 1800).saturating_add(wait.saturating_mul(2));
    (wait, limit)
}
