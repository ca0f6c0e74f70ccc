//! Terminal colors.

use druid_operator_core::upgrade_summary::StatusPhase;
use druid_util::lines::Line;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Colours {
    On,
    Off,
}

/// The meaning of a text, which selects its color.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tone {
    Plain,
    Good,
    /// In progress.
    Busy,
    /// Waiting or paused.
    Held,
    /// Needs manual intervention.
    Bad,
}

impl Tone {
    /// Returns the tone of an upgrade phase. An unknown phase is plain.
    pub(crate) fn of(phase: Option<&str>) -> Self {
        match phase.and_then(StatusPhase::read) {
            None => Self::Plain,
            Some(StatusPhase::Succeeded) => Self::Good,
            Some(
                StatusPhase::Preflight
                | StatusPhase::Snapshot
                | StatusPhase::Rolling
                | StatusPhase::Finalizing,
            ) => Self::Busy,
            Some(
                StatusPhase::PuttingBack
                | StatusPhase::Refused
                | StatusPhase::Waiting
                | StatusPhase::Paused,
            ) => Self::Held,
            Some(StatusPhase::RolledBack | StatusPhase::Blocked) => Self::Bad,
        }
    }

    pub(crate) fn paint(self, line: Line, colours: Colours) -> Line {
        let code = match self {
            Self::Plain => None,
            Self::Good => Some(32),
            Self::Busy => Some(36),
            Self::Held => Some(33),
            Self::Bad => Some(31),
        };
        match (code, colours) {
            (Some(code), Colours::On) if !line.is_empty() => line.painted(code),
            (Some(_) | None, Colours::On | Colours::Off) => line,
        }
    }
}
