//! Clusters that share a backup store, driven by the real decisions. Every write has a unique number, so a history is a
//! list of numbers that is indexed by revision.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;

use druid_etcd_format::Revision;
use jiff::{SignedDuration, Timestamp};

use crate::codec::Codec;
use crate::history::History;
use crate::listing::Listing;
use crate::names::{Key, Kind, Layout, Name, Prefix, UnixSeconds};
use crate::origin::Origin;
use crate::retention::{self, FullSnapshotPolicy, Policy};
use crate::timeline::{Author, Placement, Reason, Timeline, TimelineId, TimelineStatus};
use crate::writer::audit::{Audit, Verdict};
use crate::writer::locate::{Cluster, Evidence, Located, Probe, locate};

/// The write at each revision. The first revision and a bumped revision have none.
pub(super) type Writes = BTreeMap<Revision, Option<u32>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Guard {
    ContentComparison,
    Audit,
}

#[derive(Clone, Debug)]
pub(super) struct Etcd {
    pub(super) id: u32,
    pub(super) writes: Writes,
    pub(super) compacted: Revision,
    pub(super) has_quorum: bool,
    origin: Option<Origin>,
    snapshotter: Option<Snapshotter>,
}

#[derive(Clone, Debug)]
struct Snapshotter {
    timeline: Timeline,
    audit: Audit,
    covered: Revision,
}

#[derive(Debug)]
pub(super) struct World {
    pub(super) clusters: Vec<Etcd>,
    pub(super) objects: BTreeMap<Key, Writes>,
    pub(super) records: Vec<Timeline>,
    pub(super) policy: Policy,
    pub(super) now: Timestamp,
    pub(super) disabled: Option<Guard>,
    /// How often a full snapshot was downloaded for a comparison.
    pub(super) compared_fulls: Cell<usize>,
    counter: u32,
}

fn last(writes: &Writes) -> Revision {
    *writes.last_key_value().unwrap().0
}

impl World {
    pub(super) fn new() -> Self {
        let mut world = Self {
            clusters: Vec::new(),
            objects: BTreeMap::new(),
            records: Vec::new(),
            policy: Policy {
                fulls: FullSnapshotPolicy::LimitBased(NonZeroUsize::MIN),
                deltas: SignedDuration::ZERO,
                window: SignedDuration::ZERO,
            },
            now: Timestamp::from_second(1_700_000_000).unwrap(),
            disabled: None,
            compared_fulls: Cell::new(0),
            counter: 0,
        };
        world.add(Writes::from([(Revision::FIRST, None)]));
        world.back_up(0);
        world
    }

    fn unique(&mut self) -> u32 {
        self.counter += 1;
        self.counter
    }

    /// Adds a cluster, which has not looked at the store yet.
    pub(super) fn add(&mut self, writes: Writes) -> usize {
        let id = self.unique();
        self.clusters.push(Etcd {
            id,
            writes,
            compacted: Revision::FIRST,
            has_quorum: true,
            origin: None,
            snapshotter: None,
        });
        self.clusters.len() - 1
    }

    pub(super) fn listing(&self) -> Listing {
        let keys: Vec<String> = self.objects.keys().map(ToString::to_string).collect();
        let listed = keys.iter().map(|it| (it.as_str(), Some(1)));
        Listing::read(&Prefix::default(), listed).with_timelines(self.records.clone())
    }

    pub(super) fn standing(&self, who: usize) -> TimelineStatus {
        let own = &self.clusters[who].snapshotter.as_ref().unwrap().timeline;
        TimelineStatus::new(self.listing().timelines(), own.id)
    }

    /// Returns the writes that any snapshot contains.
    pub(super) fn stored(&self) -> BTreeSet<u32> {
        self.objects
            .values()
            .flat_map(Writes::values)
            .flatten()
            .copied()
            .collect()
    }

    pub(super) fn restored(&self, timeline: TimelineId) -> Writes {
        let chain = self.listing().on(timeline).newest().unwrap();
        let keys = chain
            .deltas
            .iter()
            .rev()
            .map(|it| &it.object.key)
            .chain([&chain.base.key]);
        keys.flat_map(|it| self.objects[it].clone()).collect()
    }

    /// Applies the selection rules of etcd-backup-restore: sort `v2/` by last revision and time, and take the last
    /// full snapshot and every delta after it.
    pub(super) fn restored_by_upstream(&self) -> Writes {
        let mut keys: Vec<&Key> = self
            .objects
            .keys()
            .filter(|it| it.to_string().contains("v2/"))
            .collect();
        keys.sort_by_key(|it| (it.name.last(), it.name.created()));
        let base = keys
            .iter()
            .rposition(|it| it.name.kind() == Kind::Full)
            .unwrap();
        keys[base..]
            .iter()
            .flat_map(|it| self.objects[*it].clone())
            .collect()
    }

    pub(super) fn write(&mut self, who: usize, count: usize) {
        for _ in 0..count {
            let number = self.unique();
            let writes = &mut self.clusters[who].writes;
            writes.insert(last(writes).next(), Some(number));
        }
    }

    pub(super) fn restart(&mut self, who: usize) {
        self.clusters[who].snapshotter = None;
    }

    /// Drops the latest writes and keeps the cluster ID, like a volume snapshot.
    pub(super) fn set_back(&mut self, who: usize, count: usize) {
        let writes = &mut self.clusters[who].writes;
        for _ in 0..count {
            if writes[&last(writes)].is_some() {
                writes.pop_last();
            }
        }
        self.restart(who);
    }

    /// Restores a timeline without its latest `undone` writes, with a revision bump.
    pub(super) fn restore(&mut self, who: usize, from: TimelineId, undone: usize) {
        self.clusters[who].writes = self.restored(from);
        self.clusters[who].id = self.unique();
        self.set_back(who, undone);
        let (listing, cluster) = (self.listing(), self.cluster(who));
        let first = listing.timelines().bumped_revision(cluster.revision);
        let (fork, placement) = (Some(cluster.revision), Placement::Shared { first });
        let timeline = listing.timelines().start(
            Reason::Restore,
            Some(from),
            fork,
            placement,
            &cluster.author,
        );
        self.records.push(timeline);
        self.clusters[who].writes.insert(first, None);
        self.clusters[who].compacted = first;
        // The snapshot of a restore is dated like its record.
        self.now -= SignedDuration::from_secs(1);
        self.store(who, Layout::V2, None);
    }

    /// Restores like `druid restore`, which keeps the cluster ID, writes nothing to the store and stops no snapshotter.
    pub(super) fn restore_manually(
        &mut self,
        who: usize,
        to: Revision,
        bumped_to: Option<Revision>,
    ) {
        let (listing, etcd) = (self.listing(), &mut self.clusters[who]);
        etcd.writes.retain(|it, _| *it <= to);
        etcd.writes.extend(bumped_to.map(|it| (it, None)));
        etcd.compacted = bumped_to.unwrap_or(Revision::FIRST);
        let timeline = listing.timelines().at_revision(listing.timeline().id, to);
        etcd.origin = Some(listing.timelines().origin(
            listing.on(timeline).timeline(),
            to,
            bumped_to,
        ));
    }

    fn cluster(&mut self, who: usize) -> Cluster {
        self.now += SignedDuration::from_secs(1);
        let (salt, etcd) = (self.unique(), &self.clusters[who]);
        Cluster {
            revision: last(&etcd.writes),
            raft_index: etcd.writes.len() as u64,
            has_quorum: etcd.has_quorum,
            author: Author {
                cluster: etcd.id.to_string(),
                writer: Some(who.to_string()),
                origin: etcd.origin,
                now: self.now,
                salt,
            },
            takes_deltas: true,
            disputed: None,
        }
    }

    /// Answers probes until a decision is made.
    fn decide<T>(&self, who: usize, mut decide: impl FnMut(&Evidence) -> Result<T, Probe>) -> T {
        let (etcd, mut evidence) = (&self.clusters[who], Evidence::default());
        loop {
            let probe = match decide(&evidence) {
                Ok(decision) => return decision,
                Err(probe) => probe,
            };
            if probe.object.is_full() {
                self.compared_fulls.update(|count| count + 1);
            }

            let stored = &self.objects[&probe.object.key];
            let at = probe.at.unwrap_or(last(stored));
            let write = |writes: &Writes| writes.get(&at).copied().flatten();
            let history = match write(stored)
                .zip(write(&etcd.writes))
                .filter(|_| at >= etcd.compacted)
            {
                Some((a, b)) if a == b || self.disabled == Some(Guard::ContentComparison) => {
                    History::Same
                }
                Some(_) => History::Other,
                None => History::Unknown,
            };
            evidence.0.insert(probe, history);
        }
    }

    fn survey(&mut self, who: usize, disputed: Option<TimelineId>) {
        let (listing, cluster) = (
            self.listing(),
            Cluster {
                disputed,
                ..self.cluster(who)
            },
        );
        let (id, history, record) = match self.decide(who, |it| locate(&listing, &cluster, it)) {
            Located::Continue(id, history) => (id, history, None),
            Located::Adopt(timeline, history) => (timeline.id, history, Some(timeline)),
            Located::Start(timeline) => (timeline.id, History::Unknown, Some(timeline)),
        };
        self.records.extend(record);
        let listing = self.listing().on(id);
        let covered = listing
            .newest()
            .ok()
            .map(|it| it.to)
            .filter(|_| history == History::Same);
        let timeline = listing.timeline().clone();
        let layout = timeline.layout();
        self.clusters[who].snapshotter = Some(Snapshotter {
            timeline,
            audit: Audit::new(&listing, &cluster),
            covered: covered.unwrap_or(cluster.revision),
        });
        if covered.is_none() {
            self.store(who, layout, None);
        }
    }

    /// Stores a delta from `start`, or else a full snapshot.
    fn store(&mut self, who: usize, layout: Layout, start: Option<Revision>) {
        self.now += SignedDuration::from_secs(1);
        let (etcd, created) = (&mut self.clusters[who], UnixSeconds::of(self.now).unwrap());
        let name = match start {
            Some(start) => Name::delta(start, last(&etcd.writes), created, Codec::Gzip),
            None => Some(Name::full(last(&etcd.writes), created, Codec::Gzip, false)),
        };
        let Some(name) = name else { return };
        if let Some(snapshotter) = &mut etcd.snapshotter {
            snapshotter.audit.expect(&name);
            snapshotter.covered = name.last();
        }
        let content = etcd
            .writes
            .clone()
            .split_off(&start.unwrap_or(Revision::FIRST));
        self.objects.insert(
            Key::new(&Prefix::default(), name).in_layout(layout),
            content,
        );
    }

    fn snapshotter(&mut self, who: usize) -> Snapshotter {
        if self.clusters[who].snapshotter.is_none() {
            self.survey(who, None);
        }
        self.clusters[who].snapshotter.clone().unwrap()
    }

    /// Stores a delta, without an audit.
    pub(super) fn back_up(&mut self, who: usize) {
        let Snapshotter {
            timeline, covered, ..
        } = self.snapshotter(who);
        self.store(who, timeline.layout(), Some(covered.next()));
    }

    pub(super) fn audit(&mut self, who: usize) {
        let mut own = self.snapshotter(who);
        if self.disabled == Some(Guard::Audit) {
            return;
        }
        let (id, layout, cluster) = (own.timeline.id, own.timeline.layout(), self.cluster(who));
        let listing = self.listing().on(id);
        let verdict = self.decide(who, |it| own.audit.check(&listing, &cluster, it));
        self.clusters[who].snapshotter = Some(own);
        match verdict {
            Verdict::Continue => {}
            Verdict::Claim | Verdict::Broken | Verdict::Overlapping => {
                self.store(who, layout, None);
            }
            Verdict::Relocate => self.survey(who, None),
            Verdict::Disputed => self.survey(who, Some(id)),
        }
    }

    pub(super) fn full(&mut self, who: usize) {
        self.audit(who);
        self.back_up(who);
        let layout = self.snapshotter(who).timeline.layout();
        self.store(who, layout, None);
    }

    /// Takes a full snapshot like `druid snapshot --once full`.
    pub(super) fn full_without_delta(&mut self, who: usize) {
        self.audit(who);
        let layout = self.snapshotter(who).timeline.layout();
        self.store(who, layout, None);
    }

    pub(super) fn collect(&mut self, who: usize) {
        self.audit(who);
        let listing = self.listing().on(self.standing(who).timeline);
        for deletion in retention::decide(&listing, &self.policy, self.now.into()) {
            self.objects.remove(&deletion.key);
        }
    }
}
