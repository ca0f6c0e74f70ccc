//! Takes and verifies a rehearsal's full snapshots like backups: compressed into a local store, then read back. Each
//! name is taken once and verified separately. Both steps run in their own tasks, so a canceled caller leaves no
//! partial state.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs;
use std::future::Future;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use druid_backup::full;
use druid_backup::meter::Channel;
use druid_backup::restore::base::BaseDownload;
use druid_backup::restore::progress::{BesideEtcd, Observer, Unobserved};
use druid_backup_core::listing::Object;
use druid_backup_core::names::{NameError, Prefix};
use druid_backup_core::timeline::Timeline;
use druid_etcd::Client;
use druid_etcd::data_dir::DataDir;
use druid_store::Store;
use druid_store::codec::Packing;
use druid_store::local::Local;
use druid_store::location::Location;
use druid_upgrade::etcd::cluster::SnapshotWork;
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

use super::lock;
use crate::report::terminal::Ui;

/// A last resort: each chunk of the stream has a timeout, and the engine limits the total time by database size.
const TIMEOUT: Duration = Duration::from_hours(6);
/// The CRC-32 and the length of the content.
const GZIP_TRAILER_BYTES: u64 = 8;

/// Why the caller has found no member to take the snapshot from.
type NoMember = Box<dyn std::error::Error + Send + Sync>;

/// The member from which a snapshot is taken.
pub(crate) struct SnapshotSource {
    pub(crate) client: Client,
    pub(crate) data_dir: Option<DataDir>,
}

#[derive(Debug, Error)]
enum TakeError {
    #[error("injected failure (fault snapshot-fails)")]
    Injected,
    #[error(transparent)]
    NoMember(NoMember),
    #[error(transparent)]
    Name(#[from] NameError),
    #[error(transparent)]
    Snapshot(#[from] full::FullError),
    #[error("no snapshot was taken")]
    Skipped,
    #[error("{}: {source}", path.display())]
    InjectCorruption { path: PathBuf, source: io::Error },
}

/// The snapshots of a rehearsal. Clones share state.
#[derive(Clone, Debug)]
pub(crate) struct Snapshots(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    /// The backup store, which the first snapshot creates.
    root: PathBuf,
    store: Arc<dyn Store>,
    /// Scratch space for verification.
    dir: PathBuf,
    works: Mutex<BTreeMap<String, SnapshotWork>>,
    taken: Mutex<BTreeMap<String, Object>>,
    fail_takes: AtomicBool,
    corrupt: AtomicBool,
    ui: OnceLock<Arc<Ui>>,
}

impl Snapshots {
    /// Stores snapshots under an existing directory.
    pub(crate) fn new(dir: PathBuf) -> Self {
        let root = dir.join("snapshots");
        Self(Arc::new(Inner {
            store: Arc::new(Local::new(root.clone())),
            root,
            dir,
            works: Mutex::default(),
            taken: Mutex::default(),
            fail_takes: AtomicBool::new(false),
            corrupt: AtomicBool::new(false),
            ui: OnceLock::new(),
        }))
    }

    pub(crate) fn show_progress_on(&self, ui: Arc<Ui>) {
        self.0.ui.get_or_init(|| ui);
    }

    /// Displays the size of the file that a snapshot is being written to.
    async fn show_upload(&self, name: &str) -> Infallible {
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let files = fs::read_dir(self.0.root.join(name).join("v2"));
            let size = files
                .ok()
                .and_then(|mut it| it.next()?.ok()?.metadata().ok());
            if let Some((ui, size)) = self.0.ui.get().zip(size) {
                ui.transferred("writing the compressed snapshot", size.len(), None);
            }
        }
    }

    /// Injects `snapshot-fails`: every later snapshot fails.
    pub(crate) fn fail_takes(&self) {
        self.0.fail_takes.store(true, Ordering::Relaxed);
    }

    /// Injects `snapshot-corrupt`: one byte of every later snapshot is changed.
    pub(crate) fn corrupt_after_take(&self) {
        self.0.corrupt.store(true, Ordering::Relaxed);
    }

    /// Returns the state of a snapshot.
    pub(crate) fn work(&self, name: &str) -> SnapshotWork {
        lock(&self.0.works).get(name).cloned().unwrap_or_default()
    }

    /// Starts a snapshot of `member`. Does nothing if the name was already requested.
    pub(crate) fn take(
        &self,
        name: &str,
        member: impl Future<Output = Result<SnapshotSource, NoMember>> + Send + 'static,
    ) {
        if !self.advance(name, &SnapshotWork::Absent, SnapshotWork::Taking) {
            return;
        }
        let (this, name) = (self.clone(), name.to_owned());
        tokio::spawn(async move {
            let work = match this.write(&name, member).await {
                Ok(()) => SnapshotWork::Taken,
                Err(error) => SnapshotWork::Failed(error.to_string()),
            };
            this.set(&name, work);
        });
    }

    /// Starts verifying a completed snapshot, unless verification has already started.
    pub(crate) fn verify(&self, name: &str) {
        if !self.advance(name, &SnapshotWork::Taken, SnapshotWork::Verifying) {
            return;
        }
        let Some(object) = lock(&self.0.taken).get(name).cloned() else {
            return;
        };
        let (this, name, runtime) = (self.clone(), name.to_owned(), Handle::current());
        tokio::task::spawn_blocking(move || {
            let work = this.verified(&runtime, &name, &object);
            this.set(&name, work);
        });
    }

    fn advance(&self, name: &str, from: &SnapshotWork, to: SnapshotWork) -> bool {
        let mut works = lock(&self.0.works);
        let work = works.entry(name.to_owned()).or_default();
        let moves = work == from;
        if moves {
            *work = to;
        }
        moves
    }

    fn set(&self, name: &str, work: SnapshotWork) {
        lock(&self.0.works).insert(name.to_owned(), work);
    }

    async fn write(
        &self,
        name: &str,
        member: impl Future<Output = Result<SnapshotSource, NoMember>>,
    ) -> Result<(), TakeError> {
        if self.0.fail_takes.load(Ordering::Relaxed) {
            return Err(TakeError::Injected);
        }
        let SnapshotSource { client, data_dir } = member.await.map_err(TakeError::NoMember)?;
        let request = full::Request {
            missing_revision: None,
            scan_directory: None,
            prefix: prefix(name)?,
            timeline: Timeline::INITIAL,
            previous: None,
            has_quorum: true,
            data_dir,
            packing: Packing::Gzip,
            // Leave the remaining CPUs to the members.
            threads: 1,
            is_final: false,
            skip_at_revision: None,
            timeout: TIMEOUT,
            // The rehearsal has its own display.
            progress: Channel::Hidden,
        };
        // Events are ignored, and verification is never canceled.
        let (say, _) = mpsc::channel(1);
        let (_go_on, cancel) = oneshot::channel();
        let taken = tokio::select! {
            taken = full::take(&request, &client, &self.0.store, &say, cancel) => taken,
            never = self.show_upload(name) => match never {},
        };
        let object = taken?.ok_or(TakeError::Skipped)?;
        if self.0.corrupt.load(Ordering::Relaxed) {
            let path = self.0.root.join(object.key.to_string());
            corrupt_checksum(&path)
                .map_err(|source| TakeError::InjectCorruption { path, source })?;
        }
        lock(&self.0.taken).insert(name.to_owned(), object);
        Ok(())
    }

    fn verified(&self, runtime: &Handle, name: &str, object: &Object) -> SnapshotWork {
        let location = match prefix(name) {
            Ok(prefix) => Location {
                store: self.0.store.clone(),
                prefix,
                address: self.0.root.display().to_string(),
            },
            Err(error) => return SnapshotWork::Damaged(error.to_string()),
        };
        let progress = self
            .0
            .ui
            .get()
            .map_or::<&dyn Observer, _>(&Unobserved, |ui| &**ui);
        let download = BaseDownload {
            runtime,
            location: &location,
            object,
            directory: &self.0.dir,
            progress: &BesideEtcd(progress),
        };
        match download.outline() {
            Ok(base) => SnapshotWork::Verified {
                revision: base.summary.revision,
                bytes: base.summary.bytes,
                sha256: base.summary.sha256,
            },
            Err(error) => SnapshotWork::Damaged(format!("{}: {error}", object.key)),
        }
    }
}

/// Returns a prefix per snapshot, so that snapshots of the same revision and second do not collide.
fn prefix(name: &str) -> Result<Prefix, NameError> {
    Prefix::parse(name)
}

/// Flips a bit in the CRC-32 at the end of a gzip file. A flip in the compressed data can leave the content intact, for
/// example if it moves a reference within a run of zeros.
fn corrupt_checksum(path: &Path) -> io::Result<()> {
    let file = fs::OpenOptions::new().read(true).write(true).open(path)?;
    let offset = file.metadata()?.len().saturating_sub(GZIP_TRAILER_BYTES);

    let mut byte = [0];
    file.read_exact_at(&mut byte, offset)?;
    file.write_all_at(&[byte[0] ^ 1], offset)?;
    file.sync_all()
}

#[cfg(test)]
mod tests;
