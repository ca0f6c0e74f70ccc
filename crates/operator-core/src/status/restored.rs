//! Computes the condition `Restored` from the members' reports. It is absent until the first restore, and then always
//! `True`.

use druid_api::EtcdStatus;
use druid_api::conditions::{Finding, Kind, Truth, find, merge};
use druid_backup_core::timeline::Reason;
use druid_etcd_format::Revision;
use druid_sidecar_core::backup_report::RestoreReport;
use jiff::Timestamp;

use super::inputs::StatusInputs;
use crate::released_messages;

const FROM_BACKUP: &str = "RestoredFromBackup";
const FROM_MEMBER: &str = "RestoredFromMember";
/// The reasons of restores that may have lost writes.
pub(super) const LOSSY: [&str; 2] = [FROM_BACKUP, FROM_MEMBER];

pub(super) fn note(inputs: &StatusInputs, status: &mut EtcdStatus, now: Timestamp) {
    let Some(report) = latest_report(inputs) else {
        return;
    };

    let reason = if report.reason == Reason::Clone {
        "RestoredFromSource"
    } else if report.reason == Reason::PointInTime {
        "RestoredToPointInTime"
    } else if report.reason == Reason::Recovery {
        FROM_MEMBER
    } else {
        FROM_BACKUP
    };
    let finding = Finding::new(Kind::Restored, Truth::True, reason, report.to_string());
    merge(status, &[Kind::Restored], vec![finding], now);
}

/// Returns the bumped revision of the restore that the next status describes. The caller stores it in the operator's
/// state, because etcd-druid's CRD would prune a status field.
pub fn restore_bump(inputs: &StatusInputs) -> Option<Revision> {
    match latest_report(inputs) {
        Some(report) => report.bump(),
        None => stored_bump(inputs),
    }
}

/// Returns the latest restore that a member reports, unless the stored condition describes a later one.
fn latest_report(inputs: &StatusInputs) -> Option<&RestoreReport> {
    let reports = inputs
        .leases
        .values()
        .filter_map(|lease| lease.restore.as_ref());
    // Each restore raises the revision, whereas the members' clocks may disagree.
    let report = reports.max_by_key(|report| (report.bumped_to, report.at))?;

    // A scale-in can delete the Lease with the latest report.
    let is_superseded = find(&inputs.previous, Kind::Restored).is_some_and(|condition| {
        stored_bump(inputs) > Some(report.bumped_to)
            && condition.last_update_time.at() >= Some(report.at)
    });
    (!is_superseded).then_some(report)
}

fn stored_bump(inputs: &StatusInputs) -> Option<Revision> {
    let condition = find(&inputs.previous, Kind::Restored)?;
    inputs
        .restore_bump
        .or_else(|| released_messages::restore_bump(&condition.message))
}
