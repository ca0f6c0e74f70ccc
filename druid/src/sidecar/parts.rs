//! What the server takes from the other parts: the data directory, the store, and whoever takes
//! snapshots.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;

use druid_core::backup::history::{Fingerprint, History};
use druid_core::etcd::Revision;
use druid_core::etcd::member::{MemberId, MemberName};
use druid_core::etcd::member_files::MemberFiles;
use druid_core::sidecar::initialize::{Data, OnDemand, Probe, Store, Volume};
use druid_core::sidecar::recovery::{MemberData, Memory};
use serde_json::Value;
use thiserror::Error;
use tokio::sync::watch;

use super::leases::Progress;
use crate::etcd::data_dir::inspect::MembershipHistory;

/// An answer that takes time.
pub(crate) type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The data directory, and the volume that it is on.
pub(crate) trait DataDir: fmt::Debug + Send + Sync {
    /// Whose volume it is. The first to ask owns it.
    fn volume(&self) -> BoxFuture<'_, Result<Volume, String>>;
    /// Looks at it, as far as that is cheap, and at what is asked for besides.
    fn inspect<'a>(&'a self, probes: &'a [Probe]) -> BoxFuture<'a, Result<Data, String>>;
    /// Moves it aside, if there is one. Returns where it is then.
    fn move_aside(&self) -> BoxFuture<'_, Result<Option<PathBuf>, String>>;
    /// How far its member gets if it is rebuilt.
    fn rebuilt(&self) -> BoxFuture<'_, Result<OnDemand<Revision>, String>>;
    /// Gives its database a new log. Returns where the old directory is then.
    fn rebuild(&self) -> BoxFuture<'_, Result<Option<PathBuf>, String>>;
    /// Whether it was ever part of a cluster. An etcd may run on it.
    fn past(&self) -> BoxFuture<'_, Result<MembershipHistory, String>>;
    /// What happened at the last revision of its database, if that still tells.
    fn last(&self) -> BoxFuture<'_, Result<Option<Fingerprint>, String>>;
    /// Whose it is, by its log.
    fn member(&self) -> BoxFuture<'_, Result<Option<MemberId>, String>>;
    /// What etcd 3.6 would find in it. An etcd may run on it.
    fn member_files(&self) -> BoxFuture<'_, Result<MemberFiles, String>>;
    /// Clears the marks of live members that its database lists as removed. Returns those members.
    fn clear_removal_marks(&self) -> BoxFuture<'_, Result<BTreeSet<MemberId>, String>>;
    /// What it holds, as far as a recovery has to know.
    fn holding(&self) -> BoxFuture<'_, Result<MemberData, String>>;
    /// Makes its member a cluster of its own. Returns whom that had besides.
    fn make_alone(&self) -> BoxFuture<'_, Result<Vec<MemberId>, String>>;
    /// What a recovery has begun or done to it last.
    fn recovered(&self) -> BoxFuture<'_, Result<Option<Memory>, String>>;
    fn remember(&self, memory: Memory) -> BoxFuture<'_, Result<(), String>>;
    /// Whether a recovery told its member to wait.
    fn held(&self) -> BoxFuture<'_, Result<bool, String>>;
    /// Remembers that, or forgets it.
    fn hold(&self, held: bool) -> BoxFuture<'_, Result<(), String>>;
}

/// Whose data is made from the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) name: MemberName,
    /// Where peers reach it.
    pub(crate) peer_urls: Vec<String>,
}

/// The store, as far as a member's start needs it.
pub(crate) trait Backups: fmt::Debug + Send + Sync {
    /// How far it reaches.
    fn newest(&self) -> BoxFuture<'_, Store>;
    /// Whether it has the history in which this happened.
    fn has(&self, happened: Fingerprint) -> BoxFuture<'_, Result<History, String>>;
    /// Makes the data directory from the newest chain. The old one is moved aside, and only once the
    /// new one is whole.
    fn restore(&self, target: Target) -> BoxFuture<'_, Result<(), String>>;
}

/// Why there is no snapshot, or nothing is known of one.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum NoSnapshot {
    #[error("{0}")]
    Failed(String),
    /// What is in the store cannot be used, and will not be by itself.
    #[error("{0}")]
    Damaged(String),
    #[error(
        "a backup is being unpacked, and there is room for one at a time: ask again in {RETRY_AFTER} s"
    )]
    Busy,
}

/// When to ask again, seconds.
pub(crate) const RETRY_AFTER: u16 = 10;

/// Whether the backup is as recent as it should be.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct BackupHealth {
    /// Whether nobody has to look.
    pub(crate) good: bool,
    /// In words.
    pub(crate) says: String,
    /// The age of the newest state that the store covers, seconds.
    pub(crate) age: Option<f64>,
}

/// Whoever takes snapshots while this member leads.
pub(crate) trait Snapshots: fmt::Debug + Send + Sync {
    /// Takes a full one. The answer is that of `/snapshot/full`.
    fn full(&self, is_final: bool) -> BoxFuture<'_, Result<Value, NoSnapshot>>;
    /// Takes a delta; null if nothing happened.
    fn delta(&self) -> BoxFuture<'_, Result<Value, NoSnapshot>>;
    /// The newest chain. The answer is that of `/snapshot/latest`.
    fn latest(&self) -> BoxFuture<'_, Result<Value, NoSnapshot>>;
    /// Who may do more with the store than is needed.
    fn access(&self) -> BoxFuture<'_, Result<Value, NoSnapshot>>;
    /// Reads a full snapshot again, all of it.
    fn verify(&self, name: String) -> BoxFuture<'_, Result<Value, NoSnapshot>>;
    /// Restores the newest chain without keeping the result: how far does that go?
    fn restorable(&self) -> BoxFuture<'_, Result<Value, NoSnapshot>>;
    /// How the backup stands.
    fn health(&self) -> BackupHealth;
    /// What the leases are to say.
    fn progress(&self) -> watch::Receiver<Progress>;
    /// Takes what is not in the store yet there, as this program ends.
    fn finish(&self) -> BoxFuture<'_, ()>;
}

/// What comes with a store.
#[derive(Clone, Debug, Default)]
pub(crate) struct BackupServices {
    /// For a member's start.
    pub(crate) backups: Option<Arc<dyn Backups>>,
    /// For the time after it.
    pub(crate) snapshots: Option<Arc<dyn Snapshots>>,
}
