//! Parses the stored condition, which is all that an assessment knows about earlier ones.

use druid_api::Condition;
use druid_api::conditions::Truth;
use druid_util::duration::later;
use jiff::{SignedDuration, Timestamp};

use crate::assessment::Timing;

pub(super) const NO_LEADER: &str = "NoLeader";
pub(crate) const QUORUM_NOT_FORMED: &str = "QuorumNotFormed";
pub(super) const QUORUM_LOST: &str = "QuorumLost";
pub(super) const PODS_NOT_READY: &str = "PodsNotReady";
pub(super) const PODS_STARTING: &str = "PodsStarting";
/// The reason of all conditions during hibernation.
pub(crate) const NOT_CHECKED: &str = "NotChecked";

/// What the condition `Ready` shows about the time since the cluster was created or resumed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum History {
    Unknown,
    /// The cluster has not served yet. Its Leases can predate a hibernation.
    Starting,
    /// The cluster has served, and had a quorum when it was last assessed.
    HadQuorum,
    Electing {
        since: Option<Timestamp>,
    },
    QuorumLost,
}

impl History {
    pub(super) fn from_condition(stored: Option<&Condition>) -> Self {
        let Some(stored) = stored else {
            return Self::Unknown;
        };

        match stored.reason.as_str() {
            NOT_CHECKED | QUORUM_NOT_FORMED | PODS_STARTING => Self::Starting,
            NO_LEADER => Self::Electing {
                since: stored.last_transition_time.at(),
            },
            QUORUM_LOST => Self::QuorumLost,
            PODS_NOT_READY => Self::HadQuorum,
            _ if stored.is_true() => Self::HadQuorum,
            _ => Self::Unknown,
        }
    }

    pub(super) fn has_served(self) -> bool {
        !matches!(self, Self::Unknown | Self::Starting)
    }
}

/// The problem that a stored condition reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reported {
    Nothing,
    Doubt { since: Option<Timestamp> },
    Outage,
}

impl Reported {
    pub(crate) fn from_condition(stored: Option<&Condition>) -> Self {
        let Some(stored) = stored else {
            return Self::Nothing;
        };

        // A hibernation keeps the last status, which says nothing about the resumed cluster.
        if stored.reason == NOT_CHECKED {
            return Self::Nothing;
        }

        match stored.truth() {
            Truth::True => Self::Nothing,
            Truth::Unknown => Self::Doubt {
                since: stored.last_transition_time.at(),
            },
            Truth::False => Self::Outage,
        }
    }

    /// Returns whether a current doubt has lasted for `grace`, or has already become an outage.
    pub(crate) fn is_overdue(self, grace: SignedDuration, timing: &mut Timing) -> bool {
        let since = match self {
            Self::Outage => return true,
            Self::Doubt { since: Some(since) } => since,
            Self::Doubt { since: None } | Self::Nothing => timing.now,
        };
        timing.passed(later(since, grace))
    }
}
