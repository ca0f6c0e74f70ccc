//! Streams a full snapshot to standard output.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd as _;
use std::time::Duration;

use druid_etcd::Client;
use druid_etcd::full_snapshot::{FullSnapshot, FullSnapshotError};
use druid_etcd_format::snapshot_file::SnapshotDamage;
use druid_store::codec::{Packer, Packing, compression_threads};
use druid_store::encryption::{Keyring, Keys, format};
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::endpoints::{first_with_quorum, newest_survivor};
use super::{Args, Error};
use crate::full::activity;
use crate::full::scan::SnapshotScan;
use crate::meter::{Channel, Meter};

const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, thiserror::Error)]
pub(super) enum PipeError {
    #[error(transparent)]
    Source(#[from] FullSnapshotError),
    /// Includes a closed pipe, because the reader then has no backup.
    #[error(transparent)]
    Write(#[from] io::Error),
    #[error(transparent)]
    Damaged(#[from] SnapshotDamage),
}

pub(super) async fn run(args: &Args, clients: &[Client]) -> Result<(), Error> {
    // etcdctl and etcdutl read only uncompressed snapshots, and a pipe has no file name that shows the format.
    let flags = ["compress-snapshots", "compression-policy"];
    let packing = if flags.iter().any(|it| args.specified.contains(it)) {
        args.snapshots.packing()
    } else {
        Packing::Plain
    };
    let keyring = args.store.keys().as_ref().map(Keys::current).transpose()?;
    let client = match first_with_quorum(clients).await {
        Ok(client) => client,
        Err(failures) => newest_survivor(clients, failures).await?,
    };
    let dir = args.data_dir()?;
    let snapshot = client.full_snapshot(dir.as_ref(), CHUNK_TIMEOUT).await?;
    // `io::stdout` is line-buffered, and a write that blocks on it would also block the exit after a timeout.
    let out = io::stdout()
        .as_fd()
        .try_clone_to_owned()
        .map_err(PipeError::from)?;
    let mut scan = SnapshotScan::new(args.store.temporary(), snapshot.database_bytes());
    let copying = spawn_blocking(move || {
        copy(snapshot, &mut scan, packing, keyring.as_deref(), out.into())?;
        scan.finish().map_err(Error::PipeScan)
    });
    let within = args.snapshots.etcd_snapshot_timeout.0;
    match timeout(within, copying).await {
        Ok(copied) => copied?,
        Err(_) => Err(Error::TimedOut {
            within,
            last_failure: String::new(),
        }),
    }
}

fn copy(
    snapshot: FullSnapshot,
    scan: &mut SnapshotScan,
    packing: Packing,
    keyring: Option<&Keyring>,
    out: File,
) -> Result<(), PipeError> {
    let out = match keyring {
        Some(keyring) => pack(
            snapshot,
            scan,
            packing,
            format::encrypt(keyring, "-", None, out)?,
        )?
        .finish()?,
        None => pack(snapshot, scan, packing, out)?,
    };
    if out.metadata()?.is_file() {
        out.sync_all()?;
    }
    Ok(())
}

fn pack<W: Write>(
    mut snapshot: FullSnapshot,
    scan: &mut SnapshotScan,
    packing: Packing,
    out: W,
) -> Result<W, PipeError> {
    let mut packer = Packer::new(packing, compression_threads(), out)?;
    let mut checksum = snapshot.checksum();
    let meter = Meter::new(Channel::Stderr);
    meter.start(activity(&snapshot), Some(snapshot.database_bytes()));

    while let Some(chunk) = Handle::current().block_on(snapshot.next())? {
        checksum.feed(&chunk);
        scan.feed(&chunk);
        packer.write_all(&chunk)?;
        meter.add(chunk.len() as u64);
    }

    packer.write_all(&checksum.finish()?)?;
    Ok(packer.finish()?)
}
