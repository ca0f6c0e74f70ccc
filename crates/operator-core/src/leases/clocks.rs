//! Translates the renewal times of Leases from the members' clocks to the operator's.
//!
//! A Lease that differs between two reads was renewed between them, whatever time it states. A time outside that
//! interval reveals the offset of its writer's clock.

use jiff::{SignedDuration, Timestamp};

/// Allows for the latency of a renewal and of the read.
const TOLERANCE: SignedDuration = SignedDuration::from_secs(10);

/// The Leases of one Etcd, as they were last read.
#[derive(Debug, Default)]
pub struct LeaseClocks(Vec<LastRead>);

#[derive(Debug)]
struct LastRead {
    lease: Box<str>,
    at: Timestamp,
    renewed: Timestamp,
    offset: SignedDuration,
}

impl LeaseClocks {
    pub fn observe(&mut self, lease: &str, renewed: Timestamp, now: Timestamp) {
        let local = self.local_time(lease, renewed);
        let Some(last) = self.0.iter_mut().find(|it| *it.lease == *lease) else {
            return self.0.push(LastRead {
                lease: lease.into(),
                at: now,
                renewed,
                offset: SignedDuration::ZERO,
            });
        };
        let possible = local.max(last.at).min(now);
        if renewed > last.renewed && possible.duration_since(local).abs() > TOLERANCE {
            last.offset = possible.duration_since(renewed);
        }
        (last.at, last.renewed) = (now, renewed);
    }

    pub fn offset(&self, lease: &str) -> SignedDuration {
        self.0
            .iter()
            .find(|it| *it.lease == *lease)
            .map_or(SignedDuration::ZERO, |it| it.offset)
    }

    pub fn local_time(&self, lease: &str, renewed: Timestamp) -> Timestamp {
        renewed.checked_add(self.offset(lease)).unwrap_or(renewed)
    }
}
