//! Decides what happens to a restarted member that has a problem.
//!
//! The member has *failed* once it has exited too often, reports the wrong version, or exceeds its start timeout. A failed
//! member is reverted only if its previous version can read its data. A member that fails again after its revert halts
//! the attempt.

use jiff::Timestamp;

use crate::etcd::cluster::{Answer, Process};
use crate::etcd::member::MemberName;
use crate::etcd::member_template::TemplateHash;
use crate::{Act, Halt, MemberProblem, MemberRestart, Round, Step, WaitReason};

impl Round<'_> {
    /// Waits for a replaced member that has a problem, restarts it again, reverts it, or halts.
    pub(super) fn handle_problem(
        &mut self,
        restart: MemberRestart,
        process: &Process,
        problem: MemberProblem,
    ) -> Step {
        self.reset_timeout_on_progress(&restart.member);
        let started = self.timeout_start(&restart, process);
        let is_fatal = self.is_fatal(&problem);
        let has_failed = is_fatal || self.now > self.member_deadline(started);

        if self.should_abort_restart(&restart, process, has_failed) {
            let reason = if has_failed {
                problem
            } else {
                MemberProblem::TargetChanged
            };
            return self.start_revert(restart, process, reason);
        }

        // After a fatal problem, the template would probably break the next member too.
        if !is_fatal && let Some(step) = self.restart_to_regain_quorum() {
            return step;
        }

        // A changed spec may fix the member, so the member gets that spec before a failure has any consequence.
        let expected = self.expected_template(&restart, process);
        if process
            .member_template()
            .is_some_and(|actual| *actual != expected)
        {
            return self.restart_again(restart, process);
        }

        if template_must_match(&restart) && self.observed.template.version != expected.version {
            return Step::Act(Act::SetTemplate(expected.version));
        }

        if has_failed && let Some(step) = self.revert_or_halt(&restart, process, problem.clone()) {
            return step;
        }

        let member = restart.member;
        self.wait(match process {
            Process::NotStarted { why, .. } => WaitReason::NotStarted {
                member,
                what: why.clone(),
            },
            Process::Absent | Process::Running { .. } | Process::Failing { .. } => {
                WaitReason::ComingUp {
                    member,
                    version: expected.version,
                    problem,
                }
            }
        })
    }

    /// Whether the member returns to its previous version at once, because that version is the target again.
    fn should_abort_restart(
        &self,
        restart: &MemberRestart,
        process: &Process,
        has_failed: bool,
    ) -> bool {
        let is_target_reversed =
            restart.changes_version() && self.record.to.version == restart.from.version;
        if !is_target_reversed || restart.is_reverting() || restart.raises_storage_version() {
            return false;
        }

        // A member that is being rolled back finishes first unless it fails, because its revert would be an upgrade without
        // a preflight or a snapshot.
        let is_rolling_back = restart.to.version.minor < restart.from.version.minor;
        if is_rolling_back {
            return has_failed && self.can_revert(restart, process);
        }
        true
    }

    /// Handles a failed member. Returns `None` if it cannot be reverted and may not be at fault.
    fn revert_or_halt(
        &mut self,
        restart: &MemberRestart,
        process: &Process,
        problem: MemberProblem,
    ) -> Option<Step> {
        let member = restart.member.clone();

        if restart.is_reverting() {
            return Some(self.halt(Halt::PutBackFailed {
                member,
                version: restart.from.version,
                problem,
            }));
        }

        if self.can_revert(restart, process) {
            return Some(self.start_revert(restart.clone(), process, problem));
        }

        // A timeout is no evidence against a member that may be waiting for its peers.
        let has_unhealthy_peer = self.observed.unhealthy().any(|(name, _)| *name != member);
        if has_unhealthy_peer && !self.is_fatal(&problem) {
            return None;
        }
        Some(self.halt(Halt::StaysDown { member, problem }))
    }

    /// A revert restores only the version. The rest of the template comes from the current spec, so a same-version update
    /// has nothing to revert to.
    fn can_revert(&self, restart: &MemberRestart, process: &Process) -> bool {
        restart.changes_version()
            && self.can_previous_version_read_data(restart, process)
            && !self.is_isolated_manual_change(restart)
    }

    /// Whether the previous version can read the member's data, now and after the restart.
    ///
    /// The storage version follows the cluster version, which can rise between this decision and the restart. Another member
    /// on the previous version holds the cluster version back. Without such a member, the storage version can rise at any
    /// moment, so only a crash-looping member is reverted.
    fn can_previous_version_read_data(&self, restart: &MemberRestart, process: &Process) -> bool {
        if !restart.raises_storage_version() {
            return true;
        }

        let previous = restart.from.version.minor;
        let is_version_held = self
            .observed
            .etcd
            .answers()
            .any(|(_, status)| status.version.minor == previous);
        let is_crash_looping = matches!(process, Process::Failing { .. });
        self.can_read(previous) && (is_version_held || is_crash_looping)
    }

    /// Whether the member got its previous version from a manual image change that did not cover all members. A revert
    /// would set the shared template to a version that has had neither a preflight nor a snapshot.
    fn is_isolated_manual_change(&self, restart: &MemberRestart) -> bool {
        let has_unchanged_peer = self.observed.processes.iter().any(|(name, process)| {
            *name != restart.member && process.version() == Some(restart.to.version)
        });
        has_unchanged_peer && restart.from.template == TemplateHash::manually_changed()
    }

    fn start_revert(
        &mut self,
        restart: MemberRestart,
        process: &Process,
        problem: MemberProblem,
    ) -> Step {
        let restart = MemberRestart {
            failed: Some(problem),
            since: self.now,
            ..restart
        };
        self.record.current = Some(restart.clone());
        self.restart_again(restart, process)
    }

    /// Whether waiting cannot resolve the problem.
    fn is_fatal(&self, problem: &MemberProblem) -> bool {
        match problem {
            MemberProblem::Failing { exits, .. } => *exits >= self.desired.limits.exits,
            MemberProblem::OtherVersion(_) => true,
            MemberProblem::Absent
            | MemberProblem::NotStarted(_)
            | MemberProblem::Silent(_)
            | MemberProblem::Learner
            | MemberProblem::NotListed
            | MemberProblem::NotReady(_)
            | MemberProblem::NoLeader
            | MemberProblem::Behind(_)
            | MemberProblem::NoWrites(_)
            | MemberProblem::TargetChanged => false,
        }
    }

    /// Restarts the start timeout whenever a member that is catching up has applied more entries.
    fn reset_timeout_on_progress(&mut self, member: &MemberName) {
        let etcd = &self.observed.etcd;
        let Some(status) = etcd.members.get(member).and_then(Answer::status) else {
            return;
        };
        if etcd.lag(status).is_none() {
            return;
        }

        let applied_now = status.raft_applied_index;
        let applied_before = self.record.startup.applied.get_or_insert(applied_now);
        if *applied_before < applied_now {
            *applied_before = applied_now;
            self.record.begun = None;
        }
    }

    /// Returns when the member start timeout begins. Waiting for a node, a volume or an image does not count.
    fn timeout_start(&mut self, restart: &MemberRestart, process: &Process) -> Timestamp {
        match process {
            Process::Absent => restart.since,
            Process::NotStarted { .. } => self.now,
            Process::Running { incarnation, .. } | Process::Failing { incarnation, .. } => {
                self.running_since(format!("{} {incarnation}", restart.member))
            }
        }
    }
}

/// Whether the shared template must have the member's expected version, in case Kubernetes recreates the pod.
///
/// A member that is to be reverted while its pod is absent returns on whatever the template has.
///
/// The storage version may have changed since the template was set for a revert. A pod from that template could then not
/// read its data.
fn template_must_match(restart: &MemberRestart) -> bool {
    restart.is_reverting() || restart.raises_storage_version() || restart.lowers_storage_version()
}
