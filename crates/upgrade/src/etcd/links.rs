//! Whether the members can reach each other.
//!
//! A member's health proves only its link to the current leader. Two followers can both be healthy and unable to reach
//! each other, for example while cluster DNS still returns the addresses of their previous pods. Stopping the leader then
//! costs the quorum, and making one of them the leader cuts off the other.
//!
//! Links are not part of health. One broken link would mark two members, and block the repair of either.
//!
//! # Evidence
//!
//! Each member reports its *active peers* in the metric `etcd_network_active_peers`. That metric has the result of the
//! last attempt to connect or to send, so one end alone proves nothing:
//!
//! - Raft works if only one end can connect, and the other end then reports the peer as inactive.
//! - A connection attempt that times out after a later one has succeeded leaves a working peer inactive, until the next
//!   reconnect (etcd #14523). A decision that waited for both ends without a limit could therefore wait forever.
//! - From 3.5 until the patches 3.5.37, 3.6.18 and 3.7.5, peer connections have no timeouts, so a peer stays active for
//!   minutes if the packets of an open connection are dropped (etcd #18052). The sidecars therefore probe the links too,
//!   and an observer corrects the metric with their [`LinkProbes`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use jiff::SignedDuration;

use super::cluster::{Answer, Answered, ClusterState, Status};
use super::member::{MemberId, MemberName};

/// How long a link can take to come up after a pod has got a new address. This outlasts a DNS cache of 30 s, which is the
/// default in Kubernetes and in Gardener, and etcd's retry.
pub const SETTLE_TIME: SignedDuration = SignedDuration::from_secs(45);

/// The state of the link between two members, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkState {
    /// Both ends report the other as active.
    Up,
    /// Only one end does, or the metrics of an end are unreadable.
    Unconfirmed,
    /// Neither end does.
    Down,
}

/// What one member reports about its links.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkEnd {
    pub id: MemberId,
    /// `None` if the metrics are unreadable.
    pub active_peers: Option<BTreeSet<MemberId>>,
}

impl LinkEnd {
    pub fn link_to(&self, other: &Self) -> LinkState {
        match (self.reports_active(other.id), other.reports_active(self.id)) {
            (Some(true), Some(true)) => LinkState::Up,
            (Some(false), Some(false)) => LinkState::Down,
            _ => LinkState::Unconfirmed,
        }
    }

    /// Returns `None` if the metrics are unreadable.
    pub fn reports_active(&self, peer: MemberId) -> Option<bool> {
        Some(self.active_peers.as_ref()?.contains(&peer))
    }
}

impl From<&Status> for LinkEnd {
    fn from(status: &Status) -> Self {
        Self {
            id: status.id,
            active_peers: status.active_peers.clone(),
        }
    }
}

/// The peers that each member's sidecar has failed to reach at its last heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkProbes(BTreeMap<MemberId, BTreeSet<MemberId>>);

impl FromIterator<(MemberId, BTreeSet<MemberId>)> for LinkProbes {
    fn from_iter<I: IntoIterator<Item = (MemberId, BTreeSet<MemberId>)>>(reports: I) -> Self {
        Self(reports.into_iter().collect())
    }
}

impl LinkProbes {
    /// Removes the links of `member` that the sidecars of both ends have found broken. One report alone does not count,
    /// because it names every peer that was restarting at the time of the heartbeat.
    pub fn correct(&self, member: MemberId, active_peers: &mut Option<BTreeSet<MemberId>>) {
        if let Some(active) = active_peers {
            active.retain(|peer| !(self.failed(member, *peer) && self.failed(*peer, member)));
        }
    }

    fn failed(&self, from: MemberId, to: MemberId) -> bool {
        self.0.get(&from).is_some_and(|peers| peers.contains(&to))
    }
}

/// A link that is not known to be up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    pub state: LinkState,
    /// In name order.
    pub ends: [MemberName; 2],
}

impl Link {
    pub fn is_down(&self) -> bool {
        self.state == LinkState::Down
    }

    pub fn has_end(&self, member: &MemberName) -> bool {
        self.ends.contains(member)
    }
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [one, other] = &self.ends;
        if self.is_down() {
            write!(f, "{one} and {other} cannot reach each other")
        } else {
            write!(
                f,
                "the link between {one} and {other} is not confirmed by both"
            )
        }
    }
}

/// Describes these links, if there are any.
pub fn describe(links: &[Link]) -> Option<String> {
    let descriptions: Vec<_> = links.iter().map(Link::to_string).collect();
    (!descriptions.is_empty()).then(|| descriptions.join("; "))
}

/// What to do about a link that is down.
pub const LINK_REMEDY: &str = "check DNS, NetworkPolicies and the peer port between their pods; after a pod is replaced, a \
    DNS cache can cause this for 30 s";

impl ClusterState {
    /// Returns the links that are not known to be up, worst first.
    ///
    /// Only listed voters that respond are considered. The state of any other member is a matter of its health, and etcd
    /// keeps the metric of a removed member.
    pub fn links_not_up(&self) -> Vec<Link> {
        let voters: Vec<_> = self
            .answers()
            .filter(|(_, status)| self.is_listed_voter(status.id))
            .collect();

        let mut links = Vec::new();
        for (index, (name, status)) in voters.iter().enumerate() {
            for (peer_name, peer) in &voters[index + 1..] {
                let state = LinkEnd::from(*status).link_to(&LinkEnd::from(*peer));
                if state != LinkState::Up {
                    let ends = [(*name).clone(), (*peer_name).clone()];
                    links.push(Link { state, ends });
                }
            }
        }

        links.sort_by_key(|link| std::cmp::Reverse(link.state));
        links
    }

    /// Returns the links that are known to be down.
    pub fn broken_links(&self) -> Vec<Link> {
        let mut links = self.links_not_up();
        links.retain(Link::is_down);
        links
    }

    /// Returns the links that delay an operation which does not record how long it has waited. A new pod limits the wait for
    /// an unconfirmed link instead.
    pub fn blocking_links(&self) -> Vec<Link> {
        if self.has_new_pod {
            self.links_not_up()
        } else {
            self.broken_links()
        }
    }

    /// Describes the broken links, if there are any.
    pub fn describe_broken_links(&self) -> Option<String> {
        describe(&self.broken_links())
    }

    /// Adds what the sidecars have found to the members' own reports.
    pub fn correct_links(&mut self, probes: &LinkProbes) {
        for answer in self.members.values_mut() {
            if let Answer::Status(status) = answer {
                probes.correct(status.id, &mut status.active_peers);
            }
        }
    }

    fn is_listed_voter(&self, id: MemberId) -> bool {
        match &self.membership {
            Answered::Known(list) => list.iter().any(|member| member.id == id && !member.learner),
            Answered::Unknown(_) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::examples::{Changed as _, NEW, name, seen};

    fn link(state: LinkState, one: u64, other: u64) -> Link {
        let ends = [name(one), name(other)];
        Link { state, ends }
    }

    #[test]
    fn link_is_up_if_both_ends_report_it_and_down_if_neither_does() {
        let mut cluster = seen(NEW);
        assert_eq!(cluster.etcd.links_not_up(), []);

        cluster.deactivate(2, 3);
        assert_eq!(
            cluster.etcd.links_not_up(),
            [link(LinkState::Unconfirmed, 2, 3)]
        );
        assert_eq!(cluster.etcd.describe_broken_links(), None);

        cluster.deactivate(3, 2);
        assert_eq!(
            cluster.etcd.describe_broken_links().unwrap(),
            "m2 and m3 cannot reach each other"
        );
    }

    #[test]
    fn unreadable_metrics_confirm_no_link_and_the_broken_link_comes_first() {
        let mut cluster = seen(NEW);
        cluster.cut(2, 3);
        cluster.status(1).active_peers = None;

        let expected = [
            link(LinkState::Down, 2, 3),
            link(LinkState::Unconfirmed, 1, 2),
            link(LinkState::Unconfirmed, 1, 3),
        ];
        assert_eq!(cluster.etcd.links_not_up(), expected);
    }

    #[test]
    fn probes_break_a_link_only_if_both_sidecars_agree() {
        let report = |from, to| (MemberId(from), BTreeSet::from([MemberId(to)]));
        let mut cluster = seen(NEW).etcd;

        cluster.correct_links(&[report(1, 3), report(2, 3)].into_iter().collect());
        assert_eq!(cluster.links_not_up(), []);

        cluster.correct_links(&[report(3, 2), report(2, 3)].into_iter().collect());
        assert_eq!(cluster.links_not_up(), [link(LinkState::Down, 2, 3)]);
    }

    #[test]
    fn unconfirmed_link_blocks_only_while_a_pod_is_new() {
        let mut cluster = seen(NEW);
        cluster.deactivate(2, 3);
        assert_eq!(cluster.etcd.blocking_links(), []);

        cluster.etcd.has_new_pod = true;
        let expected = [link(LinkState::Unconfirmed, 2, 3)];
        assert_eq!(cluster.etcd.blocking_links(), expected);
    }

    #[test]
    fn silent_and_removed_members_and_learners_have_no_links() {
        let mut cut = seen(NEW);
        cut.cut(2, 3);

        let mut silent = cut.clone();
        silent.silent(3);
        assert_eq!(silent.etcd.links_not_up(), []);

        let mut removed = cut.clone();
        removed.status(3).id = MemberId(9);
        assert_eq!(removed.etcd.links_not_up(), []);

        if let Answered::Known(list) = &mut cut.etcd.membership {
            list[2].learner = true;
        }
        assert_eq!(cut.etcd.links_not_up(), []);
    }
}
