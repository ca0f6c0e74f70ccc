//! Computes the condition `CorruptDataReplaced` from the members' reports. It is absent until the first report, and then
//! always `True`.

use druid_api::EtcdStatus;
use druid_api::conditions::{Finding, Kind, Truth, merge};
use druid_sidecar_core::corruption::Repair;
use jiff::Timestamp;

use super::inputs::StatusInputs;

pub(super) fn note(inputs: &StatusInputs, status: &mut EtcdStatus, now: Timestamp) {
    let reports = inputs
        .leases
        .iter()
        .filter_map(|(member, lease)| Some((member, lease.corruption.as_ref()?)));
    let Some((member, report)) = reports.max_by_key(|(_, report)| report.at) else {
        return;
    };

    let reason = match report.repair {
        Repair::Rejoin => "CorruptMemberRejoined",
        Repair::WalRebuild => "CorruptWALRebuilt",
        Repair::Restore(_) => "CorruptDataRestored",
    };
    let message = format!("{member}: {report}");
    let finding = Finding::new(Kind::CorruptDataReplaced, Truth::True, reason, message);
    merge(status, &[Kind::CorruptDataReplaced], vec![finding], now);
}
