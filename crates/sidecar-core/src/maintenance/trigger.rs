//! When a sidecar checks the data: on a schedule, and once for each request of the operator.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::LeaseAnnotation;

/// The operator's request to scan every database and to compare the members now. An update that has found different
/// data does not determine the corrupt member, and the schedule could take a day.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataCheckRequest {
    /// The number of the update's attempt. A refused attempt repeats its preflight, but causes only one check.
    pub attempt: u32,
}

impl LeaseAnnotation for DataCheckRequest {
    const NAME: &'static str = "druid.gardener.cloud/check-data";
}

/// The state of the schedule and of the request at one heartbeat. The default precedes the first heartbeat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Trigger {
    /// The result of [`slot`].
    pub slot: Option<u64>,
    pub request: Option<DataCheckRequest>,
}

impl Trigger {
    /// Returns whether a check is due. A sidecar that has just started waits for the next slot, so that a rolling update
    /// causes no checks.
    pub fn is_due_after(self, handled: Self) -> bool {
        let is_scheduled =
            handled.slot.is_some() && self.slot.is_some() && self.slot != handled.slot;
        let is_requested = self.request.is_some() && self.request != handled.request;
        is_scheduled || is_requested
    }
}

/// Returns the number of the current interval. The clock keeps the schedule across restarts and elections, and `id`
/// spreads clusters or members over the interval. Returns `None` if the interval is 0.
pub fn slot(now: Timestamp, interval_seconds: u64, id: u64) -> Option<u64> {
    let offset = id.checked_rem(interval_seconds)?;
    Some(now.as_second().unsigned_abs().saturating_add(offset) / interval_seconds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_change_at_a_different_time_in_each_cluster() {
        let at = |second| Timestamp::from_second(second).unwrap();
        assert_eq!(
            [59, 60, 159].map(|it| slot(at(it), 100, 740)),
            [0, 1, 1].map(Some)
        );
        assert_eq!(slot(at(60), 100, 710), Some(0));
        assert_eq!(slot(at(60), 0, 710), None);
    }

    #[test]
    fn check_is_due_once_per_slot_and_once_per_request() {
        let trigger = |(slot, attempt): (Option<u64>, Option<u32>)| Trigger {
            slot,
            request: attempt.map(|attempt| DataCheckRequest { attempt }),
        };
        for (handled, current, is_due) in [
            ((None, None), (Some(1), None), false),
            ((Some(1), None), (Some(1), None), false),
            ((Some(1), None), (Some(2), None), true),
            ((Some(1), None), (None, None), false),
            ((None, None), (None, Some(1)), true),
            ((Some(1), Some(1)), (Some(1), Some(1)), false),
            ((Some(1), Some(1)), (Some(1), Some(2)), true),
            ((Some(1), Some(1)), (Some(1), None), false),
        ] {
            assert_eq!(
                trigger(current).is_due_after(trigger(handled)),
                is_due,
                "{handled:?} {current:?}"
            );
        }
    }
}
