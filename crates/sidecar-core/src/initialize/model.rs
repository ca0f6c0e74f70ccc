//! An exhaustive, bounded state search over the start decision, for three members and for one member that is scaled out
//! to three.
//!
//! The faults are late pods, crashes (also between two steps of an action), a lost volume, a corrupt WAL, an
//! unavailable API server and unreachable peers. A cluster with quorum accepts a write immediately, and updates the
//! Leases and the backup store as soon as they are available.
//!
//! `histories` adds the faults in which the content of the data matters: forks, a second writer and volumes set back.
//! `two_clusters` adds a move, and a second cluster that responds at the same endpoints.

#![allow(
    clippy::struct_excessive_bools,
    reason = "the fields are independent facts about a member"
)]

mod histories;
mod two_clusters;

use std::collections::{BTreeMap, BTreeSet, HashSet};

use druid_etcd_format::Revision;
use druid_etcd_format::data_dir::ClusterId;
use druid_upgrade::etcd::member::MemberName;

use super::super::history::{History, PeerAnswer, PeerHistory, others};
use super::*;
use crate::data_loss::DataPolicy;
use crate::lease::RunHistory;
use crate::recovery::{Instruction, Order};

/// A safeguard to disable. The search must find a violation without each of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DisabledGuard {
    Nothing,
    /// The other members are not queried.
    Others,
    /// A corrupt WAL is never rebuilt.
    Rebuilt,
    /// An unreadable Lease is taken to mean that the member has never run.
    Lease,
    /// The volume does not record a hold.
    Held,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Pod {
    Off,
    Sidecar,
    Etcd,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Disk {
    cluster: usize,
    /// Whether the member's cluster ever had a leader.
    had_leader: bool,
    written: bool,
    damaged: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Member {
    pod: Pod,
    disk: Option<Disk>,
    /// Whether data containing the write was moved aside on the member's volume.
    aside: bool,
    /// Whether the Lease shows that the member has run.
    ran: bool,
    /// Whether the volume records a hold.
    held: bool,
    /// Whether the member has seen the current hold order.
    answered: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum MemberRole {
    None,
    Learner,
    /// A voting member that has never run.
    Founder,
    Voter,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Backups {
    None,
    /// The backups include every write.
    All,
    /// The backups predate the write.
    Old,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Backup {
    NoStore,
    Nothing,
    /// The backup lacks the write.
    Old,
    All,
}

/// The possible clusters: bootstrapped by one member, bootstrapped by three members, and restored from a backup.
const CLUSTERS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct ModelState {
    size: usize,
    api: bool,
    /// Whether member 0 has a hold order.
    hold: bool,
    members: [Member; 3],
    roles: [[MemberRole; 3]; CLUSTERS],
    /// Whether a write was ever acknowledged.
    written: bool,
    backup: Backup,
    /// Whether the write never reaches the backup store.
    lags: bool,
    /// Whether the sidecars predate `/member/history`.
    old: bool,
    /// How many volumes may still be lost or corrupted.
    faults: u8,
    /// The policy in the Leases. It is never revoked, so the members must notice a store or a scale-out themselves.
    data_policy: DataPolicy,
}

fn name(member: usize) -> MemberName {
    MemberName(member.to_string())
}

fn revision(written: bool) -> Revision {
    if written {
        Revision::FIRST.next()
    } else {
        Revision::FIRST
    }
}

impl ModelState {
    fn new(size: usize, store: Backups) -> Self {
        let member = Member {
            pod: Pod::Off,
            disk: None,
            aside: false,
            ran: false,
            held: false,
            answered: false,
        };
        Self {
            size,
            api: true,
            hold: false,
            members: [member; 3],
            roles: [[MemberRole::None; 3]; CLUSTERS],
            written: false,
            backup: match store {
                Backups::None => Backup::NoStore,
                Backups::All | Backups::Old => Backup::Nothing,
            },
            lags: store == Backups::Old,
            old: false,
            faults: 1,
            data_policy: DataPolicy::Protected,
        }
    }

    fn founded(&self) -> usize {
        usize::from(self.size > 1)
    }

    fn running(&self, cluster: usize) -> impl Iterator<Item = usize> {
        (0..3).filter(move |it| {
            let member = &self.members[*it];
            let of = member.disk.is_some_and(|disk| disk.cluster == cluster);
            member.pod == Pod::Etcd && of && self.roles[cluster][*it] != MemberRole::None
        })
    }

    fn serves(&self, cluster: usize) -> bool {
        let votes = |it: usize| {
            matches!(
                self.roles[cluster][it],
                MemberRole::Founder | MemberRole::Voter
            )
        };
        let all = (0..3).filter(|it| votes(*it)).count();
        self.running(cluster).filter(|it| votes(*it)).count() * 2 > all
    }

    /// Lets a cluster with quorum make progress. Returns the violated invariant as an error.
    fn settle(&mut self) -> Result<(), &'static str> {
        let serving: Vec<_> = (0..CLUSTERS).filter(|it| self.serves(*it)).collect();
        let [cluster] = serving[..] else {
            return if serving.is_empty() {
                Ok(())
            } else {
                Err("two clusters")
            };
        };
        let running: Vec<_> = self.running(cluster).collect();
        let has = |it: &Member| it.disk.is_some_and(|disk| disk.written);
        let write_survives =
            self.members.iter().any(|it| has(it) || it.aside) || self.backup == Backup::All;
        let served = running.iter().any(|it| has(&self.members[*it]));
        if self.written && write_survives && !served {
            return Err("a write is lost");
        }
        self.written = true;
        for at in running {
            self.roles[cluster][at] = MemberRole::Voter;
            let member = &mut self.members[at];
            member.ran |= self.api;
            if let Some(disk) = &mut member.disk {
                (disk.had_leader, disk.written) = (true, true);
            }
        }
        self.backup = match self.backup {
            Backup::NoStore => Backup::NoStore,
            Backup::Nothing | Backup::Old | Backup::All if self.lags => Backup::Old,
            Backup::Nothing | Backup::Old | Backup::All => Backup::All,
        };
        Ok(())
    }

    fn lease(&self, member: usize, without: DisabledGuard) -> RunHistory {
        match (self.api, self.members[member].ran) {
            (false, _) if without != DisabledGuard::Lease => RunHistory::Unknown(String::new()),
            (true, true) => RunHistory::Before,
            (_, _) => RunHistory::Never,
        }
    }

    fn readable_policy(&self) -> DataPolicy {
        if self.api {
            self.data_policy
        } else {
            DataPolicy::Protected
        }
    }

    fn instruction(&self, at: usize) -> LeaseInstruction {
        match (self.api, self.hold && at == 0) {
            (false, _) => LeaseInstruction::Unknown(String::new()),
            (true, true) => LeaseInstruction::Order(Instruction::new("t", Order::Hold)),
            (true, false) => LeaseInstruction::Nothing,
        }
    }

    /// Runs the start decision for member `at`, and answers its probes from the model.
    fn decide(&self, at: usize, peers_reachable: bool, without: DisabledGuard) -> Decision {
        let member = &self.members[at];
        let broken = || "broken".to_owned();
        let mut inputs = StartInputs {
            data: member
                .disk
                .map_or(LocalData::Absent, |disk| LocalData::Readable {
                    database: revision(disk.written),
                    log: OnDemand::Found(revision(disk.written)),
                    deep: if disk.damaged {
                        OnDemand::Broken(broken())
                    } else {
                        OnDemand::Found(())
                    },
                }),
            rebuilt_revision: OnDemand::NotYet,
            is_on_hold: member.held && without != DisabledGuard::Held,
            run_history: self.lease(at, without),
            instruction: self.instruction(at),
            store: self.store(),
            backup_history: OnDemand::Found(druid_backup_core::history::History::Same),
            cluster: MembershipStatus::NotYet,
            peer_history: PeerHistory::NotYet,
            is_multi_member: self.size > 1,
            data_policy: self.readable_policy(),
            ..tests::inputs()
        };
        loop {
            match decide(&inputs) {
                Ok(decision) => return decision,
                Err(Probe::Rebuilt) => {
                    // Only the data of a single-member cluster can be rebuilt.
                    let alone = member.disk.is_some_and(|disk| {
                        let roles = self.roles[disk.cluster];
                        roles.iter().filter(|it| **it != MemberRole::None).count() == 1
                    });
                    inputs.rebuilt_revision = if alone && without != DisabledGuard::Rebuilt {
                        OnDemand::Found(revision(member.disk.is_some_and(|disk| disk.written)))
                    } else {
                        OnDemand::Broken(broken())
                    };
                }
                Err(Probe::Cluster) => {
                    let serves = (0..CLUSTERS).find(|it| peers_reachable && self.serves(*it));
                    inputs.cluster = match serves.map(|it| self.roles[it][at]) {
                        None => MembershipStatus::Silent,
                        Some(MemberRole::None) => MembershipStatus::NotListed,
                        Some(MemberRole::Learner | MemberRole::Founder) => MembershipStatus::Added,
                        Some(MemberRole::Voter) => MembershipStatus::Listed,
                    };
                }
                Err(Probe::PeerHistory) => {
                    inputs.peer_history = if without == DisabledGuard::Others {
                        PeerHistory::NeverRan
                    } else {
                        self.others(at, peers_reachable, without)
                    };
                }
                Err(
                    probe @ (Probe::Log
                    | Probe::Deep
                    | Probe::Store
                    | Probe::History(_)
                    | Probe::PeerData(_)),
                ) => {
                    panic!("{probe:?}")
                }
            }
        }
    }

    fn store(&self) -> StoreState {
        match self.backup {
            Backup::NoStore => StoreState::None,
            Backup::Nothing => StoreState::Empty,
            Backup::Old => StoreState::Holds(revision(false)),
            Backup::All => StoreState::Holds(revision(true)),
        }
    }

    fn others(&self, at: usize, peers_reachable: bool, without: DisabledGuard) -> PeerHistory {
        let id = |cluster: usize| ClusterId(cluster as u64);
        let answered: BTreeMap<_, _> = (0..self.size)
            .filter(|it| *it != at)
            .map(|it| {
                let member = &self.members[it];
                let answered = if self.old {
                    PeerAnswer::Unsupported
                } else if peers_reachable && member.pod != Pod::Off {
                    let cluster = member.disk.map_or(self.founded(), |disk| disk.cluster);
                    PeerAnswer::History(History {
                        member: name(it),
                        cluster: id(cluster).to_string(),
                        ran: member.disk.is_some_and(|disk| disk.had_leader),
                        reaches: None,
                    })
                } else {
                    PeerAnswer::Failed(String::new())
                };
                (name(it), (answered, self.lease(it, without)))
            })
            .collect();
        others(&answered, id(self.founded()))
    }

    /// Returns the state after a crash at each step of the action, and the final state in which etcd runs.
    fn act(mut self, at: usize, action: Action) -> Result<Vec<Self>, &'static str> {
        let disk = |cluster| Disk {
            cluster,
            had_leader: false,
            written: false,
            damaged: false,
        };
        let serves = (0..CLUSTERS).find(|it| self.serves(*it));
        let mut steps = Vec::new();
        if !matches!(action, Action::Keep | Action::Alone | Action::Rebuild) {
            self.members[at].aside |= self.members[at].disk.is_some_and(|disk| disk.written);
        }
        match action {
            Action::Keep | Action::Alone => {}
            Action::Rebuild => {
                if let Some(disk) = &mut self.members[at].disk {
                    disk.damaged = false;
                }
            }
            Action::StartEmpty => {
                // The former cluster ends with its only member. `settle` fails if the write survives anywhere.
                self.roles[0][at] = MemberRole::None;
                return self.act(at, Action::Begin);
            }
            Action::Clone => return Err("no source store is configured"),
            Action::Restore => {
                self.roles[2] = [MemberRole::None; 3];
                self.roles[2][at] = MemberRole::Voter;
                self.members[at].disk = Some(Disk {
                    written: self.backup == Backup::All,
                    ..disk(2)
                });
            }
            Action::Begin | Action::Follow => {
                let cluster = if action == Action::Begin {
                    self.founded()
                } else {
                    serves.ok_or("no cluster to follow")?
                };
                self.members[at].disk = None;
                steps.push(self);
                if self.roles[cluster] == [MemberRole::None; 3] {
                    for role in &mut self.roles[cluster][..self.size] {
                        *role = MemberRole::Founder;
                    }
                }
                if self.roles[cluster][at] == MemberRole::Voter {
                    return Err("a member without data reuses its ID");
                }
                self.members[at].disk = Some(disk(cluster));
            }
            Action::Join | Action::Rejoin => {
                let cluster = serves.ok_or("no cluster to join")?;
                self.roles[cluster][at] = MemberRole::None;
                steps.push(self);
                self.members[at].disk = None;
                steps.push(self);
                self.roles[cluster][at] = MemberRole::Learner;
                steps.push(self);
                self.members[at].disk = Some(disk(cluster));
            }
        }
        for step in &mut steps {
            step.members[at].pod = Pod::Off;
        }
        self.members[at].pod = Pod::Etcd;
        steps.push(self);
        Ok(steps)
    }

    /// Decides and acts for one member, with reachable and with unreachable peers.
    fn decide_and_act(
        mut self,
        at: usize,
        without: DisabledGuard,
    ) -> Result<Vec<Self>, &'static str> {
        let mut next = Vec::new();
        for peers_reachable in [true, false] {
            match self.decide(at, peers_reachable, without) {
                Decision::Do(action) | Decision::Obey(_, action) => {
                    if self.hold && self.members[at].answered {
                        return Err("a member starts while on hold");
                    }
                    next.extend(self.act(at, action)?);
                }
                Decision::Wait(Wait::Held { .. }) => {
                    (self.members[at].held, self.members[at].answered) = (true, true);
                    next.push(self);
                }
                Decision::Wait(_) | Decision::Refuse(_) => {}
            }
        }
        Ok(next)
    }

    /// Returns all successor states.
    fn next(self, holds: bool, without: DisabledGuard) -> Result<Vec<Self>, &'static str> {
        let mut next = Vec::new();
        let mut with = |change: &dyn Fn(&mut Self)| {
            let mut model = self;
            change(&mut model);
            next.push(model);
        };
        // Old sidecars rely on the Leases alone, so the model assumes that the Leases are renewed before an outage.
        let leases_current = self.members.iter().all(|it| it.ran || it.disk.is_none());
        if leases_current || !self.api || !self.old {
            with(&|it| it.api = !it.api);
        }
        if self.size == 1 && self.api && !holds {
            with(&|it| it.size = 3);
        }
        if holds && self.api && self.written {
            with(&|it| {
                it.hold = !it.hold;
                it.members[0].answered = false;
            });
        }
        for at in 0..self.size {
            if self.members[at].pod != Pod::Off {
                with(&|it| it.members[at].pod = Pod::Off);
                continue;
            }
            with(&|it| it.members[at].pod = Pod::Sidecar);
            if self.faults > 0 && self.members[at].disk.is_some() {
                with(&|it| {
                    it.faults -= 1;
                    (it.members[at].disk, it.members[at].aside) = (None, false);
                    it.members[at].held = false;
                });
                with(&|it| {
                    it.faults -= 1;
                    it.members[at]
                        .disk
                        .iter_mut()
                        .for_each(|disk| disk.damaged = true);
                });
            }
        }
        for at in 0..self.size {
            if self.members[at].pod == Pod::Sidecar {
                next.extend(self.decide_and_act(at, without)?);
            }
        }
        for model in &mut next {
            model.settle()?;
        }
        Ok(next)
    }
}

/// Visits every reachable state. Returns the clusters that ever had quorum and the number of states, or the first
/// violation.
fn search(
    start: ModelState,
    holds: bool,
    without: DisabledGuard,
) -> Result<(BTreeSet<usize>, usize), String> {
    let mut seen = HashSet::from([start]);
    let mut todo = vec![start];
    let mut served = BTreeSet::new();
    while let Some(model) = todo.pop() {
        served.extend((0..CLUSTERS).filter(|it| model.serves(*it)));
        let next = model.next(holds, without);
        for model in next.map_err(|why| format!("{why} after {model:?}"))? {
            if seen.insert(model) {
                todo.push(model);
            }
        }
    }
    Ok((served, seen.len()))
}

#[test]
fn no_split_brain_and_no_lost_write_in_any_state() {
    for (size, store, clusters) in [
        (1, Backups::None, &[0, 1][..]),
        (1, Backups::All, &[0, 1, 2]),
        (1, Backups::Old, &[0, 1, 2]),
        (3, Backups::None, &[1]),
        (3, Backups::All, &[1]),
    ] {
        for old in [false, true] {
            let mut start = ModelState::new(size, store);
            start.old = old;
            let (served, states) = search(start, false, DisabledGuard::Nothing).unwrap();
            println!("{size} members, backups {store:?}, old {old}: {states} states");
            assert!(served.iter().eq(clusters), "{size} {store:?}: {served:?}");
        }
    }
    let start = ModelState::new(1, Backups::None);
    search(start, true, DisabledGuard::Nothing).unwrap();
}

#[test]
fn a_disposable_member_starts_empty_only_if_no_copy_of_a_write_is_left() {
    for (store, holds) in [
        (Backups::None, false),
        (Backups::None, true),
        (Backups::All, false),
    ] {
        let start = ModelState {
            data_policy: DataPolicy::Disposable,
            ..ModelState::new(1, store)
        };
        search(start, holds, DisabledGuard::Nothing).unwrap();
    }
}

#[test]
fn disabling_a_guard_causes_a_violation() {
    let one = |store| ModelState::new(1, store);
    let old = ModelState {
        old: true,
        ..ModelState::new(3, Backups::None)
    };
    for (without, start, fault) in [
        (DisabledGuard::Others, one(Backups::None), "two clusters"),
        (DisabledGuard::Rebuilt, one(Backups::Old), "a write is lost"),
        (
            DisabledGuard::Lease,
            old,
            "a member without data reuses its ID",
        ),
        (
            DisabledGuard::Held,
            one(Backups::None),
            "a member starts while on hold",
        ),
    ] {
        let found = search(start, without == DisabledGuard::Held, without).unwrap_err();
        assert!(found.starts_with(fault), "{without:?}: {found}");
    }
}
