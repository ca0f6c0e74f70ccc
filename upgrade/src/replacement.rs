//! The one member that was disturbed has to be seen well before anything else happens. If it does
//! not come up it is put back to the release that it ran, and it alone; where there is no other
//! release, it stays and a person has to look. If the template changes meanwhile, it gets the new one.

use jiff::Timestamp;

use super::{
    Act, Halt, MemberPhase, MemberProblem, Phase, Replacement, Restarts, Round, Step, WaitReason,
};
use crate::Needs;
use crate::etcd::cluster::{AlarmKind, Answered, DeepReads, Process};
use crate::etcd::member_template::{MemberTemplate, TemplateHash};
use crate::etcd::version::{Direction, takes_downgrade_job};

impl Round<'_> {
    /// No member is being replaced, or the one that is has just been seen well.
    pub(super) fn settled(&mut self) -> Option<Step> {
        let replacement = self.record.current.clone()?;
        let Some(process) = self.seen.processes.get(&replacement.member) else {
            // The platform no longer runs it (scaled in): nothing to bring back.
            self.record.current = None;
            return None;
        };
        let ought = self.ought(&replacement, process);
        match (process.member_template(), &replacement.failed) {
            (Some(member_template), None)
                if *member_template == replacement.from && *member_template != ought =>
            {
                return self.not_begun(&replacement, process);
            }
            (Some(member_template), Some(problem)) if member_template.version != ought.version => {
                let well = self.seen.problem(&replacement.member).is_none();
                if *problem == MemberProblem::TargetChanged && well {
                    // It came up after all: no reason to disturb it out of turn.
                    self.record.current = None;
                    return None;
                }
                return Some(self.again(replacement, process));
            }
            (None | Some(_), None | Some(_)) => {}
        }
        match self.shortcoming(&replacement, process) {
            None => self.confirm(replacement),
            Some(problem) => Some(self.missing(replacement, process, problem)),
        }
    }

    /// What the member that is being replaced should be made from by now. Only a release can be chosen: the rest
    /// is what a person asks for now. One that has come as what is asked for now is right.
    fn ought(&self, replacement: &Replacement, process: &Process) -> MemberTemplate {
        let target = &self.record.to;
        let Replacement { from, to, .. } = replacement;
        let there = process
            .member_template()
            .is_some_and(|it| it == target && it != from);
        let release = match replacement.failed {
            Some(_) => from,
            None if there => target,
            None => to,
        };
        MemberTemplate {
            version: release.version,
            template: target.template.clone(),
        }
    }

    /// It still is what it was. If it is well it was never disturbed and all is open again. One
    /// that was to go because it is not well is asked again: whoever decided that may have died
    /// before asking. The engine also decides a second time before it requests a restart, and that
    /// decision must not take a hung member for one that is shutting down.
    fn not_begun(&mut self, replacement: &Replacement, process: &Process) -> Option<Step> {
        let problem = self.seen.problem(&replacement.member)?;
        let member = replacement.member.clone();
        // One that ends by itself is not on its way down by our hand.
        let ends = matches!(
            problem,
            MemberProblem::Failing { .. } | MemberProblem::NotStarted(_)
        );
        let late = self.now.duration_since(replacement.since) > self.want.limits.wait;
        let open = !self.want.policy.paused && self.may_go_unwell(&member, &problem);
        let due = matches!(process, Process::Running { incarnation, .. }
            if self.record.is_restart_due(&member, *incarnation));
        if open && (ends || late || due) {
            return self.templated().or_else(|| self.replace(&member));
        }
        if let Some(step) = self.quorum_first() {
            return Some(step);
        }
        let why = if ends {
            WaitReason::Unhealthy { member, problem }
        } else {
            WaitReason::GoingDown { member }
        };
        Some(self.wait(why))
    }

    /// Why the member is not well, or not what it should be.
    fn shortcoming(&self, replacement: &Replacement, process: &Process) -> Option<MemberProblem> {
        if let Some(problem) = self.seen.problem(&replacement.member) {
            return Some(problem);
        }
        let says = self
            .seen
            .etcd
            .members
            .get(&replacement.member)?
            .status()?
            .version;
        if process.version() != Some(says) {
            return Some(MemberProblem::OtherVersion(says));
        }
        match &self.seen.deep_reads {
            DeepReads::Member {
                name,
                write: Answered::Unknown(why),
                ..
            } if *name == replacement.member && !self.full() => {
                Some(MemberProblem::NoWrites(why.clone()))
            }
            DeepReads::Member { .. }
            | DeepReads::Nothing
            | DeepReads::Preflight(_)
            | DeepReads::Data(_) => None,
        }
    }

    /// Whether the release that a member ran before can read its data, and will be able to when it starts. A
    /// member that runs it keeps the cluster there; where all have left it, only one that keeps ending may try.
    fn can_go_back(&self, replacement: &Replacement, process: &Process) -> bool {
        let (before, now) = (replacement.from.version.minor, replacement.to.version.minor);
        let mut answers = self.seen.etcd.answers();
        let kept = answers.any(|(_, it)| it.version.minor == before);
        let ends = matches!(process, Process::Failing { .. });
        !takes_downgrade_job(now, before) || self.can_read(before) && (kept || ends)
    }

    /// Whether only somebody's hand had taken it to the release that it ran, and not the others. To put it back there,
    /// the template of all would have to be of a release that has had no preflight and no snapshot.
    fn was_changed_by_hand_alone(&self, replacement: &Replacement) -> bool {
        let mut others = self.seen.processes.iter();
        let stayed = others.any(|(name, process)| {
            *name != replacement.member && process.version() == Some(replacement.to.version)
        });
        stayed && replacement.from.template == TemplateHash::changed_by_hand()
    }

    /// No member takes writes: that says nothing of the one being replaced.
    fn full(&self) -> bool {
        self.seen.etcd.has_alarm(AlarmKind::NoSpace)
    }

    /// Whether waiting will not mend it.
    fn is_hopeless(&self, problem: &MemberProblem) -> bool {
        match problem {
            MemberProblem::Failing { exits, .. } => *exits >= self.want.limits.exits,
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

    /// It is not well (yet): wait, replace it once more, put it back, or give up.
    fn missing(
        &mut self,
        replacement: Replacement,
        process: &Process,
        problem: MemberProblem,
    ) -> Step {
        let limits = self.want.limits;
        let waits = match process {
            Process::NotStarted { why, .. } => Some(why.clone()),
            Process::Absent | Process::Running { .. } | Process::Failing { .. } => None,
        };
        let late = self.now.duration_since(self.started(&replacement, process)) > limits.member;
        let hopeless = self.is_hopeless(&problem);
        let lost = hopeless || late;
        let back = replacement.failed.is_some();
        let another = replacement.from.version != replacement.to.version;
        let can_go_back = self.can_go_back(&replacement, process)
            && !self.was_changed_by_hand_alone(&replacement);
        let turned = self.record.to.version == replacement.from.version;
        let (before, now) = (replacement.from.version.minor, replacement.to.version.minor);
        let at_once = !takes_downgrade_job(now, before);
        // One that is on its way down arrives first, if it can: the way up has a preflight and a snapshot.
        if !back && another && turned && at_once && (before <= now || lost && can_go_back) {
            let problem = if lost {
                problem
            } else {
                MemberProblem::TargetChanged
            };
            return self.fail(replacement, process, problem);
        }
        if !hopeless && let Some(step) = self.quorum_first() {
            return step;
        }
        let ought = self.ought(&replacement, process);
        if process
            .member_template()
            .is_some_and(|member_template| *member_template != ought)
        {
            return self.again(replacement, process);
        }
        // The way back may have closed after the template was set to it.
        let may_close = !at_once || takes_downgrade_job(before, now);
        // A member that is to be reverted while its pod is absent returns on whatever the template has.
        if (may_close || back) && self.seen.template.version != ought.version {
            return Step::Act(Act::SetTemplate(ought.version));
        }
        let member = replacement.member.clone();
        // Nobody is blamed who may be waiting for the others.
        let others = self.seen.unhealthy().any(|(name, _)| *name != member);
        match (lost, back, another) {
            (true, false, _) if (!another || !can_go_back) && (hopeless || !others) => {
                self.halt(Halt::StaysDown { member, problem })
            }
            (true, true, _) => self.halt(Halt::PutBackFailed {
                member,
                version: ought.version,
                problem,
            }),
            (true, false, true) if can_go_back => self.fail(replacement, process, problem),
            (true, false, _) | (false, _, _) => self.wait(match waits {
                Some(what) => WaitReason::NotStarted { member, what },
                None => WaitReason::ComingUp {
                    member,
                    version: ought.version,
                    problem,
                },
            }),
        }
    }

    /// From when on its time counts: a member cannot fail before it has started.
    fn started(&mut self, replacement: &Replacement, process: &Process) -> Timestamp {
        match process {
            Process::Absent => replacement.since,
            Process::NotStarted { .. } => self.now,
            Process::Running { incarnation, .. } | Process::Failing { incarnation, .. } => {
                self.begun(format!("{} {incarnation}", replacement.member))
            }
        }
    }

    /// Without quorum nobody can be seen well. Another that ends by itself serves nobody and has to
    /// go anyway: with it the quorum may come back.
    fn quorum_first(&mut self) -> Option<Step> {
        let same = self.record.direction() == Direction::Same;
        if !same || self.want.policy.paused || self.seen.etcd.leader().is_some() {
            return None;
        }
        let (member, _) = self.seen.unhealthy().find(|(member, problem)| {
            let idle = matches!(
                problem,
                MemberProblem::Failing { .. } | MemberProblem::NotStarted(_)
            );
            idle && self.may_go_unwell(member, problem)
        })?;
        self.templated().or_else(|| self.replace(member))
    }

    fn fail(
        &mut self,
        replacement: Replacement,
        process: &Process,
        problem: MemberProblem,
    ) -> Step {
        let replacement = Replacement {
            failed: Some(problem),
            since: self.now,
            ..replacement
        };
        self.record.current = Some(replacement.clone());
        self.again(replacement, process)
    }

    /// Replaces the member that is being replaced once more: to put it back to the release that it ran, or for a
    /// template that has changed since. One that does nothing for the quorum may be touched at any
    /// time, any other only while the rest is well.
    fn again(&mut self, replacement: Replacement, process: &Process) -> Step {
        let ought = self.ought(&replacement, process);
        let Replacement { member, failed, .. } = replacement;
        self.record.phase = if failed.is_some() {
            Phase::PuttingBack
        } else {
            Phase::Rolling
        };
        let version = ought.version;
        if self.seen.template != ought {
            return Step::Act(Act::SetTemplate(version));
        }
        let incarnation = match *process {
            Process::Absent => {
                return self.wait(WaitReason::ComingUp {
                    member,
                    version,
                    problem: MemberProblem::Absent,
                });
            }
            Process::Failing { incarnation, .. } | Process::NotStarted { incarnation, .. } => {
                incarnation
            }
            Process::Running { incarnation, .. } => {
                let other = self.seen.unhealthy().find(|(name, _)| **name != member);
                if let Some((other, problem)) = other {
                    return self.wait(WaitReason::Unhealthy {
                        member: other.clone(),
                        problem,
                    });
                }
                if self.seen.etcd.leader() == Some(&member)
                    && let Some(to) = self.successor(&member, |_| true)
                {
                    return Step::Act(Act::MoveLeader { from: member, to });
                }
                incarnation
            }
        };
        self.record.touched = true;
        if let Some(current) = &mut self.record.current {
            current.since = self.now;
        }
        Step::Act(Act::Restart {
            member,
            incarnation,
        })
    }

    /// It is well by itself: do writes go through it, and does it hold the same data?
    fn confirm(&mut self, replacement: Replacement) -> Option<Step> {
        let member = replacement.member.clone();
        let hashes = match &self.seen.deep_reads {
            DeepReads::Member {
                name,
                write,
                hashes,
            } if *name == member && (*write == Answered::Known(()) || self.full()) => hashes,
            DeepReads::Member { .. }
            | DeepReads::Nothing
            | DeepReads::Preflight(_)
            | DeepReads::Data(_) => {
                return Some(Step::Observe(Needs::Member(member)));
            }
        };
        self.same_data(hashes).or_else(|| self.accept(replacement))
    }

    /// It is well. If it failed on the release that is still asked for, a person has to look.
    fn accept(&mut self, replacement: Replacement) -> Option<Step> {
        self.record.current = None;
        let Replacement {
            member,
            from,
            to,
            failed,
            ..
        } = replacement;
        let Some(problem) = failed else {
            // One that came up on what is no longer asked for goes again, in its turn.
            if self.seen.is_off(&member, &self.record.to) {
                self.record.members.remove(&member);
            } else {
                self.record.members.insert(member, MemberPhase::Replaced);
                self.record.restarts = Restarts::default();
            }
            return None;
        };
        self.record
            .members
            .insert(member.clone(), MemberPhase::PutBack);
        if problem == MemberProblem::TargetChanged || self.record.to.version != to.version {
            return None;
        }
        Some(self.halt(Halt::PutBack {
            member,
            version: to.version,
            back: from.version,
            problem,
        }))
    }
}
