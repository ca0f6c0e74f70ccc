//! Reads the deltas of a history in bounded memory, and releases their changes only after verification. Blocks.

use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt as _;

use druid_backup_core::changes::{
    Bursts, Entry, Filter, Note, Operation, Slice, Summary, Walk, unescape,
};
use druid_backup_core::inventory::disagreements;
use druid_backup_core::listing::Listing;
use druid_backup_core::restorable::ReadSoFar;
use druid_store::ErrorKind;
use druid_store::location::Location;
use tokio::runtime::Handle;

use super::print::Printer;
use super::{Args, Error};
use crate::restore::agreement::compare_overlaps;
use crate::restore::read::{self, ReadError};

/// The memory for changes that wait for the checksum at the end of their delta. A delta with more is read twice.
const MAX_PENDING_BYTES: usize = 4 << 20;

/// Prints the changes and returns their summary. Stops early if the output is closed.
pub(super) fn scan(
    runtime: &Handle,
    location: &Location,
    listing: &Listing,
    args: &Args,
    printer: &mut Printer<impl Write>,
) -> Result<Summary, Error> {
    let mut walk = Walk::new(listing, args.since);
    let mut known = ReadSoFar::default();
    for timeline in walk.timelines() {
        compare_overlaps(
            runtime,
            location,
            &listing.on(timeline),
            &mut known,
            &std::env::temp_dir(),
        )?;
    }
    let mut conflicts = disagreements(listing, &known);
    let prefix = unescape(args.prefix.as_deref().unwrap_or_default().as_bytes());
    let mut filter = Filter::new(prefix, args.since, args.until);
    let mut bursts = Bursts::new(args.min_burst.get());
    let mut summary = Summary::new(listing.timeline().id);
    while !filter.has_ended()
        && let Some(slice) = walk.next_slice()
    {
        let is_inside =
            |timeline, revision| timeline == slice.timeline && slice.revisions.contains(&revision);
        let passed = conflicts.extract_if(.., |it| is_inside(it.timeline, it.revision));
        summary.add_notes(passed.map(Note::Conflict));
        let read = read_verified(runtime, location, &slice, &mut filter, |entry| {
            bursts.push(entry);
            match entry.operation {
                Operation::Put => summary.puts += 1,
                Operation::Delete => summary.deletions += 1,
            }
            printer.entry(entry)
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
    summary.add_bursts(bursts, listing, &known, args.since);
    Ok(summary)
}

/// Verifies a delta, and then passes its matching changes to `each`. A corrupt delta does not advance the filter.
fn read_verified(
    runtime: &Handle,
    location: &Location,
    slice: &Slice,
    filter: &mut Filter,
    mut each: impl FnMut(&Entry) -> io::Result<()>,
) -> Result<(), Error> {
    let (mut advanced, mut pending, mut bytes) = (filter.clone(), Vec::new(), 0);
    read::events(runtime, location, &slice.object, |event| {
        if bytes <= MAX_PENDING_BYTES
            && let Some(entry) = advanced.apply(slice, event)
        {
            bytes += size_of::<Entry>() + event.key.len();
            pending.push(entry);
        }
        Ok::<(), ReadError>(())
    })?;
    if bytes <= MAX_PENDING_BYTES {
        *filter = advanced;
        return Ok(pending.iter().try_for_each(each)?);
    }
    read::events(runtime, location, &slice.object, |event| {
        filter
            .apply(slice, event)
            .map_or(Ok(()), |it| each(&it))
            .map_err(Error::Output)
    })?;
    Ok(())
}
