//! Rebuilds the data directory of a member that has a corrupt WAL and an intact database.

use std::fs::{self, File};
use std::io;

use druid_etcd_format::Revision;
use druid_etcd_format::data_dir::members::member;
use druid_etcd_format::data_dir::rebuild::{NotRebuilt, Rebuilt, Salvage};
use druid_etcd_format::data_dir::wal_read::SegmentName;
use druid_sidecar_core::initialize::OnDemand;
use nix::fcntl::FlockArg;
use thiserror::Error;

use super::database::{Depth, read_members};
use super::inspect::names;
use super::{DataDir, DataDirError, ReadFailure, StagedDataDir, database_of, step, wal_dir};

#[derive(Debug, Error)]
pub enum RebuildError {
    /// The database is also corrupt.
    #[error("{0}")]
    Broken(String),
    #[error(transparent)]
    Not(#[from] NotRebuilt),
    #[error(transparent)]
    DataDir(#[from] DataDirError),
}

impl From<ReadFailure> for RebuildError {
    fn from(stop: ReadFailure) -> Self {
        match stop {
            ReadFailure::Broken(why) => Self::Broken(why),
            ReadFailure::Failed(error) => Self::DataDir(error),
        }
    }
}

impl DataDir {
    /// Returns the revision that a rebuild would reach.
    pub fn rebuilt(&self) -> Result<OnDemand<Revision>, DataDirError> {
        match self.salvage() {
            Ok(rebuilt) => Ok(OnDemand::Found(self.tighten(rebuilt.revision)?)),
            Err(RebuildError::DataDir(error)) => Err(error),
            Err(why) => Ok(OnDemand::Broken(why.to_string())),
        }
    }

    /// Builds a replacement from a copy of the database and a new WAL. The data directory is unchanged.
    pub fn stage_rebuild(&self) -> Result<StagedDataDir, RebuildError> {
        let rebuilt = self.salvage()?;
        if rebuilt.lost {
            tracing::warn!(
                revision = %rebuilt.revision,
                "part of the corrupt WAL is unreadable; the latest writes may be lost"
            );
        }
        let building = self.begin()?;
        let path = database_of(&self.path);
        let copied = File::open(&path).and_then(|mut from| {
            let mut into = building.database();
            io::copy(&mut from, &mut into)
        });
        copied.map_err(DataDirError::io(&path))?;
        if let Some(left) = self.left_in_store()? {
            building.leave_in_store(left)?;
        }
        step();
        Ok(building.finish_with(&rebuilt.snap, &rebuilt.log)?)
    }

    fn salvage(&self) -> Result<Rebuilt, RebuildError> {
        let _held = self.hold(FlockArg::LockSharedNonblock)?;
        let path = database_of(&self.path);
        let database = self.read_database(Depth::Whole)?;
        let database = database.ok_or(NotRebuilt::NothingApplied)?;
        let members = read_members(&path, member)?;
        Ok(self
            .entries_after(database.applied)?
            .done(&database, &members)?)
    }

    /// Collects the readable entries of an intact or corrupt WAL.
    pub(super) fn entries_after(&self, applied: u64) -> Result<Salvage, DataDirError> {
        let segments = names(&wal_dir(&self.path))?.unwrap_or_default();
        let mut segments: Vec<_> = segments
            .iter()
            .filter_map(|name| SegmentName::parse(name))
            .collect();
        segments.sort_unstable();
        let mut salvage = Salvage::after(applied);
        for name in segments {
            let path = wal_dir(&self.path).join(name.to_string());
            salvage.segment(&fs::read(&path).map_err(DataDirError::io(&path))?);
        }
        Ok(salvage)
    }
}
