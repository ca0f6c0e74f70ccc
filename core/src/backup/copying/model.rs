//! Model check of repeated copies into a store that a cluster starts to use. In every order of events, the destination
//! must restore that cluster's latest write.

use super::*;

#[derive(Clone, Copy, Debug)]
enum Event {
    SourceFull,
    SourceDelta,
    /// Garbage collection at the source keeps only the newest full snapshot and its deltas.
    SourceCollects,
    Copy,
    Full,
    Delta,
}

const EVENTS: [Event; 6] = [
    Event::SourceFull,
    Event::SourceDelta,
    Event::SourceCollects,
    Event::Copy,
    Event::Full,
    Event::Delta,
];

/// A store, and the revision of the cluster that uses it.
#[derive(Clone, Debug, Default)]
struct Store {
    keys: Vec<String>,
    revision: i64,
    manifest: Names,
}

#[derive(Clone, Debug, Default)]
struct ModelState {
    now: i64,
    source: Store,
    there: Store,
    /// The latest write of the destination's own cluster.
    own: Option<String>,
}

impl Store {
    fn listing(&self) -> Listing {
        let prefix = Prefix::parse("p").unwrap();
        Listing::read(&prefix, self.keys.iter().map(|it| (it.as_str(), Some(1))))
    }

    /// Returns the highest revision in the store.
    fn newest(&self) -> i64 {
        let listing = self.listing();
        listing
            .snapshots()
            .last()
            .map_or(1, |it| it.key.name.last().get())
    }

    /// Simulates a write and a snapshot. An etcd that is behind its store takes no snapshot.
    fn write(&mut self, full: bool, now: i64) -> Option<String> {
        let newest = self.newest();
        self.revision += 7;
        let last = self.revision;
        let start = if full { 0 } else { newest + 1 };
        let kind = if full { "Full" } else { "Incr" };
        let key = format!("p/v2/{kind}-{start:08}-{last:08}-{now}.gz");
        (newest < last).then(|| {
            self.keys.push(key.clone());
            key
        })
    }
}

impl ModelState {
    fn after(&self, event: Event, guarded: bool) -> Self {
        let mut model = self.clone();
        model.now += 10;
        let now = model.now;
        match event {
            Event::SourceFull => drop(model.source.write(true, now)),
            Event::SourceDelta => drop(model.source.write(false, now)),
            Event::SourceCollects => {
                let listing = model.source.listing();
                let base = listing.bases().next().map(|it| it.key.to_string());
                let from = model
                    .source
                    .keys
                    .iter()
                    .position(|it| Some(it) == base.as_ref());
                model.source.keys.drain(..from.unwrap_or(0));
            }
            Event::Copy => model.copy(guarded),
            Event::Full => model.own = model.there.write(true, now).or(model.own),
            Event::Delta => model.own = model.there.write(false, now).or(model.own),
        }
        model
    }

    fn copy(&mut self, guarded: bool) {
        let (source, there) = (self.source.listing(), self.there.listing());
        let stores = Stores {
            source: &source,
            source_manifest: &self.source.manifest,
            destination: &there,
            destination_manifest: &self.there.manifest,
        };
        let to = Prefix::parse("p").unwrap();
        let now = Timestamp::from_second(self.now).unwrap();
        let plan = plan(&stores, &to, Limits::default(), now);
        if guarded && DestinationInUse::find(&plan.own).is_some() {
            return;
        }
        let copied = plan.streams.iter().flatten().map(|it| it.to.to_string());
        self.there.keys.extend(copied);
        self.there.manifest = plan
            .manifest
            .unwrap_or(std::mem::take(&mut self.there.manifest));
    }

    /// Returns whether the destination restores its own cluster's latest write.
    fn holds(&self) -> bool {
        let listing = self.there.listing();
        let newest = listing.snapshots().last().map(|it| it.key.to_string());
        self.own.is_none() || self.own == newest
    }
}

/// Returns the number of states up to the given depth, or the first state that violates the invariant.
fn search(model: &ModelState, events: usize, guarded: bool) -> Result<usize, Vec<Event>> {
    let mut states = 1;
    for event in EVENTS.into_iter().filter(|_| events > 0) {
        let next = model.after(event, guarded);
        if !next.holds() {
            return Err(vec![event]);
        }
        let found = search(&next, events - 1, guarded);
        states += found.map_err(|mut way| {
            way.insert(0, event);
            way
        })?;
    }
    Ok(states)
}

#[test]
fn copies_never_displace_a_clusters_own_backups() {
    let mut begun = ModelState::default();
    for event in [Event::SourceFull, Event::SourceDelta, Event::Copy] {
        begun = begun.after(event, true);
    }
    begun.there.revision = begun.there.newest();
    println!("{} worlds", search(&begun, 5, true).unwrap());
    // Without the refusal, the invariant is violated.
    search(&begun, 5, false).unwrap_err();
}
