//! The errors in `status.lastErrors`, and whether they concern the latest spec.

use std::fmt;

use druid_api::Etcd;
use druid_operator_core::etcds::effective_spec;
use druid_operator_core::status::operation::{Code, error_cause};

/// The errors of the operator's last reconcile, except for a halt, which `status.upgrade` describes in full.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct OperatorError {
    pub(super) causes: String,
    /// Whether the error may be left over from an earlier spec, for which the latest spec may be the remedy.
    pub(super) may_be_outdated: bool,
}

impl OperatorError {
    pub(super) fn from_status(etcd: &Etcd) -> Option<Self> {
        let halt_code = Code::UpgradeHalted.to_string();
        let errors = etcd.status.as_ref()?.last_errors.iter().flatten();
        let causes: Vec<_> = errors
            .filter(|error| error.code != halt_code)
            .map(|error| error_cause(&error.description))
            .collect();
        if causes.is_empty() {
            return None;
        }

        Some(Self {
            causes: causes.join("; "),
            may_be_outdated: may_be_outdated(etcd),
        })
    }
}

impl fmt::Display for OperatorError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let causes = &self.causes;
        if self.may_be_outdated {
            write!(
                f,
                "the operator's last error, possibly for an earlier spec: {causes}"
            )
        } else {
            write!(f, "the operator reports an error: {causes}")
        }
    }
}

/// `observedGeneration` alone cannot decide this, because a refused spec does not advance it. Neither can `runID`, which stays
/// while successive specs fail with the same codes.
fn may_be_outdated(etcd: &Etcd) -> bool {
    let Some(failed_generation) = generation_of_last_operation(etcd) else {
        return false;
    };
    let has_newer_spec = Some(failed_generation) < etcd.metadata.generation;
    has_newer_spec && !etcd.is_spec_observed() && is_latest_spec_valid(etcd)
}

/// druid's `runID` is `UID-GENERATION`. Returns `None` for the random identifier of etcd-druid.
fn generation_of_last_operation(etcd: &Etcd) -> Option<i64> {
    let operation = etcd.status.as_ref()?.last_operation.as_ref()?;
    let suffix = operation.run_id.strip_prefix(etcd.metadata.uid.as_ref()?)?;
    suffix.strip_prefix('-')?.parse().ok()
}

fn is_latest_spec_valid(etcd: &Etcd) -> bool {
    effective_spec(etcd, true)
        .is_ok_and(|effective| effective.problems.is_empty() && effective.spec.pods.is_ok())
}
