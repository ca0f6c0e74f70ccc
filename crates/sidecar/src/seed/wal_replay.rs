//! Obtains a database in which the member's whole WAL is applied.
//!
//! The WAL can have acknowledged writes that the database lacks. Only etcd can apply them, and it must do so before a
//! revision bump, because transactions compare revisions. The sidecar has no etcd binary, so it lets the etcd container
//! start once, as a single member on private loopback ports, and then stops it. No client, peer or readiness probe
//! reaches that etcd.
//!
//! Only a restore task with several members replays on a copy of the data, because those members must be able to
//! restart unchanged.

use std::net::{Ipv4Addr, TcpListener};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, io};

use druid_etcd::Endpoint;
use druid_etcd::data_dir::DataDir;
use druid_etcd::data_dir::inspect::Inspection;
use druid_etcd_format::Revision;
use druid_sidecar_core::initialize::{Data, Probe};
use druid_sidecar_core::yaml;
use druid_upgrade::etcd::size::read_allowance;
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::Fallible;
use crate::clients::Clients;
use crate::restorer::create_dir;

/// The directory of the copy, next to the data directory.
const COPY: &str = "wal-replay";
/// With the allowance for the size of the database, it is still shorter than the operator's timeout for the seed.
const REPLAY_TIMEOUT: Duration = Duration::from_mins(4);
const READ_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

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
    copy: PathBuf,
    run: watch::Sender<Option<Run>>,
    /// Whether the last initialization has prepared a replay instead of a normal start.
    is_isolated: AtomicBool,
}

#[derive(Clone, Debug)]
struct Run {
    dir: DataDir,
    /// The original data, if `dir` is a copy.
    copy_of: Option<Inspection>,
    port: u16,
    /// The revision that etcd has served, once it is being stopped.
    served: Option<Result<i64, String>>,
}

/// A database that has all writes of the member.
pub(crate) struct Applied {
    pub(crate) database: PathBuf,
    pub(crate) revision: Revision,
}

impl WalReplay {
    pub(crate) fn new(dir: &DataDir) -> Self {
        let this = Self {
            copy: dir.same_volume().join(COPY),
            run: watch::Sender::new(None),
            is_isolated: AtomicBool::new(false),
        };
        this.discard();
        this
    }

    /// Returns `None` if etcd must run first. Blocks.
    pub(crate) fn applied(&self, dir: &DataDir, on: ReplayOn) -> Fallible<Option<Applied>> {
        let found = dir.inspect(&[Probe::Log])?;
        // etcd may still have to replace the database with a snapshot from the leader.
        let has_received = files(dir, "snap")?
            .iter()
            .any(|it| it.to_string_lossy().ends_with(".snap.db"));
        if !has_received && found.log.as_ref().is_some_and(|it| it.pending.entries == 0) {
            return Applied::of(dir, 0).map(Some);
        }
        let copy_of = (on == ReplayOn::Copy).then_some(found);
        let run = self.run.borrow().clone().filter(|it| it.copy_of == copy_of);
        match run.map(|it| (it.dir, it.served)) {
            Some((dir, Some(served))) => return Applied::of(&dir, served?).map(Some),
            Some((_, None)) => {}
            None => self.start(dir, on, copy_of)?,
        }
        self.is_isolated.store(true, Ordering::SeqCst);
        Ok(None)
    }

    fn copy(&self, dir: &DataDir) -> Fallible<DataDir> {
        for part in ["snap", "wal"] {
            let into = self.copy.join("member").join(part);
            create_dir(&into)?;
            for file in files(dir, part)? {
                let copied = fs::copy(&file, into.join(file.file_name().unwrap_or_default()));
                copied.map_err(|error| format!("cannot copy {}: {error}", file.display()))?;
            }
        }
        Ok(DataDir::new(&self.copy)?)
    }

    fn start(&self, dir: &DataDir, on: ReplayOn, copy_of: Option<Inspection>) -> Fallible<()> {
        self.discard();
        let dir = match on {
            ReplayOn::Copy => self.copy(dir)?,
            ReplayOn::SingleMember | ReplayOn::Survivor => dir.clone(),
        };
        if on != ReplayOn::SingleMember {
            dir.make_single_member()?;
        }
        let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?
            .local_addr()?
            .port();
        tracing::info!(port, ?on, "starting an isolated etcd to apply the WAL");
        self.run.send_replace(Some(Run {
            dir,
            copy_of,
            port,
            served: None,
        }));
        Ok(())
    }

    /// Waits until an isolated etcd must be stopped: it has timed out, or has served a linearizable read, which follows
    /// all entries of the WAL.
    pub(crate) async fn finished(&self, clients: &Clients) {
        let mut runs = self.run.subscribe();
        loop {
            let run = runs
                .borrow_and_update()
                .clone()
                .filter(|it| it.served.is_none());
            let read = async {
                let run = run?;
                let size = fs::metadata(run.dir.database()).map_or(0, |it| it.len());
                let served = Some(
                    await_read(clients, run.port, REPLAY_TIMEOUT + read_allowance(size)).await,
                );
                Some(Run { served, ..run })
            };
            let run = tokio::select! {
                Some(run) = read => run,
                _ = runs.changed() => continue,
            };
            self.run.send_replace(Some(run));
            if self.is_isolated.load(Ordering::SeqCst) {
                return;
            }
        }
    }

    pub(crate) fn discard(&self) {
        self.run.send_replace(None);
        if self.copy.exists()
            && let Err(error) = fs::remove_dir_all(&self.copy)
        {
            tracing::warn!(%error, path = %self.copy.display(), "deleting the copy of the data failed");
        }
    }

    /// Must precede every initialization, because the order may have been withdrawn.
    pub(crate) fn end_isolation(&self) {
        self.is_isolated.store(false, Ordering::SeqCst);
    }

    /// Isolates etcd in its configuration, if the last initialization has prepared a replay.
    pub(crate) fn isolate(&self, config: String, local: &Endpoint) -> Result<String, String> {
        let run = self.run.borrow().clone();
        let Some(Run { port, copy_of, .. }) =
            run.filter(|_| self.is_isolated.load(Ordering::SeqCst))
        else {
            // This etcd will accept writes that an earlier replay has not applied.
            self.run
                .send_if_modified(|run| run.take_if(|it| it.copy_of.is_none()).is_some());
            return Ok(config);
        };
        let Value::Object(mut keys) = druid_common::text::yaml(&config)? else {
            return Err("the configuration is not a mapping".to_owned());
        };
        let scheme = local
            .as_str()
            .split_once("://")
            .map_or("http", |(scheme, _)| scheme);
        if copy_of.is_some() {
            keys.insert("data-dir".to_owned(), self.copy.to_string_lossy().into());
        }
        keys.insert(
            "listen-client-urls".to_owned(),
            format!("{scheme}://127.0.0.1:{port}").into(),
        );
        let peers = keys
            .get("listen-peer-urls")
            .and_then(|it| it.as_str()?.split_once("://"));
        let peers = format!(
            "{}://127.0.0.1:0",
            peers.map_or("http", |(scheme, _)| scheme)
        );
        keys.insert("listen-peer-urls".to_owned(), peers.into());
        keys.remove("listen-client-http-urls");
        keys.remove("listen-metrics-urls");
        Ok(yaml::write(&keys))
    }
}

impl Applied {
    fn of(dir: &DataDir, served: i64) -> Fallible<Self> {
        if let Data::Readable {
            database: revision, ..
        } = dir.inspect(&[])?.data
            && revision.get() >= served
        {
            return Ok(Self {
                database: dir.database(),
                revision,
            });
        }
        Err("etcd did not stop cleanly after it had applied the WAL".into())
    }
}

/// Lists `member/snap` or `member/wal`, without etcd's temporary files.
pub(crate) fn files(dir: &DataDir, part: &str) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(dir.file("member").join(part)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut files = entries
        .map(|it| Ok(it?.path()))
        .collect::<io::Result<Vec<_>>>()?;
    files.retain(|it| it.is_file() && it.extension().is_none_or(|it| it != "tmp"));
    Ok(files)
}

async fn await_read(clients: &Clients, port: u16, timeout: Duration) -> Result<i64, String> {
    // The server certificate is valid for the host of the local endpoint.
    let local = clients.local_endpoint().as_str();
    let host = local.rsplit_once(':').map_or(local, |(host, _)| host);
    let client = clients
        .at(&format!("{host}:{port}"))
        .map_err(|it| it.to_string())?;
    let began = Instant::now();
    loop {
        match client.revision(READ_TIMEOUT).await {
            Err(_) if began.elapsed() < timeout => sleep(POLL_INTERVAL).await,
            read => {
                return read
                    .map_err(|it| format!("etcd did not apply the WAL ({it}); check its log"));
            }
        }
    }
}
