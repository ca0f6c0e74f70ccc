//! Terminal colors.

use crate::lines::Line;
use crate::upgrade::ShownPhase;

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
        match phase.and_then(ShownPhase::read) {
            None => Self::Plain,
            Some(ShownPhase::Succeeded) => Self::Good,
            Some(
                ShownPhase::Preflight
                | ShownPhase::Snapshot
                | ShownPhase::Rolling
                | ShownPhase::Finalizing,
            ) => Self::Busy,
            Some(
                ShownPhase::PuttingBack
                | ShownPhase::Refused
                | ShownPhase::Waiting
                | ShownPhase::Paused,
            ) => Self::Held,
            Some(ShownPhase::RolledBack | ShownPhase::Blocked) => Self::Bad,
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
