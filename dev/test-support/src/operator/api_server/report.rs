//! What the clients of the API server saw during a period.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::member_logs::Leadership;
use super::writes::{Outcome, Write};

#[derive(Debug, Default)]
pub struct Report {
    /// The duration of the measured operation.
    pub duration: Duration,
    /// All requests of the writer, including the failed ones.
    pub writes: usize,
    /// The errors of the writes that were in flight during a leadership transfer.
    pub failed_in_transfer: Vec<String>,
    pub failed_outside_transfer: Vec<String>,
    pub slowest_success: Duration,
    pub slowest_request: Duration,
    /// The API server's connections to etcd that were refused.
    pub refused_connections: usize,
    /// The resource and the reason of each end.
    pub ended_watches: Vec<String>,
    /// At most one, because kube-controller-manager is restarted only at the end of a period.
    pub lost_leader_elections: usize,
    /// The duration of each leadership transfer in etcd.
    pub transfers: Vec<Duration>,
    /// The leader changes in etcd, with or without a transfer.
    pub leader_changes: usize,
}

impl Report {
    pub(super) fn new(duration: Duration, writes: &[Write], leadership: &Leadership) -> Self {
        let transfers = leadership.transfers();
        let mut report = Self {
            duration,
            writes: writes.len(),
            transfers: transfers
                .iter()
                .map(|transfer| {
                    transfer
                        .ended
                        .duration_since(transfer.started)
                        .unsigned_abs()
                })
                .collect(),
            leader_changes: leadership.elections.len(),
            ..Self::default()
        };

        for write in writes {
            report.slowest_request = report.slowest_request.max(write.latency);
            let Outcome::Failed { message } = &write.outcome else {
                report.slowest_success = report.slowest_success.max(write.latency);
                continue;
            };

            let ended = write.started + write.latency;
            if transfers
                .iter()
                .any(|transfer| transfer.overlaps(write.started, ended))
            {
                report.failed_in_transfer.push(message.clone());
            } else {
                report.failed_outside_transfer.push(message.clone());
            }
        }
        report
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:.1?}, {} writes, {} failed in a transfer and {} outside, slowest {} ms (successful: {} ms), \
             {} refused connections, {} ended watches, {} lost leader elections; \
             etcd: {} leader changes, transfers {:.0?}",
            self.duration,
            self.writes,
            self.failed_in_transfer.len(),
            self.failed_outside_transfer.len(),
            self.slowest_request.as_millis(),
            self.slowest_success.as_millis(),
            self.refused_connections,
            self.ended_watches.len(),
            self.lost_leader_elections,
            self.leader_changes,
            self.transfers,
        )?;
        write_counts(f, "failed in a transfer", &self.failed_in_transfer)?;
        write_counts(
            f,
            "failed outside a transfer",
            &self.failed_outside_transfer,
        )?;
        write_counts(f, "ended", &self.ended_watches)
    }
}

/// Writes one line per distinct message.
fn write_counts(f: &mut fmt::Formatter<'_>, label: &str, messages: &[String]) -> fmt::Result {
    let mut counts = BTreeMap::<_, usize>::new();
    for message in messages {
        *counts.entry(message).or_default() += 1;
    }
    for (message, count) in counts {
        write!(f, "\n  {count} {label}: {message}")?;
    }
    Ok(())
}
