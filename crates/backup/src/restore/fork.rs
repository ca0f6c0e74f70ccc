//! A restore that clients survive: it bumps the revision and starts a new timeline.
//!
//! The record is stored first, then the full snapshot, and the data directory is replaced last. No client can therefore
//! see a state that the store lacks. After a crash at any step, the restore can be repeated; it then bumps further.
//!
//! A store from before timelines may have credentials that cannot write a record. A restore of its latest state abandons no
//! write, so it continues without a new timeline.

use druid_backup_core::codec::Codec;
use druid_backup_core::listing::Listing;
use druid_backup_core::names::{Name, UnixSeconds};
use druid_backup_core::point::fork::{self, ForkRefusal};
use druid_backup_core::raft_index::highest_start;
use druid_backup_core::replay::{Bump, Plan};
use druid_backup_core::timeline::{Placement, Reason, TaskFingerprint, Timeline, TimelineId};
use druid_common::clock;
use druid_etcd::data_dir::DataDir;
use druid_etcd_format::Revision;
use druid_etcd_format::data_dir::Identity;
use druid_store::encrypted::require_keys;
use druid_store::location::Location;
use druid_store::{ErrorKind, StoreError};
use druid_upgrade::etcd::version::Minor;
use jiff::Timestamp;
use thiserror::Error;

use super::data_dir::{self, RestoreDirError, Restored};
use super::database::Replayed;
use super::progress::Observer;
use super::replaced;
use super::source::RestoreSource;
use super::upload::{self, UploadError};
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
        if self.bytes.is_some_and(|it| it < replayed.bytes) {
            return Err(ForkError::TooLarge {
                bytes: replayed.bytes,
            });
        }
        Ok(())
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Forked {
    pub restored: Restored,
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

pub fn restore(
    source: &RestoreSource<'_>,
    identity: &Identity,
    fork: &Fork<'_>,
    into: &DataDir,
    progress: &dyn Observer,
) -> Result<Forked, ForkError> {
    let (runtime, writer) = (source.runtime, fork.writer.as_deref());
    let list = |location: &Location| -> Result<_, ForkError> {
        let listing = runtime.block_on(location.listing())?;
        runtime.block_on(require_keys(location.store.as_ref(), &listing))?;
        if fork.reason == Reason::Clone {
            fork::require_unused(source.listing, &listing, writer)?;
        }
        Ok(listing)
    };
    let before = fork.destination.map(list).transpose()?.unwrap_or_default();
    let revision = fork::bumped_revision(source.listing, &before, fork.seen);
    let plan = Plan {
        raise_index_above: Some(highest_start(&before)),
        ..data_dir::plan(identity).compacted(Some(Bump::To(revision)))
    };
    let building = into.begin().map_err(RestoreDirError::from)?;
    let replayed = data_dir::replay_verified(source, &plan, building.database(), progress)?;
    fork.limits.require_runnable(&replayed)?;
    let database = data_dir::reader(building.database())?;
    let identity = &identity.starting_at(replayed.raft_index);
    // A volume that is too small must fail the restore before the store changes.
    let built = building.finish(identity).map_err(RestoreDirError::from)?;

    let start_timeline = |location: &Location| -> Result<_, ForkError> {
        // The record lists the newest snapshots. One that arrived during the replay would suggest a second writer.
        let listing = list(location)?;
        fork::require_headroom(&listing, revision)?;
        // Garbage collection may have made the replay start again from a later full snapshot, or deleted its base since.
        let has_base = listing.all_snapshots().any(|it| *it == replayed.chain.base);
        let (parent, shared) = fork::parent(
            fork.reason,
            if has_base { &listing } else { &before },
            &replayed.chain,
            writer,
        );
        let author = author(
            identity.cluster().id(),
            fork.writer.clone(),
            replayed.origin,
        );
        let created = UnixSeconds::of(author.now).ok_or(ForkError::Unnameable(author.now))?;
        let placement = Placement::Shared { first: revision };
        let mut timeline =
            listing
                .timelines()
                .start(fork.reason, parent, shared, placement, &author);
        if let Some(record) = &mut timeline.record {
            record.task = fork.task;
        }

        let name = Name::full(revision, created, Codec::Gzip, false);
        let upload = |timeline: &Timeline| {
            let name = name.clone();
            upload::store(runtime, location, timeline, name, &database, progress).map(drop)
        };
        let recorded = runtime.block_on(write_record(location, &timeline));
        store_snapshot(recorded, &listing, &timeline, upload, progress)
    };
    let timeline = fork.destination.map(start_timeline).transpose()?;
    let announced = replaced::announce(into, &replayed, progress);
    let aside = built.swap_in(clock::now()).map_err(RestoreDirError::from)?;
    Ok(Forked {
        restored: Restored {
            replayed,
            aside,
            announced,
        },
        timeline,
        revision,
    })
}

/// Uploads the restored snapshot, and returns its timeline. That is the `new` one unless its record was denied.
fn store_snapshot(
    recorded: Result<(), StoreError>,
    listing: &Listing,
    new: &Timeline,
    upload: impl Fn(&Timeline) -> Result<(), UploadError>,
    progress: &dyn Observer,
) -> Result<TimelineId, ForkError> {
    let Err(refusal) = recorded else {
        upload(new)?;
        return Ok(new.id);
    };
    if !is_denied(&refusal) || !fork::needs_no_record(listing, new) {
        return Err(refusal.into());
    }

    progress.warn(&format!(
        "the restore continues without a new timeline: {refusal}"
    ));
    match upload(listing.timeline()) {
        Err(UploadError::Store(error)) if is_denied(&error) => {
            progress.warn(&format!("the restored cluster has no backup yet: {error}"));
        }
        uploaded => uploaded?,
    }
    Ok(listing.timeline().id)
}

fn is_denied(error: &StoreError) -> bool {
    matches!(error.kind, ErrorKind::Denied(_))
}
