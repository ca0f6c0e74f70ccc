//! The state of the simulated members, and the safety invariants that the operator must preserve.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use druid_operator_core::etcds::BASE;
use druid_upgrade::etcd::version::{Minor, Version};

use super::FleetError;
use super::etcds::FleetSize;

/// How often the leader polls the members' versions.
const VERSION_CHECK: Duration = Duration::from_secs(4);

/// A member, by the number of its Etcd and its ordinal.
#[derive(Clone, Copy, Debug)]
pub(super) struct MemberRef {
    pub(super) etcd: usize,
    pub(super) ordinal: usize,
}

#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) version: Version,
    pub(super) up: bool,
    /// etcd's configuration as it is mounted.
    pub(super) config: String,
}

/// The members of one Etcd.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(super) number: usize,
    pub(super) members: Vec<Member>,
    pub(super) leader: usize,
    pub(super) term: u64,
    pub(super) revision: i64,
    elected: Instant,
    /// When a member was last started.
    started: Instant,
    /// When the first snapshot was requested.
    pub(crate) snapshot: Option<Instant>,
    pub(super) verified: bool,
    /// The first and last time that a serving member was stopped.
    pub(crate) restarts: Option<(Instant, Instant)>,
}

impl Cluster {
    /// Returns whether all members are serving on this version.
    pub(crate) fn runs(&self, version: Version) -> bool {
        self.members.iter().all(|it| it.up && it.version == version)
    }

    /// Returns the cluster version, which changes at the leader's next poll, or immediately with a single member.
    pub(super) fn version(&self) -> Minor {
        let checks = |at: Instant| {
            let led = at.saturating_duration_since(self.elected);
            led.as_millis() / VERSION_CHECK.as_millis()
        };
        let has_asked = self.members.len() == 1 || checks(Instant::now()) > checks(self.started);
        let lowest = self.members.iter().map(|it| it.version).min();
        lowest.filter(|_| has_asked).unwrap_or(BASE).minor
    }

    pub(super) fn elect(&mut self, ordinal: usize) {
        (self.leader, self.elected) = (ordinal, Instant::now());
        self.term += 1;
    }
}

#[derive(Debug)]
pub(crate) struct Clusters {
    pub(super) size: FleetSize,
    all: Vec<Mutex<Cluster>>,
    bad_image: AtomicBool,
    /// The first violation or simulation failure.
    broken: OnceLock<String>,
}

impl Clusters {
    pub(super) fn new(size: FleetSize) -> Self {
        let member = Member {
            version: BASE,
            up: false,
            config: String::new(),
        };
        let cluster = |number| Cluster {
            number,
            members: vec![member.clone(); size.members],
            leader: 0,
            term: 2,
            revision: 100,
            elected: Instant::now(),
            started: Instant::now(),
            snapshot: None,
            verified: false,
            restarts: None,
        };
        Self {
            size,
            all: (0..size.etcds).map(cluster).map(Mutex::new).collect(),
            bad_image: AtomicBool::new(false),
            broken: OnceLock::new(),
        }
    }

    pub(crate) fn get(&self, number: usize) -> MutexGuard<'_, Cluster> {
        let cluster = self.all[number].lock();
        cluster.unwrap_or_else(PoisonError::into_inner)
    }

    /// With a bad image, the target etcd prints its version but crashes when started as a server.
    pub(crate) fn set_bad_image(&self, bad: bool) {
        self.bad_image.store(bad, Ordering::Relaxed);
    }

    pub(super) fn broke(&self, what: String) {
        self.broken.get_or_init(|| what);
    }

    /// Fails if an invariant was violated or the simulation failed.
    pub(in crate::bench) fn check(&self) -> Result<(), FleetError> {
        let broken = self.broken.get().cloned();
        broken.map_or(Ok(()), |it| Err(FleetError::Broken(it)))
    }

    pub(super) fn stop(&self, member: MemberRef) {
        let mut cluster = self.get(member.etcd);
        if !cluster.members[member.ordinal].up {
            return;
        }
        if cluster.members.iter().any(|it| !it.up) {
            self.broke(format!(
                "{member:?} was stopped while another member was down"
            ));
        }
        if cluster.members.len() > 1 && cluster.leader == member.ordinal {
            self.broke(format!("{member:?} was stopped while it was the leader"));
        }
        cluster.members[member.ordinal].up = false;
        let now = Instant::now();
        cluster.restarts = Some((cluster.restarts.map_or(now, |it| it.0), now));
    }

    /// Returns whether the member started.
    pub(super) fn start(&self, member: MemberRef, version: Version) -> bool {
        let mut cluster = self.get(member.etcd);
        if version > BASE && !cluster.verified {
            self.broke(format!(
                "{member:?} starts on {version} without a verified snapshot"
            ));
        }
        let up = version == BASE || !self.bad_image.load(Ordering::Relaxed);
        cluster.started = Instant::now();
        let started = &mut cluster.members[member.ordinal];
        (started.version, started.up) = (version, up);
        up
    }
}
