//! Finds a member that has started empty. Its Lease shows that even while no operator runs.

use druid_operator_core::status::Lookup;
use druid_sidecar_core::data_loss::LossReport;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use kube_core::ResourceExt as _;

use super::finding::{EvidenceSource, Finding};

/// Nothing can undo a loss, so it becomes a note after this time.
const WARNING_PERIOD: SignedDuration = SignedDuration::from_hours(24);

pub(super) fn finding(
    leases: &Lookup<Vec<Lease>>,
    now: Timestamp,
) -> Option<(Finding, EvidenceSource)> {
    let Lookup::Found(leases) = leases else {
        return None;
    };
    leases.iter().find_map(|lease| {
        let report = LossReport::from_annotations(lease.annotations())?;
        let is_recent = now.duration_since(report.at) < WARNING_PERIOD;
        Some((
            Finding::DataLost { report, is_recent },
            EvidenceSource::Lease(lease.name_any()),
        ))
    })
}
