//! Searches all orders of restarts, spec changes and hibernations.

use std::collections::BTreeSet;

use super::PeerStage::{Listen, Off};
use super::{Peer, PeerStage, next_stage};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Cluster {
    template: PeerStage,
    peers: Vec<Peer>,
}

fn running(stage: PeerStage) -> Peer {
    Peer {
        stage: Some(stage),
        is_ready: true,
        is_listed_with_tls: Some(stage == Listen),
    }
}

impl Cluster {
    fn settled(template: PeerStage, members: usize) -> Self {
        Self {
            template,
            peers: vec![running(template); members],
        }
    }

    fn reconciled(mut self, target: PeerStage) -> Self {
        self.template = next_stage(self.template, target, &self.peers);
        self
    }

    /// Takes one step of a restart: the pod is deleted, is created, or becomes ready with its URL updated.
    fn restarting(mut self, member: usize) -> Self {
        let peer = &mut self.peers[member];
        match peer.stage {
            Some(_) if peer.is_ready => (peer.stage, peer.is_ready) = (None, false),
            Some(stage) => *peer = running(stage),
            None => peer.stage = Some(self.template),
        }
        self
    }

    fn hibernated_and_resumed(mut self, target: PeerStage) -> Self {
        for peer in &mut self.peers {
            (peer.stage, peer.is_ready) = (None, false);
        }
        self = self.reconciled(target);
        for peer in &mut self.peers {
            peer.stage = Some(self.template);
        }
        self.assert_quorum();
        Self::settled(self.template, self.peers.len())
    }

    /// Every member with a pod must be able to dial each member of a majority.
    fn assert_quorum(&self) {
        let has_plain = self.peers.iter().any(|it| it.stage == Some(Off));
        let has_tls = self.peers.iter().any(|it| it.stage == Some(Listen));
        let reachable = self
            .peers
            .iter()
            .filter(|it| it.stage.map(|it| it == Listen) == it.is_listed_with_tls);
        assert!(
            !(has_plain && has_tls) && 2 * reachable.count() > self.peers.len(),
            "{self:?}"
        );
    }

    fn assert_convergence(mut self, target: PeerStage) {
        for _ in 0..50 {
            self = self.reconciled(target);
            let outdated = self
                .peers
                .iter()
                .position(|it| it.stage != Some(self.template));
            if let Some(member) = self.peers.iter().position(|it| !it.is_ready).or(outdated) {
                self = self.restarting(member);
            }
        }
        assert_eq!(self, Self::settled(target, self.peers.len()));
    }
}

#[test]
fn every_order_keeps_quorum_and_reaches_the_target() {
    let (mut open, mut seen) = (
        vec![Cluster::settled(Off, 3), Cluster::settled(Off, 5)],
        BTreeSet::new(),
    );
    while let Some(cluster) = open.pop() {
        if !seen.insert(cluster.clone()) {
            continue;
        }
        cluster.assert_quorum();
        for target in [Off, Listen] {
            cluster.clone().assert_convergence(target);
            open.push(cluster.clone().reconciled(target));
            open.push(cluster.clone().hibernated_and_resumed(target));
        }
        let down = cluster.peers.iter().position(|it| !it.is_ready);
        let may_restart = (0..cluster.peers.len()).filter(|it| down.is_none_or(|down| down == *it));
        open.extend(may_restart.map(|it| cluster.clone().restarting(it)));
    }
    assert!(seen.contains(&Cluster::settled(Listen, 5)));
}

#[test]
fn a_new_cluster_and_a_single_member_need_no_intermediate_stage() {
    assert_eq!(next_stage(Off, Listen, &[]), Listen);
    assert_eq!(next_stage(Listen, Off, &[running(Listen)]), Off);
}
