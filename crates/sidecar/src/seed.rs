//! The blocking operations of a member that may become the seed of a recovery or a restore task.

pub(super) mod final_backup;
mod hold;
pub(super) mod wal_replay;

use std::error::Error;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::sync::Arc;

use druid_backup::meter::{Channel, Meter};
use druid_backup::restore::fork::{self, Fork, ForkError};
use druid_backup::restore::read::{self, ReadError};
use druid_backup::restore::source::RestoreSource;
use druid_backup_core::history::Fingerprint;
use druid_backup_core::listing::Object;
use druid_backup_core::point::{Point, Target};
use druid_backup_core::restorable::{BaseChoice, Loss};
use druid_backup_core::timeline::{Reason, TimelineSelector};
use druid_common::clock;
use druid_common::files::volume::VolumeSpace;
use druid_etcd::data_dir::old_data::{self, disk_usage};
use druid_etcd::data_dir::{DataDir, database_of};
use druid_etcd_format::Revision;
use druid_etcd_format::data_dir::ClusterId;
use druid_sidecar_core::backup_report::RestoreReport;
use druid_sidecar_core::initialize::{Data, OnDemand, Probe};
use druid_sidecar_core::recovery::test_restore::Capacity;
use druid_sidecar_core::recovery::{Lineage, Memory, Order, SeedOutcome, SeedPlan, lineage};
use druid_store::encryption::KeyError;
use druid_store::location::Location;
use druid_store::one_file::OneFile;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::sync::Mutex;

use super::mounted_config::MemberConfig;
use super::restorer::{self, create_dir, identity};
use super::verifier::Verifier;
use wal_replay::{Applied, WalReplay, files};

/// The file next to the data directory that contains the [`Journal`].
const JOURNAL: &str = "seeded";

/// Every failure ends as text in the member Lease.
pub(crate) type Fallible<T> = Result<T, Box<dyn Error>>;

#[derive(Debug)]
pub(crate) struct Seed {
    pub(crate) dir: DataDir,
    pub(crate) store: Option<Verifier>,
    pub(crate) replay: WalReplay,
    /// The comparison with the store for the current hold.
    comparison: Mutex<Option<hold::Comparison>>,
}

/// What a seed order must know after a restart. The JSON field names are a stored format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Journal {
    task: String,
    /// The cluster ID of the data before the order.
    pub(crate) cluster: Option<u64>,
    /// The volume's record before the order.
    pub(crate) earlier: Memory,
    /// Where the store has the data from before the order.
    pub(crate) previous: Option<Point>,
    pub(crate) outcome: Option<SeedOutcome>,
}

impl Seed {
    pub(crate) fn new(dir: DataDir, store: Option<Verifier>) -> Self {
        Self {
            replay: WalReplay::new(&dir),
            dir,
            store,
            comparison: Mutex::default(),
        }
    }

    pub(crate) async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self, &Handle) -> Fallible<T> + Send + 'static,
    ) -> Result<T, String> {
        let (this, runtime) = (Arc::clone(self), Handle::current());
        let work = move || work(&this, &runtime).map_err(|it| it.to_string());
        tokio::task::spawn_blocking(work)
            .await
            .map_err(|it| it.to_string())?
    }

    /// Returns the cluster ID in the WAL. Safe while etcd runs.
    pub(crate) fn cluster(&self) -> Fallible<Option<ClusterId>> {
        Ok(self.dir.owner()?.map(|(_, cluster)| cluster))
    }

    pub(crate) fn capacity(&self, config: &MemberConfig) -> Fallible<Capacity> {
        let VolumeSpace { free, total } = VolumeSpace::at(self.dir.same_volume())?;
        let size = |path| fs::metadata(path).map_or(0, |it| it.len());
        Ok(Capacity {
            free,
            total,
            database: size(self.dir.database()),
            wal: files(&self.dir, "wal")?.into_iter().map(size).sum(),
            quota: config.file.quota().unwrap_or(u64::MAX),
            old_data: self
                .dir
                .moved_aside()?
                .iter()
                .map(|it| disk_usage(it))
                .sum(),
            // Without a store, there is no restore task.
            replays_in_place: !config.file.several() || self.store.is_none(),
        })
    }

    /// Deletes the data that a restore task has just backed up, tested and replaced, if it leaves no space for the undo.
    /// `kept` was moved aside earlier, and may have writes that the store lacks.
    pub(crate) fn free_space_for_undo(
        &self,
        config: &MemberConfig,
        kept: &[PathBuf],
    ) -> Fallible<()> {
        for path in self
            .dir
            .moved_aside()?
            .iter()
            .filter(|it| !kept.contains(it))
        {
            if !self
                .capacity(config)?
                .fits_undo(fs::metadata(database_of(path))?.len())
            {
                old_data::delete(path)?;
                tracing::warn!(path = %path.display(), "deleted the old data to free space; the backup store has it");
            }
        }
        Ok(())
    }

    /// Returns the stored journal of a task, or else a new one.
    pub(crate) fn journal(&self, task: String) -> Fallible<Journal> {
        let stored = match fs::read(self.dir.same_volume().join(JOURNAL)) {
            Ok(text) => serde_json::from_slice::<Journal>(&text).ok(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error.into()),
        };
        if let Some(stored) = stored.filter(|it| it.task == task) {
            return Ok(stored);
        }
        // A record that belongs to no task has the same effect as none.
        let none = Memory {
            task: String::new(),
            order: Order::Hold,
            begun: false,
        };
        Ok(Journal {
            task,
            cluster: self.cluster()?.map(|it| it.0),
            earlier: self.dir.recovered()?.unwrap_or(none),
            previous: None,
            outcome: None,
        })
    }

    pub(crate) fn write_journal(&self, journal: &Journal) -> Fallible<()> {
        let directory = self.dir.same_volume();
        let mut file = tempfile::NamedTempFile::new_in(directory)?;
        file.write_all(&serde_json::to_vec(journal)?)?;
        file.as_file().sync_all()?;
        file.persist(directory.join(JOURNAL))?;
        Ok(File::open(directory)?.sync_all()?)
    }

    pub(crate) fn compare(&self, runtime: &Handle) -> Fallible<Lineage> {
        let Some(store) = &self.store else {
            return Ok(Lineage::Current);
        };
        let Data::Readable {
            log: OnDemand::Found(reached),
            ..
        } = self.dir.inspect(&[Probe::Log])?.data
        else {
            return Err("the data is not readable".into());
        };
        let local = self
            .dir
            .local_history(reached)?
            .ok_or("the member has no database")?;
        let listing = runtime.block_on(store.location.listing())?;
        lineage::compare(&listing, store.writer.as_deref(), &local, |object, at| {
            stored_fingerprint(store, runtime, object, Some(at))
        })
    }

    /// Fails if the backup ends before the test restore, which another member may have run on another store.
    pub(crate) fn require_tested_revision(&self, runtime: &Handle, plan: SeedPlan) -> Fallible<()> {
        let Some((store, tested)) = self.store.as_ref().zip(plan.tested) else {
            return Ok(());
        };
        let listing = runtime.block_on(store.location.listing())?;
        let listing =
            listing.select(plan.timeline.map(TimelineSelector), store.writer.as_deref())?;
        // A full snapshot can have more revisions than its name shows.
        if listing.timeline().last() >= Some(tested)
            || store
                .replay(runtime, &listing, Target::Latest)?
                .point
                .revision
                >= tested
        {
            return Ok(());
        }
        let why = format!(
            "the test restore reached revision {tested}, but this member's backup store ends earlier; check that all \
             members use the same store, or create a task with allowDataLoss: true"
        );
        Err(why.into())
    }

    /// Replaces the data directory with a new cluster that has the same data at a bumped revision.
    pub(crate) fn bump(
        &self,
        runtime: &Handle,
        applied: &Applied,
        member: &restorer::Target,
        seen: Revision,
    ) -> Fallible<RestoreReport> {
        let spool = self.dir.same_volume();
        let file = OneFile::open(&applied.database)?.or_copied(spool)?;
        let location = Location::one_file(file, &applied.database);
        let source = RestoreSource {
            runtime,
            location: &location,
            listing: &runtime.block_on(location.listing())?,
            begin: BaseChoice::Newest,
            target: Target::Latest,
            loss: Loss::Refused,
            spool,
        };
        let mut fork = Fork {
            destination: self.store.as_ref().map(|it| &it.location),
            reason: Reason::Recovery,
            task: None,
            writer: self.store.as_ref().and_then(|it| it.writer.clone()),
            seen: seen.max(applied.revision),
            limits: fork::ForkLimits::default(),
        };
        let identity = identity(member)?;
        let meter = Meter::new(Channel::Log);
        let mut forked = fork::restore(&source, &identity, &fork, &self.dir, &meter);
        if let Err(error @ (ForkError::Store(_) | ForkError::Upload(_))) = &forked {
            // The snapshotter starts the timeline once the store is available.
            tracing::warn!(%error, "storing the new timeline failed; bumping the revision without it");
            fork.destination = None;
            forked = fork::restore(&source, &identity, &fork, &self.dir, &meter);
        }
        let forked = forked?;
        Ok(RestoreReport {
            reason: Reason::Recovery,
            point: forked.restored.replayed.point,
            backed_up_at: None,
            timeline: forked.timeline,
            bumped_to: forked.revision,
            at: clock::now(),
        })
    }
}

/// Returns `None` if the snapshot is corrupt, is refused as plaintext, or no longer has the revision.
pub(crate) fn stored_fingerprint(
    store: &Verifier,
    runtime: &Handle,
    object: &Object,
    at: Option<Revision>,
) -> Fallible<Option<Fingerprint>> {
    create_dir(&store.spool)?;
    match read::fingerprint_at(runtime, &store.location.store, object, at, &store.spool) {
        Err(ReadError::Damaged(_)) => Ok(None),
        Err(ReadError::Store(error)) if error.is_archived() => Ok(None),
        // The first encrypted full snapshot can have the same revision.
        Err(ReadError::Store(error)) if error.key_error() == Some(&KeyError::Plaintext) => Ok(None),
        read => Ok(read?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mounted_config;

    #[test]
    fn only_the_data_just_replaced_is_deleted_and_only_for_lack_of_space() {
        let volume = tempfile::tempdir().unwrap();
        let seed = Seed::new(DataDir::new(&volume.path().join("data")).unwrap(), None);
        let keys = serde_json::json!({
            "name": "a", "initial-cluster": "a=http://localhost:2380", "initial-advertise-peer-urls": "http://localhost:2380",
        });
        let source = mounted_config::Source::new(None, None, None).or("a", keys);
        let config = source.unwrap().member_config().unwrap();
        // The files are sparse.
        let [earlier, small, _large] = [1 << 43, 1, 1 << 43].map(|bytes| {
            create_dir(&seed.dir.file("member/snap")).unwrap();
            let database = File::create(seed.dir.database()).unwrap();
            database.set_len(bytes).unwrap();
            seed.dir.move_aside(clock::now()).unwrap().unwrap()
        });
        seed.free_space_for_undo(&config, std::slice::from_ref(&earlier))
            .unwrap();
        assert_eq!(seed.dir.moved_aside().unwrap(), [earlier, small]);
    }
}
