//! A restore that clients survive: it bumps the revision and starts a new timeline.
//!
//! No client can see a restored state that the store lacks, and a failure leaves the existing data directory unchanged.
//! Both follow from the order of the steps:
//!
//! 1. [`build`] the new data directory, beside the existing one. This writes nothing to the store, so the old cluster may
//!    still serve.
//! 2. Store the record of the new timeline.
//! 3. Verify the restored database, and upload it as the timeline's first full snapshot.
//! 4. The caller swaps in the new data directory, which moves the existing one aside.
//!
//! No step deletes an earlier snapshot. Step 3 deletes only its own upload, if that fails verification or another timeline
//! owns it. After a crash at any step, the restore can be repeated; it then bumps further. If the old cluster continues after step 3
//! instead, the new timeline counts as a failed restore, and later restores ignore it.
//!
//! The exception is a store without records, whose credentials may not allow writing one. A restore of its latest state
//! abandons no write, so it continues without a new timeline, and if the upload is denied too, without a snapshot.

use druid_backup_core::codec::Codec;
use druid_backup_core::listing::{Listing, Object};
use druid_backup_core::names::{Key, Name, UnixSeconds};
use druid_backup_core::origin::Origin;
use druid_backup_core::point::fork::{self, ForkRefusal};
use druid_backup_core::raft_index::highest_start;
use druid_backup_core::replay::{Bump, Plan};
use druid_backup_core::restorable::{DataLoss, Loss};
use druid_backup_core::timeline::{
    Author, Placement, Reason, TaskFingerprint, Timeline, TimelineId,
};
use druid_common::files::read_at::FileAt;
use druid_etcd::data_dir::{DataDir, StagedDataDir};
use druid_etcd_format::Revision;
use druid_etcd_format::data_dir::{ClusterId, Identity};
use druid_store::encrypted::require_keys;
use druid_store::location::Location;
use druid_store::{ErrorKind, StoreError};
use druid_upgrade::etcd::version::Minor;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::data_dir::{self, RestoreDirError};
use super::database::{self, Replayed, RestoreError};
use super::progress::Observer;
use super::read_back::{ReadBackError, verify_database};
use super::replaced;
use super::source::RestoreSource;
use super::upload::{self, LocalDatabase, UploadError};
use crate::timelines::{author, write_record};

#[derive(Clone, Debug)]
pub struct Fork<'a> {
    /// The backup store of the restored cluster, if it has one.
    pub destination: Option<&'a Location>,
    pub reason: Reason,
    /// The restore task that has ordered the fork.
    pub task: Option<TaskFingerprint>,
    /// `<namespace>/<Etcd name>`.
    pub writer: Option<String>,
    /// The highest revision known from outside the stores.
    pub seen: Revision,
    /// The revision that was reported as backed up. Ending below it is a loss.
    pub reported: Option<Revision>,
    /// The loss with which the new cluster may start. That of the source decides only how far the replay goes, so that a refusal
    /// can describe everything that is lost.
    pub accepted: Loss,
    pub limits: ForkLimits,
}

/// What the new cluster can run.
#[derive(Clone, Copy, Debug, Default)]
pub struct ForkLimits {
    /// The largest database that the quota and the volume allow.
    pub bytes: Option<u64>,
    /// The minor version of etcd.
    pub version: Option<Minor>,
}

impl ForkLimits {
    fn require_runnable(self, replayed: &Replayed) -> Result<(), ForkError> {
        if let Some((written, runs)) = replayed.report.version.zip(self.version)
            && runs < written
        {
            return Err(ForkError::NewerVersion { written, runs });
        }
        if self.bytes.is_some_and(|limit| limit < replayed.bytes) {
            return Err(ForkError::TooLarge {
                bytes: replayed.bytes,
            });
        }
        Ok(())
    }
}

#[derive(Debug)]
pub struct Forked {
    /// The new data directory, which is not in place yet.
    pub staged: StagedDataDir,
    pub replayed: Replayed,
    /// The new timeline, if there is a destination.
    pub timeline: Option<TimelineId>,
    /// The revision after the bump.
    pub revision: Revision,
}

/// A failure leaves the existing data directory unchanged.
#[derive(Debug, Error)]
pub enum ForkError {
    #[error(transparent)]
    Restore(#[from] RestoreDirError),
    #[error(transparent)]
    Refused(#[from] ForkRefusal),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Upload(#[from] UploadError),
    #[error("the restored database is too large ({bytes} bytes); increase the quota or the volume")]
    TooLarge { bytes: u64 },
    #[error(
        "the snapshot is from etcd {written}, which etcd {runs} does not support; set spec.upgrade.version to \"{written}\""
    )]
    NewerVersion { written: Minor, runs: Minor },
    /// The system clock is set before 1970.
    #[error("{0} is not valid in a snapshot name; correct the system clock")]
    Unnameable(Timestamp),
}

impl ForkError {
    /// Returns the loss that the user would have to accept.
    pub fn unaccepted_loss(&self) -> Option<&DataLoss> {
        let Self::Restore(RestoreDirError::Restore(RestoreError::Loss(loss))) = self else {
            return None;
        };
        Some(loss)
    }
}

/// The result of step 1. Its database is not verified yet.
#[derive(Debug)]
pub struct Built {
    pub staged: StagedDataDir,
    pub replayed: Replayed,
    pub data: BuiltData,
    /// The destination before the replay.
    destination: Listing,
}

/// What the steps 2 and 3 must know about the new database. Another process may run them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BuiltData {
    /// The key and the size of the restored full snapshot.
    base: (String, Option<u64>),
    /// The revision before the bump.
    restored: Revision,
    pub bumped_to: Revision,
    cluster: u64,
    origin: Option<Origin>,
}

impl BuiltData {
    /// Returns whether the steps 2 and 3 can follow an earlier [`build`]: the store still has the restored snapshot, and
    /// neither the store nor a client has come close to the bumped revision.
    pub fn is_current(&self, destination: &Listing, seen: Revision) -> bool {
        self.base_in(destination).is_some()
            && fork::require_headroom(destination, seen, self.bumped_to).is_ok()
    }

    fn base_in<'a>(&self, listing: &'a Listing) -> Option<&'a Key> {
        let (key, bytes) = &self.base;
        let mut snapshots = listing.all_snapshots();
        let base = snapshots.find(|it| it.bytes == *bytes && it.key.to_string() == *key)?;
        Some(&base.key)
    }
}

/// Runs the steps 1 to 3.
pub fn stage(
    source: &RestoreSource<'_>,
    identity: &Identity,
    fork: &Fork<'_>,
    into: &DataDir,
    progress: &dyn Observer,
) -> Result<Forked, ForkError> {
    let built = build(source, identity, fork, into, progress)?;

    let first_backup = FirstBackup {
        source,
        fork,
        earlier_destination: &built.destination,
        data: &built.data,
        progress,
    };
    let timeline = first_backup.store(&built.staged)?;

    Ok(Forked {
        staged: built.staged,
        replayed: built.replayed,
        timeline,
        revision: built.data.bumped_to,
    })
}

/// Runs step 1.
pub fn build(
    source: &RestoreSource<'_>,
    identity: &Identity,
    fork: &Fork<'_>,
    into: &DataDir,
    progress: &dyn Observer,
) -> Result<Built, ForkError> {
    let destination = match fork.destination {
        Some(location) => list_destination(source, fork, location)?,
        None => Listing::default(),
    };
    let bumped_to = fork::bumped_revision(source.listing, &destination, fork.seen);
    let plan = Plan {
        raise_index_above: Some(highest_start(&destination)),
        ..data_dir::plan(identity).compacted(Some(Bump::To(bumped_to)))
    };

    let building = into.begin().map_err(RestoreDirError::from)?;
    let replayed = data_dir::while_flushing(&building, into, |file| {
        let directory = into.same_volume();
        let replayed = database::replay(source, &plan, file, directory, progress)?;
        replayed.require_accepted(source.listing, fork.reported, fork.accepted)?;
        Ok(replayed)
    })?;
    fork.limits.require_runnable(&replayed)?;

    // A volume that is too small must fail the restore before the store changes.
    let identity = &identity.starting_at(replayed.raft_index);
    let staged = building.finish(identity).map_err(RestoreDirError::from)?;
    replaced::announce(into, &replayed, progress);

    let base = &replayed.chain.base;
    let data = BuiltData {
        base: (base.key.to_string(), base.bytes),
        restored: replayed.chain.to,
        bumped_to,
        cluster: identity.cluster().id().0,
        origin: replayed.origin,
    };
    Ok(Built {
        staged,
        replayed,
        data,
        destination,
    })
}

/// Runs the steps 2 and 3 for an earlier [`build`] from the same store, which must be [current](BuiltData::is_current) in the
/// listing of `source`. Returns the new timeline.
pub fn resume(
    source: &RestoreSource<'_>,
    fork: &Fork<'_>,
    staged: &StagedDataDir,
    data: &BuiltData,
    progress: &dyn Observer,
) -> Result<Option<TimelineId>, ForkError> {
    let first_backup = FirstBackup {
        source,
        fork,
        earlier_destination: source.listing,
        data,
        progress,
    };
    first_backup.store(staged)
}

/// Lists the store of the restored cluster, and fails if the restore must not write to it.
fn list_destination(
    source: &RestoreSource<'_>,
    fork: &Fork<'_>,
    location: &Location,
) -> Result<Listing, ForkError> {
    let runtime = source.runtime;
    let listing = runtime.block_on(location.listing())?;
    runtime.block_on(require_keys(location.store.as_ref(), &listing))?;

    // The timeline of a clone would hide the backups of the cluster that already uses the store.
    if fork.reason == Reason::Clone {
        fork::require_unused(source.listing, &listing, fork.writer.as_deref())?;
    }
    Ok(listing)
}

/// The restored database, which must reach the backup store before it replaces the data directory.
struct FirstBackup<'a> {
    source: &'a RestoreSource<'a>,
    fork: &'a Fork<'a>,
    /// A listing of the destination that has the restored full snapshot, if any listing has it.
    earlier_destination: &'a Listing,
    data: &'a BuiltData,
    progress: &'a dyn Observer,
}

impl FirstBackup<'_> {
    /// Verifies the database, and backs it up if there is a destination. Returns the cluster's timeline in that case.
    fn store(&self, staged: &StagedDataDir) -> Result<Option<TimelineId>, ForkError> {
        let database = FileAt::open(&staged.database())
            .map_err(|error| RestoreDirError::ReadBack(ReadBackError::Open(error)))?;

        match self.fork.destination {
            Some(location) => self.store_in(location, &database).map(Some),
            None => self.verify(&database).map(|()| None),
        }
    }

    /// Stores the record and the snapshot. Returns the cluster's timeline, which is a new one unless its record was denied.
    fn store_in(&self, location: &Location, database: &FileAt) -> Result<TimelineId, ForkError> {
        // The old cluster may have stored snapshots during the replay. The record must list them, or they would suggest
        // a second writer.
        let listing = list_destination(self.source, self.fork, location)?;

        // A concurrent restore may have bumped to the same revisions during the replay.
        fork::require_headroom(&listing, self.fork.seen, self.data.bumped_to)?;

        // The snapshot is dated like the record, which marks the timeline as unclaimed until a cluster writes to it.
        let cluster = ClusterId(self.data.cluster);
        let author = author(cluster, self.fork.writer.clone(), self.data.origin);
        let created = UnixSeconds::of(author.now).ok_or(ForkError::Unnameable(author.now))?;
        let name = Name::full(self.data.bumped_to, created, Codec::Gzip, false);
        let timeline = self.new_timeline(&listing, &author);

        let runtime = self.source.runtime;
        match runtime.block_on(write_record(location, &timeline)) {
            Ok(()) => {
                let snapshot = self.upload(location, &timeline, name, database)?;
                self.withdraw_if_claimed(location, &timeline, &snapshot.key)?;
                Ok(timeline.id)
            }
            Err(refusal) if is_denied(&refusal) && fork::needs_no_record(&listing, &timeline) => {
                self.progress.warn(&format!(
                    "the restore continues without a new timeline: {refusal}"
                ));
                self.upload_unless_denied(location, listing.timeline(), name, database)?;
                Ok(listing.timeline().id)
            }
            Err(error) => Err(error.into()),
        }
    }

    fn new_timeline(&self, listing: &Listing, author: &Author) -> Timeline {
        let reason = self.fork.reason;

        // The parent is the timeline of the restored base. Garbage collection may have made the replay start again from a
        // later full snapshot, which only the new listing has. It may also have deleted the base since the replay, and
        // then only the earlier listing has it.
        let listing_with_base = if self.data.base_in(listing).is_some() {
            listing
        } else {
            self.earlier_destination
        };
        let (parent, fork_revision) = fork::parent(
            reason,
            listing_with_base,
            self.data.base_in(listing_with_base),
            self.data.restored,
            self.fork.writer.as_deref(),
        );

        let placement = Placement::Shared {
            first: self.data.bumped_to,
        };
        let timelines = listing.timelines();
        let mut timeline = timelines.start(reason, parent, fork_revision, placement, author);
        if let Some(record) = &mut timeline.record {
            record.task = self.fork.task;
        }
        timeline
    }

    /// Verifies a database that is not uploaded. An upload includes the verification.
    fn verify(&self, database: &FileAt) -> Result<(), ForkError> {
        verify_database(database, self.data.bumped_to, self.progress)
            .map_err(|error| RestoreDirError::ReadBack(error).into())
    }

    fn upload(
        &self,
        location: &Location,
        timeline: &Timeline,
        name: Name,
        file: &FileAt,
    ) -> Result<Object, ForkError> {
        let database = LocalDatabase {
            file,
            spool: self.source.spool,
        };
        let runtime = self.source.runtime;

        match upload::store(runtime, location, timeline, name, database, self.progress) {
            // A caller may continue without the store after a failed upload, but not with an invalid database.
            Err(UploadError::Invalid(error)) => Err(RestoreDirError::ReadBack(error).into()),
            uploaded => Ok(uploaded?),
        }
    }

    /// Deletes the uploaded snapshot and fails if a timeline that started during the upload owns that snapshot.
    fn withdraw_if_claimed(
        &self,
        location: &Location,
        timeline: &Timeline,
        snapshot: &Key,
    ) -> Result<(), ForkError> {
        let runtime = self.source.runtime;
        let listing = match runtime.block_on(location.listing()) {
            Ok(listing) => listing,
            // The other cluster's audit would find the snapshot too, so this check is not worth a failed restore.
            Err(error) => {
                self.progress.warn(&format!(
                    "the restore continues without a check for a second writer: {error}"
                ));
                return Ok(());
            }
        };

        if let Err(refusal) = fork::require_own_snapshot(listing, timeline, snapshot) {
            runtime.block_on(location.store.delete(&snapshot.to_string()))?;
            return Err(refusal.into());
        }
        Ok(())
    }

    /// Read-only credentials must not block a restore whose every write the store already has.
    fn upload_unless_denied(
        &self,
        location: &Location,
        timeline: &Timeline,
        name: Name,
        database: &FileAt,
    ) -> Result<(), ForkError> {
        match self.upload(location, timeline, name, database) {
            Err(ForkError::Upload(UploadError::Store(error))) if is_denied(&error) => {
                self.progress
                    .warn(&format!("the restored cluster has no backup yet: {error}"));
                self.verify(database)
            }
            result => result.map(drop),
        }
    }
}

fn is_denied(error: &StoreError) -> bool {
    matches!(error.kind, ErrorKind::Denied(_))
}
