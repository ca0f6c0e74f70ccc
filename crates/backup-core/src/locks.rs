//! Remembers which objects the store has refused to delete, so that garbage collection does not retry them in every run.
//!
//! Most listings do not report locks, and reading a bucket's policy requires permissions that a backup does not have. A
//! policy applies to all objects of about the same age, so one refusal also postpones the neighbors of its object. A hold
//! applies to one object, so the neighbors are retried first.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};

/// Objects are neighbors if their upload times differ by less than this.
const NEIGHBORHOOD: SignedDuration = SignedDuration::from_hours(1);

/// A lock with an unknown end is retried when the age of the object has doubled, within these limits.
const MIN_DELAY: SignedDuration = SignedDuration::from_mins(1);
const MAX_DELAY: SignedDuration = SignedDuration::from_hours(24);

/// The refusals by key.
#[derive(Clone, Debug, Default)]
pub struct Locks(BTreeMap<String, RefusedDeletion>);

#[derive(Clone, Copy, Debug)]
struct RefusedDeletion {
    uploaded: Option<Timestamp>,
    until: Timestamp,
    /// The neighbors are retried by this time.
    presumed_until: Timestamp,
}

impl Locks {
    /// Records a refused deletion. `until` is the end of the retention period, if the store reports it.
    pub fn refused(
        &mut self,
        key: String,
        uploaded: Option<Timestamp>,
        until: Option<Timestamp>,
        now: Timestamp,
    ) {
        self.0.retain(|_, it| it.until > now);
        let delay = now
            .duration_since(uploaded.unwrap_or(now))
            .clamp(MIN_DELAY, MAX_DELAY);
        let after = |delay: SignedDuration| now.checked_add(delay).unwrap_or(now);
        let (until, presumed_until) = match until.filter(|it| *it > now) {
            Some(until) => (until, after(MAX_DELAY)),
            None => (after(delay * 2), after(delay)),
        };
        self.0.insert(
            key,
            RefusedDeletion {
                uploaded,
                until,
                presumed_until,
            },
        );
    }

    pub fn postpones(&self, key: &str, uploaded: Option<Timestamp>, now: Timestamp) -> bool {
        let covers = |refusal: &RefusedDeletion| {
            let older_by = refusal
                .uploaded
                .zip(uploaded)
                .map(|(refused, own)| refused.duration_since(own));
            now < refusal.presumed_until
                && older_by.is_some_and(|it| {
                    it.abs() < NEIGHBORHOOD && refusal.until.duration_since(now) > it
                })
        };
        self.0.get(key).is_some_and(|it| it.until > now) || self.0.values().any(covers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 1440;

    /// Collects a day of objects, one per minute, every ten minutes. Returns the refusals and the longest delay in minutes.
    fn collect(end_of_lock: impl Fn(i64) -> i64, is_reported: bool) -> (usize, i64) {
        let at = |minute| Timestamp::from_second(minute * 60).unwrap();
        let (mut locks, mut left) = (Locks::default(), (0..DAY).rev().collect::<Vec<_>>());
        let (mut refusals, mut delay) = (0, 0);
        for now in (DAY..12 * DAY).step_by(10) {
            left.retain(|&object| {
                let (key, uploaded, end) =
                    (object.to_string(), Some(at(object)), end_of_lock(object));
                delay = delay.max(now - end.max(DAY));
                if locks.postpones(&key, uploaded, at(now)) {
                    return true;
                }
                if end > now {
                    refusals += 1;
                    locks.refused(key, uploaded, is_reported.then(|| at(end)), at(now));
                }
                end > now
            });
        }
        (refusals, delay)
    }

    #[test]
    fn a_retention_policy_costs_few_requests_and_little_delay() {
        for (is_reported, limit) in [(true, 10), (false, 2 * DAY)] {
            let (refusals, delay) = collect(|it| it + 2 * DAY, is_reported);
            assert!(refusals < 200 && delay <= limit, "{refusals} {delay}");
        }
    }

    #[test]
    fn a_hold_delays_other_objects_by_at_most_a_day() {
        for is_reported in [true, false] {
            let (refusals, delay) =
                collect(|it| if it == 700 { 999 * DAY } else { 0 }, is_reported);
            assert!(refusals < 10 && delay <= DAY, "{refusals} {delay}");
        }
    }
}
