//! Creates a new cluster from the backup store of another. The source is only read, and is opened only when it is
//! needed, so a member that has data does not depend on it.

use std::path::{Path, PathBuf};

use druid_backup::restore::fork::{ForkError, ForkLimits};
use druid_backup_core::listing::Listing;
use druid_backup_core::point;
use druid_backup_core::restorable::Loss;
use druid_backup_core::timeline::{Reason, SelectError, TimelineSelector};
use druid_common::files::volume::VolumeSpace;
use druid_etcd_format::Revision;
use druid_store::credentials::Env;
use druid_store::encryption::EncryptionArgs;
use druid_store::flags::{SourceStoreArgs, StoreFlags};
use druid_store::input::Input;
use druid_store::location::{Location, OpenError};
use druid_store::selection::StoreSelectionError;
use druid_upgrade::etcd::version::Minor;
use jiff::Timestamp;
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::task::JoinError;

use super::data::DataError;
use super::restorer::{
    ListError, RestoreRequest, RestoredMember, Restorer, RestorerError, StagedRestore, list,
};

/// etcd preallocates two WAL segments of 64 MB.
const WAL_BYTES: u64 = 128_000_000;

#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Source store")]
pub(crate) struct BootstrapArgs {
    /// Revision of the source store from which a member that has never run bootstraps. Default: the latest
    #[arg(id = "bootstrap-revision", long, value_name = "N", value_parser = clap::value_parser!(i64).range(1..))]
    revision: Option<i64>,
    /// Bootstrap from the state of the source store at this time (RFC 3339)
    #[arg(
        id = "bootstrap-time",
        long,
        value_name = "TIME",
        conflicts_with = "bootstrap-revision"
    )]
    time: Option<Timestamp>,
    /// Timeline of the source store to bootstrap from. Default: the current timeline
    #[arg(id = "bootstrap-timeline", long, value_name = "ID")]
    timeline: Option<TimelineSelector>,
    /// Bootstrap from this file of `etcdctl snapshot save`, relative to the prefix of the source store
    #[arg(id = "bootstrap-snapshot-file", long, value_name = "PATH", conflicts_with_all = ["bootstrap-time", "bootstrap-timeline"])]
    file: Option<String>,
    /// Refuse a source that a later minor version of etcd has written
    #[arg(id = "bootstrap-etcd-version", long, value_name = "MINOR")]
    version: Option<Minor>,
    /// age identity file, or a directory of them, that decrypts the source store
    #[arg(long, value_name = "FILE")]
    source_encryption_key: Option<PathBuf>,
    /// Like --allow-unauthenticated, for the source store
    #[arg(long, requires = "source_encryption_key")]
    source_allow_unauthenticated: bool,
    #[command(flatten)]
    source: SourceStoreArgs,
}

#[derive(Debug, Error)]
pub(super) enum BootstrapError {
    #[error("none is configured")]
    NoSource,
    #[error(
        "the source store is this cluster's own backup store; give the new cluster a different prefix"
    )]
    SameStore,
    #[error(
        "the prefix already contains backups of another cluster; give the new cluster an empty prefix"
    )]
    PrefixInUse,
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    File(#[from] StoreSelectionError),
    #[error("{0}; check its credentials and endpoint")]
    Unreadable(#[source] ListError),
    #[error("no snapshots found; check the container and the prefix of the source store")]
    Empty,
    #[error(transparent)]
    Select(#[from] SelectError),
    #[error(
        "the database has {bytes} bytes, but the quota is {quota} bytes; raise spec.etcd.quota"
    )]
    Quota { bytes: u64, quota: u64 },
    #[error(
        "the database and its WAL need {needed} bytes, but the volume has {free} bytes free; use a larger volume"
    )]
    Volume { needed: u64, free: u64 },
    #[error(transparent)]
    Restore(RestorerError),
    #[error(transparent)]
    Swap(#[from] DataError),
    #[error(transparent)]
    Panicked(#[from] JoinError),
}

#[derive(Clone, Debug)]
pub(crate) struct Bootstrap {
    source: StoreFlags,
    /// Whether the source and the own store have the same endpoint override.
    shares_endpoint: bool,
    timeline: Option<TimelineSelector>,
    file: Option<String>,
    version: Option<Minor>,
    target: point::Target,
    restorer: Restorer,
}

impl BootstrapArgs {
    /// Returns `None` if no bootstrap is requested. Any flag requests it, so that an incomplete source never results in
    /// an empty cluster.
    pub(super) fn resolve(&self, own: &StoreFlags, restorer: &Restorer) -> Option<Bootstrap> {
        let revision = self
            .revision
            .and_then(Revision::new)
            .map(point::Target::Revision);
        let target = revision.or(self.time.map(point::Target::Time));
        let encryption = EncryptionArgs {
            encryption_key: self.source_encryption_key.clone(),
            encryption_recipient: Vec::new(),
            allow_unauthenticated: self.source_allow_unauthenticated,
        };
        let given = self.source.flags().with_keys(encryption.keys());
        let has_source = given != StoreFlags::named(given.store_role);
        (has_source || self.file.is_some() || target.is_some() || self.timeline.is_some()).then(
            || Bootstrap {
                shares_endpoint: given.endpoint == own.endpoint,
                // Unlike in a copy, an empty prefix is the root of the container.
                source: StoreFlags {
                    provider: given.provider.or(own.provider),
                    ..given
                },
                timeline: self.timeline,
                file: self.file.clone(),
                version: self.version,
                target: target.unwrap_or_default(),
                restorer: restorer.clone(),
            },
        )
    }
}

impl Bootstrap {
    /// Fails unless the member's own store is separate from the source, and is empty or has this cluster's backups.
    pub(super) fn check_own_store(&self, listing: &Listing) -> Result<(), BootstrapError> {
        if let Some(own) = &self.restorer.own_store
            && let Ok(source) = self.source.open(&Env::of_process())
            && self.shares_endpoint
            && address(&source) == address(own)
        {
            return Err(BootstrapError::SameStore);
        }
        let record = listing.timeline().record.as_ref();
        if listing.snapshots().is_empty()
            || record.is_some_and(|it| it.writer == self.restorer.writer)
        {
            Ok(())
        } else {
            Err(BootstrapError::PrefixInUse)
        }
    }

    async fn open(&self) -> Result<(Location, Listing), BootstrapError> {
        let source = self.source.open(&Env::of_process())?;
        if let Some(file) = &self.file {
            let input = Input::of_file(
                &self.source,
                &source,
                file,
                self.restorer.dir.existing_on_volume(),
            )
            .await?;
            return Ok((input.location, input.listing));
        }
        let listing = list(&source).await.map_err(BootstrapError::Unreadable)?;
        if listing.all_snapshots().next().is_none() {
            return Err(BootstrapError::Empty);
        }
        Ok((source, listing.select(self.timeline, None)?))
    }

    /// Builds the data directory. Must run on a blocking thread of the runtime.
    pub(super) fn stage(
        &self,
        member: &RestoredMember,
        quota: Option<u64>,
        accepted: Loss,
    ) -> Result<StagedRestore, BootstrapError> {
        let (source, listing) = Handle::current().block_on(self.open())?;
        let request = RestoreRequest {
            target: self.target,
            reason: Reason::Clone,
            accepted,
            ..RestoreRequest::latest()
        };
        let quota = quota.unwrap_or(u64::MAX);
        let free = free_bytes(self.restorer.dir.same_volume()).unwrap_or(u64::MAX);
        let limits = ForkLimits {
            bytes: Some(quota.min(free.saturating_sub(WAL_BYTES))),
            version: self.version,
        };
        match self
            .restorer
            .stage(&source, &listing, member, request, limits)
        {
            Err(RestorerError::Fork(ForkError::TooLarge { bytes, .. })) if bytes > quota => {
                Err(BootstrapError::Quota { bytes, quota })
            }
            Err(RestorerError::Fork(ForkError::TooLarge { bytes, .. })) => {
                Err(BootstrapError::Volume {
                    needed: bytes + WAL_BYTES,
                    free,
                })
            }
            done => done.map_err(BootstrapError::Restore),
        }
    }
}

/// Returns the container and the prefix in a form that does not depend on how a local path is spelled.
fn address(location: &Location) -> PathBuf {
    let path = Path::new(&location.address).join(location.prefix.to_list().trim_matches('/'));
    path.canonicalize().unwrap_or(path)
}

fn free_bytes(directory: &Path) -> Option<u64> {
    directory
        .ancestors()
        .find_map(|it| Some(VolumeSpace::at(it).ok()?.free))
}
