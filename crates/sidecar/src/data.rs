//! Runs the data directory operations on blocking threads, so that they do not stall the HTTP server.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::fs;
use std::path::PathBuf;

use druid_common::clock;
use druid_etcd::data_dir::inspect::{MembershipHistory, RaftStateError};
use druid_etcd::data_dir::volume::volume;
use druid_etcd::data_dir::{DataDir, DataDirError};
use druid_etcd_format::Revision;
use druid_etcd_format::data_dir::ClusterId;
use druid_etcd_format::data_dir::summary::DataSummary;
use druid_sidecar_core::backup_report::RestoreReport;
use druid_sidecar_core::continuity::LocalHistory;
use druid_sidecar_core::initialize::{Data, OnDemand, Probe, Volume};
use druid_sidecar_core::recovery::{MemberData, Memory};
use druid_sidecar_core::replaced_objects::LeaseIdentity;
use druid_sidecar_core::shared::VolumeRecord;
use druid_sidecar_core::{fence, set_back};
use druid_upgrade::etcd::member::MemberId;
use druid_upgrade::etcd::member_files::MemberFiles;

/// The report of a restore, relative to the data directory. It outlasts a restart while the API server is down.
const RESTORE_REPORT: &str = "member/restore_report";

/// The data directory, and the volume that it is on.
#[derive(Clone, Debug)]
pub(crate) struct OnDisk {
    dir: DataDir,
    namespace: Option<String>,
}

impl OnDisk {
    /// `namespace` is `POD_NAMESPACE`. Without it, the volume's owner is not checked.
    pub(crate) fn new(dir: DataDir, namespace: Option<String>) -> Self {
        Self { dir, namespace }
    }

    /// Returns the volume's owner, and claims a volume that has none.
    pub(crate) async fn volume(&self) -> Result<Volume, String> {
        let Self { dir, namespace } = self.clone();
        blocking(move || volume(&dir, namespace.as_deref())).await
    }

    /// Runs the cheap checks, and the expensive checks that `probes` requests.
    pub(crate) async fn inspect(&self, probes: &[Probe]) -> Result<Data, String> {
        let (dir, probes) = (self.dir.clone(), probes.to_vec());
        blocking(move || {
            // The swap of the previous attempt may have failed halfway.
            dir.finish_swap(clock::now())?;
            Ok::<_, DataDirError>(dir.inspect(&probes)?.data)
        })
        .await
    }

    /// Moves the directory aside if it exists, and returns its new path.
    pub(crate) async fn move_aside(&self) -> Result<Option<PathBuf>, String> {
        let dir = self.dir.clone();
        let now = clock::now();
        blocking(move || dir.move_aside(now)).await
    }

    /// Returns the revision that a rebuild would reach.
    pub(crate) async fn rebuilt(&self) -> Result<OnDemand<Revision>, String> {
        let dir = self.dir.clone();
        blocking(move || dir.rebuilt()).await
    }

    /// Creates a new WAL for the database, and returns the new path of the old directory.
    pub(crate) async fn rebuild(&self) -> Result<Option<PathBuf>, String> {
        let dir = self.dir.clone();
        let now = clock::now();
        blocking(move || dir.rebuild(now)).await
    }

    /// Returns whether the member was ever part of a cluster. Safe while etcd runs.
    pub(crate) async fn past(&self) -> Result<MembershipHistory, String> {
        let dir = self.dir.clone();
        blocking(move || dir.past()).await
    }

    /// Describes the end of the data, which reaches `reached` with its WAL.
    pub(crate) async fn local_history(
        &self,
        reached: Revision,
    ) -> Result<Option<LocalHistory>, String> {
        let dir = self.dir.clone();
        blocking(move || dir.local_history(reached)).await
    }

    /// Returns whether the data reaches a revision, or `None` without usable data. Safe while etcd runs.
    pub(crate) async fn reaches(&self, revision: Revision) -> Result<Option<bool>, String> {
        let dir = self.dir.clone();
        one_at_a_time(move || dir.reaches(revision)).await
    }

    /// Returns the member ID and the cluster ID in the WAL.
    pub(crate) async fn owner(&self) -> Result<Option<(MemberId, ClusterId)>, String> {
        let dir = self.dir.clone();
        blocking(move || dir.owner()).await
    }

    /// Returns whether etcd last exited because the WAL lacks entries that the member had acknowledged.
    pub(crate) async fn is_set_back(&self) -> Result<bool, String> {
        let path = self.dir.file(set_back::MARKER);
        blocking(move || path.try_exists()).await
    }

    /// Returns the report of the restore that created the data, until it is published.
    pub(crate) async fn unpublished_restore(&self) -> Option<RestoreReport> {
        let path = self.dir.file(RESTORE_REPORT);
        serde_json::from_slice(&blocking(|| fs::read(path)).await.ok()?).ok()
    }

    pub(crate) async fn set_unpublished_restore(
        &self,
        report: Option<RestoreReport>,
    ) -> Result<(), String> {
        let path = self.dir.file(RESTORE_REPORT);
        blocking(move || match report {
            Some(report) => fs::write(path, serde_json::json!(report).to_string()),
            None => fs::remove_file(path),
        })
        .await
    }

    /// Returns what etcd 3.6 would find in the directory. Safe while etcd runs.
    pub(crate) async fn member_files(&self) -> Result<MemberFiles, String> {
        let dir = self.dir.clone();
        one_at_a_time(move || dir.member_files()).await
    }

    /// Clears the marks of live members that its database lists as removed. Returns those members.
    pub(crate) async fn clear_removal_marks(&self) -> Result<BTreeSet<MemberId>, String> {
        let dir = self.dir.clone();
        blocking(move || dir.clear_removal_marks()).await
    }

    /// Returns the state of the data for a recovery report.
    pub(crate) async fn member_data(&self) -> Result<MemberData, String> {
        let dir = self.dir.clone();
        blocking(move || member_data(&dir)).await
    }

    /// Converts the data to a single-member cluster, and returns the removed members.
    pub(crate) async fn make_single_member(&self) -> Result<Vec<MemberId>, String> {
        let dir = self.dir.clone();
        blocking(move || dir.make_single_member()).await
    }

    /// Returns the last recovery order that was started or completed on the volume.
    pub(crate) async fn recovered(&self) -> Result<Option<Memory>, String> {
        let dir = self.dir.clone();
        blocking(move || dir.recovered()).await
    }

    pub(crate) async fn remember(&self, memory: Memory) -> Result<(), String> {
        let dir = self.dir.clone();
        blocking(move || dir.remember(&memory)).await
    }

    /// Returns whether the volume records a hold.
    pub(crate) async fn held(&self) -> Result<bool, String> {
        let dir = self.dir.clone();
        blocking(move || dir.held()).await
    }

    /// Returns the record of a cluster that has members of another Etcd.
    pub(crate) async fn shared(&self) -> Result<Option<VolumeRecord>, String> {
        let dir = self.dir.clone();
        blocking(move || dir.shared()).await
    }

    pub(crate) async fn remember_shared(&self, record: Option<VolumeRecord>) -> Result<(), String> {
        let dir = self.dir.clone();
        blocking(move || dir.remember_shared(record.as_ref())).await
    }

    /// Returns what the data records about its cluster, if the member last ran with another Lease than `lease`.
    pub(crate) async fn inherited_data(
        &self,
        lease: LeaseIdentity,
    ) -> Result<Option<DataSummary>, String> {
        let dir = self.dir.clone();
        blocking(move || match dir.lease_uid()? {
            Some(recorded) if lease.replaces(&recorded) => dir.summary().map(Some),
            Some(_) | None => Ok(None),
        })
        .await
    }

    pub(crate) async fn remember_lease_uid(&self, uid: Option<&str>) -> Result<(), String> {
        let dir = self.dir.clone();
        let uid = uid.map(str::to_owned);
        blocking(move || dir.remember_lease_uid(uid.as_deref())).await
    }

    /// Makes `start-etcd` stop the etcd that runs on the data.
    pub(crate) async fn fence(&self) -> Result<(), String> {
        let path = self.dir.file(fence::MARKER);
        blocking(move || fs::write(path, "")).await
    }

    /// Records or clears a hold.
    pub(crate) async fn hold(&self, held: bool) -> Result<(), String> {
        let dir = self.dir.clone();
        blocking(move || dir.remember_held(held)).await
    }
}

pub(super) async fn blocking<T: Send + 'static, E: Display + Send + 'static>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, String> {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => done.map_err(|error| error.to_string()),
        Err(error) => Err(error.to_string()),
    }
}

/// Serializes the work of unauthenticated routes that read the entire WAL.
async fn one_at_a_time<T: Send + 'static, E: Display + Send + 'static>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, String> {
    static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let turn = TURN.lock().await;
    blocking(move || {
        let _turn = turn;
        work()
    })
    .await
}

fn member_data(dir: &DataDir) -> Result<MemberData, DataDirError> {
    let (database, log) = match dir.inspect(&[Probe::Log, Probe::Deep])?.data {
        Data::Absent | Data::Incomplete => return Ok(MemberData::Nothing),
        Data::Broken(why) => return Ok(MemberData::Broken { why }),
        Data::Locked => {
            let path = dir.database();
            return Err(DataDirError::Locked { path });
        }
        Data::Readable {
            log,
            deep,
            database,
        } => match deep {
            OnDemand::Broken(why) => return Ok(MemberData::Broken { why }),
            OnDemand::Found(()) | OnDemand::NotYet => (database, log),
        },
    };
    let newest = match log {
        OnDemand::Found(newest) => newest,
        OnDemand::NotYet => database,
        OnDemand::Broken(why) => return Ok(MemberData::Broken { why }),
    };
    match dir.raft_state_of() {
        Ok(Some(raft_state)) => Ok(MemberData::data(
            &raft_state,
            newest.get(),
            dir.recovered()?,
        )),
        Ok(None) => Ok(MemberData::Nothing),
        Err(RaftStateError::Broken(why)) => Ok(MemberData::Broken { why }),
        Err(RaftStateError::DataDir(error)) => Err(error),
    }
}
