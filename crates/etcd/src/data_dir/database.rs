//! Reads the database of a data directory.
//!
//! Data that counts as corrupt is replaced, and a single member then loses the writes that no backup has. A finding of the
//! [scan](druid_etcd_format::scan) therefore counts only if the etcd that is about to start fails on it. If the
//! scan cannot predict that, etcd gets one attempt.

use std::convert::Infallible;
use std::path::Path;
use std::{fs, io};

use druid_common::files::read_at::FileAt;
use druid_etcd_format::bolt::{ReadAt as _, Reader, WalkError};
use druid_etcd_format::data_dir::database::Database;
use druid_etcd_format::mvcc::bucket;
use druid_etcd_format::scan::{scan, scan_summary};
use druid_upgrade::etcd::version::Minor;
use nix::unistd::{SysconfVar, sysconf};

use super::{DataDir, DataDirError, ReadFailure, is_absent, sync_dir};

/// bbolt creates a file of this many pages with one write. Every later commit is atomic.
const INITIAL_PAGES: u64 = 4;

/// Marks data on which etcd has failed to start. The marker is moved aside with the data.
const FAILED_START: &str = "member/start_failed";

/// How much of a database is read.
#[derive(Clone, Copy)]
pub(super) enum Depth {
    /// Only the pages required to determine the revision.
    LastRow,
    /// Every page and every record.
    Whole,
}

/// The etcd that will start on the data. It determines which corruption the data may have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StartingEtcd {
    /// `None` if the version is unknown.
    pub version: Option<Minor>,
    /// Whether the previous attempt has ended before etcd responded.
    pub has_failed: bool,
}

impl DataDir {
    #[must_use]
    pub fn for_start_of(self, starting: StartingEtcd) -> Self {
        Self { starting, ..self }
    }

    /// Makes [`StartingEtcd::has_failed`] permanent for this data, so that it also holds in a new pod.
    pub fn record_failed_start(&self) -> Result<(), DataDirError> {
        let marker = self.file(FAILED_START);
        fs::write(&marker, "").map_err(DataDirError::io(&marker))?;
        sync_dir(&self.file("member"))
    }

    /// etcd-wrapper does not report the version of its etcd, which is the cluster version except during an upgrade.
    pub(super) fn version_to_start(&self, database: &Database) -> Option<Minor> {
        self.starting.version.or(database.cluster_version)
    }

    /// Returns `None` if the file is missing or empty.
    pub(super) fn read_database(&self, depth: Depth) -> Result<Option<Database>, ReadFailure> {
        self.read_database_at(&self.database(), depth)
    }

    pub(super) fn read_database_at(
        &self,
        path: &Path,
        depth: Depth,
    ) -> Result<Option<Database>, ReadFailure> {
        let Some(file) = open_database(path)? else {
            return Ok(None);
        };
        let scanned = match depth {
            Depth::LastRow => scan_summary(file),
            Depth::Whole => scan(file),
        };
        let scanned = scanned.map_err(DataDirError::io(path))?;

        let version = self.version_to_start(&scanned.database);
        let has_failed = self.starting.has_failed || self.file(FAILED_START).exists();
        let blocker = if has_failed {
            scanned.findings.possibly_preventing_start(version)
        } else {
            scanned.findings.preventing_start(version)
        };

        match blocker {
            Some(finding) => Err(ReadFailure::Broken(format!("database: {finding}"))),
            None => Ok(Some(scanned.database)),
        }
    }
}

/// Returns whether a corrupt database is too small to have ever held a row.
pub(super) fn is_torn_at_creation(path: &Path) -> Result<bool, DataDirError> {
    let bytes = fs::metadata(path).map_err(DataDirError::io(path))?.len();

    // bbolt uses the page size of the operating system.
    let page_bytes = sysconf(SysconfVar::PAGE_SIZE).ok().flatten().unwrap_or(0);
    Ok(bytes <= INITIAL_PAGES * page_bytes.unsigned_abs())
}

/// Returns the members in a database, or an empty list if there is no database.
pub(super) fn read_members<T>(
    path: &Path,
    parse: impl Fn(&[u8], &[u8]) -> Option<T>,
) -> Result<Vec<T>, ReadFailure> {
    let Some(file) = open_database(path)? else {
        return Ok(Vec::new());
    };

    let mut members = Vec::new();
    let read = Reader::open(file).and_then(|mut reader| {
        reader.rows(bucket::MEMBERS, |row| {
            members.push(parse(row.key, row.value));
            Ok(())
        })
    });
    read.map_err(|error| unreadable(path, error))?;

    let members: Option<Vec<T>> = members.into_iter().collect();
    members.ok_or_else(|| {
        ReadFailure::Broken("database: a row of bucket `members` is malformed".to_owned())
    })
}

/// Opens the database. Returns `None` if the file is missing or empty, which etcd treats alike.
pub(super) fn open_database(path: &Path) -> Result<Option<FileAt>, ReadFailure> {
    let file = match FileAt::open(path) {
        Ok(file) => file,
        Err(error) if is_absent(&error) => return Ok(None),
        Err(error) => return Err(DataDirError::io(path)(error).into()),
    };
    Ok((file.size() > 0).then_some(file))
}

pub(super) fn unreadable(path: &Path, error: WalkError<io::Error, Infallible>) -> ReadFailure {
    match error {
        WalkError::Read(error) => DataDirError::io(path)(error).into(),
        WalkError::Damage(damage) => ReadFailure::Broken(format!("database: {damage}")),
    }
}
