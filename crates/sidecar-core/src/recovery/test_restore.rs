//! The requests with which a restore task checks its target before it stops any member.

use druid_backup_core::listing;
use druid_backup_core::point::{Point, Target};
use druid_backup_core::restorable::{DataLoss, Refusal};
use druid_backup_core::timeline::{TaskFingerprint, TimelineSelector};
use druid_etcd_format::Revision;
use druid_util::quantity::format_bytes;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Starts the refusal of a backup whose end is damaged. The last intact revision and a colon follow. Released
/// operators match this text instead of [`BackupDefect::Partial`].
pub const PARTIAL: &str = "the backup is restorable only up to revision ";

/// etcd preallocates two WAL segments of 64 MB.
const NEW_WAL_BYTES: u64 = 128_000_000;
/// A restore frees the downloaded full snapshot in steps of this size while it writes the database.
const OVERLAP_BYTES: u64 = 32 << 20;

/// Why the content of a store fails a test restore. A sidecar sends the [code](Self::code) beside the text of a response
/// with the status 422.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupDefect {
    /// The store has no snapshots.
    Empty,
    /// The test restore reached `revision`, and the backup is damaged after it.
    Partial { revision: i64 },
    /// Any other refusal.
    Corrupt,
}

impl BackupDefect {
    /// Classifies a restore that reached no revision. An empty timeline beside one with a usable full snapshot has a
    /// refusal of its own, so it does not count as an empty store.
    pub fn from_refusal(refusal: &Refusal) -> Self {
        if matches!(refusal, Refusal::Nothing(listing::Refusal::Empty { .. })) {
            Self::Empty
        } else {
            Self::Corrupt
        }
    }

    /// Returns the wire format, which is a valid value of an HTTP header.
    pub fn code(self) -> String {
        match self {
            Self::Empty => "BackupEmpty".to_owned(),
            Self::Partial { revision } => format!("BackupPartial={revision}"),
            Self::Corrupt => "BackupCorrupt".to_owned(),
        }
    }

    /// An unknown code counts as corruption, which assumes nothing about the content of the store.
    pub fn from_code(code: &str) -> Self {
        if code == "BackupEmpty" {
            return Self::Empty;
        }
        match code.strip_prefix("BackupPartial=").map(str::parse) {
            Some(Ok(revision)) => Self::Partial { revision },
            Some(Err(_)) | None => Self::Corrupt,
        }
    }
}

/// The state to restore. Without a revision and a time, it is the end of the timeline.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreTarget {
    pub timeline: Option<TimelineSelector>,
    pub revision: Option<Revision>,
    pub time: Option<Timestamp>,
    /// Whether the users and roles return to those of the full snapshot, instead of the newest ones.
    #[serde(
        default,
        rename = "restoreUsers",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub restores_users: bool,
}

/// The response of [`druid_util::routes::SidecarRoute::RestorablePoint`].
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Tested {
    pub point: Point,
    #[serde(flatten)]
    pub size: RestoreSize,
    /// Why the point may not be the one that the user means, and whether the restore drops users.
    pub warning: Option<String>,
    /// The keys or users that the point lacks, which the task must accept.
    pub loss: Option<DataLoss>,
    /// The restore tasks that have started timelines in the store.
    #[serde(default)]
    pub tasks: Vec<TaskFingerprint>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RestoreSize {
    /// The size of the restored database.
    pub bytes: u64,
    /// The size of the uncompressed full snapshot, or 0 if the sidecar does not report it.
    #[serde(default)]
    pub base_bytes: u64,
}

/// The limits of one member, in bytes. An older sidecar omits the fields that have a default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Capacity {
    /// The free space on the volume.
    pub free: u64,
    pub database: u64,
    pub wal: u64,
    pub quota: u64,
    /// The size of the volume, without the blocks that are reserved for root.
    #[serde(default)]
    pub total: u64,
    /// The size of the data that was moved aside.
    #[serde(default)]
    pub old_data: u64,
    /// Whether the member applies its WAL without a copy of its data.
    #[serde(default)]
    pub replays_in_place: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum TooSmall {
    #[error(
        "the restored database has {needed} bytes, but the quota is {quota} bytes; increase spec.etcd.quota"
    )]
    Quota { needed: u64, quota: u64 },
    #[error(
        "the restore needs {} on the volume, but {} are free; expand the volume with spec.storageCapacity",
        format_bytes(*needed),
        format_bytes(*free)
    )]
    Volume {
        needed: u64,
        free: u64,
        old_data: u64,
    },
}

impl TooSmall {
    /// Returns the refusal for a pod, with all remedies.
    pub fn message_for_pod(self, namespace: &str, pod: &str) -> String {
        match self {
            Self::Quota { .. } => format!("{pod}: {self}"),
            Self::Volume { old_data, .. } => {
                format!("{pod}: {self}{}", old_data_remedy(namespace, pod, old_data))
            }
        }
    }
}

/// Continues a sentence that advises a larger volume. Empty without old data.
pub fn old_data_remedy(namespace: &str, pod: &str, bytes: u64) -> String {
    if bytes == 0 {
        return String::new();
    }
    format!(
        ", or list and delete {} of old data (*.before-TIME-N) with `kubectl exec {pod} -n {namespace} -c \
         backup-restore -- druid old-data`",
        format_bytes(bytes)
    )
}

impl RestoreTarget {
    pub fn target(&self) -> Target {
        match (self.revision, self.time) {
            (Some(revision), _) => Target::Revision(revision),
            (None, Some(time)) => Target::Time(time),
            (None, None) => Target::Latest,
        }
    }

    pub fn query(&self) -> String {
        let pairs = [
            self.timeline.map(|it| format!("timeline={it}")),
            self.revision.map(|it| format!("revision={it}")),
            self.time.map(|it| format!("time={it}")),
            self.restores_users.then(|| "restoreUsers=true".to_owned()),
        ];
        pairs.into_iter().flatten().collect::<Vec<_>>().join("&")
    }

    /// Parses the output of [`Self::query`]. An unknown parameter is an error, because ignoring it would test another
    /// target.
    pub fn parse(query: &str) -> Option<Self> {
        let mut target = Self::default();
        for pair in query.split('&') {
            match pair.split_once('=')? {
                ("timeline", text) => target.timeline = Some(text.parse().ok()?),
                ("revision", text) => target.revision = Some(Revision::new(text.parse().ok()?)?),
                ("time", text) => target.time = Some(text.parse().ok()?),
                ("restoreUsers", "true") => target.restores_users = true,
                _ => return None,
            }
        }
        (target.revision.is_none() || target.time.is_none()).then_some(target)
    }
}

impl Capacity {
    /// Returns the free space that the seed of a restore task needs, which also suffices for a recovery, a rejoining
    /// member and a restore test. The seed tests the backup of its present state, and then restores the target.
    pub fn needed(&self, size: RestoreSize) -> u64 {
        let restore = self.database.max(size.bytes).max(size.base_bytes);
        let copy = if self.replays_in_place {
            0
        } else {
            // An older sidecar also keeps the full snapshot beside the restored database.
            self.database.saturating_add(self.wal).max(size.bytes)
        };
        restore
            .saturating_add(copy)
            .saturating_add(OVERLAP_BYTES + NEW_WAL_BYTES)
    }

    /// Checks that the member could be the seed of a restore.
    pub fn require_space(&self, size: RestoreSize) -> Result<(), TooSmall> {
        let Self {
            free,
            quota,
            old_data,
            ..
        } = *self;
        if size.bytes > quota {
            return Err(TooSmall::Quota {
                needed: size.bytes,
                quota,
            });
        }
        let needed = self.needed(size);
        if needed > free {
            return Err(TooSmall::Volume {
                needed,
                free,
                old_data,
            });
        }
        Ok(())
    }

    /// Returns whether the member can keep the restored database in addition to all that it needs as the seed.
    pub fn fits_preparation(&self, size: RestoreSize) -> bool {
        self.needed(size).saturating_add(size.bytes) <= self.free
    }

    /// Returns whether a member that has just replaced a database of `previous` bytes could restore it again, once etcd
    /// has allocated its WAL.
    pub fn fits_undo(&self, previous: u64) -> bool {
        let size = RestoreSize {
            bytes: previous,
            base_bytes: previous,
        };
        self.needed(size) <= self.free.saturating_sub(NEW_WAL_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defect_codes_are_stable() {
        for (defect, code) in [
            (BackupDefect::Empty, "BackupEmpty"),
            (BackupDefect::Partial { revision: 7 }, "BackupPartial=7"),
            (BackupDefect::Corrupt, "BackupCorrupt"),
        ] {
            assert_eq!(defect.code(), code);
            assert_eq!(BackupDefect::from_code(code), defect);
        }
    }

    #[test]
    fn target_survives_the_query_and_invalid_queries_are_rejected() {
        for query in [
            "timeline=2-0000abcd",
            "timeline=1&revision=7&restoreUsers=true",
            "time=2026-01-02T03:04:05.5Z",
        ] {
            assert_eq!(RestoreTarget::parse(query).unwrap().query(), query);
        }
        for query in [
            "",
            "revision=0",
            "revison=7",
            "time=noon",
            "revision=7&time=2026-01-02T03:04:05Z",
        ] {
            assert_eq!(RestoreTarget::parse(query), None, "{query}");
        }
    }

    #[test]
    fn quota_and_volume_must_fit_the_restore_and_the_backup_of_the_present() {
        let size = |bytes, base_bytes| RestoreSize { bytes, base_bytes };
        let older = r#"{"free":0,"database":50,"wal":10,"quota":100}"#;
        let older: Capacity = serde_json::from_str(older).unwrap();
        for (replays_in_place, size, copies) in [
            (true, size(1, 0), 50),
            (true, size(100, 0), 100),
            (true, size(1, 300), 300),
            (older.replays_in_place, size(1, 0), 110),
            (older.replays_in_place, size(100, 0), 200),
        ] {
            let free = copies + OVERLAP_BYTES + NEW_WAL_BYTES;
            let with = |free| Capacity {
                free,
                replays_in_place,
                old_data: 1,
                ..older
            };
            assert_eq!(with(free).require_space(size), Ok(()));
            let refusal = with(free - 1).require_space(size).unwrap_err();
            assert!(
                refusal
                    .message_for_pod("ns", "a-0")
                    .contains("kubectl exec a-0 -n ns")
            );
        }
        assert!(matches!(
            older.require_space(size(101, 0)),
            Err(TooSmall::Quota { .. })
        ));
    }

    #[test]
    fn undo_needs_space_for_the_previous_database() {
        let restored = Capacity {
            free: 500 << 20,
            replays_in_place: true,
            ..Capacity::default()
        };
        assert!(restored.fits_undo(200 << 20) && !restored.fits_undo(300 << 20));
    }
}
