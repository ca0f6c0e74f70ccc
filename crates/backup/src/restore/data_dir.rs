//! Restores a snapshot chain into a data directory, which is verified before it replaces the existing directory.

use std::fs::File;
use std::num::NonZeroU32;
use std::path::PathBuf;

use druid_backup_core::listing::Listing;
use druid_backup_core::replay::{Bump, Plan};
use druid_backup_core::restorable::coverage_by_name;
use druid_backup_core::timeline::TimelineId;
use druid_common::files::read_at::FileAt;
use druid_common::files::writeback;
use druid_etcd::data_dir::{DataDir, DataDirError, PartialDataDir};
use druid_etcd_format::Revision;
use druid_etcd_format::data_dir::Identity;
use druid_etcd_format::data_dir::members;
use jiff::Timestamp;
use thiserror::Error;

use super::database::{self, Replayed, RestoreError};
use super::progress::Observer;
use super::read_back::{ReadBackError, digest_database, verify_database};
use super::replaced;
use super::source::RestoreSource;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoreOptions {
    /// TTL in seconds for leases whose TTL the deltas do not record.
    pub unknown_ttl: NonZeroU32,
    /// A bump also marks all earlier revisions as compacted.
    pub bump: Option<Bump>,
    /// `--raft-index`.
    pub raft_index: Option<u64>,
}

impl Default for RestoreOptions {
    fn default() -> Self {
        Self {
            unknown_ttl: Plan::UNKNOWN_TTL,
            bump: None,
            raft_index: None,
        }
    }
}

impl RestoreOptions {
    /// Returns whether the user asks for what etcdutl would write, so that the member can join those that etcdutl has restored.
    fn is_like_etcdutl(self) -> bool {
        self.bump.is_none() && self.raft_index == Some(0)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restored {
    /// The member, in the cluster that its raft index and its data determine.
    pub identity: Identity,
    pub replayed: Replayed,
    /// Where the previous data directory was moved.
    pub aside: Option<PathBuf>,
    /// The warnings that were logged before that directory was replaced.
    pub announced: Vec<String>,
}

/// A failed restore leaves the existing data directory unchanged.
#[derive(Debug, Error)]
pub enum RestoreDirError {
    #[error(transparent)]
    Restore(#[from] RestoreError),
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// Indicates a bug or a hardware fault.
    #[error("the restored database failed verification: {0}; the data directory was not replaced")]
    ReadBack(ReadBackError),
}

/// Restores into a data directory. `now` is used to name the directory that is moved aside.
pub fn restore(
    source: &RestoreSource<'_>,
    identity: &Identity,
    options: RestoreOptions,
    into: &DataDir,
    now: Timestamp,
    progress: &dyn Observer,
) -> Result<Restored, RestoreDirError> {
    let building = into.begin()?;

    let mut plan = Plan {
        unknown_ttl: options.unknown_ttl,
        ..plan(identity)
    };
    if let Some(index) = options.raft_index {
        plan.consistent_index = identity.starting_at(index).cluster().raft_index();
        plan.raise_index_above = None;
    }
    if options.bump.is_some() {
        plan = plan.compacted(options.bump);
    }
    let replayed = while_flushing(&building, into, |file| {
        let replayed = database::replay(source, &plan, file, into.same_volume(), progress)?;
        replayed.require_accepted(source.listing, None, source.loss)?;
        verify_database(&reader(file)?, replayed.report.revision, progress)
            .map_err(RestoreDirError::ReadBack)?;
        Ok(replayed)
    })?;

    // Record the revisions that were deliberately omitted, or the sidecar would restore them at startup.
    if let Some(newest) = newest_stored_revision(source.listing, replayed.point.timeline)
        && newest > replayed.report.revision
    {
        building.leave_in_store(newest)?;
    }

    let mut identity = identity.starting_at(replayed.raft_index);
    if identity.cluster().count() > 1 && !options.is_like_etcdutl() {
        let digest = digest_database(&reader(building.database())?, progress);
        identity = identity.with_data(digest.map_err(RestoreDirError::ReadBack)?);
    }

    let built = building.finish(&identity)?;
    let announced = replaced::announce(into, &replayed, progress);
    let aside = built.swap_in(now)?;
    Ok(Restored {
        identity,
        replayed,
        aside,
        announced,
    })
}

/// The sidecar reads the current timeline, which need not be the restored or the selected one, so all three count.
fn newest_stored_revision(listing: &Listing, restored: TimelineId) -> Option<Revision> {
    let selected = listing.timeline().id;
    let current = listing.timelines().current().id;

    [restored, selected, current]
        .into_iter()
        .filter_map(|timeline| coverage_by_name(&listing.on(timeline)))
        .map(|coverage| coverage.last)
        .max()
}

/// Returns the default plan for a member of a new cluster.
pub(super) fn plan(identity: &Identity) -> Plan {
    let cluster = identity.cluster();
    Plan {
        members: members::rows(cluster).into_iter().collect(),
        raise_index_above: Some(0),
        ..Plan::without_members()
    }
}

/// Runs `work` while the new database is flushed in the background.
pub(super) fn while_flushing<T>(
    building: &PartialDataDir,
    into: &DataDir,
    work: impl FnOnce(&File) -> Result<T, RestoreDirError>,
) -> Result<T, RestoreDirError> {
    let database = building.database();
    let sync_error = RestoreError::in_directory(into.same_volume());
    writeback::during(
        database,
        || work(database),
        |error| sync_error(error).into(),
    )
}

fn reader(database: &File) -> Result<FileAt, RestoreDirError> {
    let file = database.try_clone().and_then(FileAt::new);
    file.map_err(|error| RestoreDirError::ReadBack(ReadBackError::Open(error)))
}
