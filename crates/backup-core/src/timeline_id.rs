//! Timeline IDs, as they appear in keys and on the command line.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The directory under the prefix that contains the records and the separate timelines.
pub const DIRECTORY: &str = "timelines";

/// A sequence number and a random suffix, such as `2-9f3c01ab`. Not every store has conditional writes, so two
/// writers may choose the same number. A new ID is above all that its writer has listed, so IDs are ordered by age
/// without depending on a clock. Among timelines with the same number, those of restores come last, and the order is
/// otherwise arbitrary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct TimelineId {
    number: u32,
    salt: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("invalid timeline {0:?}: use an ID that `druid inspect` lists, such as 1 or 2-9f3c01ab")]
pub struct ParseTimelineError(String);

impl TimelineId {
    /// Timeline `1`.
    pub const INITIAL: Self = Self { number: 1, salt: 0 };

    /// Set in the suffix of a restore's timeline. Stored IDs may have a random bit here, so it only orders new IDs.
    const RESTORE_BIT: u32 = 1 << 31;

    /// Returns the ID for a timeline that a running cluster starts.
    #[must_use]
    pub(super) fn next(self, salt: u32) -> Self {
        Self {
            number: self.number.saturating_add(1),
            salt: salt & !Self::RESTORE_BIT,
        }
    }

    /// Returns an ID above every result of [`Self::next`].
    #[must_use]
    pub(super) fn next_for_restore(self, salt: u32) -> Self {
        Self {
            salt: salt | Self::RESTORE_BIT,
            ..self.next(salt)
        }
    }
}

impl Default for TimelineId {
    fn default() -> Self {
        Self::INITIAL
    }
}

impl fmt::Display for TimelineId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.salt {
            0 => write!(f, "{}", self.number),
            salt => write!(f, "{}-{salt:08x}", self.number),
        }
    }
}

impl FromStr for TimelineId {
    type Err = ParseTimelineError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (number, salt) = text.split_once('-').unwrap_or((text, "0"));
        let parts = number.parse().ok().zip(u32::from_str_radix(salt, 16).ok());
        parts
            .map(|(number, salt)| Self { number, salt })
            .filter(|id| id.number > 0 && id.to_string() == text)
            .ok_or_else(|| ParseTimelineError(text.to_owned()))
    }
}

impl TryFrom<String> for TimelineId {
    type Error = ParseTimelineError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<TimelineId> for String {
    fn from(id: TimelineId) -> Self {
        id.to_string()
    }
}

/// A timeline as a user specifies it: an ID, or only its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TimelineSelector(pub TimelineId);

impl TimelineSelector {
    pub(super) fn matches(self, id: TimelineId) -> bool {
        self.0 == id || (self.0.salt == 0 && self.0.number == id.number)
    }
}

impl FromStr for TimelineSelector {
    type Err = ParseTimelineError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.trim().to_ascii_lowercase().parse().map(Self)
    }
}

impl fmt::Display for TimelineSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Formats IDs for a message.
pub(super) fn list(ids: &[TimelineId]) -> String {
    let ids: Vec<String> = ids.iter().map(ToString::to_string).collect();
    ids.join(", ")
}
