//! The refusals of a restore.

use druid_etcd_format::Revision;
use thiserror::Error;

use crate::listing;
use crate::names::Key;
use crate::point::{DoubtfulTime, Unreachable};
use crate::timeline::{SelectError, TimelineId};

/// Why a restore is refused.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Refusal {
    /// The listing has no usable chain.
    #[error(transparent)]
    Nothing(listing::Refusal),
    #[error(transparent)]
    Timeline(#[from] SelectError),
    #[error(transparent)]
    Unreachable(Box<Unreachable>),
    #[error(transparent)]
    DoubtfulTime(Box<DoubtfulTime>),
    /// The selected timeline has no intact full snapshot. Another timeline has different data, so it is no fallback.
    #[error(
        "timeline {timeline} cannot be restored: {cause}; timeline {other} has a full snapshot of another state: \
         compare them with `druid inspect`, and select it with --timeline {other}"
    )]
    NoBaseOnTimeline {
        timeline: TimelineId,
        cause: Box<Self>,
        other: TimelineId,
    },
    /// No full snapshot is intact.
    #[error("none of the {count} full snapshots can be used; the newest is {object}: {why}")]
    NoBase {
        count: usize,
        object: Box<Key>,
        why: String,
    },
    #[error("full snapshot {name} does not exist: list the snapshots with `druid inspect`")]
    NoSuchBase { name: String },
    /// A snapshot was taken after the highest full snapshot, but has a lower revision and different events.
    #[error(
        "{younger} was taken after {newest} but has a lower revision: the store contains two histories; select a full \
         snapshot with `druid restore --base NAME`"
    )]
    TwoHistories { newest: Box<Key>, younger: Box<Key> },
    /// Like [`Self::TwoHistories`], but the events were compacted or have not been read.
    #[error(
        "{younger} was taken after {newest} but has a lower revision: the store may contain two histories; if `druid \
         verify` cannot rule that out, select a full snapshot with `druid restore --base NAME`"
    )]
    Unproven { newest: Box<Key>, younger: Box<Key> },
    /// Overlapping snapshots have different events.
    #[error(
        "{one} and {other} differ at revision {revision}: the store contains two histories, and only revision \
         {reached} is undisputed; move the snapshots of the unwanted history out of the store, or use `druid restore \
         --accept-loss` to accept the data loss"
    )]
    Disputed {
        one: Box<Key>,
        other: Box<Key>,
        revision: Revision,
        reached: Revision,
    },
    /// An object is corrupt, and no other object covers its revisions.
    #[error(
        "{object}: {why}; the backups reach revision {goal}, but only revision {reached} can be restored: use \
         `druid restore --accept-loss` to accept the data loss"
    )]
    Damaged {
        object: Box<Key>,
        why: String,
        reached: Revision,
        goal: Revision,
    },
    /// An object is missing.
    #[error(
        "revisions {missing_from} to {missing_to} are missing before {next}; only revision {} can be restored: use \
         `druid restore --accept-loss` to accept the data loss",
        missing_from.get() - 1
    )]
    Hole {
        missing_from: Revision,
        missing_to: Revision,
        next: Box<Key>,
    },
}

impl Refusal {
    /// Describes a loss that the user has accepted, so without the advice to accept it.
    pub fn accepted_loss(&self) -> String {
        self.describe_loss("was restored")
    }

    /// Describes a loss for a caller that has its own way to accept it.
    pub fn pending_loss(&self) -> String {
        self.describe_loss("can be restored")
    }

    fn describe_loss(&self, outcome: &str) -> String {
        match self {
            Self::Disputed {
                one,
                other,
                revision,
                reached,
            } => format!(
                "{one} and {other} differ at revision {revision}, so only revision {reached} {outcome}"
            ),
            Self::Damaged {
                object,
                why,
                reached,
                goal,
            } => format!(
                "{object}: {why}; the backups reach revision {goal}, but only revision {reached} {outcome}"
            ),
            Self::Hole {
                missing_from,
                missing_to,
                next,
            } => format!(
                "revisions {missing_from} to {missing_to} are missing before {next}; only revision {} {outcome}",
                missing_from.get() - 1
            ),
            Self::Nothing(_)
            | Self::Timeline(_)
            | Self::Unreachable(_)
            | Self::DoubtfulTime(_)
            | Self::NoBaseOnTimeline { .. }
            | Self::NoBase { .. }
            | Self::NoSuchBase { .. }
            | Self::TwoHistories { .. }
            | Self::Unproven { .. } => self.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::{Name, Prefix};

    #[test]
    fn accepted_loss_does_not_recommend_the_flag() {
        let name = Name::parse("Incr-00000008-00000009-1700000000.gz").unwrap();
        let hole = Refusal::Hole {
            missing_from: Revision::new(5).unwrap(),
            missing_to: Revision::new(7).unwrap(),
            next: Box::new(Key::new(&Prefix::parse("p").unwrap(), name)),
        };

        assert!(hole.to_string().contains("--accept-loss"));
        assert!(
            hole.accepted_loss()
                .ends_with("only revision 4 was restored")
        );
    }
}
