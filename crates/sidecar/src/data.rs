//! Asynchronous access to the member's data directory, and to the records on its volume.
//!
//! **Invariant:** nothing in this module deletes etcd's keys. [`DataVolume::move_aside`] and [`DataVolume::swap_in`]
//! keep the old directory under another name. [`DataVolume::clear_removal_marks`] and
//! [`DataVolume::make_single_member`] change the membership in place. The latter also commits the entire WAL, so etcd then
//! applies entries that no quorum may have accepted, including deletions.
//!
//! This module makes no decision. [`druid_etcd::data_dir`] describes the files, and how a swap survives a crash.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::{fmt, fs, io};

use druid_common::clock;
use druid_etcd::data_dir::inspect::{MembershipHistory, RaftStateError};
use druid_etcd::data_dir::volume::volume;
use druid_etcd::data_dir::{
    DataDir, DataDirError, RebuildError, SingleMemberError, StagedDataDir, StartingEtcd,
};
use druid_etcd_format::Revision;
use druid_etcd_format::data_dir::ClusterId;
use druid_etcd_format::data_dir::summary::DataSummary;
use druid_sidecar_core::backup_report::RestoreReport;
use druid_sidecar_core::continuity::LocalHistory;
use druid_sidecar_core::corruption::{CorruptData, CorruptionReport};
use druid_sidecar_core::initialize::{LocalData, OnDemand, Probe, VolumeOwner};
use druid_sidecar_core::recovery::{MemberData, OrderRecord};
use druid_sidecar_core::replaced_objects::LeaseIdentity;
use druid_sidecar_core::shared::VolumeRecord;
use druid_sidecar_core::{fence, set_back};
use druid_upgrade::etcd::member::MemberId;
use druid_upgrade::etcd::member_files::MemberFiles;
use druid_upgrade::etcd::version::Minor;
use jiff::Timestamp;
use thiserror::Error;
use tokio::sync::{Mutex, watch};
use tokio::task::JoinError;

use super::blocking::blocking;

/// The report of a restore, relative to the data directory. It outlasts a restart while the API server is down.
const RESTORE_REPORT: &str = "member/restore_report";

/// Why an operation on the volume failed.
#[derive(Debug, Error)]
pub(crate) enum DataError {
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Rebuild(#[from] RebuildError),
    #[error(transparent)]
    SingleMember(#[from] SingleMemberError),
    #[error("{0}")]
    MemberFiles(druid_etcd::data_dir::ReadFailure),
    #[error(transparent)]
    Panicked(#[from] JoinError),
}

/// The data directory, and the volume that it is on.
#[derive(Clone, Debug)]
pub(crate) struct DataVolume {
    dir: DataDir,
    namespace: Option<String>,
    /// The etcd that last requested a start.
    starting: watch::Sender<StartingEtcd>,
}

impl DataVolume {
    /// `namespace` is `POD_NAMESPACE`. Without it, the volume's owner is not checked.
    pub(crate) fn new(dir: DataDir, namespace: Option<String>) -> Self {
        Self {
            dir,
            namespace,
            starting: watch::Sender::default(),
        }
    }

    /// Makes every later check judge the data for this version of etcd.
    pub(crate) fn set_etcd_version(&self, version: Option<Minor>) {
        self.starting
            .send_modify(|starting| starting.version = version);
    }

    /// Records whether etcd has failed to start on the data that the validation had accepted.
    pub(crate) fn set_start_failed(&self, has_failed: bool) {
        self.starting
            .send_modify(|starting| starting.has_failed = has_failed);
    }

    /// Makes later pods remember that etcd has failed to start on the data.
    pub(crate) async fn record_failed_start(&self) -> Result<(), DataError> {
        self.run(DataDir::record_failed_start).await
    }

    async fn run<T: Send + 'static, E: Into<DataError>>(
        &self,
        work: impl FnOnce(&DataDir) -> Result<T, E> + Send + 'static,
    ) -> Result<T, DataError> {
        let dir = self.dir.clone().for_start_of(*self.starting.borrow());
        blocking(move || work(&dir).map_err(Into::into)).await
    }

    /// Serializes the work of unauthenticated routes that read the entire WAL.
    async fn run_serialized<T: Send + 'static, E: Into<DataError>>(
        &self,
        work: impl FnOnce(&DataDir) -> Result<T, E> + Send + 'static,
    ) -> Result<T, DataError> {
        static WAL_READER: Mutex<()> = Mutex::const_new(());

        let guard = WAL_READER.lock().await;
        self.run(move |dir| {
            // The thread owns the guard, because the work continues after the client has disconnected.
            let _guard = guard;
            work(dir)
        })
        .await
    }
}

/// Inspection of etcd's data.
impl DataVolume {
    /// Runs the cheap checks, and the expensive checks that `probes` requests.
    pub(crate) async fn inspect(&self, probes: &[Probe]) -> Result<LocalData, DataError> {
        let probes = probes.to_vec();
        self.run(move |dir| {
            // The swap of the previous attempt may have failed halfway.
            dir.finish_swap(clock::now())?;
            dir.inspect(&probes).map(|inspection| inspection.data)
        })
        .await
    }

    /// Like [`Self::inspect`], with the expected revision instead of its upper bound.
    pub(crate) async fn inspect_for_start(&self, probes: &[Probe]) -> Result<LocalData, DataError> {
        let probes = probes.to_vec();
        self.run(move |dir| {
            dir.inspect_for_start(&probes)
                .map(|inspection| inspection.data)
        })
        .await
    }

    /// Returns the revision that a rebuild would reach.
    pub(crate) async fn revision_after_rebuild(&self) -> Result<OnDemand<Revision>, DataError> {
        self.run(DataDir::rebuilt).await
    }

    /// Returns whether the member was ever part of a cluster. Safe while etcd runs.
    pub(crate) async fn membership_history(&self) -> Result<MembershipHistory, DataError> {
        self.run(DataDir::membership_history).await
    }

    /// Describes the end of the data, which reaches `reached` with its WAL.
    pub(crate) async fn local_history(
        &self,
        reached: Revision,
    ) -> Result<Option<LocalHistory>, DataError> {
        self.run(move |dir| dir.local_history(reached)).await
    }

    /// Returns whether the data reaches a revision, or `None` without usable data. Safe while etcd runs.
    pub(crate) async fn reaches(&self, revision: Revision) -> Result<Option<bool>, DataError> {
        self.run_serialized(move |dir| dir.reaches(revision)).await
    }

    /// Returns the member ID and the cluster ID in the WAL.
    pub(crate) async fn owner(&self) -> Result<Option<(MemberId, ClusterId)>, DataError> {
        self.run(DataDir::owner).await
    }

    /// Returns the cluster ID in the WAL. Safe while etcd runs.
    pub(crate) async fn cluster_id(&self) -> Result<Option<ClusterId>, DataError> {
        self.run(cluster_id).await
    }

    /// Returns whether etcd last exited because the WAL lacks entries that the member had acknowledged.
    pub(crate) async fn is_set_back(&self) -> Result<bool, DataError> {
        self.run(|dir| dir.file(set_back::MARKER).try_exists())
            .await
    }

    /// Returns what etcd 3.6 would find in the directory. Safe while etcd runs.
    pub(crate) async fn member_files(&self) -> Result<MemberFiles, DataError> {
        self.run_serialized(|dir| dir.member_files().map_err(DataError::MemberFiles))
            .await
    }

    /// Returns the state of the data for a recovery report.
    pub(crate) async fn member_data(&self) -> Result<MemberData, DataError> {
        self.run(member_data).await
    }

    /// Returns what the data records about its cluster, if the member last ran with another Lease than `lease`.
    pub(crate) async fn inherited_data(
        &self,
        lease: LeaseIdentity,
    ) -> Result<Option<DataSummary>, DataError> {
        self.run(move |dir| match dir.lease_uid()? {
            Some(recorded) if lease.replaces(&recorded) => dir.summary().map(Some),
            Some(_) | None => Ok(None),
        })
        .await
    }
}

/// Changes to etcd's data. etcd must be stopped.
impl DataVolume {
    /// Moves the directory aside if it exists, and returns its new path.
    pub(crate) async fn move_aside(&self) -> Result<Option<PathBuf>, DataError> {
        let now = clock::now();
        self.run(move |dir| {
            warn_if_unsaved(dir.preserve_corruption_report());
            dir.move_aside(now)
        })
        .await
    }

    /// Builds a replacement that has the same database and a new WAL.
    pub(crate) async fn stage_rebuild(&self) -> Result<StagedDataDir, DataError> {
        self.run(DataDir::stage_rebuild).await
    }

    /// Replaces the data directory, and returns the new path of the old one, if there was one. The reports become part
    /// of the new directory, so they exist exactly if the swap has happened.
    pub(crate) async fn swap_in(
        &self,
        staged: StagedDataDir,
        restore: Option<&RestoreReport>,
        corruption: Option<CorruptionReport>,
    ) -> Result<Option<PathBuf>, DataError> {
        let restore = restore.map(|report| serde_json::json!(report).to_string());
        let now = clock::now();

        self.run(move |dir| {
            warn_if_unsaved(dir.preserve_corruption_report());
            if let Some(json) = restore {
                warn_if_unsaved(staged.add_file(RESTORE_REPORT, json.as_bytes()));
            }
            if let Some(report) = corruption {
                warn_if_unsaved(staged.add_corruption_report(&report));
            }
            staged.swap_in(now)
        })
        .await
    }

    /// Clears the marks of live members that the database lists as removed. Returns those members.
    pub(crate) async fn clear_removal_marks(&self) -> Result<BTreeSet<MemberId>, DataError> {
        self.run(DataDir::clear_removal_marks).await
    }

    /// Converts the data to a single-member cluster, and returns the removed members. This is irreversible.
    pub(crate) async fn make_single_member(&self) -> Result<Vec<MemberId>, DataError> {
        self.run(DataDir::make_single_member).await
    }
}

/// The sidecar's own records. They outlast a restart, and are readable while the API server is down.
impl DataVolume {
    /// Returns the volume's owner, and claims a volume that has none.
    pub(crate) async fn claim(&self) -> Result<VolumeOwner, DataError> {
        let namespace = self.namespace.clone();
        self.run(move |dir| volume(dir, namespace.as_deref())).await
    }

    /// Returns the last recovery order that was started or completed on the volume.
    pub(crate) async fn order_record(&self) -> Result<Option<OrderRecord>, DataError> {
        self.run(DataDir::order_record).await
    }

    pub(crate) async fn record_order(&self, record: OrderRecord) -> Result<(), DataError> {
        self.run(move |dir| dir.record_order(&record)).await
    }

    pub(crate) async fn is_held(&self) -> Result<bool, DataError> {
        self.run(DataDir::held).await
    }

    /// Keeps etcd from starting while the member Lease is unreadable.
    pub(crate) async fn record_hold(&self) -> Result<(), DataError> {
        self.run(|dir| dir.set_held(true)).await
    }

    pub(crate) async fn clear_hold(&self) -> Result<(), DataError> {
        self.run(|dir| dir.set_held(false)).await
    }

    /// Returns the record of a cluster that has members of another Etcd.
    pub(crate) async fn shared_cluster(&self) -> Result<Option<VolumeRecord>, DataError> {
        self.run(DataDir::shared).await
    }

    pub(crate) async fn record_shared_cluster(
        &self,
        record: Option<VolumeRecord>,
    ) -> Result<(), DataError> {
        self.run(move |dir| dir.record_shared_cluster(record.as_ref()))
            .await
    }

    /// Records the member Lease with which etcd runs, for [`Self::inherited_data`].
    pub(crate) async fn record_lease_uid(&self, uid: Option<&str>) -> Result<(), DataError> {
        let uid = uid.map(str::to_owned);
        self.run(move |dir| dir.record_lease_uid(uid.as_deref()))
            .await
    }

    /// Returns the report of the restore that created the data, until it is published.
    pub(crate) async fn unpublished_restore(&self) -> Option<RestoreReport> {
        let json = self.run(|dir| fs::read(dir.file(RESTORE_REPORT))).await;
        serde_json::from_slice(&json.ok()?).ok()
    }

    pub(crate) async fn record_unpublished_restore(
        &self,
        report: RestoreReport,
    ) -> Result<(), DataError> {
        let json = serde_json::json!(report).to_string();
        self.run(|dir| fs::write(dir.file(RESTORE_REPORT), json))
            .await
    }

    pub(crate) async fn clear_unpublished_restore(&self) -> Result<(), DataError> {
        self.run(|dir| fs::remove_file(dir.file(RESTORE_REPORT)))
            .await
    }

    /// Returns the last report of replaced corrupt data, if it is readable.
    pub(crate) async fn corruption_report(&self) -> Option<CorruptionReport> {
        self.run(DataDir::corruption_report).await.ok()?
    }

    pub(crate) async fn record_corruption(
        &self,
        report: CorruptionReport,
    ) -> Result<(), DataError> {
        self.run(move |dir| dir.record_corruption(&report)).await
    }

    /// Returns the corrupt data that an incomplete join has begun to replace, if the record is readable.
    pub(crate) async fn unrepaired_corruption(&self) -> Option<CorruptData> {
        self.run(DataDir::unrepaired_corruption).await.ok()?
    }

    pub(crate) async fn record_unrepaired_corruption(
        &self,
        corrupt: Option<CorruptData>,
    ) -> Result<(), DataError> {
        self.run(move |dir| dir.record_unrepaired_corruption(corrupt.as_ref()))
            .await
    }

    /// Deletes a restore that was prepared before `limit`. A failure only costs space, so it is logged.
    pub(crate) async fn discard_prepared_restore(&self, limit: Timestamp) {
        if let Err(error) = self.run(move |dir| dir.discard_prepared(limit)).await {
            tracing::warn!(%error, "deleting a prepared restore failed");
        }
    }

    /// Makes `start-etcd` stop the etcd that runs on the data.
    pub(crate) async fn fence(&self) -> Result<(), DataError> {
        self.run(|dir| fs::write(dir.file(fence::MARKER), "")).await
    }
}

/// A report that cannot be saved, as on a full volume, must not keep the member down. The log has its content too.
pub(crate) fn warn_if_unsaved(saved: Result<(), impl fmt::Display>) {
    if let Err(error) = saved {
        tracing::warn!(%error, "saving a report on the volume failed");
    }
}

/// Returns the cluster ID in the WAL. Blocks.
pub(crate) fn cluster_id(dir: &DataDir) -> Result<Option<ClusterId>, DataDirError> {
    Ok(dir.owner()?.map(|(_, cluster)| cluster))
}

/// Validates every page and the entire WAL, because a recovery may replace all other volumes with this data.
fn member_data(dir: &DataDir) -> Result<MemberData, DataDirError> {
    let revision = match dir.inspect(&[Probe::Log, Probe::Deep])?.data {
        LocalData::Absent | LocalData::Incomplete => return Ok(MemberData::Nothing),
        LocalData::Locked => {
            return Err(DataDirError::Locked {
                path: dir.database(),
            });
        }
        LocalData::Broken(why)
        | LocalData::Readable {
            deep: OnDemand::Broken(why),
            ..
        } => return Ok(MemberData::Broken { why }),
        LocalData::Readable { database, log, .. } => match log {
            OnDemand::Found(with_wal) => with_wal,
            OnDemand::NotYet => database,
            OnDemand::Broken(why) => return Ok(MemberData::Broken { why }),
        },
    };

    match dir.raft_state_of() {
        Ok(Some(raft_state)) => Ok(MemberData::data(
            &raft_state,
            revision.get(),
            dir.order_record()?,
        )),
        Ok(None) => Ok(MemberData::Nothing),
        Err(RaftStateError::Broken(why)) => Ok(MemberData::Broken { why }),
        Err(RaftStateError::DataDir(error)) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use druid_etcd_format::data_dir::InitialCluster;
    use druid_sidecar_core::corruption::Repair;

    use super::*;

    fn stage(data: &DataVolume) -> StagedDataDir {
        let url = "http://127.0.0.1:1";
        let cluster = InitialCluster::parse(&format!("m0={url}"), "token").unwrap();
        let identity = cluster.member(&"m0".into(), url).unwrap();

        let building = data.dir.begin().unwrap();
        building.database().write_all(b"data").unwrap();
        building.finish(&identity).unwrap()
    }

    fn report(cause: &str) -> CorruptionReport {
        CorruptData::because(cause).report(Repair::WalRebuild, clock::now())
    }

    /// Returns a volume whose data has replaced corrupt data, and the report of that.
    async fn repaired_volume(parent: &tempfile::TempDir) -> (DataVolume, CorruptionReport) {
        let dir = DataDir::new(&parent.path().join("new.etcd")).unwrap();
        let data = DataVolume::new(dir, None);
        let first = report("first");

        let swap = data.swap_in(stage(&data), None, Some(first.clone()));
        swap.await.unwrap();
        (data, first)
    }

    #[tokio::test]
    async fn failed_swap_reports_no_replacement() {
        let parent = tempfile::tempdir().unwrap();
        let (data, first) = repaired_volume(&parent).await;

        let database = fs::File::open(data.dir.database()).unwrap();
        database.lock().unwrap();
        let swap = data.swap_in(stage(&data), None, Some(report("second")));

        assert!(swap.await.is_err());
        assert_eq!(data.corruption_report().await, Some(first));
    }

    #[tokio::test]
    async fn corruption_report_outlasts_its_directory_until_a_newer_one_exists() {
        let parent = tempfile::tempdir().unwrap();
        let (data, first) = repaired_volume(&parent).await;

        data.swap_in(stage(&data), None, None).await.unwrap();
        assert_eq!(data.corruption_report().await, Some(first));

        let second = Some(report("second"));
        let swap = data.swap_in(stage(&data), None, second.clone());
        swap.await.unwrap();
        assert_eq!(data.corruption_report().await, second);

        data.move_aside().await.unwrap();
        assert_eq!(data.corruption_report().await, second);
    }

    #[tokio::test]
    async fn report_that_cannot_be_saved_does_not_fail_the_swap() {
        let parent = tempfile::tempdir().unwrap();
        let (data, _) = repaired_volume(&parent).await;
        fs::create_dir(parent.path().join("corruption_report.part")).unwrap();

        let old_data = data.swap_in(stage(&data), None, None).await.unwrap();
        assert!(old_data.is_some());
    }

    #[tokio::test]
    async fn a_panic_and_a_full_disk_are_different_errors() {
        let directory = tempfile::tempdir().unwrap();
        let data = DataVolume::new(DataDir::new(directory.path()).unwrap(), None);
        let full = || DataDirError::Full { path: "db".into() };

        let error = data.run::<(), _>(move |_| Err(full())).await.unwrap_err();
        assert!(matches!(
            error,
            DataError::DataDir(DataDirError::Full { .. })
        ));
        assert_eq!(error.to_string(), full().to_string());

        let result = data.run::<(), DataError>(|_| panic!("a bug")).await;
        assert!(matches!(result, Err(DataError::Panicked(_))));
    }
}
