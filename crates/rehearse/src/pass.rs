//! One pass over the members: an upgrade or a rollback, run by the engine or, as a baseline, like a StatefulSet.

use std::time::Duration;

use druid_common::clock;
use druid_upgrade::etcd::cluster::Process;
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::member_template::MemberTemplate;
use druid_upgrade::etcd::version::Version;
use druid_upgrade::{DesiredState, MemberPhase, Phase, Policy};
use jiff::Timestamp;

use super::faults::{self, Fault, SlowMember};
use super::host::{EngineEvent, HostError, leader};
use super::lab::cluster::LabError;
use super::wire::{DecisionSummary, Kind};
use super::{Rehearsal, limits};
use crate::logic::report::{Pass, StepResult};

/// How long the naive rolling update waits for a member with an empty database.
const NAIVE_TIMEOUT: Duration = Duration::from_mins(1);

pub(super) struct PassEnd {
    /// The engine's last decision.
    pub(super) kind: Kind,
    /// The description of that decision.
    pub(super) words: String,
    pub(super) began: Timestamp,
    pub(super) to: Timestamp,
}

/// Handles engine events during a pass.
struct PassListener<'a> {
    /// The open step of the journal.
    step: Option<PassStep>,
    rehearsal: &'a mut Rehearsal,
    pass: Pass,
    last: String,
    kill_leader: Option<tokio::sync::oneshot::Sender<()>>,
}

impl Rehearsal {
    /// Runs one pass with the upgrade engine.
    pub(super) async fn pass(&mut self, pass: Pass, to: Version) -> Result<PassEnd, HostError> {
        let upgrade = pass != Pass::Rollback;
        // Holds apply only to the final target version, not to intermediate versions.
        let policy = if upgrade && to == self.path.to {
            Policy {
                paused: false,
                pause_after: self.args.pause_after,
                hold_last: self.args.hold_last,
            }
        } else {
            Policy::default()
        };
        let want = DesiredState {
            target: MemberTemplate::plain(to),
            snapshot: true,
            policy,
            acknowledged: 0,
            limits: limits(),
        };
        let slow = self.slow_follower(upgrade).await;
        let began = clock::now();
        // Otherwise the previous step would stay open, and take the result of an immediate refusal.
        self.journal.end(StepResult::Passed);
        let (kill_leader, killer) = self.leader_killer();
        let host = self.host.clone();
        let runs = self.runs;
        let mut listener = PassListener {
            rehearsal: self,
            pass,
            step: None,
            last: String::new(),
            kill_leader,
        };
        let end = host
            .roll(want, runs, &mut |event| listener.on_event(event))
            .await;
        killer.abort();
        drop(slow);
        let message = end?;
        Ok(PassEnd {
            kind: message.kind,
            words: message.step,
            began,
            to: clock::now(),
        })
    }

    async fn slow_follower(&self, upgrade: bool) -> Option<SlowMember> {
        if !upgrade || !self.args.has(Fault::SlowFollower) {
            return None;
        }
        let (leads, _) = leader(&self.host.clients).await?;
        let mut names = self.host.clients.iter().map(|(name, _)| name);
        let follower = names.find(|name| *name != leads)?;
        Some(faults::slow(&self.host.lab, follower.clone()))
    }

    /// Spawns a task that kills the leader when signaled.
    fn leader_killer(
        &self,
    ) -> (
        Option<tokio::sync::oneshot::Sender<()>>,
        tokio::task::JoinHandle<()>,
    ) {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let host = self.host.clone();
        let task = tokio::spawn(async move {
            if receiver.await.is_err() {
                return;
            }
            if let Some((leads, _)) = leader(&host.clients).await {
                let _ = host.lab.kill(leads);
            }
        });
        (self.args.has(Fault::KillLeader).then_some(sender), task)
    }

    /// Imitates a StatefulSet rolling update: starts at the highest ordinal, sends SIGTERM, and waits for `/readyz`.
    pub(super) async fn naive_pass(
        &mut self,
        pass: Pass,
        to: Version,
    ) -> Result<PassEnd, HostError> {
        let members = self.host.clients.len() as u64;
        self.journal.begin(&pass.to_string(), Some(members));
        let began = clock::now();
        let after = NAIVE_TIMEOUT + self.host.lab.read_allowance();
        self.host.lab.set_template(to).await?;
        let clients = self.host.clients.clone();
        for (done, (name, client)) in (1..).zip(clients.iter().rev()) {
            let Some(Process::Running { incarnation, .. }) =
                self.host.lab.processes().get(name).cloned()
            else {
                continue;
            };
            self.journal.say(&format!("restart {name}"));
            self.host.lab.restart(name, incarnation).await?;
            let ready = async {
                loop {
                    let now = self.host.lab.processes().get(name).cloned();
                    let is_new = matches!(now, Some(Process::Running { incarnation: i, .. }) if i > incarnation);
                    let ready = client.http().readyz(Duration::from_secs(1)).await;
                    if is_new && matches!(ready, Ok(Ok(()))) {
                        break;
                    }
                    tokio::time::sleep(Duration::from_millis(40)).await;
                }
            };
            if tokio::time::timeout(after, ready).await.is_err() {
                let silent = name.to_string();
                return Err(LabError::NotFormed { after, silent }.into());
            }
            self.journal.progress(done);
        }
        // Wait for the cluster version, as the engine does, so that the durations are comparable.
        self.journal
            .say("wait: the cluster version has not been updated yet");
        let agreed = async {
            for (_, client) in &clients {
                while !client
                    .http()
                    .version(Duration::from_secs(1))
                    .await
                    .is_ok_and(|versions| versions.cluster == Some(to.minor))
                {
                    tokio::time::sleep(Duration::from_millis(40)).await;
                }
            }
        };
        if tokio::time::timeout(after, agreed).await.is_err() {
            let silent = "the cluster version has not been updated".to_owned();
            return Err(LabError::NotFormed { after, silent }.into());
        }
        let to = clock::now();
        Ok(PassEnd {
            kind: Kind::Done,
            words: "done".to_owned(),
            began,
            to,
        })
    }
}

/// The steps that the report shows for one pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PassStep {
    Preflight,
    Snapshot,
    Roll,
}

impl PassStep {
    fn in_phase(phase: Phase, current: Option<Self>) -> Self {
        match phase {
            Phase::Preflight => Self::Preflight,
            Phase::Snapshot => Self::Snapshot,
            Phase::Rolling
            | Phase::AwaitingClusterVersion
            | Phase::PuttingBack
            | Phase::RolledBack => Self::Roll,
            Phase::Done | Phase::Blocked => current.unwrap_or(Self::Preflight),
        }
    }

    fn title(self, pass: Pass) -> String {
        let name = match self {
            Self::Preflight => "preflight",
            Self::Snapshot => "snapshot",
            Self::Roll => return pass.to_string(),
        };
        if pass == Pass::Upgrade {
            name.to_owned()
        } else {
            format!("{name} ({pass})")
        }
    }
}

impl PassListener<'_> {
    fn on_event(&mut self, event: EngineEvent) {
        self.rehearsal.show_counters();
        match event {
            EngineEvent::Said(message) => self.on_decision(message),
            EngineEvent::Killed(label) => {
                self.rehearsal
                    .journal
                    .say(&format!("fault: the engine is killed at {label}"));
            }
        }
    }

    fn on_decision(&mut self, message: &DecisionSummary) {
        let record = &message.record;
        let is_snapshot_step = self.step == Some(PassStep::Snapshot);
        self.rehearsal.note_snapshot(record, is_snapshot_step);

        let step = PassStep::in_phase(record.phase, self.step);
        let journal = &mut self.rehearsal.journal;
        if self.step != Some(step) {
            self.step = Some(step);
            let members = self.rehearsal.host.clients.len() as u64;
            let total = (step == PassStep::Roll).then_some(members);
            journal.begin(&step.title(self.pass), total);
        }

        let replaced = record
            .members
            .values()
            .filter(|phase| **phase == MemberPhase::Replaced)
            .count();
        if record.phase == Phase::Rolling {
            journal.progress(replaced as u64);
        }
        let alone = self.rehearsal.host.clients.len() == 1;
        let midway =
            record.phase == Phase::Rolling && replaced > 0 || alone && record.cleared.is_some();
        if midway && let Some(sender) = self.kill_leader.take() {
            journal.say("fault: the leader is killed");
            let _ = sender.send(());
        }
        if message.step != self.last && message.kind != Kind::Observes {
            self.last.clone_from(&message.step);
            journal.say(&message.step);
        }
    }
}

/// Converts the outcome of a pass to a step result.
pub(super) fn result(kind: &Kind) -> StepResult {
    match kind {
        Kind::Done | Kind::Waits { .. } => StepResult::Passed,
        Kind::Refuses(_) => StepResult::Refused,
        Kind::Halts(druid_upgrade::Halt::PutBack { .. }) => StepResult::PutBack,
        Kind::Halts(
            druid_upgrade::Halt::SnapshotFailed { .. }
            | druid_upgrade::Halt::StaysDown { .. }
            | druid_upgrade::Halt::PutBackFailed { .. }
            | druid_upgrade::Halt::RestartLimit { .. }
            | druid_upgrade::Halt::HashMismatch { .. }
            | druid_upgrade::Halt::Corrupt,
        ) => StepResult::Halted,
        Kind::Observes | Kind::Acts(_) => StepResult::Failed,
    }
}

/// Returns the members that were restarted on request within a time range.
pub(super) fn demanded(
    events: &[crate::lab::events::Event],
    from: Timestamp,
    to: Timestamp,
) -> Vec<MemberName> {
    use crate::lab::events::{Cause, EventKind};
    events
        .iter()
        .filter(|event| event.at >= from && event.at <= to)
        .filter_map(|event| match &event.what {
            EventKind::Started {
                member,
                cause: Cause::Demanded,
                ..
            } => Some(member.clone()),
            EventKind::Started { .. }
            | EventKind::Stopped { .. }
            | EventKind::Exited { .. }
            | EventKind::TemplateSet { .. } => None,
        })
        .collect()
}
