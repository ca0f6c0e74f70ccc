//! Obtains a database in which the member's whole WAL is applied.
//!
//! The WAL can have acknowledged writes that the database lacks. Only etcd can apply them, and it must do so before a
//! revision bump, because transactions compare revisions. The sidecar has no etcd binary, so it lets the etcd container
//! start once, as a single member on private loopback ports, and then stops it. No client, peer or readiness probe
//! reaches that etcd.
//!
//! **Invariant:** an [`AppliedDatabase`] has every write of the member. Either the WAL has no change left to apply, or the
//! database has reached the revision of a linearizable read from the isolated etcd, which follows all entries.
//!
//! A replay spans two initializations:
//! 1. [`WalReplay::advance`] prepares the replay, and the first initialization succeeds.
//! 2. etcd starts with the configuration from [`WalReplay::isolate`].
//! 3. [`WalReplay::finished`] returns after the read, and the sidecar stops etcd.
//! 4. The container restarts, and [`WalReplay::advance`] returns the database to the second initialization.
//!
//! Only a restore task with several members replays on a copy of the data, because those members must be able to
//! restart unchanged.

use std::net::{Ipv4Addr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, io};

use druid_etcd::Endpoint;
use druid_etcd::data_dir::inspect::Inspection;
use druid_etcd::data_dir::{DataDir, DataDirError, SingleMemberError};
use druid_etcd_format::Revision;
use druid_sidecar_core::initialize::{LocalData, Probe};
use druid_sidecar_core::yaml;
use druid_upgrade::etcd::size::read_allowance;
use serde_json::{Map, Value};
use thiserror::Error;
use tokio::sync::watch;
use tokio::task::JoinError;
use tokio::time::{Instant, sleep};

use crate::clients::{Clients, ClientsError};
use crate::private_dir::{CreateDirError, create_private_dir};

/// The directory of the copy, next to the data directory.
const COPY: &str = "wal-replay";
/// With the allowance for the size of the database, it is still shorter than the operator's timeout for the seed.
const REPLAY_TIMEOUT: Duration = Duration::from_mins(4);
const READ_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The isolated etcd has no peers, but waits for up to two election timeouts before it elects itself.
const ELECTION_MILLISECONDS: u32 = 100;
const HEARTBEAT_MILLISECONDS: u32 = 10;

#[derive(Debug, Error)]
pub(crate) enum WalReplayError {
    #[error("cannot copy {}: {source}", path.display())]
    Copy { path: PathBuf, source: io::Error },
    #[error("etcd did not stop cleanly after it had applied the WAL")]
    UncleanStop,
    #[error(transparent)]
    SingleMember(#[from] SingleMemberError),
    #[error(transparent)]
    Read(#[from] Arc<IsolatedReadError>),
    #[error(transparent)]
    CreateDir(#[from] CreateDirError),
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Panicked(#[from] JoinError),
}

/// Why the isolated etcd has served no read.
#[derive(Debug, Error)]
pub(crate) enum IsolatedReadError {
    #[error(transparent)]
    Client(#[from] ClientsError),
    #[error("etcd did not apply the WAL ({0}); check its log")]
    TimedOut(#[source] druid_etcd::Error),
}

/// Why etcd's configuration cannot be changed for a replay.
#[derive(Debug, Error)]
pub(crate) enum IsolationError {
    #[error("{0}")]
    Yaml(druid_common::text::YamlError),
    #[error("the configuration is not a mapping")]
    NotAMapping,
}

/// The data on which etcd runs. It commits its WAL only as the sole member, and removing the others is irreversible.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplayOn {
    /// The data directory of a member that has no peers.
    SingleMember,
    /// The data directory, after the other members are removed from it.
    Survivor,
    /// A copy, so that the member can still return to its cluster.
    Copy,
}

#[derive(Debug)]
pub(crate) struct WalReplay {
    copy_path: PathBuf,
    run: watch::Sender<Option<IsolatedRun>>,
    /// Whether the last initialization has prepared a replay instead of a normal start.
    is_isolated: AtomicBool,
}

/// A run of the isolated etcd that is prepared, in progress or finished.
#[derive(Clone, Debug)]
struct IsolatedRun {
    dir: DataDir,
    /// The original data, if `dir` is a copy.
    copy_of: Option<Inspection>,
    port: u16,
    /// The revision that etcd has served, once it is being stopped.
    served: Option<Result<i64, Arc<IsolatedReadError>>>,
}

/// A database that has all writes of the member.
pub(crate) struct AppliedDatabase {
    pub(crate) database: PathBuf,
    pub(crate) revision: Revision,
}

impl WalReplay {
    /// Deletes any copy that an earlier process has left, because its state is unknown.
    pub(crate) fn new(dir: &DataDir) -> Self {
        let replay = Self {
            copy_path: dir.same_volume().join(COPY),
            run: watch::Sender::new(None),
            is_isolated: AtomicBool::new(false),
        };
        replay.discard();
        replay
    }

    /// Returns the applied database, or else prepares the next start of etcd as a replay and returns `None`. Blocks.
    pub(super) fn advance(
        &self,
        dir: &DataDir,
        on: ReplayOn,
    ) -> Result<Option<AppliedDatabase>, WalReplayError> {
        let inspection = dir.inspect(&[Probe::Log])?;
        // A killed etcd has not saved that it has applied the entries after its last change.
        let is_wal_applied = inspection.log.is_some_and(|wal| wal.pending.changes == 0);
        if !has_snapshot_from_leader(dir)? && is_wal_applied {
            return AppliedDatabase::require_revision(dir, 0).map(Some);
        }

        // The member may have run since a copy was made, so a copy counts only while the original is unchanged.
        let copy_of = (on == ReplayOn::Copy).then_some(inspection);
        match self.current_run() {
            Some(run) if run.copy_of == copy_of => {
                if let Some(served) = run.served {
                    return AppliedDatabase::require_revision(&run.dir, served?).map(Some);
                }
            }
            Some(_) | None => self.prepare_run(dir, on, copy_of)?,
        }

        self.is_isolated.store(true, Ordering::SeqCst);
        Ok(None)
    }

    /// Returns whether a replay is prepared, and its etcd has not served the read yet.
    pub(crate) fn is_unfinished(&self) -> bool {
        self.current_run().is_some_and(|run| run.served.is_none())
    }

    fn current_run(&self) -> Option<IsolatedRun> {
        self.run.borrow().clone()
    }

    fn prepare_run(
        &self,
        dir: &DataDir,
        on: ReplayOn,
        copy_of: Option<Inspection>,
    ) -> Result<(), WalReplayError> {
        self.discard();

        let dir = match on {
            ReplayOn::Copy => self.copy_data(dir)?,
            ReplayOn::SingleMember | ReplayOn::Survivor => dir.clone(),
        };
        if on != ReplayOn::SingleMember {
            dir.make_single_member()?;
        }

        let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?
            .local_addr()?
            .port();
        tracing::info!(port, ?on, "starting an isolated etcd to apply the WAL");
        self.run.send_replace(Some(IsolatedRun {
            dir,
            copy_of,
            port,
            served: None,
        }));
        Ok(())
    }

    fn copy_data(&self, dir: &DataDir) -> Result<DataDir, WalReplayError> {
        for subdirectory in ["snap", "wal"] {
            let destination = self.copy_path.join("member").join(subdirectory);
            create_private_dir(&destination)?;

            for path in etcd_files(dir, subdirectory)? {
                let copy = destination.join(path.file_name().unwrap_or_default());
                fs::copy(&path, copy).map_err(|source| WalReplayError::Copy { path, source })?;
            }
        }
        Ok(DataDir::new(&self.copy_path)?)
    }

    /// Waits until an isolated etcd must be stopped: it has timed out, or has served a linearizable read.
    pub(crate) async fn finished(&self, clients: &Clients) {
        let mut runs = self.run.subscribe();
        loop {
            let current = runs.borrow_and_update().clone();
            let read = async {
                let mut run = current.filter(|run| run.served.is_none())?;
                run.served = Some(run.await_read(clients).await.map_err(Arc::new));
                Some(run)
            };

            // An initialization may discard or replace the run during the read, which is then abandoned.
            let finished = tokio::select! {
                Some(run) = read => run,
                _ = runs.changed() => continue,
            };
            self.run.send_replace(Some(finished));

            // A later initialization may have started etcd normally. That etcd must not be stopped.
            if self.is_isolated.load(Ordering::SeqCst) {
                return;
            }
        }
    }

    /// Forgets the run, and deletes the copy. The member's own data directory is not touched.
    pub(crate) fn discard(&self) {
        self.run.send_replace(None);
        if self.copy_path.exists()
            && let Err(error) = fs::remove_dir_all(&self.copy_path)
        {
            tracing::warn!(%error, path = %self.copy_path.display(), "deleting the copy of the data failed");
        }
    }

    /// Must precede every initialization, because the order may have been withdrawn.
    pub(crate) fn end_isolation(&self) {
        self.is_isolated.store(false, Ordering::SeqCst);
    }

    /// Isolates etcd in its configuration, if the last initialization has prepared a replay.
    pub(crate) fn isolate(
        &self,
        config: String,
        local: &Endpoint,
    ) -> Result<String, IsolationError> {
        let run = match self.current_run() {
            Some(run) if self.is_isolated.load(Ordering::SeqCst) => run,
            Some(_) | None => {
                self.forget_run_in_place();
                return Ok(config);
            }
        };

        let parsed = druid_common::text::yaml(&config).map_err(IsolationError::Yaml)?;
        let Value::Object(mut keys) = parsed else {
            return Err(IsolationError::NotAMapping);
        };

        if run.copy_of.is_some() {
            keys.insert(
                "data-dir".to_owned(),
                self.copy_path.to_string_lossy().into(),
            );
        }
        listen_on_loopback(&mut keys, local, run.port);
        keys.insert(
            "heartbeat-interval".to_owned(),
            HEARTBEAT_MILLISECONDS.into(),
        );
        keys.insert("election-timeout".to_owned(), ELECTION_MILLISECONDS.into());
        Ok(yaml::write(&keys))
    }

    /// An etcd that starts normally will accept writes that an earlier replay has not applied. For a copy,
    /// [`Self::advance`] detects those writes itself.
    fn forget_run_in_place(&self) {
        self.run
            .send_if_modified(|current| current.take_if(|run| run.copy_of.is_none()).is_some());
    }
}

impl IsolatedRun {
    /// Returns the revision of the first successful linearizable read.
    async fn await_read(&self, clients: &Clients) -> Result<i64, IsolatedReadError> {
        let database_bytes = fs::metadata(self.dir.database()).map_or(0, |file| file.len());
        let timeout = REPLAY_TIMEOUT + read_allowance(database_bytes);

        // The server certificate is valid for the host of the local endpoint.
        let local = clients.local_endpoint().as_str();
        let host = local.rsplit_once(':').map_or(local, |(host, _)| host);
        let client = clients.at(&format!("{host}:{}", self.port))?;

        let started_at = Instant::now();
        loop {
            match client.revision(READ_TIMEOUT).await {
                Ok(revision) => return Ok(revision),
                Err(_) if started_at.elapsed() < timeout => sleep(POLL_INTERVAL).await,
                Err(error) => return Err(IsolatedReadError::TimedOut(error)),
            }
        }
    }
}

impl AppliedDatabase {
    /// etcd serves a write before it commits the database, so the file of a killed etcd may end before `served`.
    fn require_revision(dir: &DataDir, served: i64) -> Result<Self, WalReplayError> {
        if let LocalData::Readable {
            database: revision, ..
        } = dir.inspect(&[])?.data
            && revision.get() >= served
        {
            return Ok(Self {
                database: dir.database(),
                revision,
            });
        }
        Err(WalReplayError::UncleanStop)
    }
}

/// etcd may still have to replace the database with such a snapshot, even if the WAL has no entry to apply.
fn has_snapshot_from_leader(dir: &DataDir) -> io::Result<bool> {
    let files = etcd_files(dir, "snap")?;
    Ok(files
        .iter()
        .any(|path| path.to_string_lossy().ends_with(".snap.db")))
}

/// Replaces all listeners. The schemes are kept, so that they still match the TLS settings.
fn listen_on_loopback(keys: &mut Map<String, Value>, local: &Endpoint, client_port: u16) {
    let client_url = format!("{}://127.0.0.1:{client_port}", scheme(local.as_str()));
    keys.insert("listen-client-urls".to_owned(), client_url.into());

    let configured = keys.get("listen-peer-urls").and_then(Value::as_str);
    let peer_url = format!("{}://127.0.0.1:0", scheme(configured.unwrap_or_default()));
    keys.insert("listen-peer-urls".to_owned(), peer_url.into());

    keys.remove("listen-client-http-urls");
    keys.remove("listen-metrics-urls");
}

fn scheme(url: &str) -> &str {
    url.split_once("://").map_or("http", |(scheme, _)| scheme)
}

/// Lists `member/snap` or `member/wal`, without etcd's temporary files.
pub(super) fn etcd_files(dir: &DataDir, subdirectory: &str) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(dir.file("member").join(subdirectory)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };

    let mut files = Vec::new();
    for entry in entries {
        let path = entry?.path();
        let is_temporary = path.extension().is_some_and(|extension| extension == "tmp");
        if path.is_file() && !is_temporary {
            files.push(path);
        }
    }
    Ok(files)
}
