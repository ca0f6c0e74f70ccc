//! The snapshotter: a pure state machine that decides when to take snapshots and how to handle failures. It consumes
//! [`Event`]s and returns [`Action`]s, which a driver executes. `snapshotter/running.rs` has the invariant, and the
//! races.
//!
//! A watch on all keys appends events to a temporary file, the *spool*. *Sealing* the spool turns it into a delta,
//! which is queued for upload. A *flush* queries etcd's revision, waits until the watch reaches it, and then seals.
//!
//! # History
//!
//! - A new leader first *surveys*: it lists the store and locates the cluster's [timeline](super::writer::locate).
//!   The state machine sees only that timeline, which is empty if the cluster has diverged from the store.
//! - The timeline's chain is extended only if etcd reports the same events for its last revision. Otherwise a full
//!   snapshot starts a new chain.
//! - The same check runs whenever the watch is reopened. If etcd has lost a revision that it reported earlier, the
//!   survey is repeated.
//!
//! # Full snapshots
//!
//! - A full snapshot is taken on schedule. It is also taken at startup if there is no usable base, the newest is final
//!   or too old, a scheduled snapshot was missed, or the previous attempt failed.
//! - The watch continues during a full snapshot, and the spool is split at the revision in the snapshot's name.
//! - etcd's revision is queried before and after the snapshot stream starts. The first value names the snapshot, and
//!   the content lies between the two. The next delta starts after the first value and must reach the second, or
//!   etcd-backup-restore cannot restore the chain.
//!
//! # Delta snapshots
//!
//! - A flush runs every period, on request and before shutdown, so the delta contains every write acknowledged until
//!   then. Flushes also detect a revision regression, and a stalled watch, which a full snapshot then overtakes.
//! - The spool is sealed without a flush when it reaches the size limit or the watch fails.
//! - A delta is named after the time it was sealed, not uploaded. A delta that a full snapshot covers is dated before
//!   that snapshot, because a restore treats a newer object with a lower revision as another history.
//! - Deltas are uploaded one at a time, in order, and only if they connect to the store's chain. A delta whose upload
//!   fails is kept and retried.
//!
//! # Retries and requests
//!
//! - Every failed operation is retried with the same exponential backoff. A request bypasses the backoff once for the
//!   operations that it depends on, and a stored full snapshot does so for a delta.
//! - Every request is answered: with a snapshot, with "no changes", or with an error.

mod failing;
mod health;
mod machine;
mod running;
mod shared;
mod view;

#[cfg(test)]
mod tests;

use std::fmt;

use druid_etcd_format::Revision;
use druid_util::backoff::Backoff;
use jiff::{SignedDuration, Timestamp};
use thiserror::Error;

use super::history::History;
use super::listing::Object;
use super::timeline::Conflict;
pub use health::{Health, SnapshotterState};
pub use machine::Snapshotter;
pub use view::StoreView;

/// The schedule for full snapshots.
pub trait Schedule {
    /// Returns the first scheduled time after `time`, if any.
    fn next_after(&self, time: Timestamp) -> Option<Timestamp>;

    /// Returns the maximum age that the newest full snapshot may have at startup.
    fn window(&self) -> SignedDuration;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Config {
    /// `--delta-snapshot-period`. With `None`, deltas are only taken on request.
    pub delta_period: Option<SignedDuration>,
    /// `--delta-snapshot-memory-limit`: the uncompressed size at which the spool is sealed.
    pub delta_limit: u64,
    /// `--garbage-collection-period`. `None` disables garbage collection.
    pub collection_period: Option<SignedDuration>,
    /// The backoff for all retries.
    pub backoff: Backoff,
}

/// An input to the state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A timer expired.
    Tick,
    /// The local member is the leader.
    BecameLeader,
    /// Another member is the leader.
    BecameFollower,
    /// There is no leader, or etcd does not respond.
    LeaderUnknown,
    /// The result of [`Action::Survey`]. The store was listed before etcd was queried.
    Surveyed {
        store: Box<StoreView>,
        /// etcd's revision.
        etcd: Revision,
        /// Whether etcd and the store agree on the last revision of the store's chain.
        history: History,
    },
    SurveyFailed(String),
    /// An audit has confirmed the cluster's timeline.
    Audited {
        conflict: Option<Conflict>,
        /// Why the newest chain cannot be restored.
        unrestorable: Option<String>,
    },
    /// An audit could not list the store. An idle cluster sends the store no other request.
    AuditFailed(String),
    /// An audit has found that the cluster must not continue its timeline.
    TimelineLost,
    /// A full snapshot is required. The event is ignored while one is in progress.
    FullRequired(FullSnapshotReason),
    /// The result of [`Action::QueryRevision`].
    RevisionReceived(Revision),
    RevisionFailed(String),
    /// The spool has grown.
    Spooled(Spool),
    /// The result of [`Action::Seal`]. `None` if that spool was already sealed.
    Sealed(Option<Sealed>),
    /// The spool was sealed because of [`Action::SplitAfter`].
    Split(Sealed),
    /// The watch has ended. The spool is kept.
    WatchEnded(WatchEnd),
    /// The spool is lost, and the watch has ended.
    SpoolFailed(String),
    /// A full snapshot has been named. The watch stays on hold until [`Action::SplitAfter`].
    FullNamed {
        /// etcd's revision before the stream started.
        named: Revision,
    },
    /// The stream of the full snapshot has started.
    FullStreamStarted {
        /// etcd's revision after the stream started, which is an upper bound for the content.
        upper_bound: Revision,
    },
    /// The full snapshot is uploaded.
    FullDone(Object),
    /// The full snapshot was skipped because etcd is at the `skip_at_revision` revision of [`Action::TakeFull`].
    FullSkipped,
    /// The full snapshot failed and left nothing in the store.
    FullFailed(String),
    /// A delta is uploaded.
    DeltaDone {
        /// [`Sealed::id`].
        id: u64,
        object: Object,
    },
    /// The upload of a delta failed.
    DeltaFailed {
        /// [`Sealed::id`].
        id: u64,
        why: String,
    },
    /// A garbage collection run has ended, successfully or not.
    Collected,
    /// A client requests a snapshot.
    Requested {
        /// Identifies the request in [`Action::Answer`].
        id: u64,
        wanted: RequestedSnapshot,
        /// The deadline for the answer.
        deadline: Timestamp,
    },
    /// Shutdown is requested. Pending events are flushed first.
    Stop {
        /// The deadline for the shutdown.
        deadline: Timestamp,
    },
}

/// Watched events that are not yet sealed into a delta.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Spool {
    pub start: Revision,
    /// The last revision. All of its events are spooled.
    pub to: Revision,
    /// Uncompressed size.
    pub bytes: u64,
}

/// A delta that is ready for upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sealed {
    /// A unique ID that is never reused.
    pub id: u64,
    pub start: Revision,
    pub last: Revision,
}

/// Why a watch ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchEnd {
    /// etcd has compacted the next revision.
    Compacted,
    /// The watch did not deliver the next revision.
    Gap {
        /// The last revision in sequence.
        after: Revision,
        /// The revision that arrived instead.
        found: Revision,
    },
    /// This revision has an event that no delta can hold.
    Oversized(Revision),
    /// etcd now reports different events for the last observed revision.
    OtherHistory,
    /// The result of [`Action::EndWatch`].
    Stalled,
    Failed(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestedSnapshot {
    Full {
        /// Whether this is the last snapshot before the cluster is migrated.
        is_final: bool,
    },
    /// The changes since the last snapshot.
    Delta,
}

/// An instruction for the driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// List the store, then query etcd's revision.
    Survey,
    /// Query etcd's revision with a linearizable read.
    QueryRevision,
    /// Watch all keys and append the events to the existing spool.
    OpenWatch { from: Revision },
    /// Close the watch and drop the spool.
    CloseWatch,
    /// End a watch that makes no progress, and keep the spool.
    EndWatch,
    /// Stop reading the watch, to apply backpressure.
    PauseWatch,
    /// Resume reading after [`Action::PauseWatch`].
    ResumeWatch,
    /// Release the hold on the watch, and seal the spool as soon as it reaches this revision.
    SplitAfter(Revision),
    /// Release the hold on the watch without a split.
    ReleaseWatch,
    /// Seal the spool that was most recently reported.
    Seal,
    /// Drop a sealed delta.
    Discard { id: u64 },
    /// Upload a delta.
    Upload {
        id: u64,
        /// The timestamp in the delta's name.
        created: Timestamp,
    },
    /// Put the watch on hold, query the revision, and take a full snapshot.
    TakeFull {
        why: FullSnapshotReason,
        /// Whether the name gets the `.final` suffix.
        is_final: bool,
        /// Skip the snapshot if etcd is still at this revision.
        skip_at_revision: Option<Revision>,
    },
    /// Cancel the full snapshot without leaving anything in the store.
    CancelFull,
    /// Publish the backup progress in a snapshot Lease.
    RenewLease(Lease),
    /// Run garbage collection.
    CollectGarbage,
    /// Respond to a request.
    Answer { id: u64, answer: Answer },
    /// Cancel all operations in progress, and drop the spool and all queued deltas.
    CancelAll,
    /// Shutdown is complete.
    Finish,
}

/// The new content of a snapshot Lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lease {
    /// After a full snapshot.
    Full {
        /// `holderIdentity`.
        last: Revision,
        /// `renewTime`.
        created: Timestamp,
    },
    /// After a delta, and every period.
    Delta {
        /// `holderIdentity`; "0" if there is none.
        last: Option<Revision>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    Taken(Box<Object>),
    /// There were no changes since the last snapshot.
    Nothing,
    Refused(Denial),
}

/// Why a snapshot request failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Denial {
    /// Only the leader's sidecar takes snapshots.
    #[error("this member is not the leader; send the request to the leader's sidecar")]
    NotLeader,
    #[error("etcd has no leader or does not respond; retry later")]
    LeaderUnknown,
    /// The caller reports that the snapshot has failed, so the message is only the cause.
    #[error("{0}")]
    Failed(String),
    #[error(
        "timed out waiting for the snapshot, which continues in the background; check the latest snapshots \
         later{last_failure}"
    )]
    TimedOut {
        /// A current failure with a leading separator, or an empty string.
        last_failure: String,
    },
    #[error("the snapshotter is stopping; retry after it has restarted")]
    Stopping,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FullSnapshotReason {
    /// The store has no full snapshot.
    NoBase,
    /// The newest full snapshot is final.
    FinalBase,
    /// The newest full snapshot is older than [`Schedule::window`].
    BaseTooOld,
    /// A scheduled time has passed since the newest full snapshot.
    ScheduleMissed,
    /// The newest chain has a gap or an unreadable object.
    Broken(String),
    Failed,
    /// Revisions that the next delta requires are no longer available.
    RevisionsMissed(String),
    /// The store's chain belongs to another history.
    Diverged,
    /// The store's chain cannot be compared with etcd's history.
    HistoryUnverified,
    /// Users or roles have changed, and deltas do not contain them.
    AuthChanged,
    /// The newest chain is not encrypted to the configured recipients.
    KeysChanged,
    /// Another cluster has started a newer timeline.
    Superseded,
    /// Two leaders stored the same revisions.
    Overlap,
    Scheduled,
    /// A client requested the snapshot.
    Requested,
}

impl fmt::Display for FullSnapshotReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoBase => "the timeline has no full snapshot",
            Self::FinalBase => "the newest full snapshot is final",
            Self::BaseTooOld => "the newest full snapshot is older than the schedule allows",
            Self::ScheduleMissed => "a scheduled full snapshot was missed",
            Self::Broken(why) => return write!(f, "the newest chain is broken: {why}"),
            Self::Failed => "the previous full snapshot failed",
            Self::RevisionsMissed(why) => {
                return write!(f, "revisions are missing from the delta snapshots: {why}");
            }
            Self::Diverged => "the histories of etcd and the store have diverged",
            Self::HistoryUnverified => {
                "cannot verify that etcd and the store have the same history"
            }
            Self::AuthChanged => "users or roles have changed",
            Self::KeysChanged => "the encryption keys have changed",
            Self::Superseded => "another cluster has started a newer timeline",
            Self::Overlap => "delta snapshots overlap, which etcd-backup-restore cannot restore",
            Self::Scheduled => "scheduled",
            Self::Requested => "requested",
        })
    }
}
