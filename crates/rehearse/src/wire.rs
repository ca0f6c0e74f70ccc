//! The protocol between the engine process and the lab: one JSON value per line, with requests on the engine's stdout
//! and replies on its stdin. The engine is a separate process so that a fault can kill it.

use std::collections::BTreeMap;
use std::path::PathBuf;

use druid_upgrade::etcd::cluster::{Process, SnapshotWork};
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::member_template::MemberTemplate;
use druid_upgrade::problem::Diagnostic as _;
use druid_upgrade::problem::Problem;
use druid_upgrade::{Act, DesiredState, Halt, Record, Step};
use serde::{Deserialize, Serialize};

/// A request from the engine.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Request {
    Plan,
    /// Requests the platform state, including the named snapshot.
    Platform {
        snapshot: String,
    },
    /// Performs an action. The engine transfers leadership itself.
    Act(Act),
    /// Announces a point at which the engine may be killed.
    Boundary(String),
    /// Reports a decision.
    Said(Box<DecisionSummary>),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Reply {
    /// The response to `Plan`.
    Plan(Plan),
    /// The response to `Platform`.
    Platform(View),
    Done,
    Failed(String),
}

/// The instructions for the engine.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Plan {
    pub(super) want: DesiredState,
    /// The cluster's current template, used if no state is recorded yet.
    pub(super) runs: MemberTemplate,
    /// The client address of each member.
    pub(super) members: BTreeMap<MemberName, String>,
    pub(super) data_dirs: BTreeMap<MemberName, PathBuf>,
}

/// The state that the platform observes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct View {
    /// The template for newly created members.
    pub(super) template: MemberTemplate,
    pub(super) processes: BTreeMap<MemberName, Process>,
    /// The state of the requested snapshot.
    pub(super) snapshot: SnapshotWork,
}

/// The parts of a decision that the lab needs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct DecisionSummary {
    pub(super) record: Record,
    /// A description of the step.
    pub(super) step: String,
    pub(super) kind: Kind,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    /// The target is reached.
    Done,
    Observes,
    Acts(Act),
    Waits {
        /// Whether only manual intervention ends the wait.
        for_a_person: bool,
    },
    /// The upgrade is blocked.
    Refuses(Vec<Problem>),
    /// The upgrade needs manual intervention.
    Halts(Halt),
}

impl Kind {
    /// Returns whether the engine has finished.
    pub(super) fn is_final(&self) -> bool {
        match self {
            Self::Done | Self::Refuses(_) | Self::Halts(_) => true,
            Self::Waits { for_a_person } => *for_a_person,
            Self::Observes | Self::Acts(_) => false,
        }
    }
}

impl From<&Step> for Kind {
    fn from(step: &Step) -> Self {
        match step {
            Step::Done => Self::Done,
            Step::Observe(_) => Self::Observes,
            Step::Act(act) => Self::Acts(act.clone()),
            Step::Wait(wait) => Self::Waits {
                for_a_person: wait.why.is_requested_pause(),
            },
            Step::Refuse(refusals) => Self::Refuses(
                refusals
                    .iter()
                    .map(druid_upgrade::refusal::Refusal::problem)
                    .collect(),
            ),
            Step::Halt(halt) => Self::Halts(halt.clone()),
        }
    }
}
