//! Keeps a complete build for a later process, which may swap it in.
//!
//! A prepared directory is an abandoned build with a description. Every new build removes it, as do versions of druid that
//! know no prepared directories. The description is written last and removed first, so a directory that has one is complete,
//! and is used at most once.

use std::fs;
use std::path::PathBuf;

use jiff::Timestamp;

use super::build::{DESCRIPTION, StagedDataDir};
use super::old_data::disk_usage;
use super::{DataDir, DataDirError};

impl StagedDataDir {
    /// Leaves the directory for [`DataDir::take_prepared`]. A build with a separate WAL is dropped instead.
    pub fn keep_as_prepared(mut self, description: &[u8]) -> Result<(), DataDirError> {
        if self.wal.is_none() {
            self.add_file(DESCRIPTION, description)?;
            self.part.keep();
        }
        Ok(())
    }
}

impl DataDir {
    /// Returns a prepared directory and its description. Dropping the directory deletes it.
    pub fn take_prepared(&self) -> Result<Option<(StagedDataDir, Vec<u8>)>, DataDirError> {
        for path in self.prepared()? {
            if let Some((part, Some(description))) = self.lock_abandoned(path)? {
                return Ok(Some((StagedDataDir { part, wal: None }, description)));
            }
        }
        Ok(None)
    }

    /// Deletes the directories that were prepared before `limit`.
    pub fn discard_prepared(&self, limit: Timestamp) -> Result<(), DataDirError> {
        for path in self.prepared()? {
            let modified = fs::metadata(path.join(DESCRIPTION)).and_then(|file| file.modified());
            let prepared_at = modified.ok().and_then(|at| Timestamp::try_from(at).ok());

            if prepared_at.is_some_and(|at| at < limit) {
                drop(self.lock_abandoned(path)?);
            }
        }
        Ok(())
    }

    /// Returns the disk space that the next build frees by removing prepared directories.
    pub fn prepared_bytes(&self) -> Result<u64, DataDirError> {
        Ok(self.prepared()?.iter().map(|path| disk_usage(path)).sum())
    }

    fn prepared(&self) -> Result<Vec<PathBuf>, DataDirError> {
        let mut parts = self.parts()?;
        parts.retain(|path| path.join(DESCRIPTION).exists());
        Ok(parts)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use druid_etcd_format::data_dir::InitialCluster;

    use super::*;

    fn prepared_volume() -> (tempfile::TempDir, DataDir) {
        let volume = tempfile::tempdir().unwrap();
        let dir = DataDir::new(&volume.path().join("data")).unwrap();
        let url = "http://127.0.0.1:1";
        let cluster = InitialCluster::parse(&format!("m0={url}"), "token").unwrap();

        let building = dir.begin().unwrap();
        building.database().write_all(b"data").unwrap();
        let staged = building.finish(&cluster.member(&"m0".into(), url).unwrap());
        staged.unwrap().keep_as_prepared(b"description").unwrap();
        (volume, dir)
    }

    #[test]
    fn prepared_directory_is_used_once() {
        let (_volume, dir) = prepared_volume();

        let (staged, description) = dir.take_prepared().unwrap().unwrap();
        assert_eq!(description, b"description");
        assert!(dir.take_prepared().unwrap().is_none());

        dir.discard_prepared(Timestamp::MAX).unwrap();
        staged.swap_in(Timestamp::UNIX_EPOCH).unwrap();
        assert_eq!(fs::read(dir.database()).unwrap(), b"data");
        assert!(!dir.file(DESCRIPTION).exists());
    }

    #[test]
    fn directory_whose_deletion_was_interrupted_is_not_prepared() {
        let (_volume, dir) = prepared_volume();
        assert!(dir.prepared_bytes().unwrap() > 0);

        let path = dir.parts().unwrap().remove(0);
        let (mut part, _) = dir.lock_abandoned(path).unwrap().unwrap();
        fs::remove_dir_all(part.path.join("member/wal")).unwrap();
        part.keep();

        assert!(dir.take_prepared().unwrap().is_none());
    }

    #[test]
    fn prepared_directory_is_deleted_by_age_and_by_the_next_build() {
        let (_volume, dir) = prepared_volume();
        dir.discard_prepared(Timestamp::UNIX_EPOCH).unwrap();
        assert_eq!(dir.parts().unwrap().len(), 1);
        dir.discard_prepared(Timestamp::MAX).unwrap();
        assert!(dir.parts().unwrap().is_empty());

        let (_volume, dir) = prepared_volume();
        drop(dir.begin().unwrap());
        assert!(dir.parts().unwrap().is_empty());
    }
}
