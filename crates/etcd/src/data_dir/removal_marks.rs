//! Clears false removal marks in the database of a stopped member.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use druid_common::files::read_at::FileAt;
use druid_etcd_format::data_dir::removal_marks::{Clearing, clear};
use druid_upgrade::etcd::member::MemberId;
use nix::fcntl::FlockArg;

use super::{DataDir, DataDirError};

impl DataDir {
    /// Returns the live members that were marked as removed. Fails with [`DataDirError::Locked`] while etcd runs.
    pub fn clear_removal_marks(&self) -> Result<BTreeSet<MemberId>, DataDirError> {
        let Some(_lock) = self.hold(FlockArg::LockExclusiveNonblock)? else {
            return Ok(BTreeSet::new());
        };
        let path = self.database();
        clear_in(&path).map_err(DataDirError::io(&path))
    }
}

fn clear_in(database: &Path) -> io::Result<BTreeSet<MemberId>> {
    let found = clear(&FileAt::open(database)?).map_err(io::Error::other)?;
    let Some(Clearing { members, commit }) = found else {
        return Ok(BTreeSet::new());
    };
    let file = File::options().write(true).open(database)?;
    for (offset, bytes) in [commit.pages, commit.meta] {
        file.write_all_at(&bytes, offset)?;
        file.sync_all()?;
    }
    Ok(members)
}
