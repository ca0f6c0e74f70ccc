//! The values of `status.upgrade.phase`.

use druid_upgrade::Phase;
use strum::IntoStaticStr;

/// The record's [`Phase`], or the refusal, wait or pause that interrupts it. See [`Self::meaning`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, IntoStaticStr)]
pub enum StatusPhase {
    Preflight,
    Snapshot,
    Rolling,
    Finalizing,
    Succeeded,
    PuttingBack,
    RolledBack,
    Blocked,
    Refused,
    Waiting,
    Paused,
}

impl StatusPhase {
    pub const ALL: [Self; 11] = [
        Self::Preflight,
        Self::Snapshot,
        Self::Rolling,
        Self::Finalizing,
        Self::Succeeded,
        Self::PuttingBack,
        Self::RolledBack,
        Self::Blocked,
        Self::Refused,
        Self::Waiting,
        Self::Paused,
    ];

    /// Returns the name in `status.upgrade.phase` and in metrics.
    pub fn word(self) -> &'static str {
        self.into()
    }

    /// Returns the user-facing description.
    pub fn meaning(self) -> &'static str {
        match self {
            Self::Preflight => "the preflight checks are running",
            Self::Snapshot => "a full snapshot is being taken and verified",
            Self::Rolling => "members are being restarted, one at a time",
            Self::Finalizing => "all members are updated; waiting for the cluster version",
            Self::Succeeded => "all members run the target version",
            Self::PuttingBack => "a failed member is being reverted to its previous version",
            Self::RolledBack => "a failed member was reverted; requires manual intervention",
            Self::Blocked => "the upgrade is halted; requires manual intervention",
            Self::Refused => {
                "the version has no image, or the preflight or the image check found a blocker"
            }
            Self::Waiting => "the upgrade is waiting and continues automatically",
            Self::Paused => "the upgrade is paused, held or waiting for its turn",
        }
    }

    /// Parses the name of a phase.
    pub fn read(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|phase| phase.word() == word)
    }

    /// Whether the phase is a halt, which the user can acknowledge.
    pub fn is_halted(self) -> bool {
        match self {
            Self::RolledBack | Self::Blocked => true,
            Self::Preflight
            | Self::Snapshot
            | Self::Rolling
            | Self::Finalizing
            | Self::Succeeded
            | Self::PuttingBack
            | Self::Refused
            | Self::Waiting
            | Self::Paused => false,
        }
    }
}

impl From<Phase> for StatusPhase {
    fn from(phase: Phase) -> Self {
        match phase {
            Phase::Preflight => Self::Preflight,
            Phase::Snapshot => Self::Snapshot,
            Phase::Rolling => Self::Rolling,
            Phase::AwaitingClusterVersion => Self::Finalizing,
            Phase::Done => Self::Succeeded,
            Phase::PuttingBack => Self::PuttingBack,
            Phase::RolledBack => Self::RolledBack,
            Phase::Blocked => Self::Blocked,
        }
    }
}
