//! Limits an Etcd's upgrade according to its position in the rollout.

use druid_upgrade::etcd::version::{Direction, Version};
use druid_upgrade::{Phase, Record};

/// An Etcd's position in the rollout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Turn {
    Now,
    /// The Etcd is next in line, or must check whether its blocker still exists.
    Soon,
    #[default]
    Later,
}

/// What the upgrade engine may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permit {
    /// Run the entire attempt.
    Roll,
    /// Run only the preflight and the snapshot.
    Snapshot,
    /// Apply spec changes on the running version.
    KeepVersion,
    /// Leave the current attempt unchanged.
    Nothing,
}

impl Turn {
    /// Returns the permit for a step from `current`, the version in the pod template, to `next`. A rollback never
    /// waits. An upgrade that has restarted a member continues, so that a closing window leaves no cluster on two
    /// versions.
    pub fn permit(self, record: &Record, current: Version, next: Version) -> Permit {
        let is_upgrading = record.phase != Phase::Done && record.direction() == Direction::Upgrade;
        let is_rolling = is_upgrading && record.touched && record.halt.is_none();
        let needs_engine = is_upgrading && (record.halt.is_some() || record.current.is_some());
        if self == Self::Now || next <= current || is_rolling {
            Permit::Roll
        } else if self == Self::Soon || needs_engine {
            Permit::Snapshot
        } else if is_upgrading {
            Permit::Nothing
        } else {
            Permit::KeepVersion
        }
    }
}
