//! Timelines: the identity of a history. A revision number alone identifies nothing, because a cluster that was set
//! back reuses it for different data.
//!
//! # Invariant
//!
//! Once a difference between two histories is detected, the snapshots of one never extend or supersede those of the other.
//! A restore then does not mix the histories, and garbage collection does not delete the only copy of a write because another
//! history has reached a higher revision. Histories are compared at single revisions, so a difference can go undetected, for
//! example after etcd has compacted those revisions. The invariant holds for three reasons:
//!
//! 1. Every snapshot belongs to exactly one timeline, and every timeline starts with a full snapshot, so a snapshot chain
//!    never spans two timelines.
//! 2. A cluster writes to an existing timeline only with evidence that it continues that history. Any other cluster
//!    starts a new timeline: see [`super::writer::locate`].
//! 3. Stores have no locks, so two copies of one cluster can both pass that check, and share a timeline until an
//!    [audit](super::writer::audit) separates them. An audit precedes every garbage collection and every full snapshot of a
//!    cluster with quorum, which are the steps that supersede or delete data.
//!
//! Starting a timeline deletes nothing. The snapshots of an abandoned timeline stay in place, because immutable buckets
//! forbid moving them, until [retention](super::retention) expires them.
//!
//! # Terms
//!
//! | Term | Meaning |
//! |---|---|
//! | record | The JSON object in the store that describes a timeline: [`Record`] |
//! | writer | The Etcd resource that has started a timeline. `druid snapshot` records none |
//! | fork revision | The last revision that a timeline is proven to share with its parent |
//! | bump | A restore's jump to a revision above all that clients may have seen: [`REVISION_BUMP`] |
//! | origin | The description of a restore, which druid stores in the restored database: [`Origin`] |
//! | populated | A timeline that has snapshots. A record alone does not make a timeline the current one |
//! | active | A timeline to which a cluster may still write: see [`activity`] |
//! | current | The newest active timeline, which a restore normally uses: see [`selection`] |
//!
//! # Layout
//!
//! Snapshot names have no room for a timeline ID, so the key of the timeline's record assigns the snapshots:
//!
//! ```text
//! <prefix>/timelines/<id>.from-<revision>.json   owns the snapshots in v2/ from that revision on
//! <prefix>/timelines/<id>.json                   owns the snapshots in timelines/<id>/
//! ```
//!
//! A timeline uses `v2/` only if its revisions are above all earlier ones there, as after a revision bump. Revisions in `v2/`
//! therefore stay unique, and etcd-backup-restore, which ignores `timelines/`, restores the newest timeline of `v2/`.
//! Snapshots that no record claims belong to [`TimelineId::INITIAL`].
//!
//! A cluster does not update a record. A record is overwritten only by a [copy](super::copying), or when two snapshotters
//! adopt the initial timeline concurrently.

mod activity;
mod fingerprint;
mod selection;
mod set;
mod standing;

use std::collections::BTreeMap;
use std::fmt;

use druid_etcd_format::Revision;
use druid_etcd_format::snapshot_file::hex;
use druid_util::sha256::Sha256;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::names::{Layout, Name, Prefix};
use super::origin::Origin;
pub use super::timeline_id::{DIRECTORY, ParseTimelineError, TimelineId, TimelineSelector};
pub use fingerprint::TaskFingerprint;
pub use selection::SelectError;
pub use set::{REVISION_BUMP, Timelines};
pub use standing::{Conflict, TimelineStatus};

/// A timeline that has no snapshot after this long was left by a failed restore.
pub(crate) const FIRST_SNAPSHOT_TIMEOUT: SignedDuration = SignedDuration::from_hours(1);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timeline {
    pub id: TimelineId,
    pub placement: Placement,
    /// Whether the store lists a record. Only the initial timeline is created without one.
    pub is_recorded: bool,
    /// `None` if the record is missing, corrupt or not yet read.
    pub record: Option<Record>,
    /// `None` if the timeline has no snapshots.
    pub extent: Option<Extent>,
}

/// Where a timeline stores its snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    /// In `v2/`, from this revision up to the first revision of any newer timeline there.
    Shared { first: Revision },
    /// In `timelines/<id>/`.
    Separate,
}

/// A summary of a timeline's snapshots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Extent {
    /// The last revision of the oldest snapshot.
    pub oldest: Revision,
    /// The snapshot with the highest revision.
    pub newest: Name,
    /// When the oldest snapshot was taken.
    pub began: Timestamp,
    /// When the latest snapshot was taken.
    pub written: Timestamp,
}

/// The stored description of a timeline. The JSON field names are a stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    pub reason: Reason,
    /// The timeline that this one left or replaced.
    pub parent: Option<TimelineId>,
    /// The last revision that is proven to be shared with the parent.
    pub fork_revision: Option<Revision>,
    pub created: Timestamp,
    /// The etcd cluster ID, in hexadecimal.
    pub cluster: Option<String>,
    /// `<namespace>/<Etcd name>`, which unlike the cluster ID survives a restore.
    pub writer: Option<String>,
    /// The newest snapshot of every other timeline at creation. A later snapshot there reveals a second writer. The
    /// highest snapshot of `v2/` is included even if garbage collection has deleted it.
    #[serde(default)]
    pub others: BTreeMap<TimelineId, String>,
    /// The restore that created the cluster's database.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
    /// The restore task that started the timeline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<TaskFingerprint>,
}

impl Record {
    /// Returns the entries of [`Self::others`] that are valid names.
    pub(crate) fn ends_of_others(&self) -> impl Iterator<Item = (TimelineId, Name)> {
        self.others
            .iter()
            .filter_map(|(id, name)| Some((*id, Name::parse(name).ok()?)))
    }
}

/// Why a timeline was started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reason {
    /// The first cluster that wrote to the store.
    Initial,
    /// The sidecar restored the latest backup.
    Restore,
    /// A task restored a chosen revision.
    PointInTime,
    /// A quorum-loss recovery continued from the data of a member.
    Recovery,
    /// The cluster was bootstrapped from another store.
    Clone,
    /// The cluster left the parent's history, for example through a manual restore.
    Diverged,
    /// The cluster differs from the parent, and no shared revision was found.
    Unrelated,
    /// Another cluster wrote to the parent.
    SecondWriter,
    /// Neither the content nor the cluster ID shows that the cluster continues the parent.
    Unverified,
    /// The cluster's revision passed all others in `v2/`, so its snapshots returned there.
    Resumed,
    /// A reason that a later version of druid has introduced.
    #[serde(other)]
    Other,
}

impl Reason {
    /// Returns whether the timeline started with a revision bump.
    pub fn is_bumped(self) -> bool {
        matches!(
            self,
            Self::Restore | Self::PointInTime | Self::Recovery | Self::Clone
        )
    }

    /// Returns whether the parent probably has a writer of its own.
    pub(super) fn suggests_second_writer(self) -> bool {
        matches!(self, Self::Unrelated | Self::SecondWriter)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Initial => "initial",
            Self::Restore => "restore",
            Self::PointInTime => "point-in-time restore",
            Self::Recovery => "quorum-loss recovery",
            Self::Clone => "bootstrapped from another store",
            Self::Diverged => "diverged history",
            Self::Unrelated => "unrelated history",
            Self::SecondWriter => "second writer",
            Self::Unverified => "unverified history",
            Self::Resumed => "returned to v2/",
            Self::Other => "unknown reason",
        })
    }
}

/// Who starts a timeline, and when.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Author {
    /// See [`Record::cluster`].
    pub cluster: String,
    /// See [`Record::writer`].
    pub writer: Option<String>,
    /// See [`Record::origin`].
    pub origin: Option<Origin>,
    pub now: Timestamp,
    /// A random number that distinguishes timelines started at the same time.
    pub salt: u32,
}

impl Timeline {
    /// The timeline of a store without records.
    pub const INITIAL: Self = Self {
        id: TimelineId::INITIAL,
        placement: Placement::Shared {
            first: Revision::FIRST,
        },
        is_recorded: false,
        record: None,
        extent: None,
    };

    /// Returns `None` if the key does not name a record.
    pub fn from_record_key(prefix: &Prefix, key: &str) -> Option<Self> {
        let name = key.rsplit('/').next()?.strip_suffix(".json")?;
        let (id, placement) = match name.split_once(".from-") {
            Some((id, first)) => {
                let first = Revision::new(first.parse().ok()?)?;
                (id, Placement::Shared { first })
            }
            None => (name, Placement::Separate),
        };
        let timeline = Self {
            id: id.parse().ok()?,
            placement,
            is_recorded: true,
            ..Self::INITIAL
        };

        // The round trip rejects another directory, and another spelling of the revision.
        (timeline.record_key(prefix) == key).then_some(timeline)
    }

    pub fn record_key(&self, prefix: &Prefix) -> String {
        let stem = format!("{}{DIRECTORY}/{}", prefix.to_list(), self.id);
        match self.placement {
            Placement::Shared { first } => format!("{stem}.from-{first}.json"),
            Placement::Separate => format!("{stem}.json"),
        }
    }

    /// Returns the layout of new snapshots.
    pub fn layout(&self) -> Layout {
        match self.placement {
            Placement::Shared { .. } => Layout::V2,
            Placement::Separate => Layout::Timeline(self.id),
        }
    }

    /// Returns the highest revision in a snapshot name.
    pub fn last(&self) -> Option<Revision> {
        self.extent.as_ref().map(|it| it.newest.last())
    }

    pub fn reason(&self) -> Option<Reason> {
        self.record.as_ref().map(|it| it.reason)
    }

    pub fn parent(&self) -> Option<TimelineId> {
        self.record.as_ref()?.parent
    }

    pub fn fork_revision(&self) -> Option<Revision> {
        self.record.as_ref()?.fork_revision
    }

    pub fn writer(&self) -> Option<&str> {
        self.record.as_ref()?.writer.as_deref()
    }

    pub fn cluster(&self) -> Option<&str> {
        self.record.as_ref()?.cluster.as_deref()
    }

    pub fn created(&self) -> Option<Timestamp> {
        self.record.as_ref().map(|it| it.created)
    }

    pub fn origin(&self) -> Option<Origin> {
        self.record.as_ref()?.origin
    }

    /// Returns the origin if this is the first timeline after that restore. The origin stays in the database, so the
    /// cluster's later timelines record it too.
    pub(super) fn starting_restore(&self) -> Option<Origin> {
        let origin = self.origin()?;
        let forks_at_restored_revision =
            self.parent() == Some(origin.timeline) && self.fork_revision() == Some(origin.revision);

        forks_at_restored_revision.then_some(origin)
    }

    /// Returns whether the timeline has only the snapshot that its restore stored, which is dated like the record. No
    /// cluster is known to have run on it.
    pub fn is_unclaimed(&self) -> bool {
        let (Some(record), Some(extent)) = (&self.record, &self.extent) else {
            return false;
        };

        let ends_at_bump = self.last() == self.bumped_to();
        let is_dated_like_record =
            extent.newest.created().time().as_second() == record.created.as_second();
        record.reason.is_bumped() && ends_at_bump && is_dated_like_record
    }

    /// Returns whether a restore has stored the record, and may still be uploading the first snapshot.
    pub(crate) fn is_restore_in_progress(&self, now: Timestamp) -> bool {
        let Some(record) = &self.record else {
            return false;
        };

        // A record that a wrong clock has dated far ahead must not count until that date.
        let is_recent = now.duration_since(record.created).abs() < FIRST_SNAPSHOT_TIMEOUT;
        record.reason.is_bumped() && self.extent.is_none() && is_recent
    }

    /// Returns the key and a digest of the record. Encrypted full snapshots carry both, and thereby authenticate the record.
    /// The digest's input is a stored format.
    pub fn record_digest(&self) -> [String; 2] {
        let fields = self.record.as_ref().map(|record| {
            (
                record.reason,
                record.parent,
                record.fork_revision,
                record.created,
                &record.cluster,
                &record.writer,
                Vec::from_iter(&record.others),
                self.bumped_to(),
            )
        });

        let digest = Sha256::digest(serde_json::json!(fields).to_string());
        [self.record_key(&Prefix::default()), hex(&digest)]
    }

    /// Returns the revision that the bump at the start of this timeline produced. That revision has no events.
    pub fn bumped_to(&self) -> Option<Revision> {
        match self.placement {
            Placement::Shared { first } if self.reason()?.is_bumped() => Some(first),
            // `druid restore` starts no timeline itself, so only the origin has its bump.
            Placement::Shared { .. } | Placement::Separate => self.starting_restore()?.bumped_to,
        }
    }

    /// Returns whether the record names a writer other than `writer`. A timeline without a recorded writer never counts
    /// as that of another Etcd.
    pub fn has_other_writer(&self, writer: Option<&str>) -> bool {
        self.writer()
            .is_some_and(|recorded| Some(recorded) != writer)
    }

    /// Returns whether the record is corrupt, archived or lost, and may therefore have named any writer. Only the initial
    /// timeline is created without a record.
    pub(crate) fn has_unreadable_record(&self) -> bool {
        let had_record = self.is_recorded || self.id != TimelineId::INITIAL;
        had_record && self.record.is_none()
    }

    fn has_same_cluster_and_writer(&self, other: &Self) -> bool {
        self.cluster() == other.cluster() && self.writer() == other.writer()
    }
}
