//! Leader election among operator replicas, based on a Lease.
//!
//! The rules match client-go's, so that druid and etcd-druid replicas exclude each other. Clocks of different processes
//! are never compared: a Lease expires when this process has observed it unchanged for long enough, on a monotonic
//! clock.

use jiff::{SignedDuration, Timestamp};

/// The default of `leaderElection.resourceName`, as in etcd-druid.
pub const DEFAULT_LEASE: &str = "druid-leader-election";

/// The timing of leader election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Terms {
    /// Any candidate may acquire a Lease that is unchanged for this long.
    pub lease: SignedDuration,
    /// A leader steps down if it cannot renew for this long. Must be shorter than `lease`.
    pub deadline: SignedDuration,
    /// The interval between attempts.
    pub retry: SignedDuration,
}

/// The content of the Lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderRecord {
    /// Empty if the Lease is released.
    pub holder: String,
    pub acquired: Timestamp,
    pub renewed: Timestamp,
    /// The number of leader changes.
    pub transitions: i32,
    /// The duration that the holder declared.
    pub lease: SignedDuration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    /// Wall-clock time. It is written to the Lease but never used for expiry.
    pub wall: Timestamp,
    /// Monotonic time since the process started.
    pub steady: SignedDuration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Write this record if the Lease is unchanged since it was read, then call [`Campaign::written`].
    Write(LeaderRecord),
    /// Another replica holds the Lease.
    Stand,
    /// Another replica took the Lease, or renewal timed out. All work must stop.
    Lost,
}

/// The election state of one replica.
#[derive(Clone, Debug)]
pub struct Campaign {
    me: String,
    terms: Terms,
    /// The last observed record, and when it was first observed.
    seen: Option<(LeaderRecord, SignedDuration)>,
    /// When the last successful renewal started.
    renewed: Option<SignedDuration>,
}

impl Campaign {
    /// Creates a candidate. `me` must be unique among all processes.
    pub fn new(me: String, terms: Terms) -> Self {
        Self {
            me,
            terms,
            seen: None,
            renewed: None,
        }
    }

    pub fn is_ours(&self, lease: &LeaderRecord) -> bool {
        lease.holder == self.me
    }

    /// Returns whether this replica believes that it is the leader.
    pub fn leads(&self) -> bool {
        self.renewed.is_some()
    }

    /// Returns when the leader must step down unless it renews.
    pub fn ends(&self) -> Option<SignedDuration> {
        self.renewed.map(|at| at + self.terms.deadline)
    }

    /// Decides the next step after a read. `lease` is `None` if the Lease does not exist.
    pub fn read(&mut self, lease: Option<LeaderRecord>, now: Moment) -> Step {
        if self.overdue(now) {
            return Step::Lost;
        }
        let changed = match (&self.seen, &lease) {
            (Some((seen, _)), Some(lease)) => seen != lease,
            (Some(_), None) => {
                self.seen = None;
                false
            }
            (None, _) => true,
        };
        if let (true, Some(lease)) = (changed, &lease) {
            self.seen = Some((lease.clone(), now.steady));
        }
        let Some(lease) = lease else {
            return Step::Write(self.taken(0, now));
        };
        if self.is_ours(&lease) {
            // The holder may also be an earlier process with the same name.
            return Step::Write(LeaderRecord {
                renewed: now.wall,
                lease: self.terms.lease,
                ..lease
            });
        }
        if self.leads() {
            return Step::Lost;
        }
        let unchanged = self.seen.as_ref().map(|(_, since)| now.steady - *since);
        // Wait for the longer of the holder's lease duration and the configured duration.
        let lasts = lease.lease.max(self.terms.lease);
        if lease.holder.is_empty() || unchanged.is_some_and(|it| it > lasts) {
            return Step::Write(self.taken(lease.transitions + 1, now));
        }
        Step::Stand
    }

    /// Handles a failed read or write.
    pub fn failed(&self, now: Moment) -> Option<Step> {
        self.overdue(now).then_some(Step::Lost)
    }

    /// Records a successful write. `begun` is the time of the decision, before the request was sent.
    pub fn written(&mut self, lease: LeaderRecord, begun: Moment) {
        self.renewed = Some(begun.steady);
        self.seen = Some((lease, begun.steady));
    }

    /// Returns the record to write on graceful shutdown, so that a successor need not wait for expiry.
    pub fn released(&self, now: Moment) -> Option<LeaderRecord> {
        let (lease, _) = self.seen.as_ref().filter(|_| self.leads())?;
        Some(LeaderRecord {
            holder: String::new(),
            renewed: now.wall,
            lease: SignedDuration::from_secs(1),
            ..lease.clone()
        })
    }

    fn overdue(&self, now: Moment) -> bool {
        self.ends().is_some_and(|ends| now.steady >= ends)
    }

    fn taken(&self, transitions: i32, now: Moment) -> LeaderRecord {
        LeaderRecord {
            holder: self.me.clone(),
            acquired: now.wall,
            renewed: now.wall,
            transitions,
            lease: self.terms.lease,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TERMS: Terms = Terms {
        lease: SignedDuration::from_secs(15),
        deadline: SignedDuration::from_secs(10),
        retry: SignedDuration::from_secs(2),
    };

    fn at(second: i64) -> Moment {
        Moment {
            wall: Timestamp::from_second(1_000 + second).unwrap(),
            steady: SignedDuration::from_secs(second),
        }
    }

    /// Returns a replica that acquired the Lease at `second`.
    fn leader(name: &str, second: i64) -> (Campaign, LeaderRecord) {
        let mut campaign = Campaign::new(name.to_owned(), TERMS);
        let Step::Write(held) = campaign.read(None, at(second)) else {
            panic!()
        };
        campaign.written(held.clone(), at(second));
        assert!(campaign.leads());
        (campaign, held)
    }

    #[test]
    fn missing_lease_is_acquired_and_renewed() {
        let (mut a, held) = leader("a", 0);
        assert_eq!((held.holder.as_str(), held.transitions), ("a", 0));
        let Step::Write(renewed) = a.read(Some(held.clone()), at(2)) else {
            panic!()
        };
        assert_eq!(renewed.acquired, held.acquired);
        assert_eq!(renewed.renewed, at(2).wall);
    }

    #[test]
    fn renewed_lease_is_respected_despite_clock_skew() {
        let (_, mut held) = leader("a", 0);
        let mut b = Campaign::new("b".to_owned(), TERMS);
        for second in 0..100 {
            // The holder's clock is an hour behind.
            held.renewed = at(second - 3600).wall;
            assert_eq!(b.read(Some(held.clone()), at(second)), Step::Stand);
        }
    }

    #[test]
    fn expired_lease_is_acquired() {
        let (mut a, held) = leader("a", 0);
        let mut b = Campaign::new("b".to_owned(), TERMS);
        assert_eq!(b.read(Some(held.clone()), at(100)), Step::Stand);
        assert_eq!(b.read(Some(held.clone()), at(115)), Step::Stand);
        let Step::Write(taken) = b.read(Some(held.clone()), at(116)) else {
            panic!()
        };
        assert_eq!((taken.holder.as_str(), taken.transitions), ("b", 1));
        assert_eq!(a.read(Some(taken), at(5)), Step::Lost);
        // A longer declared duration is respected.
        let longer = LeaderRecord {
            lease: SignedDuration::from_secs(60),
            ..held
        };
        let mut c = Campaign::new("c".to_owned(), TERMS);
        assert_eq!(c.read(Some(longer.clone()), at(0)), Step::Stand);
        assert_eq!(c.read(Some(longer.clone()), at(60)), Step::Stand);
        assert!(matches!(c.read(Some(longer), at(61)), Step::Write(_)));
    }

    #[test]
    fn leader_that_cannot_renew_stops_before_takeover() {
        let (mut a, held) = leader("a", 0);
        assert_eq!(a.failed(at(9)), None);
        assert_eq!(a.failed(at(10)), Some(Step::Lost));
        assert_eq!(a.read(Some(held), at(10)), Step::Lost);
        assert!(TERMS.deadline < TERMS.lease);
    }

    #[test]
    fn released_lease_is_acquired_immediately() {
        let (a, _) = leader("a", 0);
        let free = a.released(at(3)).unwrap();
        let mut b = Campaign::new("b".to_owned(), TERMS);
        assert_eq!(b.released(at(3)), None);
        assert!(matches!(b.read(Some(free), at(3)), Step::Write(_)));
    }

    #[test]
    fn leader_recreates_a_deleted_lease() {
        let (mut a, _) = leader("a", 0);
        assert!(matches!(a.read(None, at(2)), Step::Write(held) if held.holder == "a"));
    }

    /// A candidate and its pending write: the record, the resource version and the time of the decision.
    type Candidate = (Campaign, Option<(LeaderRecord, u32, Moment)>);

    /// Explores all bounded interleavings of two candidates' reads and writes. At most one has an unexpired leadership.
    #[test]
    fn at_most_one_leader() {
        fn go(store: &(Option<LeaderRecord>, u32), who: &[Candidate], second: i64, left: u32) {
            let leading = who.iter().filter(|(it, _)| {
                it.ends()
                    .is_some_and(|ends| SignedDuration::from_secs(second) < ends)
            });
            assert!(leading.count() <= 1, "{who:?}");
            if left == 0 {
                return;
            }
            for index in 0..who.len() {
                for wait in [0, 9, 16] {
                    let (mut store, mut who) = (store.clone(), who.to_vec());
                    let now = at(second + wait);
                    let (campaign, pending) = &mut who[index];
                    match pending.take() {
                        // The write succeeds only if the Lease is unchanged since the read.
                        Some((held, version, begun)) => {
                            if store.1 == version {
                                store = (Some(held.clone()), version + 1);
                                campaign.written(held, begun);
                            }
                        }
                        None => match campaign.read(store.0.clone(), now) {
                            Step::Write(held) => *pending = Some((held, store.1, now)),
                            Step::Stand => {}
                            Step::Lost => *campaign = Campaign::new(format!("{index}'"), TERMS),
                        },
                    }
                    go(&store, &who, second + wait, left - 1);
                }
            }
        }
        let who = ["a", "b"].map(|name| (Campaign::new(name.to_owned(), TERMS), None));
        go(&(None, 0), &who, 0, 7);
    }
}
