//! Read-only inspection and validation of a data directory.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use druid_backup_core::history::of_database;
use druid_etcd_format::Revision;
use druid_etcd_format::data_dir::ClusterId;
use druid_etcd_format::data_dir::check::newest_revision;
use druid_etcd_format::data_dir::database::Database;
use druid_etcd_format::data_dir::members::stored;
use druid_etcd_format::data_dir::single_member::{RaftState, raft_state};
use druid_etcd_format::data_dir::snap_file::{self, Position, position_of_name};
use druid_etcd_format::data_dir::wal_read::{
    End, Overview, Pending, SegmentName, Segments, Tail, WalError, begun, overview, owner, tail,
};
use druid_sidecar_core::continuity::LocalHistory;
use druid_sidecar_core::continuity::pending::{self, Prediction};
use druid_sidecar_core::initialize::{LocalData, OnDemand, Probe};
use druid_upgrade::etcd::member::MemberId;
use druid_upgrade::etcd::version::Minor;
use nix::fcntl::FlockArg;
use thiserror::Error;

use super::database::{Depth, is_torn_at_creation, open_database, read_members};
use super::{DataDir, DataDirError, ReadFailure, database_of, is_absent, snap_dir, wal_dir};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inspection {
    /// The input for the start decision.
    pub data: LocalData,
    /// Set if the WAL was read and is intact.
    pub log: Option<WalSummary>,
}

impl Inspection {
    const INCOMPLETE: Self = Self {
        data: LocalData::Incomplete,
        log: None,
    };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WalSummary {
    pub member: MemberId,
    pub cluster: ClusterId,
    /// If the end is torn, etcd truncates the last record.
    pub end: End,
    /// The entries that the database has not applied.
    pub pending: Pending,
}

/// Whether a member was ever part of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembershipHistory {
    /// The member has no data.
    Nothing,
    /// The member started to bootstrap this cluster, which never had a leader.
    Begun(ClusterId),
    /// The member was part of a cluster, or that cannot be ruled out.
    Ran,
}

/// Enough of a WAL to determine whether it contains more than the initial members.
const WAL_HEAD_BYTES: u64 = 64 << 10;

/// The first version that reads no `.snap` file at its start.
const STARTS_WITHOUT_SNAP_FILE: Minor = Minor::new(3, 7);

/// The file names in a directory, or `None` if it does not exist.
pub(super) type Names = Option<Vec<String>>;

/// Derives a revision from the prediction of the WAL, and from the bound that counts each request as a revision.
type Lowering = fn(Prediction, Revision) -> Revision;

impl DataDir {
    /// Inspects the directory as deeply as `probes` requests. Corruption is part of the result. An error means that
    /// reading failed, which implies nothing about the data.
    ///
    /// The revision with the WAL is an upper bound, so a backup that reaches it has every write.
    pub fn inspect(&self, probes: &[Probe]) -> Result<Inspection, DataDirError> {
        self.inspect_with(probes, Prediction::tighten)
    }

    /// Like [`Self::inspect`], with the revision that etcd is expected to reach. The upper bound would hide that the data
    /// is slightly behind its backup.
    pub fn inspect_for_start(&self, probes: &[Probe]) -> Result<Inspection, DataDirError> {
        self.inspect_with(probes, Prediction::expected_revision)
    }

    fn inspect_with(&self, probes: &[Probe], lower: Lowering) -> Result<Inspection, DataDirError> {
        let seen = |data| Ok(Inspection { data, log: None });
        match fs::metadata(&self.path) {
            Ok(found) if found.is_dir() => {}
            Ok(_) => {
                let path = self.path.clone();
                return Err(DataDirError::NotADirectory { path });
            }
            Err(error) if is_absent(&error) => return seen(LocalData::Absent),
            Err(error) => return Err(DataDirError::io(&self.path)(error)),
        }
        let _held = match self.hold(FlockArg::LockSharedNonblock) {
            Ok(held) => held,
            Err(DataDirError::Locked { .. }) => return seen(LocalData::Locked),
            Err(error) => return Err(error),
        };
        let mut inspection = match self.inspect_files(probes) {
            Ok(inspection) => inspection,
            Err(ReadFailure::Broken(why)) => return seen(LocalData::Broken(why)),
            Err(ReadFailure::Failed(error)) => return Err(error),
        };

        // Only this probe compares the revision with a backup, so a validation alone saves the work.
        if probes.contains(&Probe::Log)
            && let LocalData::Readable {
                log: OnDemand::Found(reached),
                ..
            } = &mut inspection.data
        {
            *reached = self.lower_by_prediction(*reached, lower)?;
        }
        Ok(inspection)
    }

    fn inspect_files(&self, probes: &[Probe]) -> Result<Inspection, ReadFailure> {
        let snaps = names(&snap_dir(&self.path))?;
        let segments = names(&wal_dir(&self.path))?;
        let Some(segments) = segments.filter(|names| has_segment(names)) else {
            return self.inspect_without_wal();
        };
        let snaps = snaps.unwrap_or_default();

        // Without a database, etcd creates one by replaying the WAL.
        let database = self
            .read_database(Depth::LastRow)?
            .unwrap_or_else(Database::none);
        if self.is_interrupted_first_start(&segments, &database)? {
            return Ok(Inspection::INCOMPLETE);
        }

        let found = if probes.is_empty() {
            OnDemand::NotYet
        } else {
            on_demand(self.log(&segments, &snaps, &database))?
        };
        let deep = match (probes.contains(&Probe::Deep), &found) {
            (true, OnDemand::Found(_)) => {
                let whole = self.read_database(Depth::Whole);
                on_demand(whole.map(drop))?
            }
            (true, OnDemand::Broken(why)) => OnDemand::Broken(why.clone()),
            (true, OnDemand::NotYet) | (false, _) => OnDemand::NotYet,
        };
        let (newest, log) = match found {
            OnDemand::Found((newest, summary)) => (OnDemand::Found(newest), Some(summary)),
            OnDemand::Broken(why) => (OnDemand::Broken(why), None),
            OnDemand::NotYet => (OnDemand::NotYet, None),
        };
        let data = LocalData::Readable {
            database: database.revision,
            // The full validation also reads the WAL, so its revision is reported for either probe.
            log: newest,
            deep,
        };
        Ok(Inspection { data, log })
    }

    /// etcd creates the database before the WAL, so only an interrupted first start leaves a database without a WAL.
    fn inspect_without_wal(&self) -> Result<Inspection, ReadFailure> {
        match self.read_database(Depth::LastRow) {
            Ok(Some(database)) if !database.is_fresh() => Err(ReadFailure::Broken(format!(
                "the database is at revision {}, but there is no WAL",
                database.revision
            ))),
            Ok(Some(_) | None) => Ok(Inspection::INCOMPLETE),
            Err(ReadFailure::Broken(_)) if is_torn_at_creation(&self.database())? => {
                Ok(Inspection::INCOMPLETE)
            }
            Err(failure) => Err(failure),
        }
    }

    /// Returns whether etcd has created its WAL, but has saved no raft state. It would then restart without any members, and never
    /// elect a leader. Such a member has promised nothing to its peers, so it can start again without data.
    fn is_interrupted_first_start(
        &self,
        segments: &[String],
        database: &Database,
    ) -> Result<bool, DataDirError> {
        let segment_count = segments.iter().filter(|name| is_segment(name)).count();
        if !database.is_fresh() || database.applied > 0 || segment_count != 1 {
            return Ok(false);
        }

        let wal = unless_corrupt(|| {
            overview(&self.segments(segments)?).map_err(|error| self.stop(error))
        })?;
        Ok(wal.is_some_and(|wal| wal.is_unused()))
    }

    /// Reads the entire WAL, and checks that it matches the database.
    fn log(
        &self,
        segments: &[String],
        snaps: &[String],
        database: &Database,
    ) -> Result<(Revision, WalSummary), ReadFailure> {
        let segments = self.segments(segments)?;
        let overview = overview(&segments).map_err(|error| self.stop(error))?;
        overview
            .check_torn_record(self.version_to_start(database))
            .map_err(|damage| self.stop(damage.into()))?;

        let start = self.start(snaps, &overview, database)?;
        let tail: Tail = tail(&segments, start).map_err(|error| self.stop(error))?;
        let received = snaps.contains(&format!("{:016x}.snap.db", start.index));
        let newest = newest_revision(database, &tail, received);
        let (newest, pending) = newest.map_err(|why| ReadFailure::Broken(why.to_string()))?;
        let summary = WalSummary {
            member: overview.member,
            cluster: overview.cluster,
            end: overview.end,
            pending,
        };
        Ok((newest, summary))
    }

    /// Returns whether the member was ever part of a cluster. Safe while etcd runs.
    pub fn membership_history(&self) -> Result<MembershipHistory, DataDirError> {
        let inspection = unless_corrupt(|| self.inspect_files(&[]))?;
        match inspection.map(|inspection| inspection.data) {
            Some(LocalData::Incomplete) => return Ok(MembershipHistory::Nothing),
            Some(LocalData::Readable { database, .. }) if database == Revision::FIRST => {}
            Some(_) | None => return Ok(MembershipHistory::Ran),
        }

        let segments = names(&wal_dir(&self.path))?.unwrap_or_default();
        let segments: Vec<_> = segments.iter().filter(|name| is_segment(name)).collect();
        let [first] = segments.as_slice() else {
            return Ok(MembershipHistory::Ran);
        };
        let bytes = self.beginning(first)?;
        Ok(begun(&bytes).map_or(MembershipHistory::Ran, MembershipHistory::Begun))
    }

    /// Describes the end of the data, which reaches `reached` with its WAL. Returns `None` if the database is corrupt.
    pub fn local_history(&self, reached: Revision) -> Result<Option<LocalHistory>, DataDirError> {
        let path = database_of(&self.path);
        unless_corrupt(|| {
            let database = self.database_revision()?;
            let file = open_database(&path)?;
            Ok(LocalHistory {
                database,
                fingerprint: file.and_then(|it| of_database(it, database).unwrap_or_default()),
                reached,
                pending: if reached > database {
                    self.predict_wal()?.last_revision
                } else {
                    None
                },
                cluster: self.owner()?.map(|(_, cluster)| cluster),
            })
        })
    }

    /// Lowers an upper bound on the revision by the requests in the WAL that certainly change no key. Without a
    /// prediction, the bound stands.
    pub(super) fn tighten(&self, upper_bound: Revision) -> Result<Revision, DataDirError> {
        self.lower_by_prediction(upper_bound, Prediction::tighten)
    }

    fn lower_by_prediction(
        &self,
        upper_bound: Revision,
        lower: Lowering,
    ) -> Result<Revision, DataDirError> {
        let lowered = unless_corrupt(|| {
            // The prediction reads the entire database, so it is skipped if no request is pending.
            let database = self.database_revision()?;
            if database >= upper_bound {
                return Ok(database);
            }
            Ok(lower(self.predict_wal()?, upper_bound).max(database))
        })?;
        Ok(lowered.unwrap_or(upper_bound))
    }

    /// Predicts the effect of the requests that are only in the WAL.
    fn predict_wal(&self) -> Result<Prediction, ReadFailure> {
        let read = |path: &Path| {
            self.read_database_at(path, Depth::LastRow)
                .map(|it| it.unwrap_or_else(Database::none))
        };
        let mut path = self.database();
        // etcd replaces the database with a later snapshot from the leader.
        let own = format!("{:016x}.snap.db", read(&path)?.applied);
        let snaps = names(&snap_dir(&self.path))?.into_iter().flatten();
        if let Some(received) = snaps
            .filter(|it| it.ends_with(".snap.db") && *it > own)
            .max()
        {
            path.set_file_name(received);
        }
        let database = read(&path)?;
        let entries = self.entries_after(database.applied)?;
        pending::predict(open_database(&path)?, database.revision, &entries.writes())
            .map_err(|error| ReadFailure::Broken(error.to_string()))
    }

    /// Returns whether the database or the WAL reaches a revision, or `None` without usable data. Safe while etcd runs.
    pub fn reaches(&self, revision: Revision) -> Result<Option<bool>, DataDirError> {
        let found = unless_corrupt(|| {
            if self.database_revision()? >= revision {
                return Ok(Some(true));
            }

            let LocalData::Readable {
                log: OnDemand::Found(reached),
                ..
            } = self.inspect_files(&[Probe::Log])?.data
            else {
                return Ok(None);
            };
            Ok(Some(
                reached >= revision && self.tighten(reached)? >= revision,
            ))
        });
        Ok(found?.flatten())
    }

    fn database_revision(&self) -> Result<Revision, ReadFailure> {
        let database = self.read_database(Depth::LastRow)?;
        Ok(database.map_or(Revision::FIRST, |it| it.revision))
    }

    /// Returns the path of a file in the data directory.
    pub fn file(&self, relative: &str) -> PathBuf {
        self.path.join(relative)
    }

    /// Returns the member ID and the cluster ID in the WAL.
    pub fn owner(&self) -> Result<Option<(MemberId, ClusterId)>, DataDirError> {
        let segments = names(&wal_dir(&self.path))?.unwrap_or_default();
        let Some(any) = segments.iter().find(|name| is_segment(name)) else {
            return Ok(None);
        };
        Ok(owner(&self.beginning(any)?))
    }

    fn beginning(&self, segment: &str) -> Result<Vec<u8>, DataDirError> {
        let path = wal_dir(&self.path).join(segment);
        let mut bytes = Vec::new();
        let read =
            File::open(&path).and_then(|file| file.take(WAL_HEAD_BYTES).read_to_end(&mut bytes));
        read.map_err(DataDirError::io(&path))?;
        Ok(bytes)
    }

    pub(super) fn segments(
        &self,
        names: &[String],
    ) -> Result<Segments<impl Fn(SegmentName) -> OpenSegment>, ReadFailure> {
        let dir = wal_dir(&self.path);
        let names = names.iter().filter_map(|name| SegmentName::parse(name));
        let segments = Segments::new(names.collect(), move |name: SegmentName| {
            let file = File::open(dir.join(name.to_string()))?;
            let length = file.metadata()?.len();
            Ok((file, length))
        });
        segments.map_err(|damage| self.stop(damage.into()))
    }

    pub(super) fn stop(&self, error: WalError) -> ReadFailure {
        match error {
            WalError::Damage(damage) => ReadFailure::Broken(format!("WAL: {damage}")),
            WalError::Read { segment, source } => {
                DataDirError::io(&wal_dir(&self.path).join(segment.to_string()))(source).into()
            }
        }
    }

    /// Returns the last WAL position and the membership, or `None` if there is no data. etcd must be stopped.
    pub fn raft_state_of(&self) -> Result<Option<RaftState>, RaftStateError> {
        if !self.is_there()? {
            return Ok(None);
        }
        let _held = self.hold(FlockArg::LockSharedNonblock)?;
        match self.read_raft_state() {
            Ok(state) => Ok(state),
            Err(ReadFailure::Broken(why)) => Err(RaftStateError::Broken(why)),
            Err(ReadFailure::Failed(error)) => Err(RaftStateError::DataDir(error)),
        }
    }

    fn read_raft_state(&self) -> Result<Option<RaftState>, ReadFailure> {
        let segments = names(&wal_dir(&self.path))?;
        let Some(segments) = segments.filter(|names| has_segment(names)) else {
            return Ok(None);
        };
        let snaps = names(&snap_dir(&self.path))?.unwrap_or_default();
        let segments = self.segments(&segments)?;
        let overview = overview(&segments).map_err(|error| self.stop(error))?;
        let database = self.read_database(Depth::LastRow)?;
        let start = self.start(&snaps, &overview, &database.unwrap_or_else(Database::none))?;
        let members = read_members(&database_of(&self.path), stored)?;
        let state = raft_state(&segments, start, &members);
        state.map(Some).map_err(|error| self.stop(error))
    }

    /// Returns the position of the raft snapshot that etcd would start from.
    ///
    /// From 3.7 on, etcd takes it from the WAL alone, and 3.8 writes no `.snap` files. Earlier versions also need the
    /// file, and fail without it once the earlier WAL segments are purged. The version is unknown only without a database
    /// and under etcd-wrapper, which runs such an earlier version.
    fn start(
        &self,
        snaps: &[String],
        overview: &Overview,
        database: &Database,
    ) -> Result<Position, ReadFailure> {
        if self.version_to_start(database) >= Some(STARTS_WITHOUT_SNAP_FILE) {
            Ok(overview.last_committed_snapshot())
        } else {
            self.last_snap_file(snaps, overview)
        }
    }

    /// Returns the position of the latest intact `.snap` file that is recorded and committed in the WAL, or index 0.
    pub(super) fn last_snap_file(
        &self,
        snaps: &[String],
        overview: &Overview,
    ) -> Result<Position, ReadFailure> {
        let named = snaps
            .iter()
            .filter_map(|name| Some((position_of_name(name)?, name)));
        let mut named: Vec<_> = named.collect();
        named.sort_unstable();
        for (_, name) in named.into_iter().rev() {
            let path = snap_dir(&self.path).join(name);
            let file = fs::read(&path).map_err(DataDirError::io(&path))?;
            match snap_file::decode(&file) {
                Ok(position) if overview.may_start_from(position) => return Ok(position),
                Ok(_) | Err(_) => {}
            }
        }
        Ok(Position::default())
    }
}

/// Why the raft state cannot be determined.
#[derive(Debug, Error)]
pub enum RaftStateError {
    #[error("the data is corrupt: {0}")]
    Broken(String),
    #[error(transparent)]
    DataDir(#[from] DataDirError),
}

/// A segment and its length.
pub(super) type OpenSegment = io::Result<(File, u64)>;

/// Converts corruption into a probe result. Only I/O failures remain errors.
fn on_demand<T>(answer: Result<T, ReadFailure>) -> Result<OnDemand<T>, DataDirError> {
    match answer {
        Ok(found) => Ok(OnDemand::Found(found)),
        Err(ReadFailure::Broken(why)) => Ok(OnDemand::Broken(why)),
        Err(ReadFailure::Failed(error)) => Err(error),
    }
}

pub(super) fn unless_corrupt<T>(
    read: impl FnOnce() -> Result<T, ReadFailure>,
) -> Result<Option<T>, DataDirError> {
    match read() {
        Ok(found) => Ok(Some(found)),
        Err(ReadFailure::Broken(_)) => Ok(None),
        Err(ReadFailure::Failed(error)) => Err(error),
    }
}

pub(super) fn names(dir: &Path) -> Result<Names, DataDirError> {
    let read = || -> io::Result<Vec<String>> {
        let names = fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name()));
        let names = names.collect::<io::Result<Vec<_>>>()?.into_iter();
        // etcd only creates UTF-8 names.
        Ok(names.filter_map(|name| name.into_string().ok()).collect())
    };
    match read() {
        Ok(names) => Ok(Some(names)),
        Err(error) if is_absent(&error) => Ok(None),
        Err(error) => Err(DataDirError::io(dir)(error)),
    }
}

/// Returns whether a WAL exists. This is how etcd decides whether a member has ever started.
fn has_segment(names: &[String]) -> bool {
    names.iter().any(|name| is_segment(name))
}

fn is_segment(name: &str) -> bool {
    Path::new(name).extension().is_some_and(|it| it == "wal")
}
