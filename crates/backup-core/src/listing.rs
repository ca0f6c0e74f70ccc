//! The objects of a backup store, sorted and assigned to timelines.
//!
//! Objects are ordered as in etcd-backup-restore: by last revision, then by time. "Newest" and "oldest" refer to this
//! order. Nothing else links the objects, so a [`Chain`] is a full snapshot followed by deltas without a gap.

mod chain;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use druid_etcd_format::Revision;
use jiff::{SignedDuration, Timestamp};
use thiserror::Error;

use super::clock_skew::{ClockSkew, Upload};
use super::codec::Codec;
use super::copied;
use super::names::{Key, Kind, Name, NameError, Prefix, Suffix, UnixSeconds};
use super::timeline::{SelectError, Timeline, TimelineId, TimelineSelector, Timelines};
pub use chain::{Chain, Delta};

/// An entry in a backup store listing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Object {
    pub key: Key,
    /// `None` if the listing has no size: Swift reports 0 for every object that was uploaded in parts.
    pub bytes: Option<u64>,
}

impl Object {
    pub fn is_full(&self) -> bool {
        self.key.name.kind() == Kind::Full
    }

    pub(crate) fn is_delta(&self) -> bool {
        !self.is_full()
    }

    /// Returns the first revision in the name of a delta. A full snapshot is represented by its last revision, because
    /// diverged histories share their earlier revisions.
    pub(crate) fn first_revision(&self) -> Revision {
        match self.key.name.kind() {
            Kind::Full => self.last_revision(),
            Kind::Delta { start } => start,
        }
    }

    /// Returns the last revision in the name. A full snapshot may contain later revisions.
    pub(crate) fn last_revision(&self) -> Revision {
        self.key.name.last()
    }

    /// Returns whether this is a delta whose name includes the revision.
    pub fn is_delta_with(&self, revision: Revision) -> bool {
        self.is_delta() && (self.first_revision()..=self.last_revision()).contains(&revision)
    }

    /// Returns the time in the name, which comes from the writer's clock. [`Listing::date`] corrects a wrong clock.
    pub(crate) fn named_time(&self) -> Timestamp {
        self.key.name.created().time()
    }

    /// Returns a defect that is visible in the listing.
    pub fn defect(&self) -> Option<ObjectDefect> {
        match (self.key.name.suffix(), self.bytes) {
            (Suffix::Unknown(suffix), _) => Some(ObjectDefect::Codec(suffix.to_string())),
            (Suffix::Known(_) | Suffix::Encrypted, Some(0)) => Some(ObjectDefect::NoBytes),
            (Suffix::Known(_) | Suffix::Encrypted, Some(_) | None) => None,
        }
    }

    /// Returns whether the listing shows no defect. The content may still be corrupt.
    pub fn readable(&self) -> bool {
        self.defect().is_none()
    }

    /// Returns `None` for an unknown suffix, and for an encrypted object.
    pub fn codec(&self) -> Option<Codec> {
        match self.key.name.suffix() {
            Suffix::Known(codec) => Some(*codec),
            Suffix::Unknown(_) | Suffix::Encrypted => None,
        }
    }
}

/// Why an object cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ObjectDefect {
    /// Left by an upload that did not finish.
    #[error("the object is empty")]
    NoBytes,
    /// Written by another tool.
    #[error("unknown compression suffix {0} (supported: gz, zlib, Z)")]
    Codec(String),
}

/// Tolerance for full snapshots of one history whose timestamps contradict their revisions. Member clocks differ, and
/// etcd-backup-restore names a compacted snapshot after its upload time.
pub const FULL_TIMESTAMP_TOLERANCE: SignedDuration = SignedDuration::from_hours(1);

/// Tolerance for a delta that is newer than a full snapshot containing its first revision. Two members write for a few
/// seconds during a leader change, and their clocks differ.
pub const LEADER_CHANGE_TOLERANCE: SignedDuration = SignedDuration::from_mins(1);

/// The sorted objects under a prefix. Chains are built from the snapshots of one selected timeline, by default the
/// current one.
///
/// Copies share their contents, so selecting each timeline in turn takes no longer than visiting each snapshot once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listing {
    contents: Arc<Contents>,
    selected: TimelineId,
    is_selected_explicitly: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Contents {
    /// The snapshots of each timeline that has any, oldest first.
    snapshots: BTreeMap<TimelineId, Vec<Object>>,
    timelines: Timelines,
    /// Whether the extents of the timelines still include snapshots that [`Listing::without`] has removed.
    has_outdated_extents: bool,
    parts: Vec<Object>,
    foreign: Vec<NameError>,
    copied: Option<copied::ManifestNumber>,
    skew: ClockSkew,
}

impl Contents {
    fn take_snapshots(&mut self) -> Vec<Object> {
        let by_timeline = std::mem::take(&mut self.snapshots);
        by_timeline.into_values().flatten().collect()
    }

    /// Sorts the snapshots and assigns them to timelines.
    fn assign(&mut self, mut snapshots: Vec<Object>) {
        // Ties are broken by the full key, so the result does not depend on the store's listing order.
        snapshots.sort_by(|a, b| {
            let order = |snapshot: &Object| (snapshot.last_revision(), snapshot.key.name.created());
            order(a).cmp(&order(b)).then_with(|| a.cmp(b))
        });

        self.timelines.measure(
            snapshots
                .iter()
                .map(|it| (&it.key, self.skew.date(&it.key.name))),
        );
        self.has_outdated_extents = false;

        for snapshot in snapshots {
            let owner = self.timelines.owner(&snapshot.key);
            self.snapshots.entry(owner).or_default().push(snapshot);
        }
    }
}

impl Default for Listing {
    fn default() -> Self {
        Self {
            contents: Arc::default(),
            selected: TimelineId::INITIAL,
            is_selected_explicitly: false,
        }
    }
}

impl Listing {
    /// Parses and sorts listed keys. Keys that are not valid snapshot names are kept separately and never used.
    pub fn read<'a>(
        prefix: &Prefix,
        listed: impl IntoIterator<Item = (&'a str, Option<u64>)>,
    ) -> Self {
        Self::default().changed(|contents, snapshots| {
            for (key, bytes) in listed {
                match Key::parse(prefix, key) {
                    Ok(key) if key.part.is_some() => contents.parts.push(Object { key, bytes }),
                    Ok(key) => snapshots.push(Object { key, bytes }),
                    Err(_) if let Some(timeline) = Timeline::from_record_key(prefix, key) => {
                        contents.timelines.insert(timeline);
                    }
                    Err(error) => match copied::ManifestNumber::parse(prefix, key) {
                        Some(number) => contents.copied = contents.copied.max(Some(number)),
                        None => contents.foreign.push(error),
                    },
                }
            }
            contents.parts.sort();
            contents.foreign.sort();
        })
    }

    /// Applies a change to the contents and to all snapshots, and then assigns the snapshots to their timelines again.
    fn changed(mut self, change: impl FnOnce(&mut Contents, &mut Vec<Object>)) -> Self {
        let contents = Arc::make_mut(&mut self.contents);
        let mut snapshots = contents.take_snapshots();
        change(contents, &mut snapshots);
        contents.assign(snapshots);

        if !self.is_selected_explicitly {
            self.selected = self.timelines().current().id;
        }
        self
    }

    /// Adds timelines whose records were read or written.
    #[must_use]
    pub fn with_timelines(self, timelines: impl IntoIterator<Item = Timeline>) -> Self {
        self.changed(|contents, _| {
            for timeline in timelines {
                contents.timelines.insert(timeline);
            }
        })
    }

    /// Adds the times at which the store received the objects, which reveal a writer with a wrong clock.
    #[must_use]
    pub fn with_upload_times(self, times: &BTreeMap<&str, Timestamp>) -> Self {
        let mut uploads = Vec::new();
        for (timeline, snapshots) in &self.contents.snapshots {
            uploads.extend(snapshots.iter().filter_map(|snapshot| {
                Some(Upload {
                    timeline: *timeline,
                    name: &snapshot.key.name,
                    time: *times.get(snapshot.key.to_string().as_str())?,
                })
            }));
        }

        let skew = ClockSkew::detect(&uploads);
        self.changed(|contents, _| contents.skew = skew)
    }

    /// Returns when a snapshot was taken: the time in its name, or its upload time if the writer's clock was wrong.
    pub fn date(&self, snapshot: &Object) -> Timestamp {
        self.contents.skew.date(&snapshot.key.name)
    }

    /// Returns the upload time of a snapshot whose writer's clock differed from the store's.
    pub fn skewed_upload_time(&self, snapshot: &Name) -> Option<Timestamp> {
        self.contents.skew.uploads.get(snapshot).copied()
    }

    /// Returns the store's time of the latest upload.
    pub fn latest_upload(&self) -> Option<Timestamp> {
        self.contents.skew.latest_upload
    }

    /// Adds a snapshot that was stored after the listing.
    #[must_use]
    pub fn with_snapshot(self, snapshot: Object) -> Self {
        self.changed(|_, snapshots| snapshots.push(snapshot))
    }

    /// Removes the snapshots that are marked as excluded from restores.
    #[must_use]
    pub fn excluding<'a>(self, keys: impl IntoIterator<Item = &'a str>) -> Self {
        let marked: BTreeSet<&str> = keys.into_iter().collect();
        if marked.is_empty() {
            return self;
        }

        self.changed(|contents, snapshots| {
            snapshots.retain(|it| !marked.contains(it.key.to_string().as_str()));
            let excluded = marked.iter().map(|key| NameError::Excluded {
                key: (*key).to_owned(),
            });
            contents.foreign.extend(excluded);
        })
    }

    /// Returns the snapshots that [`Self::excluding`] has removed.
    pub fn excluded(&self) -> impl Iterator<Item = Name> {
        self.foreign().iter().filter_map(|it| {
            let NameError::Excluded { key } = it else {
                return None;
            };
            Name::parse(key.rsplit('/').next()?).ok()
        })
    }

    pub fn timelines(&self) -> &Timelines {
        &self.contents.timelines
    }

    /// Returns the selected timeline.
    pub fn timeline(&self) -> &Timeline {
        let selected = self.timelines().get(self.selected);
        selected.unwrap_or_else(|| self.timelines().current())
    }

    /// Returns a copy in which one of [`Self::timelines`] is selected.
    #[must_use]
    pub fn on(&self, timeline: TimelineId) -> Self {
        let listing = Self {
            contents: Arc::clone(&self.contents),
            selected: timeline,
            is_selected_explicitly: true,
        };

        if self.contents.has_outdated_extents {
            return listing.changed(|_, _| {});
        }
        listing
    }

    /// Selects the timeline that the user specified, or else the default timeline of `writer`.
    pub fn select(
        &self,
        wanted: Option<TimelineSelector>,
        writer: Option<&str>,
    ) -> Result<Self, SelectError> {
        Ok(self.on(match wanted {
            Some(wanted) => self.timelines().find(wanted)?,
            None => self.timelines().default_for(writer)?,
        }))
    }

    /// Fails if the store has two writers and no timeline was selected explicitly.
    pub fn require_unambiguous(&self) -> Result<(), SelectError> {
        if self.is_selected_explicitly {
            return Ok(());
        }
        self.timelines().default_for(None).map(drop)
    }

    /// Returns the snapshots of the selected timeline, oldest first.
    pub fn snapshots(&self) -> &[Object] {
        let selected = self.contents.snapshots.get(&self.timeline().id);
        selected.map_or(&[], Vec::as_slice)
    }

    /// Returns the snapshots of all timelines, those of the selected timeline last.
    pub fn all_snapshots(&self) -> impl DoubleEndedIterator<Item = &Object> + Clone {
        let selected = self.timeline().id;
        let others = self.contents.snapshots.iter();
        others
            .filter(move |(timeline, _)| **timeline != selected)
            .flat_map(|(_, snapshots)| snapshots)
            .chain(self.snapshots())
    }

    /// Returns each delta whose last revision is also in another delta, together with that other delta. The two have
    /// the same events for that revision unless different clusters wrote them.
    pub fn overlaps(&self) -> Vec<(&Object, &Object)> {
        let highest_first = self.snapshots().iter().rev();
        let deltas = highest_first.filter(|snapshot| snapshot.is_delta() && snapshot.readable());

        let mut overlaps = Vec::new();
        // The delta with the lowest start among those that end no earlier than the visited one.
        let mut widest: Option<&Object> = None;
        for delta in deltas {
            if let Some(widest) = widest
                && widest.first_revision() <= delta.last_revision()
            {
                overlaps.push((delta, widest));
            }

            if widest.is_none_or(|widest| delta.first_revision() < widest.first_revision()) {
                widest = Some(delta);
            }
        }
        overlaps
    }

    /// Returns the upload parts. Restores never use them.
    pub fn parts(&self) -> &[Object] {
        &self.contents.parts
    }

    /// Returns the reason why each remaining key was skipped.
    pub fn foreign(&self) -> &[NameError] {
        &self.contents.foreign
    }

    /// Returns the number of the newest copy manifest.
    pub fn copied(&self) -> Option<copied::ManifestNumber> {
        self.contents.copied
    }

    /// Returns the full snapshots, newest first, which is the order in which a restore tries them.
    pub fn bases(&self) -> impl Iterator<Item = &Object> {
        self.snapshots().iter().rev().filter(|it| it.is_full())
    }

    /// Returns the newest full snapshot and the deltas beyond it, without checking for gaps. If there is no full
    /// snapshot, all deltas are returned.
    pub fn tail(&self) -> (Option<&Object>, &[Object]) {
        let Some(full) = self.bases().next() else {
            return (None, self.snapshots());
        };

        let covered = self
            .snapshots()
            .partition_point(|snapshot| snapshot.last_revision() <= full.last_revision());
        (
            Some(full),
            self.snapshots().get(covered..).unwrap_or_default(),
        )
    }

    /// Returns whether garbage collection has run since an `earlier` listing: snapshots are gone, but the selected timeline
    /// of that listing has lost no revision at its end.
    pub fn supersedes(&self, earlier: &Self) -> bool {
        let present: BTreeSet<&Key> = self.all_snapshots().map(|it| &it.key).collect();
        let timeline = earlier.timeline();
        self.timelines().get(timeline.id).and_then(Timeline::last) >= timeline.last()
            && earlier.all_snapshots().any(|it| !present.contains(&it.key))
    }

    /// Returns whether deltas after the newest full snapshot overlap. etcd-backup-restore cannot restore such a chain.
    pub fn tail_overlaps(&self) -> bool {
        let (_, deltas) = self.tail();
        deltas
            .iter()
            .zip(deltas.iter().skip(1))
            .any(|(earlier, later)| later.first_revision() <= earlier.last_revision())
    }

    /// Returns a copy without the matching snapshots. The same timeline stays selected.
    #[must_use]
    pub fn without(&self, remove: impl Fn(&Key) -> bool) -> Self {
        let mut listing = self.clone();
        if !self.all_snapshots().any(|snapshot| remove(&snapshot.key)) {
            return listing;
        }

        let contents = Arc::make_mut(&mut listing.contents);
        contents.snapshots.retain(|_, snapshots| {
            snapshots.retain(|snapshot| !remove(&snapshot.key));
            !snapshots.is_empty()
        });
        contents.has_outdated_extents = true;
        listing
    }

    /// Like [`Self::without`], for the keys of a map that is usually empty.
    #[must_use]
    pub fn without_keys<T>(&self, removed: &BTreeMap<Key, T>) -> Self {
        if removed.is_empty() {
            return self.clone();
        }
        self.without(|key| removed.contains_key(key))
    }

    /// Returns the objects that were created well after the highest full snapshot but start below it: full snapshots
    /// more than [`FULL_TIMESTAMP_TOLERANCE`] later, and deltas more than [`LEADER_CHANGE_TOLERANCE`] later. Either
    /// etcd resumed from an earlier revision or a clock is wrong, so the highest chain may not have the latest data.
    pub fn newer_with_lower_revision(&self) -> impl Iterator<Item = &Object> {
        let highest_full = self.bases().next();
        self.snapshots().iter().filter(move |snapshot| {
            highest_full.is_some_and(|full| is_newer_with_lower_revision(snapshot, full))
        })
    }

    /// Returns the refusal for a timeline that has no full snapshot.
    fn explain_missing_base(&self) -> Refusal {
        match self.snapshots().first() {
            None => Refusal::Empty {
                foreign: self.foreign().len(),
                parts: self.parts().len(),
                other_directory: self
                    .foreign()
                    .iter()
                    .find_map(other_directory)
                    .map(str::to_owned),
            },
            Some(first) => Refusal::NoFull {
                deltas: self.snapshots().len(),
                first: Box::new(first.key.clone()),
            },
        }
    }
}

fn is_newer_with_lower_revision(snapshot: &Object, full: &Object) -> bool {
    let newer_by = snapshot.named_time().duration_since(full.named_time());

    match snapshot.key.name.kind() {
        Kind::Full => {
            snapshot.last_revision() < full.last_revision() && newer_by > FULL_TIMESTAMP_TOLERANCE
        }
        // A delta that ends exactly at the full snapshot's revision is exempt. It was queued when the full snapshot
        // started, and earlier versions of druid named deltas after their upload time.
        Kind::Delta { .. } if snapshot.last_revision() == full.last_revision() => false,
        Kind::Delta { start } => {
            start <= full.last_revision() && newer_by > LEADER_CHANGE_TOLERANCE
        }
    }
}

/// Returns the time for the name of a new full snapshot. At the same revision, it must be later than that of the `newest`
/// one, whatever the clocks: the new snapshot may have other users, roles or encryption keys.
pub fn time_of_next_full(newest: Option<&Name>, last: Revision, now: UnixSeconds) -> UnixSeconds {
    newest
        .filter(|it| it.last() == last)
        .map_or(now, |it| now.max(it.created().next()))
}

/// Returns the directory, with a trailing slash, of a snapshot that is outside the expected layout.
fn other_directory(skipped: &NameError) -> Option<&str> {
    let NameError::Layout { key } = skipped else {
        return None;
    };
    let name = key.rsplit('/').next()?;
    let directory = key.strip_suffix(name)?;
    Name::parse(name).ok().map(|_| directory)
}

/// Returns the remedy for a store that has no snapshots and `foreign` other objects.
fn remedy(foreign: usize, other_directory: Option<&str>) -> String {
    match other_directory.map(|it| (it, it.strip_suffix("/v2/"))) {
        None if foreign == 0 => "check --store-container and --store-prefix".to_owned(),
        None => {
            "check --store-container and --store-prefix, or specify the path of an etcd snapshot file"
                .to_owned()
        }
        Some((_, Some(store))) => format!("found snapshots in {store}/v2/: include {store} in the store path"),
        Some(("", None)) => "found snapshots outside v2/: move them into v2/".to_owned(),
        Some((directory, None)) => format!("found snapshots in {directory}: rename that directory to v2/"),
    }
}

/// Why there is no chain to the newest revision.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Refusal {
    /// The store lists no snapshot. This does not prove that it never had any.
    #[error(
        "no snapshots found ({foreign} other objects, {parts} upload parts): {}",
        remedy(*foreign, other_directory.as_deref())
    )]
    Empty {
        /// Number of keys that are not snapshots.
        foreign: usize,
        parts: usize,
        /// Another directory that contains snapshots.
        other_directory: Option<String>,
    },
    #[error(
        "no full snapshot found, only {deltas} delta snapshots starting with {first}: take a full snapshot"
    )]
    NoFull { deltas: usize, first: Box<Key> },
    #[error("{object}: {defect}; restore from an older full snapshot")]
    Base {
        object: Box<Key>,
        defect: ObjectDefect,
    },
    #[error(
        "{object} is named for revision {named} and reaches only {holds}; restore from an older \
         full snapshot"
    )]
    BaseHoldsLess {
        object: Box<Key>,
        named: Revision,
        holds: Revision,
    },
    /// A delta is unreadable, and no other delta covers its revisions.
    #[error("{object}: {defect}; everything up to revision {} can be restored", reach.to)]
    Delta {
        object: Box<Key>,
        defect: ObjectDefect,
        reach: Box<Chain>,
    },
    #[error(
        "revisions {missing_from} to {} are missing: the next snapshot, {next}, starts at {start}; everything up to \
         revision {} can be restored",
        start.get() - 1,
        reach.to
    )]
    Hole {
        missing_from: Revision,
        /// The first revision of the next delta.
        start: Revision,
        next: Box<Key>,
        reach: Box<Chain>,
    },
}

#[cfg(test)]
mod tests;
