//! Computes the condition `DataLost` from the member's report. It is absent until the first loss, and then always `True`.

use druid_api::EtcdStatus;
use druid_api::conditions::{Finding, Kind, Truth, merge};
use jiff::Timestamp;

use super::inputs::StatusInputs;

pub(super) fn note(inputs: &StatusInputs, status: &mut EtcdStatus, now: Timestamp) {
    if let Some(report) = inputs.leases.values().find_map(|lease| lease.loss.as_ref()) {
        let finding = Finding::new(
            Kind::DataLost,
            Truth::True,
            "StartedEmpty",
            report.to_string(),
        );
        merge(status, &[Kind::DataLost], vec![finding], now);
    }
}
