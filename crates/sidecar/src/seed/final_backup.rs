//! Completes the backup of a stopped cluster, so that a restore task can be undone without losing a write.
//!
//! **Invariant:** [`store`] returns a point only after a test restore has reached the revision of the data, or after it
//! has verified the database and uploaded it as a full snapshot. The caller may delete the data on that evidence.
//!
//! The missing revisions are stored as a delta snapshot if possible. A full snapshot is the last resort, because it lets
//! garbage collection delete the deltas that lead to the task's target.

use std::convert::Infallible;
use std::io::{self, Write as _};

use druid_backup::meter::Meter;
use druid_backup::restore::read_back::ReadBackError;
use druid_backup::restore::source::Users;
use druid_backup::restore::upload::{self, LocalDatabase, UploadError};
use druid_backup::timelines::{author, write_record};
use druid_backup_core::CopyError;
use druid_backup_core::auth::AuthState;
use druid_backup_core::codec::Codec;
use druid_backup_core::database::consistent_index;
use druid_backup_core::history::{History, of_database};
use druid_backup_core::listing::{Listing, time_of_next_full};
use druid_backup_core::names::{Key, Name, UnixSeconds};
use druid_backup_core::origin::Origin;
use druid_backup_core::point::{Point, Target};
use druid_backup_core::timeline::{Reason, Timeline};
use druid_backup_core::writer::locate::{Cluster, Evidence, Located, locate};
use druid_common::clock;
use druid_common::files::read_at::FileAt;
use druid_etcd::data_dir::DataDirError;
use druid_etcd_format::Revision;
use druid_sidecar_core::recovery::final_delta;
use druid_store::StoreError;
use druid_store::codec::{Packer, Packing};
use druid_store::encrypted::{require_keys, upload_name};
use druid_store::put::put_bytes;
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::task::JoinError;

use super::wal_replay::AppliedDatabase;
use super::{Seed, SeedError, stored_fingerprint};
use crate::data::cluster_id;
use crate::private_dir::{CreateDirError, create_private_dir};
use crate::snapshot_error::NoSnapshot;
use crate::verifier::Verifier;

#[derive(Debug, Error)]
pub(crate) enum FinalBackupError {
    #[error("no backup store is configured")]
    NoStore,
    #[error("the WAL has no cluster ID")]
    NoClusterId,
    #[error("the system clock is before 1970")]
    ClockBeforeEpoch,
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    Spool(#[from] CreateDirError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Database(#[from] CopyError<io::Error, Infallible>),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Comparison(#[from] SeedError),
    #[error(transparent)]
    TestRestore(#[from] NoSnapshot),
    #[error(transparent)]
    Upload(#[from] UploadError),
    #[error(transparent)]
    Panicked(#[from] JoinError),
}

impl FinalBackupError {
    /// Returns whether the database is corrupt, so that no retry can back it up.
    pub(crate) fn is_corruption(&self) -> bool {
        matches!(
            self,
            Self::Upload(UploadError::Invalid(ReadBackError::Corrupt(_)))
                | Self::Database(
                    CopyError::Damage(_)
                        | CopyError::NotEtcd
                        | CopyError::NotARevision { .. }
                        | CopyError::Record { .. }
                )
        )
    }
}

/// Returns the point that restores the data. Returns `None` for outdated data that the store has continued but can no
/// longer reproduce. Blocks, and is idempotent.
pub(crate) fn store(
    seed: &Seed,
    runtime: &Handle,
    applied: &AppliedDatabase,
) -> Result<Option<Point>, FinalBackupError> {
    let backup = FinalBackup::open(seed, runtime, applied)?;
    let (listing, history) = backup.own_timeline()?;
    let timeline = listing.timeline();

    // A delta is valid only on top of snapshots that are proven to have the history of the data.
    let mut last_stored = timeline.last();
    if history == History::Same
        && let Some(last) = last_stored
        && try_store_delta(
            backup.store,
            runtime,
            &backup.database,
            timeline,
            last,
            applied.revision,
        )?
    {
        last_stored = Some(applied.revision);
    }

    if let Some(last) = last_stored
        && last >= applied.revision
    {
        match backup.test_restore(timeline, last)? {
            Coverage::Restorable(point) => return Ok(Some(point)),
            Coverage::Superseded => return Ok(None),
            Coverage::NeedsFullSnapshot => {}
        }
    }

    backup.store_full_snapshot(&listing).map(Some)
}

/// What a test restore shows about a timeline that reaches the revision of the data.
enum Coverage {
    Restorable(Point),
    /// The timeline has later revisions, and can no longer restore the revision of the data.
    Superseded,
    NeedsFullSnapshot,
}

struct FinalBackup<'a> {
    store: &'a Verifier,
    runtime: &'a Handle,
    meter: &'a Meter,
    database: FileAt,
    /// The stopped cluster, as its snapshotter would describe it.
    cluster: Cluster,
}

impl<'a> FinalBackup<'a> {
    fn open(
        seed: &'a Seed,
        runtime: &'a Handle,
        applied: &AppliedDatabase,
    ) -> Result<Self, FinalBackupError> {
        let store = seed.store.as_ref().ok_or(FinalBackupError::NoStore)?;
        let database = FileAt::open(&applied.database)?;

        let author = author(
            cluster_id(&seed.dir)?.ok_or(FinalBackupError::NoClusterId)?,
            store.writer.clone(),
            Origin::of_database(&database)?,
        );
        let cluster = Cluster {
            revision: applied.revision,
            raft_index: consistent_index(&database)?,
            has_quorum: true,
            author,
            takes_deltas: true,
            disputed: None,
        };

        Ok(Self {
            store,
            runtime,
            meter: &seed.meter,
            database,
            cluster,
        })
    }

    /// Selects or starts the timeline of the data, as the snapshotter would. Also returns whether the snapshots of that
    /// timeline have the history of the data.
    fn own_timeline(&self) -> Result<(Listing, History), FinalBackupError> {
        let location = &self.store.location;
        let listing = self.runtime.block_on(location.listing())?;
        self.runtime
            .block_on(require_keys(location.store.as_ref(), &listing))?;

        let mut evidence = Evidence::default();
        let new_timeline = loop {
            let probe = match locate(&listing, &self.cluster, &evidence) {
                Ok(Located::Continue(id, history)) => return Ok((listing.on(id), history)),
                Ok(Located::Adopt(timeline, history)) => {
                    return Ok((listing.on(timeline.id), history));
                }
                Ok(Located::Start(timeline)) => break timeline,
                Err(probe) => probe,
            };

            let history =
                match stored_fingerprint(self.store, self.runtime, &probe.object, probe.at)? {
                    Some(stored) => stored.compare(of_database(&self.database, stored.revision)?),
                    None => History::Unknown,
                };
            evidence.0.insert(probe, history);
        };

        if let Some(parent) = new_timeline.parent()
            && is_still_on_parent(&new_timeline, self.cluster.revision)
        {
            return Ok((listing.on(parent), History::Unknown));
        }

        self.runtime
            .block_on(write_record(location, &new_timeline))?;
        let id = new_timeline.id;
        Ok((
            listing.with_timelines([new_timeline]).on(id),
            History::Unknown,
        ))
    }

    /// Restores the revision of the data from a timeline that ends at that revision or later.
    fn test_restore(
        &self,
        timeline: &Timeline,
        last_stored: Revision,
    ) -> Result<Coverage, FinalBackupError> {
        let revision = self.cluster.revision;
        let listing = self
            .runtime
            .block_on(self.store.location.listing())?
            .on(timeline.id);
        let current_auth = AuthState::of_database(&self.database)?;
        let restored = self.store.test_restore(
            self.runtime,
            &listing,
            Target::Revision(revision),
            Users::OfBase,
            self.meter,
        );

        // The data is outdated, so it must not become the latest full snapshot of the timeline.
        if last_stored > revision {
            return match restored {
                Ok(replayed) => Ok(Coverage::Restorable(replayed.point)),
                Err(NoSnapshot::Damaged(_)) => Ok(Coverage::Superseded),
                Err(error) => Err(error.into()),
            };
        }

        match restored {
            Ok(replayed) if replayed.missing_data().is_some() => {
                tracing::warn!("the backup lacks keys; storing a full snapshot");
                Ok(Coverage::NeedsFullSnapshot)
            }
            // A delta snapshot contains no users or roles.
            Ok(replayed)
                if replayed
                    .users
                    .state
                    .is_none_or(|auth| auth.differs_from(current_auth)) =>
            {
                tracing::info!("users or roles have changed; storing a full snapshot");
                Ok(Coverage::NeedsFullSnapshot)
            }
            Ok(replayed) => Ok(Coverage::Restorable(replayed.point)),
            Err(error) => {
                tracing::warn!(%error, "test restore of the current state failed; storing a full snapshot");
                Ok(Coverage::NeedsFullSnapshot)
            }
        }
    }

    fn store_full_snapshot(&self, listing: &Listing) -> Result<Point, FinalBackupError> {
        let revision = self.cluster.revision;
        let timeline = listing.timeline();
        let latest_full = listing.tail().0.map(|full| &full.key.name);
        let now = UnixSeconds::of(clock::now()).ok_or(FinalBackupError::ClockBeforeEpoch)?;
        let created = time_of_next_full(latest_full, revision, now);
        let name = Name::full(revision, created, Codec::Gzip, false);

        create_private_dir(&self.store.spool)?;
        let database = LocalDatabase {
            file: &self.database,
            spool: &self.store.spool,
        };
        let location = &self.store.location;
        upload::store(self.runtime, location, timeline, name, database, self.meter)?;

        Ok(Point::between(timeline.id, revision, None, None))
    }
}

/// Uploads the revisions after `last_stored` of a database that ends at `revision`. Returns `false` if there are none, or
/// if a delta cannot hold them.
pub(super) fn try_store_delta(
    store: &Verifier,
    runtime: &Handle,
    database: &FileAt,
    timeline: &Timeline,
    last_stored: Revision,
    revision: Revision,
) -> Result<bool, FinalBackupError> {
    let now = clock::now();
    let created = UnixSeconds::of(now).ok_or(FinalBackupError::ClockBeforeEpoch)?;
    let Some(name) = Name::delta(last_stored.next(), revision, created, Codec::Plain) else {
        return Ok(false);
    };
    let Some(delta) = final_delta::encode(database, last_stored, now) else {
        return Ok(false);
    };

    let location = &store.location;
    let name = upload_name(location.store.as_ref(), name);
    // An encrypted name does not show the compression, and a reader without druid expects gzip.
    let packing = if name.is_encrypted() {
        Packing::Gzip
    } else {
        Packing::Plain
    };
    let mut packer = Packer::new(packing, 0, Vec::new())?;
    packer.write_all(&delta)?;
    let body = packer.finish()?;

    let key = Key::new(&location.prefix, name)
        .in_layout(timeline.layout())
        .to_string();
    runtime.block_on(put_bytes(location.store.as_ref(), &key, body.into()))?;
    tracing::info!(key, "stored the latest writes before the restore");
    Ok(true)
}

/// A running cluster would need `new_timeline` for its next write. This cluster will not write again, so it needs the
/// timeline only if its data, which ends at `revision`, has already left the parent.
fn is_still_on_parent(new_timeline: &Timeline, revision: Revision) -> bool {
    let only_lags = new_timeline.reason() == Some(Reason::Diverged)
        && new_timeline.fork_revision() == Some(revision);
    only_lags || new_timeline.reason() == Some(Reason::Resumed)
}
