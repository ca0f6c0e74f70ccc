//! Chooses the raft index at which a restored cluster starts.
//!
//! A simple token contains the raft index of its login, and etcd waits until it has applied that index before it looks
//! the token up. A restored cluster must therefore start above every index of the cluster that it replaces. Otherwise
//! the requests of that cluster's clients hang, and the clients never log in again.
//!
//! The last index of a lost cluster is unknown, so there are two upper bounds:
//!
//! - The time in microseconds, because no cluster commits a million entries per second. It also covers earlier restores
//!   that left no trace, but only a single member can use it.
//! - [`INDEX_BUMP`] above the start of every restored cluster that the backups record. Members that are restored
//!   separately compute the same value, from any snapshot of one cluster.
//!
//! Both stay below 2^53, so etcd's metrics and JSON tools show the index exactly.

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
    /// Whether the restored database has users.
    pub has_users: bool,
    /// The highest known start index of an earlier cluster, or 0.
    pub earlier_start: u64,
    pub now: Timestamp,
}

impl StartInputs {
    pub fn start_index(self) -> u64 {
        let bumped = self.earlier_start.saturating_add(INDEX_BUMP);

        if self.members > 1 {
            // Without users, etcd ignores tokens. etcdutl's index then lets other tools restore some of the members.
            return if self.has_users { bumped } else { self.members };
        }

        match u64::try_from(self.now.as_microsecond()) {
            Ok(clock) if clock > self.earlier_start.max(INDEX_BUMP) => clock,
            Ok(_) | Err(_) => bumped,
        }
    }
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
            has_users: true,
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
    fn several_members_agree_at_any_time() {
        for second in [0, NOW] {
            assert_eq!(inputs(3, 7, second).start_index(), 7 + INDEX_BUMP);
        }
    }

    #[test]
    fn several_members_without_users_start_as_with_etcdutl() {
        let mut inputs = inputs(3, INDEX_BUMP, NOW);
        inputs.has_users = false;
        assert_eq!(inputs.start_index(), 3);
    }
}
