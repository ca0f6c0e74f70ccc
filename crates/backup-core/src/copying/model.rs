//! Model check of copies in both directions between two stores whose clusters write, fork and collect garbage.
//!
//! - A copy never displaces a write that only the destination has had, and no other destination counts as in use.
//! - After a copy, both stores restore the same snapshot of the same timeline.
//! - An interrupted copy restores the source's timeline, or the timeline that the destination restored before.

use druid_etcd_format::Revision;

use super::*;
use crate::codec::Codec;
use crate::names::UnixSeconds;
use crate::timeline::{Author, Placement, Reason, TimelineId};

#[derive(Clone, Copy, Debug)]
enum Event {
    Full,
    Delta,
    /// A restore with a revision bump.
    Restore,
    /// The cluster is set back, and continues on a separate timeline.
    Diverge,
    /// Garbage collection keeps only the current chain and its record.
    Collect,
    /// A copy to the other store.
    Copy,
}

const EVENTS: [Event; 6] = [
    Event::Full,
    Event::Delta,
    Event::Restore,
    Event::Diverge,
    Event::Collect,
    Event::Copy,
];

/// A safeguard that the search omits, to show that the invariants depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Omitted {
    Refusal,
    Records,
    Order,
    StaleCheck,
}

#[derive(Clone, Debug, Default)]
struct Store {
    keys: Vec<String>,
    records: Vec<Timeline>,
    manifest: Manifest,
    /// Whether the cluster has written since the last copy from this store.
    has_own_writes: bool,
}

impl Store {
    fn listing(&self) -> Listing {
        let keys = self.keys.iter().map(|it| (it.as_str(), Some(1)));
        Listing::read(&Prefix::default(), keys).with_timelines(self.records.clone())
    }

    /// Returns the timeline and the last snapshot of a restore.
    fn restores(&self) -> Option<(TimelineId, Key)> {
        let listing = self.listing();
        listing.newest().ok()?;
        Some((
            listing.timeline().id,
            listing.snapshots().last()?.key.clone(),
        ))
    }

    fn write(&mut self, timeline: &Timeline, name: Name) {
        let key = Key::new(&Prefix::default(), name).in_layout(timeline.layout());
        self.keys.push(key.to_string());
        self.has_own_writes = true;
    }

    fn fork(&mut self, reason: Reason, placement: Placement, now: Timestamp) -> Timeline {
        let listing = self.listing();
        let author = Author {
            origin: None,
            cluster: "c".to_owned(),
            writer: None,
            now,
            salt: now.as_second().try_into().unwrap(),
        };
        let parent = Some(listing.timeline().id);
        let timeline =
            listing
                .timelines()
                .start(reason, parent, Some(Revision::FIRST), placement, &author);
        self.records.push(timeline.clone());
        timeline
    }

    fn plan(&self, to: &Self) -> CopyPlan {
        let stores = Stores {
            source: &self.listing(),
            source_manifest: &self.manifest,
            destination: &to.listing(),
            destination_manifest: &to.manifest,
        };
        plan(
            &stores,
            &Prefix::default(),
            Limits::default(),
            Timestamp::UNIX_EPOCH,
        )
    }

    fn copy(&mut self, to: &mut Self, omitted: Option<Omitted>) -> Result<(), &'static str> {
        let mut plan = self.plan(to);
        let is_refused = !(plan.own_snapshots.is_empty() && plan.own_timelines.is_empty())
            && omitted != Some(Omitted::Refusal);
        match (is_refused, to.has_own_writes) {
            (true, true) => return Ok(()),
            (true, false) => return Err("refused without cause"),
            (false, true) => return Err("copied into a store in use"),
            (false, false) => {}
        }
        if plan.stale.is_some() && omitted != Some(Omitted::StaleCheck) {
            return Ok(());
        }
        match omitted {
            Some(Omitted::Records) => plan.records.clear(),
            Some(Omitted::Order) => std::mem::swap(&mut plan.streams, &mut plan.other_streams),
            Some(Omitted::Refusal | Omitted::StaleCheck) | None => {}
        }
        let timeline = |store: &Self| store.restores().map(|it| it.0);
        let allowed = [timeline(self), timeline(to)];
        to.records.append(&mut plan.records);
        for copy in plan.copies() {
            to.keys.push(copy.to.to_string());
            if !allowed.contains(&timeline(to)) {
                return Err("restores another timeline");
            }
        }
        if let Some(manifest) = plan.manifest {
            to.manifest = manifest;
        }
        self.has_own_writes = false;
        (self.restores() == to.restores())
            .then_some(())
            .ok_or("restores another snapshot")
    }
}

#[derive(Clone, Debug, Default)]
struct ModelState {
    now: i64,
    stores: [Store; 2],
}

impl ModelState {
    /// Returns the state in which the first store was copied to the second.
    fn copied() -> Self {
        let events = [Event::Full, Event::Delta, Event::Copy].into_iter();
        events.fold(Self::default(), |state, event| {
            state.after(0, event, None).unwrap()
        })
    }

    fn after(
        &self,
        side: usize,
        event: Event,
        omitted: Option<Omitted>,
    ) -> Result<Self, &'static str> {
        let mut state = self.clone();
        state.now += 10;
        let created = UnixSeconds::of(Timestamp::from_second(state.now).unwrap_or_default())
            .ok_or("no time")?;
        let [first, second] = &mut state.stores;
        let (store, other) = if side == 0 {
            (first, second)
        } else {
            (second, first)
        };
        let listing = store.listing();
        let current = listing.timeline();
        let next = current.last().unwrap_or(Revision::FIRST).next();
        let full = |revision| Name::full(revision, created, Codec::Gzip, false);
        match event {
            Event::Full => store.write(current, full(next)),
            Event::Delta => store.write(
                current,
                Name::delta(next, next, created, Codec::Gzip).ok_or("no name")?,
            ),
            Event::Restore => {
                let first = listing.timelines().bumped_revision(next);
                let timeline =
                    store.fork(Reason::Restore, Placement::Shared { first }, created.time());
                store.write(&timeline, full(first));
            }
            Event::Diverge => {
                let timeline = store.fork(Reason::Diverged, Placement::Separate, created.time());
                store.write(&timeline, full(Revision::FIRST.next()));
            }
            Event::Collect => {
                let (base, deltas) = listing.tail();
                store.keys = base
                    .into_iter()
                    .chain(deltas)
                    .map(|it| it.key.to_string())
                    .collect();
                store.records.retain(|it| it.id == current.id);
            }
            Event::Copy => store.copy(other, omitted)?,
        }
        Ok(state)
    }
}

/// Returns the number of states up to the given depth, or the events that violate an invariant.
fn search(state: &ModelState, depth: usize, omitted: Option<Omitted>) -> Result<usize, String> {
    // Only a copy can violate an invariant, so every path ends with one.
    let events: &[Event] = match depth {
        0 => &[],
        1 => &[Event::Copy],
        _ => &EVENTS,
    };
    let mut states = 1;
    for (side, event) in events.iter().flat_map(|it| [(0, *it), (1, *it)]) {
        let next = state.after(side, event, omitted).map_err(str::to_owned);
        let found = next.and_then(|next| search(&next, depth - 1, omitted));
        states += found.map_err(|rest| format!("{event:?} at {side}, {rest}"))?;
    }
    Ok(states)
}

#[test]
fn copies_keep_the_timeline_and_never_displace_a_clusters_own_backups() {
    println!("{} states", search(&ModelState::copied(), 4, None).unwrap());
    for omitted in [Omitted::Refusal, Omitted::Records, Omitted::Order] {
        search(&ModelState::copied(), 3, Some(omitted)).unwrap_err();
    }
}

#[test]
#[ignore = "slow: searches paths of six events, where CI stops at four"]
fn invariants_hold_on_longer_paths() {
    println!("{} states", search(&ModelState::copied(), 6, None).unwrap());
}

#[test]
fn restore_that_has_only_written_its_record_uses_the_destination() {
    let [source, mut destination] = ModelState::copied().stores;
    let started = destination.fork(Reason::Diverged, Placement::Separate, Timestamp::UNIX_EPOCH);
    assert_eq!(
        source.plan(&destination).own_timelines,
        [OwnTimeline::Unknown(started.id)]
    );
}

#[test]
fn record_of_another_cluster_is_a_conflict_and_a_corrupt_record_is_repaired() {
    let [source, _] = ModelState::copied()
        .after(0, Event::Restore, None)
        .unwrap()
        .stores;
    let mut destination = source.clone();
    destination.records[0].record.as_mut().unwrap().cluster = Some("other".to_owned());
    let plan = source.plan(&destination);
    assert_eq!(
        plan.own_timelines,
        [OwnTimeline::Different(source.records[0].id)]
    );
    assert!(!plan.is_empty());
    destination.records[0].record = None;
    let plan = source.plan(&destination);
    assert_eq!((plan.own_timelines.len(), plan.repairs.len()), (0, 1));
    assert!(destination.plan(&source).is_empty());
}

/// Returns a source that has collected an abandoned timeline, which the destination still has.
fn abandoned_only_at_destination() -> ModelState {
    let events = [Event::Restore, Event::Diverge, Event::Copy, Event::Collect];
    events
        .into_iter()
        .fold(ModelState::copied(), |state, event| {
            state.after(0, event, None).unwrap()
        })
}

#[test]
fn copies_continue_after_a_restore_that_follows_a_collected_timeline() {
    let restored = abandoned_only_at_destination().after(0, Event::Restore, None);
    let copied = restored.unwrap().after(0, Event::Copy, None).unwrap();

    let [source, destination] = copied.stores;
    assert_eq!(destination.restores(), source.restores());
}

#[test]
fn new_timeline_never_claims_abandoned_snapshots_at_the_destination() {
    // The restore reuses revisions only if no record names them.
    let mut state = abandoned_only_at_destination();
    let record = state.stores[0].records[0].record.as_mut().unwrap();
    record.others.clear();
    let state = state.after(0, Event::Restore, None).unwrap();

    state
        .after(0, Event::Copy, Some(Omitted::StaleCheck))
        .unwrap_err();
    assert!(state.stores[0].plan(&state.stores[1]).stale.is_some());
    let [source, destination] = state.after(1, Event::Collect, None).unwrap().stores;
    assert_eq!(source.plan(&destination).stale, None);
}

#[test]
fn deltas_that_the_source_collected_after_a_restore_are_no_conflict() {
    let [mut source, destination] = ModelState::copied()
        .after(0, Event::Restore, None)
        .unwrap()
        .stores;
    source.keys.retain(|it| !it.contains("Incr"));
    assert_eq!(source.plan(&destination).conflicting, []);
}
