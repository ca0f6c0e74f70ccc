//! Searches all interleavings of a replacement with Kubernetes, the sidecar and faults. Each read and each write of the
//! operator is an event of its own, so every decision can be stale.

use std::collections::HashMap;

use druid_upgrade::etcd::member::MemberId;

use super::tests::{observed, peer, pod, pvc};
use super::*;

/// The model's member IDs below this one belong to the replaced member.
const FIRST_OTHER: u64 = 10;
const OLD: u8 = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Entry {
    id: u8,
    pvc: u8,
    learner: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Pod {
    uid: u8,
    phase: PodPhase,
}

/// What the members report. The original member has diverged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Members {
    entry: Option<Entry>,
    runs: bool,
    leads: bool,
    alarm: bool,
    others: u64,
    others_down: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Operator {
    Idle,
    ReadMembers(Members),
    ReadPod(Members, Option<Pod>),
    MovesLeader,
    Removes(u8),
    Deletes(Option<Pod>, Option<u8>),
    Forces(u8),
    Disarms,
    Finished,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct State {
    members: Members,
    pod: Option<Pod>,
    /// The UID, and whether the PVC is being deleted.
    pvc: Option<(u8, bool)>,
    /// Whether the node of the old volume is down.
    is_node_lost: bool,
    may_delete_pvcs: bool,
    /// The member ID and the pod UID in the task's status.
    pinned: Option<(Option<u8>, Option<u8>)>,
    /// The ID of the new member in the last comparison.
    compared: Option<u8>,
    operator: Operator,
    faults: u8,
}

type Decide = fn(&ReplacementInputs<'_>) -> Decision;

fn require(holds: bool, violation: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(violation) }
}

/// Reuses the IDs that nothing refers to, which keeps the state space finite.
fn unused(used: &[Option<u8>]) -> u8 {
    (1..9).find(|it| !used.contains(&Some(*it))).unwrap()
}

impl Members {
    fn peers(self) -> Vec<Peer> {
        let health = |is_up, leads| match (is_up, leads) {
            (false, _) => Health::Silent(String::new()),
            (true, true) => Health::Leader,
            (true, false) => Health::Follower,
        };
        let own = self.entry.map(|it| Peer {
            id: MemberId(it.id.into()),
            learner: it.learner,
            ..peer(0, health(self.runs, self.leads))
        });
        let others = (0..self.others)
            .map(|it| peer(FIRST_OTHER + it, health(it >= self.others_down, false)));
        own.into_iter().chain(others).collect()
    }

    fn others_have_quorum(self) -> bool {
        let voters = self.others + u64::from(self.entry.is_some_and(|it| !it.learner));
        2 * (self.others - self.others_down) > voters
    }
}

impl State {
    fn with(mut self, change: impl FnOnce(&mut Self)) -> Self {
        change(&mut self);
        let is_scheduled = self.pod.is_some_and(|it| it.phase == PodPhase::Scheduled);
        self.members.runs &= is_scheduled && self.is_node_up() && self.members.entry.is_some();
        self.members.leads &= self.members.runs;
        self
    }

    fn has_old_pvc(self) -> bool {
        self.pvc.is_some_and(|it| it.0 == OLD)
    }

    fn is_node_up(self) -> bool {
        !(self.is_node_lost && self.has_old_pvc())
    }

    /// Returns the member ID and the pod UID that the operator has in memory.
    fn remembered(self) -> (Option<u8>, Option<u8>) {
        match self.operator {
            Operator::ReadMembers(members) => (members.entry.map(|it| it.id), None),
            Operator::ReadPod(members, pod) => {
                (members.entry.map(|it| it.id), pod.map(|it| it.uid))
            }
            Operator::Removes(id) => (Some(id), None),
            Operator::Deletes(pod, _) => (None, pod.map(|it| it.uid)),
            Operator::Forces(uid) => (None, Some(uid)),
            Operator::Idle | Operator::MovesLeader | Operator::Disarms | Operator::Finished => {
                (None, None)
            }
        }
    }

    fn delete_pod(&mut self) {
        self.pod.take_if(|it| it.phase == PodPhase::Unscheduled);
        if let Some(pod) = self
            .pod
            .as_mut()
            .filter(|it| it.phase == PodPhase::Scheduled)
        {
            pod.phase = PodPhase::Terminating;
        }
    }

    /// The StatefulSet creates a PVC only together with a pod, as it does before Kubernetes 1.27.
    fn kubernetes(self) -> Vec<Self> {
        let phase = self.pod.map(|it| it.phase);
        let enter = |phase| self.with(|it| it.pod = it.pod.map(|pod| Pod { phase, ..pod }));
        let mut next = Vec::from_iter(match phase {
            None => Some(self.with(|it| {
                let uid = unused(&[self.remembered().1, self.pinned.and_then(|it| it.1)]);
                it.pod = Some(Pod {
                    uid,
                    phase: PodPhase::Unscheduled,
                });
                it.pvc.get_or_insert((1, false));
            })),
            Some(PodPhase::Unscheduled) => (self.is_node_up()
                && matches!(self.pvc, Some((_, false))))
            .then(|| enter(PodPhase::Scheduled)),
            Some(PodPhase::Terminating | PodPhase::Stuck) if self.is_node_up() => {
                Some(self.with(|it| it.pod = None))
            }
            Some(PodPhase::Terminating) => Some(enter(PodPhase::Stuck)),
            Some(PodPhase::Scheduled | PodPhase::Stuck) => None,
        });
        if matches!(
            (self.pvc, phase),
            (Some((_, true)), None | Some(PodPhase::Unscheduled))
        ) {
            next.push(self.with(|it| it.pvc = None));
        }
        // An administrator follows the task's advice.
        if !self.may_delete_pvcs && !self.is_node_up() && self.pinned.is_some() {
            next.push(self.with(|it| it.pvc = Some((OLD, true))));
        }
        next
    }

    fn sidecar(self) -> Option<Self> {
        self.pod
            .filter(|it| it.phase != PodPhase::Unscheduled && self.is_node_up())?;
        let (pvc, _) = self.pvc?;
        let entry = match self.members.entry {
            None if self.members.others_down > 0 => None,
            None => {
                let id = unused(&[
                    self.remembered().0,
                    self.pinned.and_then(|it| it.0),
                    self.compared,
                ]);
                Some(Entry {
                    id,
                    pvc,
                    learner: true,
                })
            }
            Some(entry) if entry.pvc == pvc => Some(Entry {
                learner: false,
                ..entry
            }),
            Some(_) => None,
        };
        Some(self.with(|it| (it.members.entry, it.members.runs) = (entry, true)))
    }

    fn faults(self) -> Vec<Self> {
        let Some(faults) = self.faults.checked_sub(1) else {
            return Vec::new();
        };
        let state = Self { faults, ..self };
        let crashed = state.with(|it| (it.operator, it.compared) = (Operator::Idle, None));
        let mut next = vec![
            crashed,
            state.with(Self::delete_pod),
            state.with(|it| it.is_node_lost ^= true),
            state.with(|it| {
                it.members.others_down = (it.members.others_down + 1).min(it.members.others);
            }),
        ];
        // The task is deleted, and another one continues.
        if self.pvc == Some((OLD, false)) {
            next.push(crashed.with(|it| it.pinned = None));
        }
        next
    }

    fn operate(mut self, decide: Decide) -> Result<Self, &'static str> {
        let entry = self.members.entry;
        let is_original_listed = entry.is_some_and(|it| it.id == OLD);
        match std::mem::replace(&mut self.operator, Operator::Idle) {
            Operator::Idle => self.operator = Operator::ReadMembers(self.members),
            Operator::ReadMembers(members) => self.operator = Operator::ReadPod(members, self.pod),
            Operator::ReadPod(members, pod) => self.plan(members, pod, decide)?,
            Operator::MovesLeader => self.members.leads = false,
            Operator::Removes(id) => {
                let removed = self.members.entry.take_if(|it| it.id == id);
                require(
                    removed.is_none_or(|it| it.pvc == OLD),
                    "removed the replacement",
                )?;
                require(!self.members.leads, "removed the leader")?;
            }
            Operator::Deletes(Some(seen), pvc) => {
                let matches = |it: Pod| {
                    it == seen || it.uid == seen.uid && seen.phase != PodPhase::Unscheduled
                };
                if self.pod.is_none_or(matches) {
                    let runs = self.pod.is_some_and(|it| it.phase == PodPhase::Scheduled);
                    require(!runs || self.has_old_pvc(), "stopped the replacement")?;
                    self.delete_pod();
                    self.operator = Operator::Deletes(None, pvc);
                }
            }
            Operator::Deletes(None, uid) => {
                require(!is_original_listed, "deleted before the removal")?;
                require(
                    uid.is_none_or(|it| it == OLD && self.may_delete_pvcs),
                    "deleted the wrong PVC",
                )?;
                self.pvc = self.pvc.map(|it| (it.0, it.1 || Some(it.0) == uid));
            }
            Operator::Forces(uid) => {
                let is_forced = self.pod.take_if(|it| it.uid == uid).is_some();
                require(
                    !is_forced || self.pvc == Some((OLD, true)),
                    "two pods can mount the volume",
                )?;
                require(!is_original_listed, "deleted before the removal")?;
            }
            Operator::Disarms => {
                require(!is_original_listed, "disarmed with a diverged member")?;
                self.members.alarm = false;
            }
            Operator::Finished => unreachable!(),
        }
        Ok(self.with(|_| {}))
    }

    /// Comparing the new member takes a round of its own. The other members' data never changes.
    fn next_step(&mut self, members: Members, seen_pod: Option<Pod>, decide: Decide) -> Decision {
        let seen = Observed {
            corrupt: Vec::from_iter(members.alarm.then_some(MemberId::NONE)),
            pod: seen_pod.map(|it| pod(it.uid, it.phase)),
            pvc: self.pvc.map(|it| pvc(it.0, it.1)),
            ..observed(members.peers())
        };
        let pinned = self.pinned.map(|(id, pod)| ReplacementResult {
            old_member_id: id.map(|it| it.to_string()),
            old_pod_uid: pod.map(|it| it.to_string()),
            old_claim_uid: Some(OLD.to_string()),
            ..ReplacementResult::default()
        });
        let inputs = ReplacementInputs {
            observed: &seen,
            pinned: pinned.as_ref(),
            comparison: None,
            pvc_removal: if self.may_delete_pvcs {
                PvcRemoval::Automatic
            } else {
                PvcRemoval::Manual
            },
        };
        let id = members.entry.map(|it| it.id);
        let mut step = decide(&inputs);
        if let Ok(Step::Compare(compared)) = &step {
            if compared.contains_key(&seen.member) && self.compared != id {
                self.compared = id;
                return step;
            }
            let comparison = tests::comparison(compared, &[OLD.into()]).with_alarms_of(&seen);
            step = decide(&ReplacementInputs {
                comparison: Some(&comparison),
                ..inputs
            });
        }
        step
    }

    fn plan(
        &mut self,
        members: Members,
        seen_pod: Option<Pod>,
        decide: Decide,
    ) -> Result<(), &'static str> {
        let step = self.next_step(members, seen_pod, decide);
        if matches!(step, Ok(Step::Remove { .. } | Step::Delete { .. })) {
            require(
                members.others_have_quorum(),
                "acted without a quorum of others",
            )?;
        }
        self.operator = match step {
            Err(_) | Ok(Step::Wait(_) | Step::Defer(_) | Step::Compare(_)) => Operator::Idle,
            Ok(Step::Pin(_)) => {
                self.pinned = Some((members.entry.map(|it| it.id), seen_pod.map(|it| it.uid)));
                Operator::Idle
            }
            Ok(Step::MoveLeader { .. }) => Operator::MovesLeader,
            Ok(Step::Remove { id, .. }) => {
                Operator::Removes(id.0.try_into().or(Err("unknown member"))?)
            }
            Ok(Step::Delete { pod, pvc }) => Operator::Deletes(
                seen_pod.filter(|_| pod),
                self.pvc.filter(|_| pvc).map(|it| it.0),
            ),
            Ok(Step::ForceDeletePod) => Operator::Forces(seen_pod.ok_or("no pod")?.uid),
            Ok(Step::Disarm { .. }) => Operator::Disarms,
            Ok(Step::Finished(_)) => {
                let is_new = |it: Entry| {
                    it.id != OLD && !it.learner && (it.pvc != OLD || !self.may_delete_pvcs)
                };
                require(
                    members.entry.is_some_and(is_new),
                    "finished without a replacement",
                )?;
                require(!members.alarm || members.others_down > 0, "left the alarm")?;
                Operator::Finished
            }
        };
        Ok(())
    }
}

/// Checks every step, and that the task can finish from every state without a further fault.
fn search(start: State, decide: Decide) -> Result<(), String> {
    let mut predecessors = HashMap::from([(start, Vec::new())]);
    let (mut open, mut can_finish) = (vec![start], Vec::new());
    while let Some(state) = open.pop() {
        if state.operator == Operator::Finished {
            can_finish.push(state);
            continue;
        }
        let mut next = [state.kubernetes(), state.faults()].concat();
        next.extend(state.sidecar());
        next.push(state.with(|it| it.members.others_down = 0));
        next.push(
            state
                .operate(decide)
                .map_err(|it| format!("{it}: {state:?}"))?,
        );
        for next in next {
            let known = predecessors.entry(next).or_insert_with(|| {
                open.push(next);
                Vec::new()
            });
            known.extend((next.faults == state.faults).then_some(state));
        }
    }
    while let Some(state) = can_finish.pop() {
        can_finish.extend(predecessors.remove(&state).unwrap_or_default());
    }
    predecessors
        .keys()
        .next()
        .map_or(Ok(()), |it| Err(format!("stuck: {it:?}")))
}

fn start(others: u64, may_delete_pvcs: bool, faults: u8) -> State {
    State {
        members: Members {
            entry: Some(Entry {
                id: OLD,
                pvc: OLD,
                learner: false,
            }),
            runs: true,
            leads: true,
            alarm: true,
            others,
            others_down: 0,
        },
        pod: Some(Pod {
            uid: OLD,
            phase: PodPhase::Scheduled,
        }),
        pvc: Some((OLD, false)),
        is_node_lost: false,
        may_delete_pvcs,
        pinned: None,
        compared: None,
        operator: Operator::Idle,
        faults,
    }
}

#[test]
fn replacement_is_safe_and_can_finish() {
    assert_eq!(search(start(2, true, 1), decide), Ok(()));
    assert_eq!(search(start(2, false, 2), decide), Ok(()));
}

#[test]
#[ignore = "slow: searches three faults and five members, where CI stops at two faults and three members"]
fn replacement_is_safe_with_more_faults() {
    for (others, may_delete_pvcs) in [(2, true), (4, true), (2, false)] {
        assert_eq!(search(start(others, may_delete_pvcs, 3), decide), Ok(()));
    }
}

#[test]
fn search_finds_broken_decisions() {
    let without_force: Decide = |inputs| {
        decide(inputs).map(|it| {
            if it == Step::ForceDeletePod {
                Step::Wait(String::new())
            } else {
                it
            }
        })
    };
    let without_pvc_pin: Decide = |inputs| {
        let pinned = inputs.pinned.map(|it| ReplacementResult {
            old_claim_uid: inputs.observed.pvc.as_ref().map(|it| it.uid.clone()),
            ..it.clone()
        });
        decide(&ReplacementInputs {
            pinned: pinned.as_ref(),
            ..*inputs
        })
    };
    assert!(
        search(start(2, true, 1), without_force)
            .unwrap_err()
            .starts_with("stuck")
    );
    assert!(
        !search(start(2, true, 0), without_pvc_pin)
            .unwrap_err()
            .starts_with("stuck")
    );
}
