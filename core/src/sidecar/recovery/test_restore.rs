//! The requests with which a restore task checks its target before it stops any member.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::backup::point::{Point, Target};
use crate::backup::timeline::TimelineSelector;
use crate::etcd::Revision;

/// Runs a test restore to a [`RestoreTarget`]. An older sidecar would ignore the parameters on `/backup/restorable`.
pub const POINT_ROUTE: &str = "/backup/restorable/point";
/// Returns the [`Capacity`].
pub const CAPACITY_ROUTE: &str = "/member/capacity";

/// Starts the refusal of a backup whose end is damaged. The last intact revision and a colon follow.
pub const PARTIAL: &str = "the backup is restorable only up to revision ";

/// etcd preallocates two WAL segments of 64 MB.
const NEW_WAL_BYTES: u64 = 128_000_000;

/// The state to restore. Without a revision and a time, it is the end of the timeline.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreTarget {
    pub timeline: Option<TimelineSelector>,
    pub revision: Option<Revision>,
    pub time: Option<Timestamp>,
}

/// The response of [`POINT_ROUTE`].
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Tested {
    pub point: Point,
    /// The size of the restored database.
    pub bytes: u64,
}

/// The limits of one member, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capacity {
    /// The free space on the volume.
    pub free: u64,
    pub database: u64,
    pub wal: u64,
    pub quota: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum TooSmall {
    #[error(
        "the restored database has {needed} bytes, but the quota is {quota} bytes; increase spec.etcd.quota"
    )]
    Quota { needed: u64, quota: u64 },
    #[error(
        "the restore needs {needed} bytes on the volume, but {free} bytes are free; expand the volume, or delete \
         unneeded directories named *.before-TIME-N next to the data directory"
    )]
    Volume { needed: u64, free: u64 },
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
                _ => return None,
            }
        }
        (target.revision.is_none() || target.time.is_none()).then_some(target)
    }
}

impl Capacity {
    /// Checks that the member could be the seed of a database with `restored` bytes. The seed first needs a copy of its
    /// data and a snapshot of it, and then the full snapshot and the restored database.
    pub fn require_space(&self, restored: u64) -> Result<(), TooSmall> {
        let Self {
            free,
            database,
            wal,
            quota,
        } = *self;
        if restored > quota {
            return Err(TooSmall::Quota {
                needed: restored,
                quota,
            });
        }
        let to_back_up = database.saturating_mul(2).saturating_add(wal);
        let needed = to_back_up.max(restored.saturating_mul(2).saturating_add(NEW_WAL_BYTES));
        if needed > free {
            return Err(TooSmall::Volume { needed, free });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_survives_the_query_and_invalid_queries_are_rejected() {
        for query in [
            "timeline=2-0000abcd",
            "timeline=1&revision=7",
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
        let fits = Capacity {
            free: NEW_WAL_BYTES + 200,
            database: 10,
            wal: 10,
            quota: 100,
        };
        assert_eq!(fits.require_space(100), Ok(()));
        assert!(matches!(
            fits.require_space(101),
            Err(TooSmall::Quota { .. })
        ));
        for small in [
            Capacity {
                free: fits.free - 1,
                ..fits
            },
            Capacity {
                database: fits.free / 2,
                ..fits
            },
        ] {
            assert!(matches!(
                small.require_space(100),
                Err(TooSmall::Volume { .. })
            ));
        }
    }
}
