//! Timelines: the identity of a history. A revision number alone identifies nothing, because a cluster that was set
//! back reuses it for different data.
//!
//! A timeline starts with a full snapshot, so a snapshot chain never spans two timelines. Snapshot names have no room
//! for a timeline ID, so the key of the timeline's record assigns the snapshots:
//!
//! ```text
//! <prefix>/timelines/<id>.from-<revision>.json   owns the snapshots in v2/ from that revision on
//! <prefix>/timelines/<id>.json                   owns the snapshots in timelines/<id>/
//! ```
//!
//! A timeline uses `v2/` only if its revisions are above all others there, as after a revision bump. Revisions in `v2/`
//! therefore stay unique, and etcd-backup-restore, which ignores `timelines/`, restores the newest timeline of `v2/`.
//! Snapshots that no record claims belong to [`TimelineId::INITIAL`]. Records are written once and never changed.
//!
//! [`Timelines`] selects the timeline to restore, and [`super::writer`] the timeline to write.
//!
//! The snapshots of an abandoned timeline stay in place, because immutable buckets forbid moving them.

mod fingerprint;
mod set;
mod standing;

use std::collections::BTreeMap;
use std::fmt;

use druid_etcd_format::Revision;
use druid_etcd_format::snapshot_file::hex;
use druid_util::sha256::Sha256;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::names::{Layout, Name, Prefix};
use super::origin::Origin;
pub use super::timeline_id::{DIRECTORY, ParseTimelineError, TimelineId, TimelineSelector};
pub use fingerprint::TaskFingerprint;
pub use set::{REVISION_BUMP, SelectError, Timelines};
pub use standing::{Conflict, Standing};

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
    /// The newest snapshot of every other timeline at creation. A later snapshot there reveals a second writer.
    #[serde(default)]
    pub others: BTreeMap<TimelineId, String>,
    /// The restore that created the cluster's database.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
    /// The restore task that started the timeline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<TaskFingerprint>,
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
    pub fn of_record_key(prefix: &Prefix, key: &str) -> Option<Self> {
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

    /// Returns the origin if this is the first timeline after that restore.
    pub(super) fn starting_restore(&self) -> Option<Origin> {
        self.origin().filter(|it| {
            self.parent() == Some(it.timeline) && self.fork_revision() == Some(it.revision)
        })
    }

    /// Returns whether the timeline has only the snapshot that its restore stored, which is dated like the record. No
    /// cluster is known to have run on it.
    pub fn is_unclaimed(&self) -> bool {
        let named = self.extent.as_ref().map(|it| it.newest.created().time());
        self.reason().is_some_and(Reason::is_bumped)
            && self.last() == self.bumped_to()
            && named.map(Timestamp::as_second) == self.created().map(Timestamp::as_second)
    }

    /// Returns the key and a digest of the record. Encrypted full snapshots carry both, and thereby authenticate the record.
    /// The digest's input is a stored format.
    pub fn record_digest(&self) -> [String; 2] {
        let fields = self.record.as_ref().map(|it| {
            (
                it.reason,
                it.parent,
                it.fork_revision,
                it.created,
                &it.cluster,
                &it.writer,
                Vec::from_iter(&it.others),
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
            Placement::Shared { .. } | Placement::Separate => self.starting_restore()?.bumped_to,
        }
    }

    /// Returns whether the record names a writer other than `writer`.
    pub fn has_other_writer(&self, writer: Option<&str>) -> bool {
        self.writer().is_some_and(|it| Some(it) != writer)
    }
}
