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
use druid_sidecar_core::backup_report::RestoreReport;
use druid_sidecar_core::continuity::LocalHistory;
use druid_sidecar_core::initialize::{Data, OnDemand, Probe, Volume};
use druid_sidecar_core::recovery::{MemberData, Memory};
use druid_sidecar_core::shared::VolumeRecord;
use druid_sidecar_core::{fence, set_back};
use druid_upgrade::etcd::member::MemberId;
use druid_upgrade::etcd::member_files::MemberFiles;

use super::parts::{self, BoxFuture};

/// The report of a restore, relative to the data directory. It outlasts a restart while the API server is down.
const RESTORE_REPORT: &str = "member/restore_report";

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

impl parts::DataDir for OnDisk {
    fn volume(&self) -> BoxFuture<'_, Result<Volume, String>> {
        let Self { dir, namespace } = self.clone();
        Box::pin(blocking(move || volume(&dir, namespace.as_deref())))
    }

    fn inspect<'a>(&'a self, probes: &'a [Probe]) -> BoxFuture<'a, Result<Data, String>> {
        let (dir, probes) = (self.dir.clone(), probes.to_vec());
        Box::pin(blocking(move || {
            // The swap of the previous attempt may have failed halfway.
            dir.finish_swap(clock::now())?;
            Ok::<_, DataDirError>(dir.inspect(&probes)?.data)
        }))
    }

    fn move_aside(&self) -> BoxFuture<'_, Result<Option<PathBuf>, String>> {
        let dir = self.dir.clone();
        let now = clock::now();
        Box::pin(blocking(move || dir.move_aside(now)))
    }

    fn rebuilt(&self) -> BoxFuture<'_, Result<OnDemand<Revision>, String>> {
        let dir = self.dir.clone();
        Box::pin(blocking(move || dir.rebuilt()))
    }

    fn rebuild(&self) -> BoxFuture<'_, Result<Option<PathBuf>, String>> {
        let dir = self.dir.clone();
        let now = clock::now();
        Box::pin(blocking(move || dir.rebuild(now)))
    }

    fn past(&self) -> BoxFuture<'_, Result<MembershipHistory, String>> {
        let dir = self.dir.clone();
        Box::pin(blocking(move || dir.past()))
    }

    fn local_history(
        &self,
        reached: Revision,
    ) -> BoxFuture<'_, Result<Option<LocalHistory>, String>> {
        let dir = self.dir.clone();
        Box::pin(blocking(move || dir.local_history(reached)))
    }

    fn reaches(&self, revision: Revision) -> BoxFuture<'_, Result<Option<bool>, String>> {
        let dir = self.dir.clone();
        Box::pin(one_at_a_time(move || dir.reaches(revision)))
    }

    fn owner(&self) -> BoxFuture<'_, Result<Option<(MemberId, ClusterId)>, String>> {
        let dir = self.dir.clone();
        Box::pin(blocking(move || dir.owner()))
    }

    fn is_set_back(&self) -> BoxFuture<'_, Result<bool, String>> {
        let path = self.dir.file(set_back::MARKER);
        Box::pin(blocking(move || path.try_exists()))
    }

    fn unpublished_restore(&self) -> BoxFuture<'_, Option<RestoreReport>> {
        let path = self.dir.file(RESTORE_REPORT);
        Box::pin(async { serde_json::from_slice(&blocking(|| fs::read(path)).await.ok()?).ok() })
    }

    fn set_unpublished_restore(
        &self,
        report: Option<RestoreReport>,
    ) -> BoxFuture<'_, Result<(), String>> {
        let path = self.dir.file(RESTORE_REPORT);
        Box::pin(blocking(move || match report {
            Some(report) => fs::write(path, serde_json::json!(report).to_string()),
            None => fs::remove_file(path),
        }))
    }

    fn member_files(&self) -> BoxFuture<'_, Result<MemberFiles, String>> {
        let dir = self.dir.clone();
        Box::pin(one_at_a_time(move || dir.member_files()))
    }

    fn clear_removal_marks(&self) -> BoxFuture<'_, Result<BTreeSet<MemberId>, String>> {
        let dir = self.dir.clone();
        Box::pin(blocking(move || dir.clear_removal_marks()))
    }

    fn member_data(&self) -> BoxFuture<'_, Result<MemberData, String>> {
        let dir = self.dir.clone();
        Box::pin(blocking(move || member_data(&dir)))
    }

    fn make_single_member(&self) -> BoxFuture<'_, Result<Vec<MemberId>, String>> {
        let dir = self.dir.clone();
        Box::pin(blocking(move || dir.make_single_member()))
    }

    fn recovered(&self) -> BoxFuture<'_, Result<Option<Memory>, String>> {
        let dir = self.dir.clone();
        Box::pin(blocking(move || dir.recovered()))
    }

    fn remember(&self, memory: Memory) -> BoxFuture<'_, Result<(), String>> {
        let dir = self.dir.clone();
        Box::pin(blocking(move || dir.remember(&memory)))
    }

    fn held(&self) -> BoxFuture<'_, Result<bool, String>> {
        let dir = self.dir.clone();
        Box::pin(blocking(move || dir.held()))
    }

    fn shared(&self) -> BoxFuture<'_, Result<Option<VolumeRecord>, String>> {
        let dir = self.dir.clone();
        Box::pin(blocking(move || dir.shared()))
    }

    fn remember_shared(&self, record: Option<VolumeRecord>) -> BoxFuture<'_, Result<(), String>> {
        let dir = self.dir.clone();
        Box::pin(blocking(move || dir.remember_shared(record.as_ref())))
    }

    fn fence(&self) -> BoxFuture<'_, Result<(), String>> {
        let path = self.dir.file(fence::MARKER);
        Box::pin(blocking(move || fs::write(path, "")))
    }

    fn hold(&self, held: bool) -> BoxFuture<'_, Result<(), String>> {
        let dir = self.dir.clone();
        Box::pin(blocking(move || dir.remember_held(held)))
    }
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
