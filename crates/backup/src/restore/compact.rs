//! Snapshot compaction: merges the newest chain into one compacted full snapshot, without running etcd.

use druid_backup_core::codec::Codec;
use druid_backup_core::compaction::{self, NotAdmitted};
use druid_backup_core::listing::Object;
use druid_backup_core::names::{Key, Name, UnixSeconds};
use druid_backup_core::replay::Plan;
use druid_backup_core::restorable::DataLoss;
use druid_common::clock;
use druid_common::files::read_at::FileAt;
use druid_store::StoreError;
use druid_store::encrypted::require_keys;
use jiff::{SignedDuration, Timestamp};
use thiserror::Error;

use super::database::{self, Replayed, RestoreError};
use super::progress::Observer;
use super::source::RestoreSource;
use super::upload::{self, LocalDatabase, UploadError};

/// Snapshots of one revision are dated a second apart. A date that is further ahead stems from a wrong clock.
const MAX_WAIT_FOR_DATE: SignedDuration = SignedDuration::from_secs(5);

/// A new full snapshot in the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compacted {
    pub replayed: Replayed,
    pub object: Object,
}

/// Why a snapshot compaction failed.
#[derive(Debug, Error)]
pub enum CompactError {
    #[error(transparent)]
    Restore(#[from] RestoreError),
    #[error(
        "{0} is corrupt, and a compaction would hide that; repair the member, and take a new full snapshot"
    )]
    IncompleteBase(Box<Key>),
    #[error(
        "{0}, and a compaction would hide that; repair the member, and take a new full snapshot"
    )]
    LostUsers(DataLoss),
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
pub fn compact(
    source: &RestoreSource<'_>,
    writer: Option<&str>,
    now: Timestamp,
    progress: &dyn Observer,
) -> Result<Compacted, CompactError> {
    let (runtime, location, timeline) =
        (source.runtime, source.location, source.listing.timeline());
    compaction::admit(source.listing.timelines(), timeline.id, writer, now)?;
    let started = UnixSeconds::of(now).ok_or(CompactError::Unnameable(now))?;
    let disk = RestoreError::in_directory(source.spool);
    let file = tempfile::tempfile_in(source.spool).map_err(disk)?;
    let replayed = database::replay(
        source,
        &Plan::without_members().compacted(None),
        &file,
        source.spool,
        progress,
    )?;
    if timeline.is_unclaimed() {
        // The snapshot of a restore is compacted already, and another would pass for that of a running cluster.
        let object = replayed.chain.base.clone();
        return Ok(Compacted { replayed, object });
    }
    // The new snapshot would hide what is missing, and then supersede the older backups.
    if replayed.missing_data().is_some() {
        return Err(CompactError::IncompleteBase(Box::new(
            replayed.chain.base.key,
        )));
    }
    if let Some(lost) = replayed.users.lost {
        return Err(CompactError::LostUsers(lost));
    }
    let (file, revision) = (FileAt::new(file).map_err(disk)?, replayed.report.revision);

    let date = compaction::date(source.listing, &replayed.chain, started);
    let is_final = replayed.chain.base.key.name.is_final();
    let name = Name::full(revision, date, Codec::Gzip, is_final);

    // A date after the admission would make the snapshot pass for that of a second writer.
    let ahead = name.created().time().duration_since(clock::now());
    std::thread::sleep(
        ahead
            .clamp(SignedDuration::ZERO, MAX_WAIT_FOR_DATE)
            .unsigned_abs(),
    );
    // A restore may have replaced the timeline during the replay.
    let listing = runtime.block_on(location.listing())?.on(timeline.id);
    compaction::admit(listing.timelines(), timeline.id, writer, now)?;
    runtime.block_on(require_keys(location.store.as_ref(), &listing))?;

    // No restore would use the result if the same revision was stored during the replay.
    let supersedes_result =
        |full: &&Object| full.key.name.last() == revision && full.key.name.created() >= date;
    if let Some(object) = listing.bases().find(supersedes_result).cloned() {
        return Ok(Compacted { replayed, object });
    }

    let database = LocalDatabase {
        file: &file,
        spool: source.spool,
    };
    let object = upload::store(runtime, location, timeline, name, database, progress)?;
    Ok(Compacted { replayed, object })
}
