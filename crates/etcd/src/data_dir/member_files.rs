//! Reads what etcd 3.6 or 3.7 would find in a data directory, while etcd is running.

use std::fs;
use std::time::Duration;

use druid_etcd_format::bolt::Reader;
use druid_etcd_format::data_dir::member_files::{MembershipRows, member_files};
use druid_etcd_format::data_dir::members::stored;
use druid_etcd_format::data_dir::removal_marks::ids;
use druid_etcd_format::data_dir::snap_file;
use druid_etcd_format::data_dir::wal_read::overview;
use druid_etcd_format::mvcc::{bucket, meta};
use druid_upgrade::etcd::member_files::MemberFiles;

use super::database::{open_database, read_members, unreadable};
use super::inspect::names;
use super::{DataDir, DataDirError, ReadFailure, snap_dir, wal_dir};

/// etcd changes the files concurrently, so a failed read is retried.
const MAX_RETRIES: usize = 3;
/// etcd commits its database every 100 ms.
const RETRY_INTERVAL: Duration = Duration::from_millis(130);

impl DataDir {
    /// Reads the member's files without locking or modifying them.
    pub fn member_files(&self) -> Result<MemberFiles, ReadFailure> {
        for _ in 0..MAX_RETRIES {
            if let Ok(files) = self.read_member_files() {
                return Ok(files);
            }
            std::thread::sleep(RETRY_INTERVAL);
        }
        self.read_member_files()
    }

    fn read_member_files(&self) -> Result<MemberFiles, ReadFailure> {
        let rows = self.membership_rows()?;
        let segments = names(&wal_dir(&self.path))?.unwrap_or_default();
        let segments = self.segments(&segments)?;
        let overview = overview(&segments).map_err(|error| self.stop(error))?;
        let snaps = snap_dir(&self.path);
        let start = self.last_snap_file(&names(&snaps)?.unwrap_or_default(), &overview)?;
        let path = snaps.join(snap_file::name(start.term, start.index));
        let file = (start.index > 0).then(|| fs::read(&path)).transpose();
        let file = file.map_err(DataDirError::io(&path))?;
        let snap = file.as_deref().map(snap_file::read).transpose();
        let snap = snap.map_err(|why| ReadFailure::Broken(format!("raft snapshot: {why}")))?;
        // Database pages have no checksums, so a page that was reused during the read is detected by reading twice.
        if rows != self.membership_rows()? {
            return Err(ReadFailure::Broken("the membership is changing".to_owned()));
        }
        let files = member_files(&segments, snap.unwrap_or_default(), rows);
        files.map_err(|error| self.stop(error))
    }

    fn membership_rows(&self) -> Result<MembershipRows, ReadFailure> {
        let path = self.database();
        let Some(file) = open_database(&path)? else {
            return Err(ReadFailure::Broken(
                "member/snap/db does not exist".to_owned(),
            ));
        };
        let mut conf_state = None;
        let read = || {
            let mut reader = Reader::open(file)?;
            reader.rows(bucket::META, |row| {
                if row.key == meta::CONF_STATE {
                    conf_state = Some(row.value.to_vec());
                }
                Ok(())
            })?;
            ids(&mut reader, bucket::MEMBERS_REMOVED)
        };
        let removed = read().map_err(|error| unreadable(&path, error))?;
        Ok(MembershipRows {
            members: read_members(&path, stored)?,
            removed,
            conf_state,
        })
    }
}
