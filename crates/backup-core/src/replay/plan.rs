//! What a replay changes in the restored database, apart from applying the deltas.

use std::collections::BTreeMap;
use std::fmt;
use std::num::{NonZeroU32, NonZeroU64};

use druid_etcd_format::Revision;

use super::selection::Retained;
use crate::auth::AuthTables;
use crate::origin::Origin;
use crate::timeline::REVISION_BUMP;

/// Settings of the restored cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The rows of bucket `members`: ids in hexadecimal without leading zeros, and JSON.
    pub members: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The index in the new WAL up to which the database is applied.
    pub consistent_index: u64,
    /// If set, the caller replaces `consistent_index` with a [start index](crate::raft_index) once it has read the base.
    /// The value is the highest start index that is known from outside the source store, or 0.
    pub raise_index_above: Option<u64>,
    /// TTL in seconds for leases whose TTL the deltas do not record.
    pub unknown_ttl: NonZeroU32,
    pub bump: Option<Bump>,
    /// The caller applies this with a [`super::SelectingSink`].
    pub retained: Retained,
    /// Replaces the origin of the base.
    pub origin: Option<Origin>,
    /// Replaces the users and roles of the base.
    pub users: Option<AuthTables>,
}

/// Increases the revision. [`Plan::compacted`] also marks all earlier revisions as compacted, so that no client resumes
/// from a lost revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bump {
    By(NonZeroU64),
    To(Revision),
    /// To this revision, or further if the restored revision is close to it. The name of a single snapshot does not show its
    /// revision.
    AtLeastTo(Revision),
}

impl Bump {
    /// Returns the bumped revision, or `None` if it overflows or is not higher.
    pub fn applied_to(self, revision: Revision) -> Option<Revision> {
        match self {
            Self::By(by) => Revision::new(revision.get().checked_add_unsigned(by.get())?),
            Self::To(to) => (to > revision).then_some(to),
            Self::AtLeastTo(to) => {
                Some(to.max(Revision::new(revision.get().checked_add(REVISION_BUMP)?)?))
            }
        }
    }
}

impl fmt::Display for Bump {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::By(amount) => write!(f, "by {amount}"),
            Self::To(revision) | Self::AtLeastTo(revision) => write!(f, "to {revision}"),
        }
    }
}

impl Plan {
    /// Returns a plan without members, for a database that is stored as a snapshot. A later restore adds members.
    pub fn without_members() -> Self {
        Self {
            members: BTreeMap::new(),
            consistent_index: 1,
            raise_index_above: None,
            unknown_ttl: Self::UNKNOWN_TTL,
            bump: None,
            retained: Retained::Everything,
            origin: None,
            users: None,
        }
    }

    /// Omits the key history, and optionally bumps the revision.
    #[must_use]
    pub fn compacted(self, bump: Option<Bump>) -> Self {
        Self {
            bump,
            retained: Retained::LiveKeys,
            ..self
        }
    }

    /// The TTL in seconds (one hour) for leases whose TTL is unknown.
    pub const UNKNOWN_TTL: NonZeroU32 = NonZeroU32::MIN.saturating_add(3599);
}
