//! Groups the source's snapshots into streams, and applies the [`Limits`] to whole streams.

use jiff::Timestamp;

use super::Limits;
use crate::listing::{Listing, Object};
use crate::names::Kind;
use crate::timeline::TimelineId;

/// A full snapshot and the deltas up to the next full snapshot. Deltas before the first full snapshot of a timeline form
/// their own stream.
pub(super) struct Stream {
    pub(super) timeline: TimelineId,
    /// In restore order.
    pub(super) snapshots: Vec<Object>,
    /// Whether a restore of the latest revision of an active timeline reads this stream.
    is_required: bool,
}

#[derive(Default)]
pub(super) struct StreamSelection {
    /// The streams of the current timeline first, and otherwise newest first.
    pub(super) streams: Vec<Stream>,
    /// The number of snapshots that the limits exclude.
    pub(super) left_out: usize,
}

/// Selects the streams that are required or within both limits.
pub(super) fn select(source: &Listing, limits: Limits, now: Timestamp) -> StreamSelection {
    let streams = timelines_in_copy_order(source)
        .into_iter()
        .flat_map(|timeline| streams_newest_first(source, timeline));

    let mut selection = StreamSelection::default();
    for (index, stream) in streams.enumerate() {
        let latest_date = stream
            .snapshots
            .iter()
            .map(|snapshot| source.date(snapshot))
            .max();
        let age = latest_date.map(|date| now.duration_since(date));
        let is_within_age = limits.age.is_none_or(|max_age| age <= Some(max_age));
        let is_within_count = limits.streams.is_none_or(|max_streams| index < max_streams);

        if stream.is_required || (is_within_age && is_within_count) {
            selection.streams.push(stream);
        } else {
            selection.left_out += stream.snapshots.len();
        }
    }
    selection
}

/// Returns the current timeline, and then the others, newest first.
fn timelines_in_copy_order(source: &Listing) -> Vec<TimelineId> {
    let current = source.timeline().id;
    let newest_first = source.timelines().populated().rev();

    let mut timelines: Vec<TimelineId> = newest_first.map(|timeline| timeline.id).collect();
    timelines.sort_by_key(|id| *id != current);
    timelines
}

fn streams_newest_first(source: &Listing, timeline: TimelineId) -> Vec<Stream> {
    let listing = source.on(timeline);
    let oldest_first = listing
        .snapshots()
        .chunk_by(|_, next| next.key.name.kind() != Kind::Full);

    let mut streams = Vec::new();
    let mut is_required = source.timelines().is_active(timeline);
    for snapshots in oldest_first.rev() {
        streams.push(Stream {
            timeline,
            snapshots: snapshots.to_vec(),
            is_required,
        });

        // A restore falls back from an unreadable full snapshot to the previous stream, which is then required too.
        if snapshots.first().is_some_and(Object::readable) {
            is_required = false;
        }
    }
    streams
}
