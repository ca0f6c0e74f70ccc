//! Selects the deltas that hold the history of a timeline: those of each ancestor up to the fork, and then its own.
//! Each revision is read once, and every range of revisions without a delta is reported.

use std::cmp::Reverse;
use std::ops::RangeInclusive;

use druid_etcd_format::Revision;
use jiff::{SignedDuration, Timestamp};
use serde::Serialize;
use thiserror::Error;

use crate::inventory::Disagreement;
use crate::listing::{Listing, Object};
use crate::names::Kind;
use crate::timeline::{Reason, Timeline, TimelineId};

/// Names have whole seconds, and come from a clock that may have stepped back.
const NAME_TIME_TOLERANCE: SignedDuration = SignedDuration::from_mins(1);

/// The revisions to take from a delta.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Slice {
    pub timeline: TimelineId,
    pub object: Object,
    pub revisions: RangeInclusive<Revision>,
}

/// What a list of changes omits.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Note {
    #[error(
        "revisions {first} to {last} are not listed: their delta snapshots were garbage collected or never taken"
    )]
    Collected { first: i64, last: i64 },
    #[error(
        "etcd has compacted revision {revision}, so only the last change of each remaining key is listed up to there"
    )]
    Compacted { revision: Revision },
    #[error("revisions {first} to {last} are missing before {next}")]
    Hole { first: i64, last: i64, next: String },
    #[error("{object} is corrupt and was skipped: {why}")]
    Damaged { object: String, why: String },
    #[error("{0}; the list may mix their changes")]
    Conflict(Disagreement),
    #[error(
        "timeline {timeline} ({reason}) left timeline {parent}{}; list the other changes with --timeline {parent}",
        revision.map_or_default(|it| format!(" after revision {it}"))
    )]
    Fork {
        timeline: TimelineId,
        parent: TimelineId,
        revision: Option<Revision>,
        reason: Reason,
    },
    #[error(
        "the record of timeline {timeline} is corrupt or missing, so earlier timelines are not listed"
    )]
    NoRecord { timeline: TimelineId },
}

impl Note {
    /// Returns whether the store has lost changes or contradicts itself.
    pub fn is_fault(&self) -> bool {
        match self {
            Self::Hole { .. } | Self::Damaged { .. } | Self::Conflict(_) => true,
            Self::Collected { .. }
            | Self::Compacted { .. }
            | Self::Fork { .. }
            | Self::NoRecord { .. } => false,
        }
    }
}

/// The part of one timeline that belongs to the history.
#[derive(Clone, Debug)]
struct Segment {
    timeline: TimelineId,
    origin: Option<Note>,
    /// The unread deltas with their first revisions, the next one last.
    deltas: Vec<(Revision, Object)>,
    fulls: Vec<Revision>,
    /// All revisions up to this one were listed or reported.
    reached: Revision,
    last: Revision,
    has_started: bool,
}

impl Segment {
    /// Returns the selected timeline of a listing, up to the revision at which a descendant left it.
    fn new(listing: &Listing, left_at: Option<Revision>) -> Self {
        let timeline = listing.timeline();
        let last = left_at.or(timeline.last()).unwrap_or(Revision::FIRST);
        let delta = |it: &Object| match it.key.name.kind() {
            Kind::Delta { start } if start <= last => Some((start, it.clone())),
            Kind::Delta { .. } | Kind::Full => None,
        };
        let mut deltas: Vec<_> = listing.snapshots().iter().filter_map(delta).collect();
        deltas.sort_by_key(|(start, it)| (Reverse(*start), it.key.name.last()));
        Self {
            timeline: timeline.id,
            origin: origin(timeline),
            deltas,
            fulls: listing.bases().map(|it| it.key.name.last()).collect(),
            reached: timeline
                .bumped_to()
                .or(timeline.fork_revision())
                .unwrap_or(Revision::FIRST),
            last,
            has_started: false,
        }
    }

    /// Explains the gap before a delta. Garbage collection deletes the oldest deltas below a full snapshot, and deltas
    /// resume at a full snapshot after an interruption. Any other gap is a loss.
    fn gap(&self, start: Revision, next: &Object) -> Note {
        let (first, last) = (self.reached.next().get(), start.get() - 1);
        let explains = |full: &Revision| {
            full.next() >= start && (!self.has_started || *full < next.key.name.last())
        };
        if self.fulls.iter().any(explains) {
            return Note::Collected { first, last };
        }
        let base = self.fulls.iter().filter(|it| **it < start).max();
        Note::Hole {
            first: base.map_or(first, |it| first.max(it.next().get())),
            last,
            next: next.key.to_string(),
        }
    }
}

fn is_before(delta: &Object, time: Timestamp) -> bool {
    time.duration_since(delta.key.name.created().time()) > NAME_TIME_TOLERANCE
}

fn origin(timeline: &Timeline) -> Option<Note> {
    let Some(record) = &timeline.record else {
        return (timeline.id != TimelineId::INITIAL).then_some(Note::NoRecord {
            timeline: timeline.id,
        });
    };
    Some(Note::Fork {
        timeline: timeline.id,
        parent: record.parent?,
        revision: record.fork_revision,
        reason: record.reason,
    })
}

/// The caller reads each [`Slice`], and reports it with [`Self::damaged`] if it is corrupt.
#[derive(Clone, Debug)]
pub struct Walk {
    /// The remaining segments, the next one last.
    segments: Vec<Segment>,
    since: Option<Timestamp>,
    notes: Vec<Note>,
}

impl Walk {
    /// Walks to the end of the selected timeline. Deltas from before `since` are skipped.
    pub fn new(listing: &Listing, since: Option<Timestamp>) -> Self {
        let mut segments = Vec::new();
        let mut left_at = None;

        for timeline in listing.timelines().lineage(listing.timeline().id) {
            segments.push(Segment::new(&listing.on(timeline.id), left_at));
            let Some(fork) = timeline.fork_revision() else {
                break;
            };
            left_at = Some(fork.min(left_at.unwrap_or(fork)));
        }
        Self {
            segments,
            since,
            notes: Vec::new(),
        }
    }

    /// Limits the walk to the revisions after `from` and up to `to`. A gap outside them is not reported.
    #[must_use]
    pub fn between(mut self, from: Option<Revision>, to: Option<Revision>) -> Self {
        for segment in &mut self.segments {
            if let Some(from) = from {
                segment.reached = segment.reached.max(from);
                segment.has_started = segment.deltas.iter().any(|(start, _)| *start <= from);
            }
            if let Some(to) = to {
                segment.last = segment.last.min(to);
            }
        }
        self
    }

    /// Returns the timelines that remain to be read.
    pub fn timelines(&self) -> impl Iterator<Item = TimelineId> {
        self.segments.iter().map(|it| it.timeline)
    }

    pub fn next_slice(&mut self) -> Option<Slice> {
        loop {
            let segment = self.segments.last_mut()?;
            self.notes.extend(segment.origin.take());
            let Some((start, object)) = segment.deltas.pop() else {
                let (first, last) = (segment.reached.next().get(), segment.last.get());
                let follows_damage = matches!(self.notes.last(), Some(Note::Damaged { .. }));
                if first <= last && !follows_damage {
                    self.notes.push(Note::Collected { first, last });
                }
                self.segments.pop();
                continue;
            };
            let last = object.key.name.last().min(segment.last);
            if last <= segment.reached {
                continue;
            }
            let first = start.max(segment.reached.next());
            self.since.take_if(|since| !is_before(&object, *since));
            // A delta that precedes a full snapshot is backdated, so only its successor's name bounds its events.
            let successor = segment.deltas.last().zip(self.since);
            let is_skipped = successor.is_some_and(|((_, it), since)| is_before(it, since));
            if self.since.is_none() && first > segment.reached.next() {
                self.notes.push(segment.gap(start, &object));
            }
            (segment.reached, segment.has_started) = (last, true);
            if !is_skipped && first <= last {
                return Some(Slice {
                    timeline: segment.timeline,
                    object,
                    revisions: first..=last,
                });
            }
        }
    }

    /// Reports the latest slice as corrupt. An overlapping delta may still supply its revisions.
    pub fn damaged(&mut self, slice: &Slice, why: String) {
        if let Some(segment) = self.segments.last_mut() {
            segment.reached =
                Revision::new(slice.revisions.start().get() - 1).unwrap_or(Revision::FIRST);
        }
        let object = slice.object.key.to_string();
        self.notes.push(Note::Damaged { object, why });
    }

    /// Reports that the latest slice was deleted after the listing.
    pub fn collected(&mut self, slice: &Slice) {
        let (first, end) = (slice.revisions.start().get(), slice.revisions.end().get());
        match self.notes.last_mut() {
            Some(Note::Collected { last, .. }) if *last + 1 == first => *last = end,
            Some(_) | None => self.notes.push(Note::Collected { first, last: end }),
        }
    }

    /// Returns the notes in revision order. Forks after the end of the walk are included, because the abandoned
    /// timelines may have changes in the listed period.
    pub fn finish(mut self) -> Vec<Note> {
        self.notes
            .extend(self.segments.into_iter().rev().filter_map(|it| it.origin));
        self.notes
    }
}
