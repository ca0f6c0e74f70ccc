//! Computes the condition `Restored` from the members' reports. It is absent until the first restore, and then always
//! `True`.

use druid_api::EtcdStatus;
use druid_api::conditions::{Finding, Kind, Truth, find, merge};
use druid_backup_core::timeline::Reason;
use druid_sidecar_core::backup_report::RestoreReport;
use jiff::Timestamp;

use super::inputs::StatusInputs;

const FROM_BACKUP: &str = "RestoredFromBackup";
const FROM_MEMBER: &str = "RestoredFromMember";
/// The reasons of restores that may have lost writes.
pub(super) const LOSSY: [&str; 2] = [FROM_BACKUP, FROM_MEMBER];

pub(super) fn note(inputs: &StatusInputs, status: &mut EtcdStatus, now: Timestamp) {
    let reports = inputs.leases.values().filter_map(|it| it.restore.as_ref());
    // Each restore raises the revision, whereas the members' clocks may disagree.
    let Some(report) = reports.max_by_key(|it| (it.bumped_to, it.at)) else {
        return;
    };
    // A scale-in can delete the Lease with the latest report.
    let is_superseded = find(status, Kind::Restored).is_some_and(|it| {
        RestoreReport::bump_in(&it.message) > Some(report.bumped_to)
            && it.last_update_time.at() >= Some(report.at)
    });
    if is_superseded {
        return;
    }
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
