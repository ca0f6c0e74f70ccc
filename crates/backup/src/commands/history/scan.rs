//! Reads the deltas of a history in bounded memory, and releases their changes only after verification. Blocks.

use std::io::{self, Write};

use druid_backup_core::changes::{
    BackupEnd, Bursts, DeletionStart, Entry, Filter, Note, Slice, Summary, Walk,
};
use druid_backup_core::delta::Event;
use druid_backup_core::inventory::disagreements;
use druid_backup_core::restorable::ReadSoFar;
use druid_objects::PendingDeletions;
use druid_store::ErrorKind;

use super::print::Printer;
use super::{Error, Request};
use crate::commands::selection::KeySelection;
use crate::restore::agreement::compare_overlaps;
use crate::restore::read::{self, ReadError};
use crate::restore::source::RestoreSource;

/// The memory for changes that wait for the checksum at the end of their delta. A delta with more is read twice.
const MAX_PENDING_BYTES: usize = 4 << 20;

/// Prints the changes and returns their summary. Stops early if the output is closed.
pub(super) fn scan(
    source: &RestoreSource<'_>,
    request: &Request,
    printer: &mut Printer<impl Write>,
) -> Result<Summary, Error> {
    let listing = source.listing;
    let period = request.period;
    let mut walk =
        Walk::new(listing, period.since).between(period.from_revision, period.to_revision);

    let mut known = ReadSoFar::default();
    for timeline in walk.timelines() {
        compare_overlaps(
            source.runtime,
            source.location,
            &listing.on(timeline),
            &mut known,
            source.spool,
        )?;
    }
    let mut conflicts = disagreements(listing, &known);

    let mut matcher = Matcher {
        selection: &request.selection,
        filter: Filter::new(period),
        deletions: PendingDeletions::new(&request.selection.objects.prefixes, &request.keys),
    };
    let mut bursts = Bursts::new(request.min_burst.get());
    let mut summary = Summary::new(listing.timeline().id);

    while !matcher.filter.has_ended()
        && let Some(slice) = walk.next_slice()
    {
        let passed = conflicts.extract_if(.., |conflict| {
            conflict.timeline == slice.timeline && slice.revisions.contains(&conflict.revision)
        });
        summary.add_notes(passed.map(Note::Conflict));

        let read = read_verified(source, &slice, &mut matcher, |change| {
            bursts.push(&change.entry, change.deletion_start);
            summary.count(&change.entry);
            printer.entry(&change.entry)
        });
        match read.and_then(|()| Ok(printer.flush()?)) {
            Err(Error::Read(ReadError::Damaged(why))) => {
                known.damaged.insert(slice.object.key.clone(), why.clone());
                walk.damaged(&slice, why);
            }
            Err(Error::Read(ReadError::Store(error))) if error.kind == ErrorKind::NotFound => {
                walk.collected(&slice);
            }
            Err(Error::Output(_)) => break,
            read => read?,
        }
    }

    summary.add_notes(walk.finish());
    summary.add_bursts(bursts, listing, &known, period);
    summary.end = BackupEnd::from_listing(listing, &known);
    Ok(summary)
}

struct MatchedChange {
    entry: Entry,
    deletion_start: Option<DeletionStart>,
}

struct Matcher<'a> {
    selection: &'a KeySelection,
    filter: Filter,
    deletions: PendingDeletions<'a>,
}

impl Matcher<'_> {
    /// Must be called for every event, in order.
    fn apply(&mut self, slice: &Slice, event: &Event<'_>) -> Option<MatchedChange> {
        if !slice.revisions.contains(&event.revision) {
            return None;
        }
        let entry = self.filter.apply(slice.timeline, event);

        if self.selection.selects(event.key) {
            let deletion_start = self.deletions.apply(event);
            return entry.map(|entry| MatchedChange {
                entry,
                deletion_start,
            });
        }

        // The deletion of a selected object can begin with that of its Namespace or its CRD.
        let object = self.selection.objects.prefixes.parse(event.key);
        if object.is_some_and(|object| object.has_content()) {
            self.deletions.apply(event);
        }
        None
    }
}

/// Verifies a delta, and then passes its matching changes to `each`. A corrupt delta does not advance the matcher.
fn read_verified(
    source: &RestoreSource<'_>,
    slice: &Slice,
    matcher: &mut Matcher<'_>,
    mut each: impl FnMut(MatchedChange) -> io::Result<()>,
) -> Result<(), Error> {
    let filter_before = matcher.filter.clone();
    matcher.deletions.commit();

    let mut pending = Vec::new();
    let mut bytes = 0;

    let verified = read::events(source.runtime, source.location, &slice.object, |event| {
        if bytes <= MAX_PENDING_BYTES
            && let Some(change) = matcher.apply(slice, event)
        {
            bytes += size_of::<MatchedChange>() + event.key.len();
            pending.push(change);
        }
        Ok::<(), ReadError>(())
    });
    if verified.is_ok() && bytes <= MAX_PENDING_BYTES {
        return Ok(pending.into_iter().try_for_each(each)?);
    }

    matcher.filter = filter_before;
    matcher.deletions.roll_back();
    verified?;

    read::events(source.runtime, source.location, &slice.object, |event| {
        matcher
            .apply(slice, event)
            .map_or(Ok(()), &mut each)
            .map_err(Error::Output)
    })?;
    Ok(())
}
