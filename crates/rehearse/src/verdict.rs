//! Derives the outcome of a rehearsal and builds its report.

use std::collections::BTreeMap;

use druid_common::clock;
use druid_upgrade::Halt;
use druid_upgrade::etcd::cluster::Process;
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::member_template::MemberTemplate;
use druid_upgrade::etcd::version::Version;
use druid_upgrade::problem::Diagnostic as _;
use druid_upgrade::problem::Problem;

use super::pass::{PassEnd, demanded, result};
use super::wire::Kind;
use super::{Rehearsal, faults};
use crate::lab::events::{Cause, Event, EventKind};
use crate::logic::oracle::findings::{Findings, Record};
use crate::logic::oracle::gaps::Window;
use crate::logic::report::{
    self, LeaderChanges, Outcome, Pass, Report, Roll, Timeline, WriteBucket,
};

impl Rehearsal {
    pub(super) fn report(&mut self, findings: &Findings, record: &Record) -> Report {
        self.judge_restarts();
        self.judge_processes();
        let ended = clock::now();
        let (outcome, reason) = self.outcome();
        let seen = self.sampler.seen();
        let since = |moment| self.journal.since(moment);
        let rolls: Vec<Roll> = self
            .passes
            .iter()
            .map(|done| self.roll(done, record))
            .collect();
        let changes = |pass| {
            let of = rolls.iter().filter(|roll| roll.direction == pass);
            of.map(|roll| roll.leader_changes).sum()
        };
        Report {
            druid: env!("CARGO_PKG_VERSION").to_owned(),
            outcome,
            reason,
            started: self.journal.started,
            ended,
            from: self.path.from,
            to: self.path.to,
            faults: self
                .args
                .fault
                .iter()
                .map(|fault| fault.name().to_owned())
                .collect(),
            seed: self.seed,
            command: self.args.command(self.path.from, self.path.to, self.seed),
            steps: self.journal.steps.clone(),
            writes: writes(findings, &rolls),
            watch: findings.into(),
            hash_kv: self.hash_kv.clone(),
            linearizable: report::linearizable(&findings.linearizable),
            leader_changes: LeaderChanges {
                upgrade: changes(Pass::Upgrade),
                rollback: changes(Pass::Rollback),
                upgrade_again: changes(Pass::UpgradeAgain),
            },
            members: self.members(),
            refusals: self.refusals(),
            snapshot: self.snapshot.clone(),
            source: self.source.clone(),
            warnings: self.warnings.clone(),
            rolls,
            load: report::load(record.writers, findings),
            durations: None,
            snapshots_taken: None,
            operator_writes: None,
            timeline: Timeline {
                members: seen.lanes(&since, ended),
                leaders: seen.leaders(&since),
                writes: findings.series.iter().map(WriteBucket::from).collect(),
                marks: self.journal.marks.clone(),
            },
            log: self.journal.log.clone(),
        }
    }

    /// Returns the outcome and a one-sentence reason.
    fn outcome(&self) -> (Outcome, String) {
        let (happened, reason) = match self.passes.last() {
            None => (Outcome::Failed, "no pass was started".to_owned()),
            Some((_, _, end)) => (outcome(&end.kind), end.words.clone()),
        };
        let expected = faults::expected(&self.args.fault);
        if let Some(broken) = self.broken.first() {
            return (Outcome::Failed, broken.clone());
        }
        if happened != expected && !self.args.naive_roll {
            let reason = format!("expected the outcome {expected}, but got {happened}: {reason}");
            return (Outcome::Failed, reason);
        }
        match happened {
            Outcome::Passed => (happened, "all checks passed".to_owned()),
            Outcome::Failed | Outcome::Refused | Outcome::Halted | Outcome::PutBack => {
                (happened, reason)
            }
        }
    }

    /// Checks the restarts per member and pass: at most one, two for a revert, and none after a refusal or a failed
    /// snapshot.
    fn judge_restarts(&mut self) {
        let events = self.host.lab.events();
        for (pass, _, end) in &self.passes {
            let mut restarts: BTreeMap<MemberName, usize> = BTreeMap::new();
            for member in demanded(&events, end.began, end.to) {
                *restarts.entry(member).or_default() += 1;
            }
            let allowed = match &end.kind {
                Kind::Refuses(_) | Kind::Halts(Halt::SnapshotFailed { .. }) => 0,
                Kind::Halts(Halt::PutBack { .. }) => 2,
                Kind::Done
                | Kind::Observes
                | Kind::Acts(_)
                | Kind::Waits { .. }
                | Kind::Halts(_) => 1,
            };
            let too_often = restarts.iter().filter(|(_, times)| **times > allowed);
            self.broken.extend(too_often.map(|(member, times)| {
                format!("{member} was restarted {times} times in the {pass}, allowed: {allowed}")
            }));
        }
    }

    /// Checks that every member runs its original version after a revert.
    fn judge_processes(&mut self) {
        let put_back = |end: &PassEnd| matches!(&end.kind, Kind::Halts(Halt::PutBack { .. }));
        let Some((_, [from, _], _)) = self.passes.last().filter(|(_, _, end)| put_back(end)) else {
            return;
        };
        for (name, process) in self.host.lab.processes() {
            let back = MemberTemplate::plain(*from);
            if !matches!(&process, Process::Running { member_template, .. } if *member_template == back)
            {
                self.broken
                    .push(format!("{name} was not reverted to {from}: {process:?}"));
            }
        }
    }

    fn roll(
        &self,
        (pass, [from, to], end): &(Pass, [Version; 2], PassEnd),
        record: &Record,
    ) -> Roll {
        let origin = self.journal.started;
        let window = Window::since(origin, end.began..end.to);
        let leader_changes = self.sampler.seen().leader_change_windows(origin);
        let gaps = record.gaps_under_load(window);
        let gaps = gaps.as_ref();
        Roll {
            direction: *pass,
            result: result(&end.kind),
            from: *from,
            to: *to,
            started_ms: self.journal.since(end.began),
            duration_ms: self.journal.since(end.to) - self.journal.since(end.began),
            longest_gap_ms: gaps.map(|it| it.longest_gap_ms),
            longest_stall_ms: gaps.map(|it| it.longest_stall_ms),
            gaps_over_100ms: gaps.map_or(0, |it| it.gaps_over_100ms),
            gap_total_ms: gaps.map_or(0, |it| it.gaps_over_100ms_total_ms),
            leader_changes: self.sampler.seen().leader_changes(end.began, end.to),
            restarts: demanded(&self.host.lab.events(), end.began, end.to).len() as u64,
            client_impact: record.clients.measure(window, &leader_changes),
            partial: matches!(end.kind, Kind::Waits { .. }),
        }
    }

    fn members(&self) -> Vec<report::Member> {
        let events = self.host.lab.events();
        let of = |name: &MemberName| {
            let started: Vec<(Version, Cause)> = events
                .iter()
                .filter_map(|event| started(event, name))
                .collect();
            let mut versions: Vec<Version> = started.iter().map(|(version, _)| *version).collect();
            versions.dedup();
            let restarts = started
                .iter()
                .filter(|(_, cause)| matches!(cause, Cause::Demanded | Cause::Recovery))
                .count();
            report::Member {
                name: name.to_string(),
                versions,
                restarts: restarts as u64,
            }
        };
        self.host.clients.iter().map(|(name, _)| of(name)).collect()
    }

    fn refusals(&self) -> Vec<Problem> {
        let refusals = self
            .passes
            .iter()
            .filter_map(|(_, _, end)| match &end.kind {
                Kind::Refuses(refusals) => Some(refusals.clone()),
                Kind::Halts(halt) => Some(vec![halt.problem()]),
                Kind::Done | Kind::Observes | Kind::Acts(_) | Kind::Waits { .. } => None,
            });
        refusals.flatten().collect()
    }
}

fn writes(findings: &Findings, rolls: &[Roll]) -> report::Writes {
    report::Writes {
        acknowledged: findings.writes.acknowledged,
        lost: findings.writes.lost,
        longest_gap_ms: rolls.iter().filter_map(|roll| roll.longest_gap_ms).max(),
        gaps_over_100ms: rolls.iter().map(|roll| roll.gaps_over_100ms).sum(),
    }
}

fn started(event: &Event, name: &MemberName) -> Option<(Version, Cause)> {
    match &event.what {
        EventKind::Started {
            member,
            version,
            cause,
            ..
        } if member == name => Some((*version, *cause)),
        EventKind::Started { .. }
        | EventKind::Stopped { .. }
        | EventKind::Exited { .. }
        | EventKind::TemplateSet { .. } => None,
    }
}

fn outcome(kind: &Kind) -> Outcome {
    match kind {
        Kind::Done | Kind::Waits { .. } => Outcome::Passed,
        Kind::Refuses(_) => Outcome::Refused,
        Kind::Halts(Halt::PutBack { .. }) => Outcome::PutBack,
        Kind::Halts(_) => Outcome::Halted,
        Kind::Observes | Kind::Acts(_) => Outcome::Failed,
    }
}
