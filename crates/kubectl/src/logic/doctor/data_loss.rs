//! Finds members that have started empty or have replaced corrupt data. Their Leases show that even while no operator
//! runs.

use druid_operator_core::status::Lookup;
use druid_sidecar_core::corruption::{CorruptionReport, Repair};
use druid_sidecar_core::data_loss::LossReport;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use kube_core::ResourceExt as _;

use super::finding::{EvidenceSource, Finding};

/// Nothing can undo a loss, so it becomes a note after this time.
const WARNING_PERIOD: SignedDuration = SignedDuration::from_hours(24);
/// How long a member's disk counts as suspect after it had corrupt data.
const CORRUPTION_PERIOD: SignedDuration = SignedDuration::from_hours(7 * 24);

pub(super) fn findings(
    leases: &Lookup<Vec<Lease>>,
    now: Timestamp,
) -> Vec<(Finding, EvidenceSource)> {
    let Lookup::Found(leases) = leases else {
        return Vec::new();
    };

    let mut findings = Vec::new();
    for lease in leases {
        let of_lease = [empty_start(lease, now), replaced_corruption(lease, now)];
        for finding in of_lease.into_iter().flatten() {
            findings.push((finding, EvidenceSource::Lease(lease.name_any())));
        }
    }
    findings
}

fn empty_start(lease: &Lease, now: Timestamp) -> Option<Finding> {
    let report = LossReport::from_annotations(lease.annotations())?;
    let is_recent = now.duration_since(report.at) < WARNING_PERIOD;
    Some(Finding::DataLost { report, is_recent })
}

fn replaced_corruption(lease: &Lease, now: Timestamp) -> Option<Finding> {
    let report = CorruptionReport::from_annotations(lease.annotations())?;
    let age = now.duration_since(report.at);
    if age >= CORRUPTION_PERIOD {
        return None;
    }

    Some(Finding::CorruptDataReplaced {
        member: lease.name_any(),
        is_recent_loss: report.repair != Repair::Rejoin && age < WARNING_PERIOD,
        report,
    })
}
