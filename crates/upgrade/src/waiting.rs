//! When a wait has started, and when it is reported as overdue.

use jiff::Timestamp;

use super::{MemberProblem, Needs, Round, Step, Wait, WaitReason};
use crate::etcd::links::SETTLE_TIME;
use crate::etcd::member::MemberName;
use crate::etcd::size::{ASSUMED_BYTES, read_allowance};

impl Round<'_> {
    pub(super) fn wait(&self, why: WaitReason) -> Step {
        let since = self.wait_start(&why);
        let deadline = self.wait_deadline(&why, since);
        let overdue = deadline.is_some_and(|deadline| self.now > deadline);

        Step::Wait(Wait {
            why,
            since,
            deadline,
            overdue,
        })
    }

    pub(super) fn wait_for_health(&self, member: &MemberName, problem: MemberProblem) -> Step {
        self.wait(WaitReason::Unhealthy {
            member: member.clone(),
            problem,
        })
    }

    /// The wait for a starting member follows that member's start timeout. Any other wait keeps its start time as long as
    /// its reason has the same code.
    fn wait_start(&self, why: &WaitReason) -> Timestamp {
        if let WaitReason::ComingUp { .. } = why
            && let Some(restart) = &self.record.current
        {
            return match self.record.begun {
                Some((_, running_since)) => running_since.max(restart.since),
                None => restart.since,
            };
        }

        match &self.record.waiting {
            Some((code, since)) if code == why.code() => *since,
            Some(_) | None => self.now,
        }
    }

    fn wait_deadline(&self, why: &WaitReason, since: Timestamp) -> Option<Timestamp> {
        // The user ends a pause, and the task ahead of a queued snapshot has its own timeout.
        if why.is_requested_pause() || matches!(why, WaitReason::SnapshotQueued { .. }) {
            return None;
        }

        if let WaitReason::ComingUp { .. } | WaitReason::NotStarted { .. } = why {
            return Some(self.member_deadline(since));
        }

        if let WaitReason::SnapshotTaking(_)
        | WaitReason::SnapshotVerifying(_)
        | WaitReason::Comparing(_) = why
        {
            return Some(self.snapshot_deadline(since));
        }

        let deadline = since + self.desired.limits.wait;
        if let WaitReason::LinkDown(_) | WaitReason::LinkSettling(_) = why {
            return Some(deadline + SETTLE_TIME);
        }
        if let WaitReason::PreflightUnknown(_) | WaitReason::NotComparable(_) = why {
            // The retry hashes the entire database.
            return Some(deadline + self.observed.etcd.read_allowance());
        }
        Some(deadline)
    }

    /// A starting member reads its entire database, or receives it from the leader.
    pub(super) fn member_deadline(&self, started: Timestamp) -> Timestamp {
        let database_bytes = self.known_database_bytes().unwrap_or(ASSUMED_BYTES);
        started + self.desired.limits.member + read_allowance(database_bytes)
    }

    /// Returns the database size that the members report, or else the size that was recorded before the restart.
    pub(super) fn known_database_bytes(&self) -> Option<u64> {
        let reported = self.observed.etcd.database_bytes();
        reported.or(self.record.startup.database_bytes)
    }

    /// Returns when this snapshot or process was first observed running, and starts its timer if it is new.
    pub(super) fn running_since(&mut self, subject: String) -> Timestamp {
        match &self.record.begun {
            Some((timed, since)) if *timed == subject => *since,
            Some(_) | None => {
                self.record.begun = Some((subject, self.now));
                self.now
            }
        }
    }

    /// Returns the reason of the current wait if these reads retry the reads that it is about. The wait then keeps its
    /// deadline, so that reads which never succeed become overdue.
    pub(super) fn continued_wait(&self, needs: &Needs, detail: &str) -> Option<WaitReason> {
        let unknown = match needs {
            Needs::Preflight => WaitReason::PreflightUnknown(vec![detail.to_owned()]),
            Needs::Data | Needs::Member(_) => WaitReason::NotComparable(detail.to_owned()),
            Needs::Nothing => return None,
        };
        let (code, _) = self.record.waiting.as_ref()?;
        (code == unknown.code()).then_some(unknown)
    }
}
