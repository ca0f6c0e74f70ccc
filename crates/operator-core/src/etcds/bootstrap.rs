//! Decides whether an Etcd uses the source store in `spec.bootstrap`.
//!
//! A new Etcd runs one member with access to the source, until that member has registered in its Lease. The phase is
//! stored before the StatefulSet changes, and never returns to `Restoring`. The rest is an ordinary rolling update and
//! scale-out, and [`crate::status`] records their end.

use druid_api::{BootstrapPhase, Etcd};
use jiff::Timestamp;

use super::effective_spec::effective_spec;
use crate::render::{Spec, SpecError, SpecErrors};

/// What exists of the Etcd.
#[derive(Clone, Debug)]
pub struct Evidence {
    pub has_stateful_set: bool,
    /// Whether a member has registered in its Lease.
    pub has_run: bool,
    /// Whether an earlier Etcd of this name has left the PVC of a second member. That cluster needs all its members to
    /// start together. The first member's PVC alone shows nothing: its sidecar keeps any data that it finds.
    pub has_second_pvc: bool,
}

/// Returns the effective spec without `spec.bootstrap`, or `None` if [`next_phase`] has nothing to decide.
pub fn undecided_spec(etcd: &Etcd, approved: bool) -> Option<Spec> {
    let is_undecided = match etcd.bootstrap_phase() {
        None => etcd.spec.bootstrap.is_some(),
        Some(BootstrapPhase::Restoring) => true,
        Some(BootstrapPhase::Skipped) => etcd.spec.bootstrap.is_none(),
        Some(BootstrapPhase::Starting | BootstrapPhase::Completed) => false,
    };
    let mut plain = is_undecided.then(|| etcd.clone())?;
    plain.spec.bootstrap = None;
    plain.status.get_or_insert_default().bootstrap = None;
    Some(effective_spec(&plain, approved).ok()?.spec)
}

/// Returns the phase to store, or `None` for no `status.bootstrap`.
///
/// # Errors
/// Fails if the restore is refused. No object may be created or changed then.
pub fn next_phase(
    etcd: &Etcd,
    evidence: &Evidence,
    now: Timestamp,
) -> Result<Option<BootstrapPhase>, SpecErrors> {
    use BootstrapPhase::{Completed, Restoring, Skipped, Starting};
    let (phase, is_requested) = (etcd.bootstrap_phase(), etcd.spec.bootstrap.is_some());
    let exists = evidence.has_stateful_set || evidence.has_run;
    match phase {
        Some(Starting | Completed) => Ok(phase),
        Some(Restoring) if evidence.has_run => Ok(Some(Starting)),
        Some(Restoring) if !is_requested && !exists => Ok(None),
        Some(Restoring) => validate(etcd, now).map(|()| phase),
        None if !exists && !evidence.has_second_pvc && etcd.pending_restore().is_some() => {
            validate(etcd, now).map(|()| Some(Restoring))
        }
        None | Some(Skipped) => Ok(is_requested.then_some(Skipped)),
    }
}

fn validate(etcd: &Etcd, now: Timestamp) -> Result<(), SpecErrors> {
    let mut problems = Spec::problems(etcd);
    let time = etcd.pending_restore().and_then(|it| it.time.as_ref());
    let future = time.filter(|it| it.at() > Some(now));
    problems.extend(future.map(|it| SpecError::RestoreTime {
        found: it.0.clone(),
    }));
    if problems.is_empty() {
        Ok(())
    } else {
        Err(SpecErrors(problems))
    }
}
