//! One Etcd of the model: two members, a simplified upgrade engine, and the operator's real status code.

use druid_api::conditions::{Finding, Kind, Truth, find, merge};
use druid_api::{Etcd, RevisionRecord, Upgrade};
use druid_upgrade::etcd::member_template::MemberTemplate;
use druid_upgrade::etcd::version::Version;
use druid_upgrade::examples::{NOW, name, seen};
use druid_upgrade::refusal::Refusal;
use druid_upgrade::{Decision, Halt, MemberProblem, Phase, Record, Step, Wait, WaitReason};
use jiff::{SignedDuration, Timestamp};
use serde_json::json;

use crate::rollout::{Permit, Turn, record_history};
use crate::status::NOT_CHECKED;
use crate::status::operation::{Operation, OperationKind, Outcome};
use crate::upgrade_summary::summarize;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// A member is not ready.
    MemberDown,
    /// The pods cannot be created, so the engine never starts.
    NoPods,
    /// The members are ready, but the engine waits past its deadline.
    Wait,
    /// An `EtcdOpsTask` keeps the engine from running.
    Task,
    SnapshotRejected,
    Refusal,
    Halt,
    WriteGap,
}

pub(super) struct Cluster {
    pub(super) etcd: Etcd,
    pub(super) fault: Option<Fault>,
    pub(super) members: [Version; 2],
    /// Whether a spec change waits for its rolling update.
    pub(super) is_edited: bool,
    /// The highest version that a member has ever run.
    pub(super) peak: Version,
    pub(super) has_write_gap: bool,
    /// The versions from the first one to the rollout's target.
    path: &'static [Version],
    record: Record,
    is_pending: bool,
}

impl Cluster {
    pub(super) fn new(name: &str, wave: usize, path: &'static [Version]) -> Self {
        let etcd = json!({
            "metadata": { "name": name, "namespace": "n", "labels": { "wave": wave.to_string() } },
            "spec": { "replicas": 2, "labels": {}, "etcd": {}, "backup": {} },
        });
        let mut cluster = Self {
            etcd: serde_json::from_value(etcd).unwrap(),
            fault: None,
            members: [path[0]; 2],
            is_edited: false,
            peak: path[0],
            has_write_gap: false,
            path,
            record: Record::new(MemberTemplate::plain(path[0]), NOW),
            is_pending: true,
        };
        cluster.report(None, None, NOW);
        cluster
    }

    pub(super) fn settings(&mut self) -> &mut Upgrade {
        self.etcd.spec.upgrade.get_or_insert_default()
    }

    pub(super) fn is_hibernated(&self) -> bool {
        self.etcd.spec.replicas.0 == 0
    }

    pub(super) fn is_healthy(&self) -> bool {
        !self.is_hibernated() && !matches!(self.fault, Some(Fault::MemberDown | Fault::NoPods))
    }

    /// Whether the Etcd's own settings specify the first version.
    pub(super) fn is_pinned(&self) -> bool {
        let settings = self.etcd.spec.upgrade.as_ref();
        self.etcd.spec.etcd.image.is_some()
            || settings.is_some_and(|it| it.enabled == Some(false) || it.version.is_some())
    }

    pub(super) fn is_upgraded(&self) -> bool {
        self.members == [self.target(); 2] && self.record.phase == Phase::Done
    }

    fn target(&self) -> Version {
        self.path[self.path.len() - 1]
    }

    fn next_version(&self) -> Version {
        let [high, low] = self.members;
        let mut path = self.path.iter().copied();
        if self.is_pinned() {
            path.rfind(|it| *it < high).unwrap_or(high)
        } else if self.record.phase != Phase::Done && self.record.to.version == high && high == low
        {
            // A step of a longer path completes before the next one starts.
            high
        } else {
            path.find(|it| *it > low).unwrap_or(low)
        }
    }

    /// One round of the engine. It restarts at most one member.
    pub(super) fn roll(&mut self, turn: Turn, now: Timestamp) -> Option<Step> {
        let (has, next) = (self.members[0], self.next_version());
        let permit = turn.permit(&self.record, has, next);
        self.is_pending = permit != Permit::Roll;
        let is_blocked = matches!(self.fault, Some(Fault::NoPods | Fault::Task));
        if self.is_hibernated() || is_blocked || permit == Permit::Nothing {
            return None;
        }
        let to = if permit == Permit::KeepVersion {
            has
        } else {
            next
        };
        if std::mem::take(&mut self.is_edited) || to != self.record.to.version {
            let from = self.members.into_iter().find(|it| *it != to);
            self.record = Record {
                attempt: self.record.attempt + 1,
                from: MemberTemplate::plain(from.unwrap_or(self.record.to.version)),
                phase: Phase::Rolling,
                ..Record::new(MemberTemplate::plain(to), now)
            };
        }
        (self.record.phase != Phase::Done).then(|| self.step(permit, now))
    }

    fn step(&mut self, permit: Permit, now: Timestamp) -> Step {
        let to = self.record.to.version;
        let is_upgrade = self.members[1] < to;
        (self.record.halt, self.record.phase) = (None, Phase::Rolling);
        self.record.snapshot.tries = 0;
        let is_paused = self.settings().paused == Some(true);
        let why = match self.fault {
            Some(Fault::MemberDown) => WaitReason::Unhealthy {
                member: name(1),
                problem: MemberProblem::Absent,
            },
            Some(Fault::Wait) => WaitReason::NoLeader,
            Some(Fault::Refusal) if is_upgrade && !self.record.touched => {
                return Step::Refuse(vec![Refusal::AuthEnabled]);
            }
            Some(Fault::Halt) if is_upgrade && self.record.touched => {
                (self.record.halt, self.record.phase) = (Some(Halt::Corrupt), Phase::Blocked);
                return Step::Halt(Halt::Corrupt);
            }
            Some(Fault::SnapshotRejected) if is_upgrade && !self.record.touched => {
                let tries = now.duration_since(self.record.started).as_secs();
                (self.record.snapshot.tries, self.record.waiting) =
                    (tries.try_into().unwrap(), None);
                WaitReason::SnapshotRejected {
                    name: self.record.snapshot_name(),
                    why: String::new(),
                }
            }
            _ if self.members == [to; 2] => {
                self.record.phase = Phase::Done;
                return Step::Done;
            }
            _ if is_paused => WaitReason::Paused,
            _ if permit == Permit::Snapshot => WaitReason::PausedAfter {
                replaced: 0,
                members: 2,
            },
            Some(_) | None => {
                *self.members.iter_mut().find(|it| **it != to).unwrap() = to;
                self.members.sort_by(|a, b| b.cmp(a));
                self.peak = self.peak.max(to);
                self.has_write_gap |= is_upgrade && self.fault == Some(Fault::WriteGap);
                self.record.touched = true;
                WaitReason::GoingDown { member: name(1) }
            }
        };
        self.wait(why, now)
    }

    fn wait(&mut self, why: WaitReason, now: Timestamp) -> Step {
        let waiting = self
            .record
            .waiting
            .take()
            .filter(|(code, _)| code == why.code());
        let since = waiting.map_or(now, |(_, since)| since);
        self.record.waiting = Some((why.code().to_owned(), since));
        let deadline = (!why.is_requested_pause()).then(|| since + SignedDuration::from_mins(3));
        let overdue = deadline.is_some_and(|it| now > it);
        Step::Wait(Wait {
            why,
            since,
            deadline,
            overdue,
        })
    }

    /// Writes the status in the same order as the operator.
    pub(super) fn report(
        &mut self,
        step: Option<Step>,
        awaited: Option<Vec<String>>,
        now: Timestamp,
    ) {
        let before = self.etcd.status.take().unwrap_or_default();
        let mut status = before.clone();
        let truth = if self.is_healthy() {
            Truth::True
        } else {
            Truth::False
        };
        let mut ready = Finding::new(Kind::AllMembersReady, truth, "", "");
        if let Some(last) = find(&before, ready.kind).filter(|_| self.is_hibernated()) {
            (ready.status, ready.reason) = (last.status.clone(), NOT_CHECKED.to_owned());
        }
        merge(&mut status, &[ready.kind], vec![ready], now);
        let summary = step.and_then(|step| {
            let decision = Decision {
                record: self.record.clone(),
                step,
            };
            summarize(
                &decision,
                &seen(self.members[0]),
                None,
                before.upgrade.as_ref(),
                now,
            )
        });
        if let Some(summary) = &summary {
            summary.apply(&mut status, now);
        }
        let outcome = Outcome::reconciled(Vec::new(), summary.as_ref(), None);
        Operation {
            kind: OperationKind::Reconcile,
            outcome,
        }
        .apply(&mut status, "", now);
        let upgrade = status.upgrade.get_or_insert_default();
        let revision = |it: Version| RevisionRecord {
            version: it.to_string(),
            ..RevisionRecord::default()
        };
        upgrade.revisions = Some(self.members.map(revision).into());
        upgrade.pending_version = self.is_pending.then(|| self.target().to_string());
        upgrade.awaited_waves = awaited.filter(|_| !self.is_upgraded() && !self.is_pinned());
        upgrade.longest_write_gap_milliseconds = self.has_write_gap.then_some(9000);
        record_history(&before, &mut status, false, now);
        self.etcd.status = Some(status);
    }
}
