//! The task that rotates the managed CAs. [`crate::operator::tls::rotation`] has its phases.

use super::kind::{Kind, Operation, Policy, Requirement, seconds};
use crate::api::RotateCa;
use crate::operator::arbiter::Activity;

pub(super) const POLICY: Policy = Policy {
    activity: Activity::CaRotation,
    requires: &[Requirement::Pods],
};

pub(super) fn parse(config: &RotateCa) -> Operation {
    let wait = seconds(config.client_wait_seconds, 0);
    Operation {
        kind: Kind::CaRotation(wait),
        limit: seconds(config.timeout_seconds, 1800).saturating_add(wait.saturating_mul(2)),
    }
}
