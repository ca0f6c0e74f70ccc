//! Streams a [full snapshot](druid_etcd::full_snapshot) to the backup store, hashing and compressing it in transit. Uses
//! little memory, and disk space only for a [`scan`].

pub mod scan;

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use druid_backup_core::listing::{Object, time_of_next_full};
use druid_backup_core::names::{Key, Name, Prefix, UnixSeconds};
use druid_backup_core::snapshotter::Event;
use druid_backup_core::timeline::Timeline;
use druid_etcd::data_dir::DataDir;
use druid_etcd::full_snapshot::{Checksum, FullSnapshot, FullSnapshotError};
use druid_etcd::{Client, Error as EtcdError};
use druid_etcd_format::Revision;
use druid_etcd_format::snapshot_file::SnapshotDamage;
use druid_sidecar_core::metrics::Failure;
use druid_store::codec::{Packer, Packing, max_compressed_bytes};
use druid_store::encrypted::upload_name;
use druid_store::upload::Sink;
use druid_store::{Store, StoreError};
use druid_upgrade::etcd::size::read_allowance;
use futures_util::future::try_join;
use thiserror::Error;
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout_at};

use self::scan::{ScanError, SnapshotScan};
use super::meter::{Channel, Meter};
use crate::capture::has_all_events;

#[derive(Clone, Debug)]
pub struct Request {
    pub prefix: Prefix,
    pub timeline: Timeline,
    /// The timeline's newest full snapshot.
    pub previous: Option<Name>,
    /// Without quorum, the snapshot is named after the revision that the member has applied.
    pub has_quorum: bool,
    /// The member's data directory, from which the snapshot is copied if possible.
    pub data_dir: Option<DataDir>,
    pub packing: Packing,
    /// Number of compression threads.
    pub threads: usize,
    /// Whether the name gets the `.final` suffix.
    pub is_final: bool,
    /// The snapshot is skipped if etcd is still at this revision.
    pub skip_at_revision: Option<Revision>,
    /// A revision that the member is known to have lost. The snapshot fails if it would no longer show that loss.
    pub missing_revision: Option<Revision>,
    /// If set, the snapshot is scanned in this directory. It is stored whatever the scan finds.
    pub scan_directory: Option<PathBuf>,
    /// `--etcd-snapshot-timeout`. The size of the database extends it.
    pub timeout: Duration,
    pub progress: Channel,
}

#[derive(Debug, Error)]
pub enum FullError {
    #[error(transparent)]
    Etcd(#[from] EtcdError),
    #[error(transparent)]
    Source(#[from] FullSnapshotError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("checksum mismatch in the snapshot from {endpoint}; nothing was uploaded")]
    Digest { endpoint: String },
    #[error("the snapshot from {endpoint} is truncated after {bytes} bytes; nothing was uploaded")]
    Short { endpoint: String, bytes: u64 },
    #[error("cannot compress the snapshot: {0}")]
    Pack(io::Error),
    #[error(
        "the full snapshot timed out after {0:?}; increase spec.backup.etcdSnapshotTimeout \
         (--etcd-snapshot-timeout), or check why etcd or the backup store is slow"
    )]
    TimedOut(Duration),
    /// The clock is before 1970, or etcd reports a revision below 1.
    #[error("{0} is not valid in a snapshot name")]
    Unnameable(String),
    #[error(
        "the member's database lacks revision {0}, and after etcd's compaction a full snapshot would hide that; delta \
         snapshots continue; run kubectl druid doctor to repair the member"
    )]
    HidesLoss(Revision),
    #[error("{object} is stored, but {source}")]
    Scan { object: Box<Key>, source: ScanError },
    #[error("the full snapshot was canceled")]
    Cancelled,
}

impl FullError {
    /// Returns whether the next attempt must not read the database file.
    pub(crate) fn requires_stream(&self) -> bool {
        matches!(self, Self::Source(FullSnapshotError::File(_)))
    }

    /// Returns the failure class for metrics.
    pub(crate) fn class(&self) -> Failure {
        match self {
            Self::Etcd(_)
            | Self::Source(_)
            | Self::Digest { .. }
            | Self::Short { .. }
            | Self::TimedOut(_)
            | Self::Scan { .. }
            | Self::HidesLoss(_) => Failure::Etcd,
            Self::Store(_) => Failure::Store,
            Self::Pack(_) => Failure::Disk,
            Self::Unnameable(_) => Failure::History,
            Self::Cancelled => Failure::Cancelled,
        }
    }
}

/// Timeout for an etcd call or for the next chunk of the stream.
const ETCD_CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Extra time for the store to abort an upload.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of chunks buffered between the source and the compressor. The compressor has the long queue, because glibc
/// returns its large blocks to the kernel, but can retain the heap that the stream's chunks of 32 KiB have used.
const BUFFERED_CHUNKS: usize = 8;

/// Input for the compressor. A channel that closes without `End` cancels the snapshot.
enum Chunk {
    Bytes(Bytes),
    End,
}

/// Takes a full snapshot and sends [`Event::FullNamed`] and [`Event::FullStreamStarted`] as it progresses. Returns
/// `None` if the snapshot was skipped. The future must run to completion; to stop it, signal `cancel` or drop its
/// sender.
pub async fn take(
    request: &Request,
    client: &Client,
    store: &Arc<dyn Store>,
    events: &mpsc::Sender<Event>,
    cancel: oneshot::Receiver<()>,
) -> Result<Option<Object>, FullError> {
    let until = Instant::now() + request.timeout;
    let begin = async {
        let named = revision(request, client, ETCD_CALL_TIMEOUT).await?;
        if request.skip_at_revision == Some(named) {
            return Ok(None);
        }
        send_event(events, Event::FullNamed { named }).await;
        let dir = request.data_dir.as_ref();
        let snapshot = client.full_snapshot(dir, ETCD_CALL_TIMEOUT).await?;
        Ok::<_, FullError>(Some((named, snapshot)))
    };
    let named = timeout_at(until, begin).await;
    let Some((named, snapshot)) = named.map_err(|_| FullError::TimedOut(request.timeout))?? else {
        return Ok(None);
    };
    let name = upload_name(store.as_ref(), name(request, named)?);
    let key = Key::new(&request.prefix, name).in_layout(request.timeline.layout());
    let upload = Upload {
        request,
        client,
        events,
        until,
    };
    let (bytes, scan) = upload.run(snapshot, store, &key, cancel).await?;

    if let Some(scan) = scan {
        let scanned = spawn_blocking(|| scan.finish()).await;
        let scanned = scanned.map_err(|panic| FullError::Pack(io::Error::other(panic)))?;
        scanned.map_err(|source| FullError::Scan {
            object: Box::new(key.clone()),
            source,
        })?;
    }
    Ok(Some(Object {
        key,
        bytes: Some(bytes),
    }))
}

/// Fails if etcd has compacted the `missing` revision. The snapshot would then pass as intact, and supersede the last backup that
/// has the lost keys. The stream has already started, so a later compaction does not change its content.
async fn require_visible_gap(
    missing: Revision,
    client: &Client,
    deadline: Duration,
) -> Result<(), FullError> {
    if has_all_events(client, missing, deadline).await? {
        Ok(())
    } else {
        Err(FullError::HidesLoss(missing))
    }
}

fn name(request: &Request, named: Revision) -> Result<Name, FullError> {
    let now = druid_common::clock::now();
    let created = UnixSeconds::of(now).ok_or_else(|| FullError::Unnameable(now.to_string()))?;
    let created = time_of_next_full(request.previous.as_ref(), named, created);
    let codec = request.packing.codec();
    Ok(Name::full(named, created, codec, request.is_final))
}

async fn revision(
    request: &Request,
    client: &Client,
    deadline: Duration,
) -> Result<Revision, FullError> {
    let revision = if request.has_quorum {
        client.revision(deadline).await?
    } else {
        client.local_revision(deadline).await?
    };
    Revision::new(revision).ok_or_else(|| FullError::Unnameable(format!("revision {revision}")))
}

async fn send_event(events: &mpsc::Sender<Event>, event: Event) {
    // The receiver is gone only if the snapshot is canceled too.
    let _ = events.send(event).await;
}

/// The part of a full snapshot during which etcd's stream is open.
struct Upload<'a> {
    request: &'a Request,
    client: &'a Client,
    events: &'a mpsc::Sender<Event>,
    /// The deadline, before the size of the database extends it.
    until: Instant,
}

impl Upload<'_> {
    /// Runs three stages concurrently: reading the snapshot, compression on a blocking thread, and the upload. Returns the
    /// stored size, and the scan, which has every chunk by then.
    async fn run(
        &self,
        snapshot: FullSnapshot,
        store: &Arc<dyn Store>,
        key: &Key,
        cancel: oneshot::Receiver<()>,
    ) -> Result<(u64, Option<SnapshotScan>), FullError> {
        let request = self.request;
        let total = snapshot.database_bytes();
        let allowance = read_allowance(total);
        let (until, timeout) = (self.until + allowance, request.timeout + allowance);

        let (sink, mut body) = Sink::new(Some(max_compressed_bytes(total)));
        body.timeline = Some(request.timeline.record_digest());
        let (chunks, received) = mpsc::channel(BUFFERED_CHUNKS);
        let packing = (request.packing, request.threads);
        let checksum = snapshot.checksum();
        let endpoint = self.client.endpoint().to_string();
        let scan_directory = request.scan_directory.as_deref();
        let scan = scan_directory.map(|directory| SnapshotScan::new(directory, total));
        let work = spawn_blocking(move || pack(received, packing, checksum, scan, sink, endpoint));
        let key = key.to_string();
        let put = store.put(&key, body);

        let feeding = async {
            let meter = Meter::new(request.progress);
            meter.start(activity(&snapshot), Some(total));
            let both = try_join(feed(snapshot, &chunks, &meter), self.query_content(timeout));
            let fed = tokio::select! {
                fed = both => fed.map(drop),
                _ = cancel => Err(FullError::Cancelled),
                () = tokio::time::sleep_until(until) => Err(FullError::TimedOut(timeout)),
            };
            if fed.is_ok() {
                // If the compressor has stopped, it reports its own error.
                let _ = chunks.send(Chunk::End).await;
            }
            drop(chunks);
            fed
        };

        // If reading stops early, the other stages see their channels close without `End` and clean up.
        let all = async { tokio::join!(feeding, work, put) };
        let (fed, packed, written) = timeout_at(until + CLEANUP_TIMEOUT, all)
            .await
            .map_err(|_| FullError::TimedOut(timeout))?;
        let packed = packed.map_err(|it| FullError::Pack(io::Error::other(it)))?;
        match (fed, packed, written) {
            (Ok(()), Ok(scan), Ok(written)) => Ok((written, scan)),
            // A failed upload also breaks the compressor, so the store's error is the cause.
            (Ok(()), Ok(_) | Err(FullError::Pack(_)), Err(error)) => Err(error.into()),
            (Err(error), _, _) | (Ok(()), Err(error), _) => Err(error),
        }
    }

    /// Queries what can be known only once the content is fixed.
    ///
    /// This runs beside the stream, and with the deadline of the whole snapshot: if a defragmentation is waiting for the
    /// stream, etcd answers only after the stream has ended.
    async fn query_content(&self, deadline: Duration) -> Result<(), FullError> {
        let upper_bound = revision(self.request, self.client, deadline).await?;
        if let Some(missing) = self.request.missing_revision {
            require_visible_gap(missing, self.client, deadline).await?;
        }
        send_event(self.events, Event::FullStreamStarted { upper_bound }).await;
        Ok(())
    }
}

/// Names the stage for a progress report.
pub(crate) fn activity(snapshot: &FullSnapshot) -> &'static str {
    if snapshot.is_from_file() {
        "taking a full snapshot from the database file"
    } else {
        "taking a full snapshot"
    }
}

async fn feed(
    mut snapshot: FullSnapshot,
    chunks: &mpsc::Sender<Chunk>,
    meter: &Meter,
) -> Result<(), FullError> {
    while let Some(chunk) = snapshot.next().await? {
        meter.add(chunk.len() as u64);
        if chunks.send(Chunk::Bytes(chunk)).await.is_err() {
            return Ok(());
        }
    }
    Ok(())
}

/// Compresses the snapshot, and verifies or appends its checksum.
fn pack(
    mut chunks: mpsc::Receiver<Chunk>,
    (packing, threads): (Packing, usize),
    mut checksum: Checksum,
    mut scan: Option<SnapshotScan>,
    sink: Sink,
    endpoint: String,
) -> Result<Option<SnapshotScan>, FullError> {
    let mut packer = Packer::new(packing, threads, sink).map_err(FullError::Pack)?;
    loop {
        let chunk = match chunks.blocking_recv() {
            Some(Chunk::Bytes(chunk)) => chunk,
            Some(Chunk::End) => break,
            None => return Err(FullError::Cancelled),
        };
        packer.write_all(&chunk).map_err(FullError::Pack)?;
        checksum.feed(&chunk);
        if let Some(scan) = &mut scan {
            scan.feed(&chunk);
        }
    }

    let ending = checksum.finish().map_err(|damage| {
        if let SnapshotDamage::Size { bytes } = damage {
            FullError::Short { endpoint, bytes }
        } else {
            FullError::Digest { endpoint }
        }
    })?;
    packer.write_all(&ending).map_err(FullError::Pack)?;

    let sink = packer.finish().map_err(FullError::Pack)?;
    sink.end().map_err(FullError::Pack)?;
    Ok(scan)
}
