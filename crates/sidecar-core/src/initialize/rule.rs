//! The signature of a start rule, and the results that a rule can return.

use super::decision::{Action, Decision, Refusal, Wait};
use super::inputs::{Probe, StartInputs};

pub(super) type Rule = fn(&StartInputs) -> RuleResult;

/// A decision, [`NEXT_RULE`], or the [`Probe`] for an input that the rule requires.
pub(super) type RuleResult = Result<Option<Decision>, Probe>;

/// The rule does not apply.
pub(super) const NEXT_RULE: RuleResult = Ok(None);

pub(super) fn start(action: Action) -> RuleResult {
    Ok(Some(Decision::Do(action)))
}

pub(super) fn wait(reason: Wait) -> RuleResult {
    Ok(Some(Decision::Wait(reason)))
}

pub(super) fn refuse(reason: Refusal) -> RuleResult {
    Ok(Some(Decision::Refuse(reason)))
}

/// Restores or rejoins, but only once the member Lease is readable. A static pod is exempt, because its API server may
/// depend on this etcd.
///
/// A restore races with a move. If the volume is lost, only the Lease shows that the cluster has members in another Etcd.
/// The restore would start a second cluster next to them.
///
/// A rejoin races with the pod's successor. A force-deleted pod can keep running, and a rejoin removes the member of the
/// same name, which is now the successor. The old pod's token is invalid, so that pod cannot read the Lease.
pub(super) fn start_once_lease_is_readable(inputs: &StartInputs, action: Action) -> RuleResult {
    match &inputs.sharing.unknown {
        Some(why) => wait(Wait::ReplacementUnverified { why: why.clone() }),
        None => start(action),
    }
}
