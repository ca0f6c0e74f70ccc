//! Restores the latest backup of a store into each initial member's data directory before etcd starts.

use std::io::{self, Seek as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use druid_backup::restore::data_dir::{RestoreDirError, RestoreOptions, restore};
use druid_backup::restore::database::{Replayed, RestoreError};
use druid_backup::restore::source::{RestoreSource, Users};
use druid_backup_core::listing::Listing;
use druid_backup_core::point::Target;
use druid_backup_core::restorable::{BaseChoice, Loss};
use druid_common::clock;
use druid_etcd::data_dir::{DataDir, DataDirError};
use druid_etcd_format::data_dir::{Identity, IdentityError, InitialCluster};
use druid_store::location::Location;
use druid_upgrade::etcd::member::MemberName;
use thiserror::Error;
use tokio::runtime::Handle;

use super::sockets::{initial_cluster, peer_url};
use super::workdir::WorkDir;
use crate::report::terminal::Ui;

/// The backup to restore from.
#[derive(Clone, Debug)]
pub(crate) struct Seed {
    pub(crate) location: Location,
    pub(crate) listing: Arc<Listing>,
    /// The full snapshot to restore from.
    pub(crate) base_choice: BaseChoice,
    /// Whether data loss is accepted.
    pub(crate) loss: Loss,
    pub(crate) ui: Arc<Ui>,
}

/// The result of the initial restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Seeded {
    pub(crate) replayed: Replayed,
    /// The restore duration of the first member, in milliseconds. The other members get a copy of its database.
    pub(crate) restore_ms: u64,
}

#[derive(Debug, Error)]
pub(crate) enum SeedError {
    /// The chain cannot be restored.
    #[error(transparent)]
    Restore(#[from] RestoreDirError),
    /// A directory cannot be created.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The database cannot be copied.
    #[error("{}: cannot copy the database: {source}; free some space", path.display())]
    Copy {
        path: std::path::PathBuf,
        source: io::Error,
    },
    /// The lab's member list is invalid.
    #[error("invalid member list: {0}; please report this bug")]
    Identity(#[from] IdentityError),
    /// The restore thread terminated early.
    #[error("the restore task failed: {0}; please report this bug")]
    Died(#[from] tokio::task::JoinError),
}

impl SeedError {
    pub(super) fn is_full_disk(&self) -> bool {
        let full = |source: &io::Error| source.kind() == io::ErrorKind::StorageFull;
        match self {
            Self::Restore(RestoreDirError::Restore(RestoreError::Disk { source, .. }))
            | Self::Copy { source, .. } => full(source),
            Self::Restore(RestoreDirError::DataDir(DataDirError::Full { .. }))
            | Self::DataDir(DataDirError::Full { .. }) => true,
            Self::Restore(_) | Self::DataDir(_) | Self::Identity(_) | Self::Died(_) => false,
        }
    }
}

impl Seed {
    /// Creates the data directory `<dir>/<name>/data` of every initial member. The restore thread owns the lab
    /// directory while it writes, and removes the directory if the caller was canceled.
    pub(super) async fn plant(
        self,
        dir: WorkDir,
        founders: Vec<MemberName>,
        token: &'static str,
    ) -> Result<(WorkDir, Seeded), SeedError> {
        let runtime = Handle::current();
        let planting = tokio::task::spawn_blocking(move || {
            let seeded = self.plant_all(&runtime, dir.path(), &founders, token)?;
            Ok((dir, seeded))
        });
        planting.await?
    }

    fn plant_all(
        &self,
        runtime: &Handle,
        dir: &Path,
        founders: &[MemberName],
        token: &str,
    ) -> Result<Seeded, SeedError> {
        let mut cluster = InitialCluster::parse(&initial_cluster(founders), token)?;
        let mut first: Option<(DataDir, Seeded)> = None;
        for (done, name) in (1..).zip(founders) {
            let identity = cluster.clone().member(name, &peer_url(name))?;
            let data = DataDir::new(&dir.join(&name.0).join("data"))?;
            match &first {
                None => {
                    let (restored, seeded) = self.restore(runtime, dir, &identity, &data)?;
                    // The cluster ID depends on the restored data.
                    cluster = restored.cluster().clone();
                    first = Some((data, seeded));
                }
                Some((from, _)) => copy(from, &identity, &data)?,
            }
            let size = first.as_ref().map_or(0, |(_, it)| it.replayed.bytes);
            let total = founders.len() as u64 * size;
            self.ui
                .transferred("copying the database", done * size, Some(total));
        }
        match first {
            Some((_, seeded)) => Ok(seeded),
            None => Err(IdentityError::Empty { flag: "members" }.into()),
        }
    }

    fn restore(
        &self,
        runtime: &Handle,
        spool: &Path,
        identity: &Identity,
        data: &DataDir,
    ) -> Result<(Identity, Seeded), SeedError> {
        let began = Instant::now();
        let source = RestoreSource {
            runtime,
            location: &self.location,
            listing: &self.listing,
            base_choice: self.base_choice.clone(),
            loss: self.loss,
            // A backup has only the hashes of the passwords.
            users: Users::Omitted,
            target: Target::Latest,
            spool,
        };
        let options = RestoreOptions::default();
        let restored = restore(&source, identity, options, data, clock::now(), &*self.ui)?;
        let seeded = Seeded {
            replayed: restored.replayed,
            restore_ms: u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX),
        };
        Ok((restored.identity, seeded))
    }
}

/// Copies the database to another member. It lists all members but does not identify its owner.
fn copy(from: &DataDir, identity: &Identity, to: &DataDir) -> Result<(), SeedError> {
    let building = to.begin()?;
    let path = from.database();
    let copied = std::fs::File::open(&path).and_then(|mut database| {
        let mut into = building.database();
        io::copy(&mut database, &mut into)?;
        into.rewind()
    });
    copied.map_err(|source| SeedError::Copy { path, source })?;
    building.finish(identity)?.swap_in(clock::now())?;
    Ok(())
}
