//! What its place in a rollout lets one Etcd do.

use crate::etcd::version::{Direction, Version};
use crate::upgrade::{Phase, Record};

/// Whether it is an Etcd's turn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Turn {
    /// It is.
    Now,
    /// It is among the next, or has to find out whether what stood against it is gone.
    Soon,
    /// It is not.
    #[default]
    Later,
}

/// How far the engine of upgrades may go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permit {
    /// All the way.
    Roll,
    /// Preflight and snapshot.
    Snapshot,
    /// A changed spec reaches the members, on the release that they run.
    KeepRelease,
    /// An attempt that has begun stays as it is.
    Nothing,
}

impl Turn {
    /// `has`: the release of the pods' template. `next`: where the next roll would lead. The way back waits for nobody,
    /// and a roll that has begun is finished: no cluster is left on two releases because a window has closed.
    pub fn permit(self, record: &Record, has: Version, next: Version) -> Permit {
        let attempted = record.phase != Phase::Done && record.direction() == Direction::Upgrade;
        let begun = attempted && record.touched && record.halt.is_none();
        let needs_engine = attempted && (record.halt.is_some() || record.current.is_some());
        if self == Self::Now || next <= has || begun {
            Permit::Roll
        } else if self == Self::Soon || needs_engine {
            Permit::Snapshot
        } else if attempted {
            Permit::Nothing
        } else {
            Permit::KeepRelease
        }
    }
}
