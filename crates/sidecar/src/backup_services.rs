//! Opens the backup store and starts the services that depend on it.

use std::sync::Arc;
use std::time::Duration;

use druid_backup::collect::Collector;
use druid_backup::meter::{Channel, Meter};
use druid_backup::metrics;
use druid_backup::snapshot_args::{SnapshotArgsError, parts_of};
use druid_backup::snapshots::{SnapshotterOptions, start};
use druid_backup_core::retention::Policy;
use druid_backup_core::rpo;
use druid_backup_core::snapshotter::Schedule as _;
use druid_common::clock;
use druid_etcd::data_dir::DataDir;
use druid_store::credentials::Env;
use druid_store::digests::Digests;
use druid_store::encrypted;
use druid_store::encryption::Keys;
use druid_store::flags::Provider;
use druid_store::location::{Location, OpenError};
use druid_store::renewing;
use druid_upgrade::etcd::size::{ASSUMED_BYTES, read_allowance};
use jiff::SignedDuration;
use thiserror::Error;
use tokio::task::JoinSet;

use super::Shared;
use super::args::Args;
use super::backups::StoreBackups;
use super::bootstrap::Bootstrap;
use super::private_dir::{CreateDirError, create_private_dir};
use super::restorer::Restorer;
use super::secondary::{self, Secondary};
use super::snapshots::{self, Deadlines, MemberSnapshots};
use super::verifier::Verifier;

#[derive(Debug, Error)]
pub enum BackupServicesError {
    #[error(transparent)]
    Store(#[from] OpenError),
    #[error(transparent)]
    Snapshots(#[from] SnapshotArgsError),
    #[error("--snapstore-temp-directory {0}")]
    Temporary(#[source] CreateDirError),
}

/// The services that exist only if a backup store is configured.
#[derive(Clone, Debug, Default)]
pub(crate) struct BackupServices {
    /// Used before etcd starts.
    pub(crate) backups: Option<Arc<StoreBackups>>,
    /// Used while etcd runs.
    pub(crate) snapshots: Option<Arc<MemberSnapshots>>,
    pub(crate) verifier: Option<Verifier>,
}

/// Opens the backup store, if one is configured.
pub(super) fn restorer(
    args: &Args,
    dir: DataDir,
    writer: Option<String>,
) -> Result<Restorer, BackupServicesError> {
    let flags = args.store.flags().with_keys(args.encryption.keys());
    let own_store = flags
        .provider
        .map(|_| renewing::open(flags, Env::of_process()));
    Ok(Restorer {
        dir,
        spool: args.snapshots.restoration_temp_snapshots_dir.clone(),
        own_store: own_store.transpose()?,
        writer,
        has_lease: args.enable_member_lease_renewal,
        meter: Arc::new(Meter::new(Channel::Log)),
    })
}

/// Spawns the store's background tasks. Does nothing without `--storage-provider`.
pub(super) fn services(
    args: &Args,
    shared: &Shared,
    restorer: Restorer,
    bootstrap: Option<Bootstrap>,
    tasks: &mut JoinSet<()>,
) -> Result<BackupServices, BackupServicesError> {
    let Some((provider, location)) = args.store.flags().provider.zip(restorer.own_store.clone())
    else {
        tracing::info!("no backup store is configured; snapshots and restores are disabled");
        return Ok(BackupServices::default());
    };
    let options = SnapshotterOptions {
        writer: restorer.writer.clone(),
        data_dir: Some(restorer.dir.clone()),
        ..options(args, provider, &location)?
    };
    create_private_dir(&options.temporary).map_err(BackupServicesError::Temporary)?;
    tracing::info!(store = location.address, prefix = %location.prefix, "backup store configured");
    let clients = Arc::clone(&shared.clients);
    let etcd = Arc::new(move || clients.local());
    let digests = Arc::new(Digests::new(Arc::clone(&location.store)));
    // The digests are those of the encrypted objects.
    let store = encrypted::wrap(digests.clone(), &location.prefix, location.store.keys());
    if let Some(Err(error)) = store.keys().map(Keys::current) {
        tracing::error!(%error, "snapshots and restores fail until the encryption key is corrected");
    }
    let collects = options.config.collection_period.is_some();
    let retention = collects.then_some(options.retention);
    let rpo = rpo_limit(&options);
    let (handle, task) = start(options, etcd, store);
    tasks.spawn(snapshots::follow(handle.clone(), shared.leadership.clone()));
    tasks.spawn(metrics::snapshots::count(
        shared.metrics.clone(),
        handle.notices(),
        handle.state(),
    ));
    tasks.spawn(Arc::clone(&shared.monitor).observe_snapshots(handle.notices()));
    let deadlines = Deadlines {
        full: full_deadline(args),
        quick: args.etcd_connection_timeout.0,
        rpo,
    };
    if args.secondary_backup_sync_enabled {
        let (leadership, report) = (shared.leadership.clone(), shared.monitor.copy.clone());
        let snapshotter = handle.clone();
        tasks.spawn(secondary::run(
            secondary(args, &location, retention),
            leadership,
            report,
            move |key| snapshotter.clone().report_corrupt(key),
        ));
    }
    let root = (provider == Provider::Local).then(|| location.address.clone());
    let prefix = location.prefix.clone();
    let verifier = Verifier::new(
        location.clone(),
        restorer.spool.clone(),
        restorer.writer.clone(),
    );
    let snapshots = MemberSnapshots::new(
        (handle, task),
        deadlines,
        prefix,
        root,
        digests,
        verifier.clone(),
    );
    Ok(BackupServices {
        backups: Some(Arc::new(StoreBackups {
            location,
            restorer,
            bootstrap,
        })),
        snapshots: Some(Arc::new(snapshots)),
        verifier: Some(verifier),
    })
}

/// Returns the timeout of an on-demand full snapshot, which outlasts the timeout of its upload.
pub(crate) fn full_deadline(args: &Args) -> Duration {
    let snapshot = args.snapshots.etcd_snapshot_timeout.0;
    snapshot.max(args.etcd_connection_timeout.0) + read_allowance(ASSUMED_BYTES)
}

fn rpo_limit(options: &SnapshotterOptions) -> SignedDuration {
    let timeout = options
        .snapshot_timeout
        .try_into()
        .unwrap_or(SignedDuration::MAX);
    rpo::limit(
        options.config.delta_period,
        options.schedule.window(),
        timeout,
    )
}

fn options(
    args: &Args,
    provider: Provider,
    location: &Location,
) -> Result<SnapshotterOptions, BackupServicesError> {
    let temporary = args.store.temporary().to_owned();
    let prefix = location.prefix.clone();
    let now = clock::now();
    Ok(args.snapshots.options(provider, prefix, temporary, now)?)
}

const MIN_SYNC_PERIOD: Duration = Duration::from_secs(1);

fn secondary(
    args: &Args,
    from: &Location,
    retention: Option<Policy>,
) -> Result<Secondary, OpenError> {
    let flags = args.secondary.flags().with_keys(from.store.keys().cloned());
    let provider = flags.provider.ok_or(OpenError::NoProvider("secondary-"))?;
    Ok(Secondary {
        from: from.clone(),
        to: renewing::open(flags, Env::of_process())?,
        period: args.secondary_backup_sync_period.0.max(MIN_SYNC_PERIOD),
        collector: retention
            .map(|it| Collector::new(it, parts_of(provider), args.store.temporary().to_owned())),
        unreadable: Vec::new(),
    })
}
