//! The phases of a rotation of the managed CAs.
//!
//! The phase is stored with the CA keys, so each step is one atomic write. The Etcd controller derives the other
//! Secrets from it, and restarts the members when a bundle changes. The task only verifies a phase and stores the
//! next. A cluster can stay in any phase, and a new task continues from there.

use druid_util::duration::later;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

/// Selects the CAs from before or after a rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Generation {
    Current,
    Next,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Phase {
    #[default]
    Stable,
    TrustBoth,
    Reissue,
    DropOld,
}

/// A handshake that each member must accept or reject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Probe {
    /// The CA of the client certificate.
    pub presents: Generation,
    pub is_accepted: bool,
}

impl Phase {
    /// Returns the CAs in the bundles.
    pub fn trusted(self) -> &'static [Generation] {
        match self {
            Self::Stable => &[Generation::Current],
            Self::TrustBoth | Self::Reissue => &[Generation::Current, Generation::Next],
            Self::DropOld => &[Generation::Next],
        }
    }

    /// Returns the CA of the leaf certificates.
    pub fn signer(self) -> Generation {
        match self {
            Self::Stable | Self::TrustBoth => Generation::Current,
            Self::Reissue | Self::DropOld => Generation::Next,
        }
    }

    /// Returns the handshakes that verify this phase. Each also requires a server certificate from [`Self::signer`].
    pub fn probes(self) -> Vec<Probe> {
        let probe = |presents, is_accepted| Probe {
            presents,
            is_accepted,
        };
        match self {
            Self::Stable => vec![probe(Generation::Current, true)],
            Self::TrustBoth | Self::Reissue => vec![probe(Generation::Next, true)],
            Self::DropOld => vec![
                probe(Generation::Next, true),
                probe(Generation::Current, false),
            ],
        }
    }

    pub fn description(self) -> &'static str {
        match self {
            Self::Stable => "Checking the members",
            Self::TrustBoth => "Adding the new CAs",
            Self::Reissue => "Issuing new certificates",
            Self::DropOld => "Removing the old CAs",
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rotation {
    pub phase: Phase,
    /// The start of the wait for applications.
    verified_at: Option<Timestamp>,
    /// The UID of the task that finished the last rotation. After a crash, that task must not start another.
    finished_by: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Done,
    /// Applications have until then to load their Secret.
    AwaitClients(Timestamp),
    /// Store this state once the Secrets match the current phase and all members pass its probes.
    Advance(Rotation),
}

impl Rotation {
    /// Returns the next step of the task with this UID.
    pub fn step(&self, task: &str, client_wait: SignedDuration, now: Timestamp) -> Step {
        let enter = |phase| Self {
            phase,
            ..Self::default()
        };
        Step::Advance(
            match (
                self.phase,
                self.verified_at.map(|it| later(it, client_wait)),
            ) {
                (Phase::Stable, _) if self.finished_by.as_deref() == Some(task) => {
                    return Step::Done;
                }
                (Phase::Stable, _) => enter(Phase::TrustBoth),
                (Phase::DropOld, _) => Self {
                    finished_by: Some(task.to_owned()),
                    ..Self::default()
                },
                (phase, None) => Self {
                    verified_at: Some(now),
                    ..enter(phase)
                },
                (_, Some(until)) if now < until => return Step::AwaitClients(until),
                (Phase::TrustBoth, Some(_)) => enter(Phase::Reissue),
                (Phase::Reissue, Some(_)) => enter(Phase::DropOld),
            },
        )
    }
}

#[cfg(test)]
mod model;
