//! Chooses the raft index at which a restored cluster starts.
//!
//! A simple token contains the raft index of its login, and etcd waits until it has applied that index before it looks
//! the token up. A restored cluster must therefore start above every index of the cluster that it replaces. Otherwise
//! the requests of that cluster's clients hang, and the clients never log in again.
//!
//! The last index of a lost cluster is unknown. The time in microseconds is an upper bound, because no cluster commits a
//! million entries per second. It stays below 2^53, so etcd's metrics and JSON tools show the index exactly. If the
//! clock is behind the recorded start of an earlier cluster, the index is [`INDEX_BUMP`] above that start.
//!
//! Members that are restored separately, at different times or by different tools, must agree on the index. They keep
//! etcdutl's unless the user specifies one.

use jiff::Timestamp;

use super::listing::Listing;
use super::origin::Origin;

/// More entries than a cluster commits: three years at 10,000 per second.
const INDEX_BUMP: u64 = 1_000_000_000_000;

/// The highest start index. etcd 3.4 parses the index in a token as a signed number.
pub const MAX_START: u64 = 1 << 62;

/// What determines the start index of a restored cluster.
#[derive(Clone, Copy, Debug)]
pub struct StartInputs {
    pub members: u64,
    /// The highest known start index of an earlier cluster, or 0.
    pub earlier_start: u64,
    pub now: Timestamp,
}

impl StartInputs {
    pub fn start_index(self) -> u64 {
        if self.members > 1 {
            return self.members;
        }

        match u64::try_from(self.now.as_microsecond()) {
            Ok(clock) if clock > self.earlier_start.max(INDEX_BUMP) => clock,
            Ok(_) | Err(_) => self.earlier_start.saturating_add(INDEX_BUMP),
        }
    }
}

/// Returns whether a start index exceeds every index of a cluster that was never restored.
pub fn is_raised(start_index: u64) -> bool {
    start_index >= INDEX_BUMP
}

/// Returns the start index in an origin, or 0. A corrupt record must not exhaust the range of indexes.
pub fn recorded_start(origin: Option<Origin>) -> u64 {
    match origin.and_then(|it| it.raft_index) {
        Some(index) if index <= MAX_START => index,
        Some(_) | None => 0,
    }
}

/// Returns the highest start index that a timeline of the store records, or 0.
pub fn highest_start(listing: &Listing) -> u64 {
    let timelines = listing.timelines().all().iter();
    let starts = timelines.map(|timeline| recorded_start(timeline.origin()));
    starts.max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_800_000_000;

    fn inputs(members: u64, earlier_start: u64, second: i64) -> StartInputs {
        StartInputs {
            members,
            earlier_start,
            now: Timestamp::from_second(second).unwrap(),
        }
    }

    #[test]
    fn single_member_passes_an_unrecorded_restore() {
        let first = inputs(1, 0, NOW).start_index();
        assert_eq!(inputs(1, 0, NOW + 1).start_index(), first + 1_000_000);
    }

    #[test]
    fn slow_clock_does_not_lower_the_index() {
        let first = inputs(1, 0, NOW).start_index();
        for second in [-1, 0, NOW - 60, NOW] {
            assert_eq!(inputs(1, first, second).start_index(), first + INDEX_BUMP);
        }
        assert_eq!(inputs(1, 0, 1).start_index(), INDEX_BUMP);
    }

    #[test]
    fn several_members_start_as_with_etcdutl() {
        assert_eq!(inputs(3, INDEX_BUMP, NOW).start_index(), 3);
    }
}
