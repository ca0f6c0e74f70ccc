//! Measures the recovery point: the age of the oldest acknowledged write that is not in the backup store.
//!
//! The measurement uses only samples of etcd's revision and the revision that the store covers. It does not depend on
//! the snapshotter's watch, so it also works while the watch is broken or delta snapshots are disabled.

use druid_etcd_format::Revision;
use jiff::{SignedDuration, Timestamp};

use super::snapshotter::SnapshotterState;

/// With more samples, every second one is dropped, which only overestimates the age.
const MAX_SAMPLES: usize = 256;
/// The lowest value of [`limit`].
const MIN_LIMIT: SignedDuration = SignedDuration::from_mins(5);

/// Returns the age above which the backups are late: three delta periods, or without delta snapshots the interval of
/// the full snapshots and their timeout.
pub fn limit(
    delta_period: Option<SignedDuration>,
    full_interval: SignedDuration,
    full_timeout: SignedDuration,
) -> SignedDuration {
    let expected = delta_period.map_or_else(
        || full_interval.saturating_add(full_timeout),
        |it| it.saturating_mul(3),
    );
    expected.max(MIN_LIMIT)
}

#[derive(Clone, Debug, Default)]
pub struct Rpo {
    /// Revisions in ascending order, each with the last time at which it was etcd's revision.
    samples: Vec<(Revision, Timestamp)>,
    /// `None` on a follower, whose sidecar does not know what the store covers.
    leader_since: Option<Timestamp>,
    covered: Option<Revision>,
    /// The time of the full snapshot, if no delta snapshot follows it.
    full_at: Option<Timestamp>,
}

impl Rpo {
    /// Records the member's revision.
    pub fn sample(&mut self, revision: Revision, now: Timestamp) {
        // A lower revision means that the cluster was restored.
        if self.samples.last().is_some_and(|it| it.0 > revision) {
            self.samples.clear();
            (self.covered, self.full_at) = (None, None);
        }
        self.samples.pop_if(|it| it.0 == revision);
        if self.samples.len() >= MAX_SAMPLES {
            self.samples = self.samples.iter().copied().step_by(2).collect();
        }
        self.samples.push((revision, now));
    }

    /// Returns the member's revision at the last sample.
    pub fn last_sampled(&self) -> Option<Revision> {
        self.samples.last().map(|(revision, _)| *revision)
    }

    /// Records the member's role. Without a leader, the previous role stays in effect.
    pub fn set_leader(&mut self, is_leader: bool, now: Timestamp) {
        if is_leader {
            self.leader_since.get_or_insert(now);
        } else {
            (self.leader_since, self.covered, self.full_at) = (None, None, None);
        }
    }

    /// Records what the store covers. An inactive snapshotter has no newer knowledge.
    pub fn set_stored(&mut self, state: &SnapshotterState) {
        if !state.active || self.leader_since.is_none() {
            return;
        }
        self.covered = state.covered;
        let full = state.base.as_ref().map(|it| &it.key.name);
        self.full_at = full
            .filter(|it| Some(it.last()) == state.covered)
            .map(|it| it.created().time());
        let stored = self
            .samples
            .partition_point(|it| Some(it.0) <= self.covered);
        self.samples.drain(..stored.saturating_sub(1));
    }

    /// Returns the age, which errs on the high side by at most the interval between two samples. Returns `None` on a
    /// follower. While the content of the store is unknown, the age counts from the start of the leadership.
    pub fn age(&self, now: Timestamp) -> Option<SignedDuration> {
        let leader_since = self.leader_since?;
        let since = match (self.covered, self.samples.first().zip(self.samples.last())) {
            (Some(covered), Some((_, last))) if last.0 <= covered => now,
            (Some(covered), Some((first, _))) => {
                let stored = self.samples.iter().rfind(|it| it.0 <= covered);
                let earliest = first.1.min(leader_since);
                stored.map_or_else(|| self.full_at.unwrap_or(earliest), |it| it.1)
            }
            (None, _) | (_, None) => leader_since,
        };
        Some(now.duration_since(since).max(SignedDuration::ZERO))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::listing::Object;
    use crate::names::{Key, Prefix};
    use crate::snapshotter::Health;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    /// A store with a full snapshot of revision 5 at second 10.
    fn store(covered: Option<i64>) -> SnapshotterState {
        let key = Key::parse(
            &Prefix::parse("p").unwrap(),
            "p/v2/Full-00000000-00000005-10",
        )
        .unwrap();
        SnapshotterState {
            health: Health::Idle,
            active: covered.is_some(),
            base: Some(Object { key, bytes: None }),
            covered: covered.and_then(Revision::new),
            observed: None,
            as_of: None,
            newest_delta: None,
            spooled: 0,
            waiting: 0,
            full_running: false,
            incomplete: None,
        }
    }

    /// Polls the leader, and returns the age in seconds.
    fn poll(rpo: &mut Rpo, second: i64, revision: i64, covered: Option<i64>) -> i64 {
        rpo.sample(Revision::new(revision).unwrap(), at(second));
        rpo.set_leader(true, at(second));
        rpo.set_stored(&store(covered));
        rpo.age(at(second)).unwrap().as_secs()
    }

    #[test]
    fn idle_cluster_has_age_zero_and_a_write_counts_from_the_last_idle_sample() {
        let mut rpo = Rpo::default();
        assert_eq!(poll(&mut rpo, 100, 7, Some(7)), 0);
        assert_eq!(poll(&mut rpo, 9000, 7, Some(7)), 0);
        assert_eq!(rpo.age(at(9900)), Some(SignedDuration::ZERO));
        assert_eq!(poll(&mut rpo, 9005, 8, Some(7)), 5);
        assert_eq!(poll(&mut rpo, 9010, 9, Some(7)), 10);
        assert_eq!(poll(&mut rpo, 9015, 9, Some(8)), 10);
        assert_eq!(poll(&mut rpo, 9020, 9, Some(9)), 0);
    }

    #[test]
    fn age_grows_with_bounded_memory_while_nothing_is_stored() {
        let mut rpo = Rpo::default();
        poll(&mut rpo, 100, 7, Some(7));
        for second in 101..5000 {
            // The snapshotter becomes inactive when it has to list the store again.
            let covered = (second < 1000).then_some(7);
            assert_eq!(poll(&mut rpo, second, second, covered), second - 100);
            assert!(rpo.samples.len() <= MAX_SAMPLES);
        }
        // The age also grows while etcd does not respond.
        assert_eq!(rpo.age(at(6000)).unwrap().as_secs(), 5900);
        assert!(poll(&mut rpo, 5000, 5000, Some(4000)) >= 999);
    }

    #[test]
    fn new_leader_uses_its_samples_as_a_follower_and_a_new_sidecar_the_full_snapshot() {
        let mut rpo = Rpo::default();
        rpo.sample(Revision::new(7).unwrap(), at(50));
        rpo.set_leader(false, at(50));
        assert_eq!(rpo.age(at(60)), None);
        assert_eq!(poll(&mut rpo, 100, 9, None), 0);
        assert_eq!(poll(&mut rpo, 130, 9, None), 30);
        assert_eq!(poll(&mut rpo, 140, 9, Some(7)), 90);
        assert_eq!(poll(&mut Rpo::default(), 140, 9, Some(5)), 130);
    }

    #[test]
    fn coverage_of_an_earlier_history_does_not_count() {
        let mut rpo = Rpo::default();
        poll(&mut rpo, 100, 70, Some(70));
        assert!(poll(&mut rpo, 200, 9, None) > 0);
    }
}
