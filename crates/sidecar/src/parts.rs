//! The sidecar's interfaces to the data directory, the backup store and the snapshotter.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::pin::Pin;
use std::time::Duration;

use druid_backup_core::history::History;
use druid_backup_core::point;
use druid_backup_core::snapshotter::Denial;
use druid_backup_core::timeline::{Reason, Standing, TaskFingerprint, TimelineId};
use druid_etcd::data_dir::inspect::MembershipHistory;
use druid_etcd_format::Revision;
use druid_etcd_format::data_dir::ClusterId;
use druid_sidecar_core::backup_report::RestoreReport;
use druid_sidecar_core::continuity::LocalHistory;
use druid_sidecar_core::initialize::{Data, OnDemand, Probe, Store, Volume};
use druid_sidecar_core::recovery::{MemberData, Memory};
use druid_sidecar_core::shared::VolumeRecord;
use druid_upgrade::etcd::member::{MemberId, MemberName};
use druid_upgrade::etcd::member_files::MemberFiles;
use jiff::SignedDuration;
use serde_json::Value;
use thiserror::Error;
use tokio::sync::watch;

use crate::leadership::Leadership;
use crate::leases::Progress;

pub(crate) type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The data directory, and the volume that it is on.
pub(crate) trait DataDir: fmt::Debug + Send + Sync {
    /// Returns the volume's owner, and claims a volume that has none.
    fn volume(&self) -> BoxFuture<'_, Result<Volume, String>>;
    /// Runs the cheap checks, and the expensive checks that `probes` requests.
    fn inspect<'a>(&'a self, probes: &'a [Probe]) -> BoxFuture<'a, Result<Data, String>>;
    /// Moves the directory aside if it exists, and returns its new path.
    fn move_aside(&self) -> BoxFuture<'_, Result<Option<PathBuf>, String>>;
    /// Returns the revision that a rebuild would reach.
    fn rebuilt(&self) -> BoxFuture<'_, Result<OnDemand<Revision>, String>>;
    /// Creates a new WAL for the database, and returns the new path of the old directory.
    fn rebuild(&self) -> BoxFuture<'_, Result<Option<PathBuf>, String>>;
    /// Returns whether the member was ever part of a cluster. Safe while etcd runs.
    fn past(&self) -> BoxFuture<'_, Result<MembershipHistory, String>>;
    /// Describes the end of the data, which reaches `reached` with its WAL.
    fn local_history(
        &self,
        reached: Revision,
    ) -> BoxFuture<'_, Result<Option<LocalHistory>, String>>;
    /// Returns whether the data reaches a revision, or `None` without usable data. Safe while etcd runs.
    fn reaches(&self, revision: Revision) -> BoxFuture<'_, Result<Option<bool>, String>>;
    /// Returns the member ID and the cluster ID in the WAL.
    fn owner(&self) -> BoxFuture<'_, Result<Option<(MemberId, ClusterId)>, String>>;
    /// Returns whether etcd last exited because the WAL lacks entries that the member had acknowledged.
    fn is_set_back(&self) -> BoxFuture<'_, Result<bool, String>>;
    /// Returns the report of the restore that created the data, until it is published.
    fn unpublished_restore(&self) -> BoxFuture<'_, Option<RestoreReport>>;
    fn set_unpublished_restore(
        &self,
        report: Option<RestoreReport>,
    ) -> BoxFuture<'_, Result<(), String>>;
    /// Returns what etcd 3.6 would find in the directory. Safe while etcd runs.
    fn member_files(&self) -> BoxFuture<'_, Result<MemberFiles, String>>;
    /// Clears the marks of live members that its database lists as removed. Returns those members.
    fn clear_removal_marks(&self) -> BoxFuture<'_, Result<BTreeSet<MemberId>, String>>;
    /// Returns the state of the data for a recovery report.
    fn member_data(&self) -> BoxFuture<'_, Result<MemberData, String>>;
    /// Converts the data to a single-member cluster, and returns the removed members.
    fn make_single_member(&self) -> BoxFuture<'_, Result<Vec<MemberId>, String>>;
    /// Returns the last recovery order that was started or completed on the volume.
    fn recovered(&self) -> BoxFuture<'_, Result<Option<Memory>, String>>;
    fn remember(&self, memory: Memory) -> BoxFuture<'_, Result<(), String>>;
    /// Returns whether the volume records a hold.
    fn held(&self) -> BoxFuture<'_, Result<bool, String>>;
    /// Returns the record of a cluster that has members of another Etcd.
    fn shared(&self) -> BoxFuture<'_, Result<Option<VolumeRecord>, String>>;
    fn remember_shared(&self, record: Option<VolumeRecord>) -> BoxFuture<'_, Result<(), String>>;
    /// Makes `start-etcd` stop the etcd that runs on the data.
    fn fence(&self) -> BoxFuture<'_, Result<(), String>>;
    /// Records or clears a hold.
    fn hold(&self, held: bool) -> BoxFuture<'_, Result<(), String>>;
}

/// The member for which a backup is restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) name: MemberName,
    pub(crate) peer_urls: Vec<String>,
}

/// What to restore from the member's own backup store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RestoreRequest {
    /// Default: the timeline of this Etcd.
    pub(crate) timeline: Option<TimelineId>,
    pub(crate) target: point::Target,
    pub(crate) reason: Reason,
    pub(crate) task: Option<TaskFingerprint>,
    /// The highest revision that a client is known to have seen.
    pub(crate) seen: Revision,
}

impl RestoreRequest {
    pub(crate) fn latest() -> Self {
        Self {
            timeline: None,
            target: point::Target::Latest,
            reason: Reason::Restore,
            task: None,
            seen: Revision::FIRST,
        }
    }
}

/// The backup store operations of an initialization.
pub(crate) trait Backups: fmt::Debug + Send + Sync {
    /// Lists the store and returns its latest revision.
    fn newest(&self) -> BoxFuture<'_, Store>;
    /// Checks whether a restore would continue the history of the data.
    fn continues(&self, local: LocalHistory) -> BoxFuture<'_, Result<History, String>>;
    /// Restores on a new timeline. The old data directory is moved aside only once the new one is backed up.
    fn restore(
        &self,
        target: Target,
        request: RestoreRequest,
    ) -> BoxFuture<'_, Result<RestoreReport, String>>;
}

/// Why a snapshot request failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum NoSnapshot {
    #[error("{0}")]
    Failed(String),
    /// The content of the store is unusable, and a retry will not help.
    #[error("{0}")]
    Damaged(String),
    #[error("another verification or test restore is in progress; retry in {RETRY_AFTER} s")]
    Busy,
    /// The leader is changing, so a retry will help.
    #[error(transparent)]
    Unavailable(Denial),
}

impl From<Denial> for NoSnapshot {
    fn from(denial: Denial) -> Self {
        match denial {
            Denial::NotLeader | Denial::LeaderUnknown | Denial::Stopping => {
                Self::Unavailable(denial)
            }
            Denial::Failed(_) | Denial::TimedOut { .. } => Self::Failed(denial.to_string()),
        }
    }
}

/// The value of the `Retry-After` header, in seconds.
pub(crate) const RETRY_AFTER: u16 = 10;

/// Whether the backups are up to date.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct BackupHealth {
    pub(crate) good: bool,
    /// Whether writes reach the store. They also do during a conflict with another history.
    pub(crate) is_backed_up: bool,
    /// A human-readable description.
    pub(crate) says: String,
    /// The age of the latest state that is backed up, in seconds.
    pub(crate) age: Option<f64>,
}

/// The snapshotter, which is active while this member is the leader.
pub(crate) trait Snapshots: fmt::Debug + Send + Sync {
    /// Takes a full snapshot, and returns the body for `/snapshot/full`.
    fn full(&self, is_final: bool) -> BoxFuture<'_, Result<Value, NoSnapshot>>;
    /// Takes a delta snapshot. Returns null if there are no new revisions.
    fn delta(&self) -> BoxFuture<'_, Result<Value, NoSnapshot>>;
    /// Returns the latest snapshot chain, as the body for `/snapshot/latest`.
    fn latest(&self) -> BoxFuture<'_, Result<Value, NoSnapshot>>;
    /// Reports excessive access permissions on the store.
    fn access(&self) -> BoxFuture<'_, Result<Value, NoSnapshot>>;
    /// Downloads and verifies a full snapshot.
    fn verify(&self, name: String) -> BoxFuture<'_, Result<Value, NoSnapshot>>;
    fn health(&self) -> BackupHealth;
    /// Returns the revision up to which snapshots were uploaded.
    fn uploaded(&self) -> BoxFuture<'_, Result<Revision, NoSnapshot>>;
    /// Records the result of a poll of the local member.
    fn sample(&self, revision: Revision, leadership: &Leadership);
    /// Returns the age of the oldest write that is not stored, unless the member is a follower, and its limit.
    fn rpo(&self) -> (Option<SignedDuration>, SignedDuration);
    /// Returns the timeline that this member writes as the leader.
    fn standing(&self) -> Option<Standing>;
    /// Returns why snapshots fail, if they do.
    fn failure(&self) -> Option<String>;
    /// Subscribes to the state for the snapshot Leases.
    fn progress(&self) -> watch::Receiver<Progress>;
    /// Uploads the pending revisions during shutdown.
    fn finish(&self, timeout: Duration) -> BoxFuture<'_, ()>;
}
