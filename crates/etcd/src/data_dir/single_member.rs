//! Appends the WAL records that convert a member into a single-member cluster.

use std::fs::OpenOptions;
use std::os::unix::fs::FileExt as _;

use druid_etcd_format::data_dir::single_member::{Addition, SingleMemberRefusal};
use druid_upgrade::etcd::member::MemberId;
use nix::fcntl::FlockArg;
use thiserror::Error;

use super::inspect::RaftStateError;
use super::{DataDir, DataDirError, step, sync_dir, wal_dir};

#[derive(Debug, Error)]
pub enum SingleMemberError {
    #[error("the member has no data")]
    NoData,
    #[error(transparent)]
    Refused(#[from] SingleMemberRefusal),
    #[error(transparent)]
    RaftState(#[from] RaftStateError),
    #[error(transparent)]
    DataDir(#[from] DataDirError),
}

impl DataDir {
    /// Commits the entire WAL, removes all other members, and returns their IDs. etcd must be stopped. Idempotent.
    pub fn make_single_member(&self) -> Result<Vec<MemberId>, SingleMemberError> {
        let raft_state = self.raft_state_of()?.ok_or(SingleMemberError::NoData)?;
        let addition = raft_state.single_member_records()?;
        let _held = self.hold(FlockArg::LockExclusiveNonblock)?;
        self.add(&addition)?;
        Ok(addition.removed)
    }

    fn add(&self, addition: &Addition) -> Result<(), DataDirError> {
        let dir = wal_dir(&self.path);
        let path = dir.join(addition.segment.to_string());
        let failed = || DataDirError::io(&path);
        let file = OpenOptions::new().write(true).open(&path);
        let file = file.map_err(failed())?;
        let end = addition.offset.saturating_add(addition.bytes.len() as u64);
        let length = file.metadata().map_err(failed())?.len().max(end);
        step();
        // Truncating and extending the file replaces a torn record with zeros.
        file.set_len(addition.offset).map_err(failed())?;
        step();
        file.set_len(length).map_err(failed())?;
        file.sync_all().map_err(failed())?;
        step();
        file.write_all_at(&addition.bytes, addition.offset)
            .map_err(failed())?;
        step();
        file.sync_all().map_err(failed())?;
        sync_dir(&dir)
    }
}
