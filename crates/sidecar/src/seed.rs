//! The operations of a member that may become the seed: the first member of the cluster that a recovery or a restore
//! task creates. [`crate::recovery`] calls them.
//!
//! **Invariant:** a revision bump and a final backup include the writes that are only in the member's WAL. Both require
//! an [`AppliedDatabase`], which only [`wal_replay`] creates.
//!
//! [`held_data`] validates the data, [`hold`] compares it with the backup store, [`final_backup`] stores what the store
//! lacks, [`salvage`] does so for corrupt data, and [`journal`] carries an order across restarts. Only [`space`] deletes
//! data that was moved aside.

pub(super) mod final_backup;
pub(super) mod held_data;
mod hold;
pub(super) mod journal;
pub(super) mod salvage;
mod space;
pub(super) mod wal_replay;

use std::sync::Arc;

use druid_backup::meter::Meter;
use druid_backup::restore::fingerprint::fingerprint_at;
use druid_backup::restore::fork::{self, Fork, ForkError};
use druid_backup::restore::progress::Unobserved;
use druid_backup::restore::read::ReadError;
use druid_backup::restore::source::{RestoreSource, Users};
use druid_backup_core::history::Fingerprint;
use druid_backup_core::listing::Object;
use druid_backup_core::point::Target;
use druid_backup_core::restorable::{BaseChoice, Loss};
use druid_backup_core::timeline::{Reason, SelectError, TimelineSelector};
use druid_common::clock;
use druid_etcd::data_dir::{DataDir, DataDirError};
use druid_etcd_format::Revision;
use druid_etcd_format::data_dir::IdentityError;
use druid_sidecar_core::backup_report::RestoreReport;
use druid_sidecar_core::recovery::{Lineage, SeedPlan, lineage};
use druid_store::StoreError;
use druid_store::encryption::KeyError;
use druid_store::location::Location;
use druid_store::one_file::{self, OneFile};
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tokio::task::JoinError;

use super::blocking::blocking;
use super::data::DataError;
use super::private_dir::{CreateDirError, create_private_dir};
use super::restorer::{RestoredMember, StagedRestore, new_cluster_identity};
use super::snapshot_error::NoSnapshot;
use super::verifier::Verifier;
use wal_replay::{AppliedDatabase, ReplayOn, WalReplay, WalReplayError};

/// Why a comparison with the backup store or a revision bump failed.
#[derive(Debug, Error)]
pub(crate) enum SeedError {
    #[error("the data is not readable")]
    UnreadableData,
    #[error("the member has no database")]
    NoDatabase,
    #[error(
        "the test restore reached revision {tested}, but this member's backup store ends earlier; check that all \
         members use the same store, or create a task with allowDataLoss: true"
    )]
    StoreEndsEarly { tested: Revision },
    #[error("the task has ended")]
    TaskEnded,
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    Spool(#[from] CreateDirError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Timeline(#[from] SelectError),
    #[error(transparent)]
    ReadSnapshot(#[from] ReadError),
    #[error(transparent)]
    TestRestore(#[from] NoSnapshot),
    #[error(transparent)]
    WalReplay(#[from] WalReplayError),
    #[error(transparent)]
    OpenDatabase(#[from] one_file::NoSnapshot),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Fork(#[from] ForkError),
    #[error(transparent)]
    Swap(#[from] DataError),
    #[error(transparent)]
    Panicked(#[from] JoinError),
}

#[derive(Debug)]
pub(crate) struct Seed {
    pub(crate) dir: DataDir,
    pub(crate) store: Option<Verifier>,
    pub(crate) replay: WalReplay,
    /// Has the stage of the running order.
    pub(crate) meter: Arc<Meter>,
    /// The comparison with the store for the current hold.
    comparison: Mutex<Option<hold::Comparison>>,
}

impl Seed {
    pub(crate) fn new(dir: DataDir, store: Option<Verifier>, meter: Arc<Meter>) -> Self {
        Self {
            replay: WalReplay::new(&dir),
            dir,
            store,
            meter,
            comparison: Mutex::default(),
        }
    }

    /// Runs synchronous methods on a blocking thread, from which they reach the store through the runtime's handle.
    pub(crate) async fn blocking<T, E>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self, &Handle) -> Result<T, E> + Send + 'static,
    ) -> Result<T, E>
    where
        T: Send + 'static,
        E: From<JoinError> + Send + 'static,
    {
        let seed = Arc::clone(self);
        let runtime = Handle::current();
        blocking(move || work(&seed, &runtime)).await
    }

    /// Returns the database with the whole WAL applied, or `None` if an isolated etcd must run first.
    pub(crate) async fn apply_wal(
        self: &Arc<Self>,
        on: ReplayOn,
    ) -> Result<Option<AppliedDatabase>, WalReplayError> {
        self.blocking(move |seed, _| seed.replay.advance(&seed.dir, on))
            .await
    }

    /// Checks whether the store has a later state of the data, which may reach the revision `reached` with its WAL. Without a
    /// store, the data is current.
    fn compare_with_store(&self, runtime: &Handle, reached: i64) -> Result<Lineage, SeedError> {
        let Some(store) = &self.store else {
            return Ok(Lineage::Current);
        };

        let reached = Revision::new(reached).ok_or(SeedError::UnreadableData)?;
        let local = self
            .dir
            .local_history(reached)?
            .ok_or(SeedError::NoDatabase)?;

        let listing = runtime.block_on(store.location.listing())?;
        lineage::compare(
            &listing,
            store.writer.as_deref(),
            &local,
            |object, revision| stored_fingerprint(store, runtime, object, Some(revision)),
        )
    }

    /// Fails if the backup ends before the test restore, which another member may have run on another store.
    pub(crate) fn require_tested_revision(
        &self,
        runtime: &Handle,
        plan: SeedPlan,
    ) -> Result<(), SeedError> {
        let (Some(store), Some(tested)) = (&self.store, plan.tested) else {
            return Ok(());
        };

        let listing = runtime.block_on(store.location.listing())?;
        let listing =
            listing.select(plan.timeline.map(TimelineSelector), store.writer.as_deref())?;
        if listing.timeline().last() >= Some(tested) {
            return Ok(());
        }

        // A full snapshot can have more revisions than its name shows.
        let replayed = store.test_restore(
            runtime,
            &listing,
            Target::Latest,
            Users::OfBase,
            &*self.meter,
        )?;
        if replayed.point.revision < tested {
            return Err(SeedError::StoreEndsEarly { tested });
        }
        Ok(())
    }

    /// Builds the data directory of a new cluster that has the same data at a revision above `seen`.
    pub(crate) fn stage_revision_bump(
        &self,
        runtime: &Handle,
        applied: &AppliedDatabase,
        member: &RestoredMember,
        seen: Revision,
    ) -> Result<StagedRestore, SeedError> {
        // A bump is a restore whose only snapshot is the member's own database.
        let spool = self.dir.same_volume();
        let file = OneFile::in_place(&applied.database)?;
        let location = Location::one_file(file, &applied.database);
        let source = RestoreSource {
            runtime,
            location: &location,
            listing: &runtime.block_on(location.listing())?,
            base_choice: BaseChoice::Newest,
            target: Target::Latest,
            loss: Loss::Refused,
            users: Users::OfBase,
            spool,
        };

        let mut fork = Fork {
            destination: self.store.as_ref().map(|store| &store.location),
            reason: Reason::Recovery,
            task: None,
            writer: self.store.as_ref().and_then(|store| store.writer.clone()),
            seen: seen.max(applied.revision),
            reported: None,
            // The recovery continues with this data in any case, and the bump loses nothing that the data has.
            accepted: Loss::Accepted,
            limits: fork::ForkLimits::default(),
        };
        let identity = new_cluster_identity(member)?;
        let meter = &*self.meter;

        let forked = match fork::stage(&source, &identity, &fork, &self.dir, meter) {
            // An outage of the store must not keep the cluster down. The snapshotter starts the timeline once the store
            // is available.
            Err(error @ (ForkError::Store(_) | ForkError::Upload(_))) => {
                tracing::warn!(%error, "storing the new timeline failed; bumping the revision without it");
                fork.destination = None;
                fork::stage(&source, &identity, &fork, &self.dir, meter)?
            }
            result => result?,
        };

        let report = RestoreReport {
            reason: Reason::Recovery,
            point: forked.replayed.point,
            backed_up_at: None,
            timeline: forked.timeline,
            bumped_to: forked.revision,
            at: clock::now(),
            incomplete: forked.replayed.missing_data(),
        };
        Ok(StagedRestore {
            dir: forked.staged,
            report,
        })
    }
}

/// Returns `None` if the snapshot is corrupt, is archived, is refused as plaintext, or no longer has the revision.
fn stored_fingerprint(
    store: &Verifier,
    runtime: &Handle,
    object: &Object,
    revision: Option<Revision>,
) -> Result<Option<Fingerprint>, SeedError> {
    create_private_dir(&store.spool)?;

    match fingerprint_at(
        runtime,
        &store.location,
        object,
        revision,
        &store.spool,
        &Unobserved,
    ) {
        Err(ReadError::Damaged(_)) => Ok(None),
        Err(ReadError::Store(error)) if error.is_archived() => Ok(None),
        // The first encrypted full snapshot can have the same revision.
        Err(ReadError::Store(error)) if error.key_error() == Some(&KeyError::Plaintext) => Ok(None),
        read => Ok(read?),
    }
}
