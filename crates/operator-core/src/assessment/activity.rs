//! Decides which running activity explains the absence of a member.
//!
//! **An activity explains only an absence that it causes, and only until its deadline.** It never explains a pod with a
//! [`PodProblem`], because waiting does not end that absence.
//!
//! | Activity | Explains | Deadline |
//! |---|---|---|
//! | A restore or a recovery | Every member | The task's timeout |
//! | A replacement | Its member | The task's timeout |
//! | A defragmentation | One member that has become unready since the task began | The task's timeout |
//! | A rolling update | The member that it restarts | [`MAX_RESTART_TIME`] |
//! | Any other reconcile | Members that are leaving, and pods that are new or about to be recreated | The condition `Stalled` |

use std::fmt;

use druid_api::conditions::{Kind, find};
use jiff::{SignedDuration, Timestamp};

use super::{Evidence, Member};
use crate::arbiter::{Activity, Claim};
use crate::pods::PodProblem;

/// Each new pod restarts the update's own timeout, so a pod that is deleted repeatedly would never exceed it.
const MAX_RESTART_TIME: SignedDuration = SignedDuration::from_mins(5);

/// The reason of the condition `ClusterShared` on the source of a move.
pub(crate) const MOVE_SOURCE: &str = "MoveSource";

/// A task that is in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunningTask {
    pub name: String,
    pub activity: Activity,
    pub since: Timestamp,
    /// The pod name or member name in a replacement, if the observer knows it.
    pub replaced_member: Option<String>,
}

impl RunningTask {
    /// Returns `None` if the claim is not that of a running task.
    pub fn from_claim(claim: &Claim) -> Option<Self> {
        if !claim.is_running {
            return None;
        }
        Some(Self {
            name: claim.task.clone()?,
            activity: claim.activity,
            since: claim.since,
            replaced_member: None,
        })
    }
}

/// Why a member is absent although nothing has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Explanation {
    Restore {
        task: String,
    },
    Recovery {
        task: String,
    },
    Replacement {
        task: String,
    },
    Defragmentation {
        task: String,
    },
    /// A rolling update restarts the member.
    Restart {
        since: Option<Timestamp>,
    },
    /// The pod is new, as in a creation, a scale-out or a resumption.
    Start,
    /// A scale-in or a hibernation stops the member.
    Stop,
}

impl Explanation {
    /// Returns whether an outage during this activity is planned. A recovery only ends an outage that had another cause.
    pub(super) fn plans_outage(&self) -> bool {
        !matches!(self, Self::Recovery { .. } | Self::Replacement { .. })
    }
}

/// Completes the sentence "… is not serving, because".
impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Restore { task } => write!(f, "EtcdOpsTask {task} is restoring the cluster"),
            Self::Recovery { task } => write!(f, "EtcdOpsTask {task} is recovering the cluster"),
            Self::Replacement { task } => write!(f, "EtcdOpsTask {task} is replacing the member"),
            Self::Defragmentation { task } => {
                write!(f, "EtcdOpsTask {task} is defragmenting the members")
            }
            Self::Restart { .. } => f.write_str("a rolling update is restarting the member"),
            Self::Start => f.write_str("new pods are starting"),
            Self::Stop => f.write_str("the operator is reducing the number of members"),
        }
    }
}

/// Sets the explanation of each absent member.
pub(super) fn explain(evidence: &Evidence<'_>, members: &mut [Member], now: Timestamp) {
    let absent = members.iter().filter(|member| member.is_absent).count();

    for (ordinal, member) in members.iter_mut().enumerate() {
        if !member.is_absent {
            continue;
        }
        let absence = Absence {
            evidence,
            member,
            is_leaving: ordinal >= usize::from(evidence.requested_members),
            is_only_one: absent == 1,
        };
        member.explanation = absence.explanation(now);
    }
}

struct Absence<'a> {
    evidence: &'a Evidence<'a>,
    member: &'a Member,
    is_leaving: bool,
    is_only_one: bool,
}

impl Absence<'_> {
    fn explanation(&self, now: Timestamp) -> Option<Explanation> {
        let pod = self.evidence.pod(&self.member.pod);
        let problem = pod.and_then(|pod| pod.problem.as_ref());

        let mut tasks = self.evidence.running_tasks.iter();
        if let Some(explanation) = tasks.find_map(|task| self.by_task(task, problem)) {
            return Some(explanation);
        }
        // The pod of a member that is about to be removed needs no repair.
        if self.is_leaving && self.is_reconciling() {
            return Some(Explanation::Stop);
        }

        if problem.is_some() || self.has_start_problem() {
            return None;
        }
        self.by_rolling_update(now).or_else(|| self.by_start())
    }

    fn by_task(&self, running: &RunningTask, problem: Option<&PodProblem>) -> Option<Explanation> {
        let task = running.name.clone();
        // These tasks stop etcd repeatedly, which kubelet can report as a crash loop.
        let may_restart = problem.is_none_or(PodProblem::is_crash);

        match running.activity {
            Activity::Restore => may_restart.then_some(Explanation::Restore { task }),
            Activity::Recovery => may_restart.then_some(Explanation::Recovery { task }),
            // The old pod has the problem that the task repairs.
            Activity::Replacement => self
                .is_replaced_by(running)
                .then_some(Explanation::Replacement { task }),
            Activity::Maintenance => {
                let is_defragmented = problem.is_none() && self.has_left_for(running);
                is_defragmented.then_some(Explanation::Defragmentation { task })
            }
            // These tasks stop no member, and the other activities are no tasks.
            Activity::Snapshot
            | Activity::SnapshotCompaction
            | Activity::RestoreTest
            | Activity::CaRotation
            | Activity::Update
            | Activity::ScaleIn
            | Activity::ScaleOut
            | Activity::Hibernation
            | Activity::StoppedUpdate => None,
        }
    }

    fn is_replaced_by(&self, task: &RunningTask) -> bool {
        let replaced = task.replaced_member.as_ref();
        replaced.is_some_and(|name| *name == self.member.pod || *name == self.member.name.0)
    }

    /// A maintenance task starts only while all members are healthy, and takes one at a time out of the client Service.
    fn has_left_for(&self, task: &RunningTask) -> bool {
        let Some(pod) = self.evidence.pod(&self.member.pod) else {
            return false;
        };

        let was_unready_before =
            !pod.is_ready && pod.readiness_changed_at.is_some_and(|at| at < task.since);
        self.is_only_one && pod.has_been_ready && !was_unready_before
    }

    /// A sidecar reports only the waits that are not a normal part of a start.
    fn has_start_problem(&self) -> bool {
        let lease = self.evidence.lease(&self.member.name);
        lease.is_some_and(|lease| lease.start.is_some())
    }

    fn by_rolling_update(&self, now: Timestamp) -> Option<Explanation> {
        let update = self.evidence.status.upgrade.as_ref()?;
        let mut progress = update.members.iter().flatten();
        let own = progress.find(|member| member.name == self.member.name.0)?;
        if own.phase.as_deref() != Some("Replacing") {
            return None;
        }

        let restart = update
            .record
            .as_ref()
            .and_then(|record| record.current.as_ref());
        let since = restart.and_then(|restart| restart.since.at());
        let is_overdue = since.is_some_and(|since| now.duration_since(since) > MAX_RESTART_TIME);
        (!is_overdue).then_some(Explanation::Restart { since })
    }

    fn by_start(&self) -> Option<Explanation> {
        // The operator starts no member of a move's source, whose reconcile can wait for the move without a deadline.
        let shared = find(self.evidence.status, Kind::ClusterShared);
        if shared.is_some_and(|condition| condition.reason == MOVE_SOURCE) {
            return None;
        }

        let pod = self.evidence.pods?.get(&self.member.pod);
        let is_new = pod.is_none_or(|pod| !pod.has_been_ready || pod.is_terminating);
        (is_new && self.is_reconciling()).then_some(Explanation::Start)
    }

    /// The condition `Reconciling` gives way to `Stalled` at the progress deadline.
    fn is_reconciling(&self) -> bool {
        self.evidence.is_spec_pending || find(self.evidence.status, Kind::Reconciling).is_some()
    }
}
