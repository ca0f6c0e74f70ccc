//! Snapshot compaction: merges the newest chain into one compacted full snapshot, without running etcd.

use std::fs::File;
use std::io;

use druid_core::backup::compaction::{self, CompactionError, NotAdmitted};
use druid_core::backup::database::CopyError;
use druid_core::backup::listing::Object;
use druid_core::backup::names::{Key, UnixSeconds};
use druid_core::backup::replay::Plan;
use druid_core::etcd::bolt::DrainError;
use jiff::Timestamp;
use thiserror::Error;

use super::database::{self, Replayed, RestoreError};
use super::output::{close, into_file};
use super::progress::{ObservedFile, Observer};
use super::read;
use super::source::Source;
use super::upload::{self, UploadError};
use crate::backup::store::StoreError;
use crate::backup::store::encrypted::require_keys;
use crate::files::read_at::FileAt;

/// A new full snapshot in the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Compacted {
    pub(crate) replayed: Replayed,
    pub(crate) report: compaction::Report,
    pub(crate) object: Object,
    /// Uncompressed size.
    pub(crate) unpacked: u64,
}

/// Why a snapshot compaction failed.
#[derive(Debug, Error)]
pub(crate) enum CompactError {
    #[error(transparent)]
    Restore(#[from] RestoreError),
    #[error("cannot compact the restored database: {0}")]
    Compaction(String),
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The system clock is set before 1970.
    #[error("{0} is not valid in a snapshot name; correct the system clock")]
    Unnameable(Timestamp),
    #[error(transparent)]
    NotAdmitted(#[from] NotAdmitted),
    #[error(transparent)]
    Upload(#[from] UploadError),
}

/// Compacts the newest chain of the selected timeline into a new full snapshot on that timeline. `writer` is the Etcd
/// for which the compaction runs, if that is known.
pub(crate) fn compact(
    source: &Source<'_>,
    writer: Option<&str>,
    now: Timestamp,
    progress: &dyn Observer,
) -> Result<Compacted, CompactError> {
    let Source {
        runtime,
        location,
        spool,
        ..
    } = source;
    let timeline = source.listing.timeline();
    compaction::admit(source.listing.timelines(), timeline.id, writer, now)?;
    let created = UnixSeconds::of(now).ok_or(CompactError::Unnameable(now))?;
    let disk = |error| disk(source, error);
    let whole = tempfile::tempfile_in(source.spool).map_err(disk)?;
    let replayed = database::replay(source, &Plan::nobody(), &whole, progress)?;
    let whole = FileAt::new(whole).map_err(disk)?;
    let smaller = tempfile::tempfile_in(source.spool).map_err(disk)?;
    // Compaction reads the history twice.
    progress
        .start_stage("compacting the database", Some(2 * replayed.bytes))
        .map_err(disk)?;
    let (report, unpacked) = shrink(ObservedFile(&whole, progress), &smaller, source)?;
    drop(whole);
    let is_final = replayed.chain.base.key.name.is_final();
    // A restore may have replaced the timeline during the replay.
    let listing = runtime.block_on(location.listing())?.on(timeline.id);
    compaction::admit(listing.timelines(), timeline.id, writer, now)?;
    runtime.block_on(require_keys(location.store.as_ref(), &listing))?;
    let name = compaction::name(&listing, report.revision, created, is_final);
    let key = Key::new(&location.prefix, name).in_layout(timeline.layout());
    let verify = |object: &Object| read::base(runtime, location, object, spool, progress).map(drop);
    let object = upload::store(
        runtime,
        location,
        key,
        &FileAt::new(smaller).map_err(disk)?,
        verify,
        progress,
    )?;
    Ok(Compacted {
        replayed,
        report,
        object,
        unpacked,
    })
}

fn shrink(
    whole: ObservedFile<'_>,
    into: &File,
    source: &Source<'_>,
) -> Result<(compaction::Report, u64), CompactError> {
    let disk = |error| disk(source, error);
    let mut sink = into_file(into);
    let report = compaction::compact(whole, &mut sink).map_err(|error| match error {
        CompactionError::Copy(
            CopyError::Read(error) | CopyError::Write(DrainError::Drain(error)),
        ) => disk(error),
        error @ (CompactionError::Copy(_) | CompactionError::TooManyRows) => {
            CompactError::Compaction(error.to_string())
        }
    })?;
    let bytes = close(sink, into).map_err(disk)?;
    Ok((report, bytes))
}

/// Wraps a local I/O error.
fn disk(source: &Source<'_>, error: io::Error) -> CompactError {
    let path = source.spool.to_owned();
    RestoreError::Disk {
        path,
        source: error,
    }
    .into()
}
