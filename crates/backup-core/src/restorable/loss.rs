//! What a restored cluster would lack, and whether the user has accepted that.
//!
//! A flag accepts whatever one command loses. An annotation may stay in a manifest, so it accepts only the loss that its
//! [`LossId`] names. Every restore starts a new timeline at higher revisions, so a later loss has another ID.

use std::fmt;
use std::str::FromStr;

use druid_etcd_format::Revision;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::codec::Codec;
use crate::names::{Kind, Name, UnixSeconds};

/// Which data loss the user accepts. The names of the variants are a stored format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Loss {
    #[default]
    Refused,
    /// Only this loss.
    Only(LossId),
    /// Restore as much as possible.
    Accepted,
}

impl Loss {
    /// Parses the annotation `accept-loss`. Any value other than an ID accepts nothing, and the refusal then names the ID.
    pub fn from_annotation(value: Option<&str>) -> Self {
        let id = value.and_then(|text| text.parse().ok());
        id.map_or(Self::Refused, Self::Only)
    }

    pub fn accepts(self, loss: &DataLoss) -> bool {
        match self {
            Self::Refused => false,
            Self::Only(id) => id == loss.id,
            Self::Accepted => true,
        }
    }
}

/// Identifies a loss by what is damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub enum LossId {
    /// The backups end at this revision, and a restore does not reach it.
    Revision(Revision),
    /// This full snapshot is corrupt. Its suffix does not count, because a copy can change the encryption.
    Snapshot {
        revision: Revision,
        created: UnixSeconds,
    },
}

impl LossId {
    pub fn of_snapshot(name: &Name) -> Self {
        Self::Snapshot {
            revision: name.last(),
            created: name.created(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("expected the full snapshot or the revision that the refusal names")]
pub struct InvalidLossId;

impl FromStr for LossId {
    type Err = InvalidLossId;

    fn from_str(text: &str) -> Result<Self, InvalidLossId> {
        let text = text.trim();
        if let Ok(number) = text.parse() {
            return Revision::new(number)
                .map(Self::Revision)
                .ok_or(InvalidLossId);
        }

        let file_name = text.rsplit('/').next().unwrap_or(text);
        match Name::parse(file_name) {
            Ok(name) if name.kind() == Kind::Full => Ok(Self::of_snapshot(&name)),
            Ok(_) | Err(_) => Err(InvalidLossId),
        }
    }
}

impl fmt::Display for LossId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Revision(revision) => revision.fmt(f),
            Self::Snapshot { revision, created } => {
                Name::full(revision, created, Codec::Plain, false).fmt(f)
            }
        }
    }
}

impl TryFrom<String> for LossId {
    type Error = InvalidLossId;

    fn try_from(text: String) -> Result<Self, InvalidLossId> {
        text.parse()
    }
}

impl From<LossId> for String {
    fn from(id: LossId) -> Self {
        id.to_string()
    }
}

/// Everything that a restore loses. The message has no remedy, because each interface has its own way to accept a loss.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[error("{description}")]
pub struct DataLoss {
    pub id: LossId,
    pub description: String,
}

impl DataLoss {
    /// Joins several losses under the ID of the first, so that one annotation accepts all that one refusal describes.
    pub fn join(losses: impl IntoIterator<Item = Self>) -> Option<Self> {
        losses.into_iter().reduce(|first, next| Self {
            id: first.id,
            description: format!("{first}; {next}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn annotation_accepts_only_the_loss_that_it_names() {
        let loss = |id: &str| DataLoss {
            id: id.parse().unwrap(),
            description: String::new(),
        };
        let accepts = |value, id| Loss::from_annotation(Some(value)).accepts(&loss(id));
        let snapshot = "Full-00000000-00000041-1700000000";

        assert_eq!(loss(snapshot).id.to_string(), snapshot);
        assert!(accepts(snapshot, snapshot));
        assert!(accepts(
            "p/v2/Full-00000000-00000041-1700000000.gz\n",
            snapshot
        ));
        assert!(accepts("41", "41"));

        assert!(!accepts("41", "1000000041"));
        for other in ["Full-00000000-00000041-1700000001.gz", "41", "true", ""] {
            assert!(!accepts(other, snapshot), "{other}");
        }
    }
}
