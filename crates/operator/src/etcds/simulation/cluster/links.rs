//! A broken link between two followers. Both keep serving through the leader.

use std::collections::BTreeSet;

use druid_operator_core::etcds::BASE;
use druid_sidecar_core::links::{heartbeat_patch, probe_report};
use druid_upgrade::etcd::links::SETTLE_TIME;
use druid_upgrade::etcd::member::MemberId;
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use super::FakeCluster;

/// An action that the operator has decided before the link broke can arrive this much later.
const RACE: SignedDuration = SignedDuration::from_secs(2);

const FIRST_REPORT: SignedDuration = SignedDuration::from_secs(1);

pub(super) struct BrokenLink {
    pods: [String; 2],
    since: Timestamp,
    until: Timestamp,
}

fn reported_peers(lease: &Value) -> BTreeSet<MemberId> {
    let report = probe_report(lease);
    report.map_or_default(|(_, peers)| peers)
}

impl FakeCluster {
    /// Does nothing unless the Etcd has two followers.
    pub(in super::super) fn break_link(&mut self, etcd: &str, until: Timestamp) {
        let mut followers = self.listed(etcd);
        followers.retain(|pod| self.leaders.get(etcd) != Some(pod));

        if let [one, other, ..] = &followers[..] {
            self.broken_link = Some(BrokenLink {
                pods: [one.clone(), other.clone()],
                since: self.now,
                until,
            });
        }
    }

    pub(in super::super) fn repair_link(&mut self) {
        self.broken_link = None;
    }

    fn broken_link(&self) -> Option<&BrokenLink> {
        self.broken_link
            .as_ref()
            .filter(|link| self.now < link.until)
    }

    /// Returns the heartbeats at which the sidecars report that the link has broken, and that it works again.
    pub(super) fn link_reports(&self) -> impl Iterator<Item = Timestamp> {
        let link = self.broken_link.iter();
        link.flat_map(|link| [link.since + FIRST_REPORT, link.until])
    }

    fn is_cut(&self, pod: &str, peer: &str) -> bool {
        self.broken_link()
            .is_some_and(|link| link.pods == [pod, peer] || link.pods == [peer, pod])
    }

    /// Without peer timeouts, etcd does not notice the dropped packets of a connection that it has opened earlier.
    fn notices_broken_link(&self) -> bool {
        let Some(link) = self.broken_link() else {
            return false;
        };
        let mut ends = link.pods.iter().filter_map(|pod| self.members.get(pod));
        ends.any(|member| member.version == BASE || member.mounted >= link.since)
    }

    pub(super) fn active_peers(&self, pod: &str) -> BTreeSet<MemberId> {
        let is_inactive = |peer: &str| self.is_cut(pod, peer) && self.notices_broken_link();

        let peers = self.members.iter();
        peers
            .filter(|(peer, _)| self.up(peer) && !is_inactive(peer))
            .map(|(_, member)| MemberId(member.number))
            .collect()
    }

    /// Publishes the peers that the sidecar of a running member cannot reach.
    pub(super) fn report_link_probe(&mut self, pod: &str) {
        let peers = self.members.iter();
        let unreachable: BTreeSet<_> = peers
            .filter(|(peer, _)| self.is_cut(pod, peer))
            .map(|(_, member)| MemberId(member.number))
            .collect();

        let lease = self.server.get("leases", pod);
        if lease.is_some_and(|lease| reported_peers(lease) != unreachable) {
            self.server.edit("leases", pod, self.now, |lease| {
                json_patch::merge(lease, &heartbeat_patch(&unreachable));
            });
            self.server.changed.insert(self.members[pod].etcd.clone());
        }
    }

    /// Returns the broken link if the operator can have seen it, and must still wait for it even in a rollback.
    fn awaited_link(&self) -> Option<[String; 2]> {
        let link = self.broken_link()?;
        let age = self.now.duration_since(link.since);

        let are_ends_up = link.pods.iter().all(|pod| self.up(pod));
        let is_awaited = are_ends_up && RACE < age && age < SETTLE_TIME;
        is_awaited.then(|| link.pods.clone())
    }

    pub(super) fn check_links_without(&mut self, restarted: &str) {
        let Some((etcd, _)) = restarted.rsplit_once('-') else {
            return;
        };

        if let Some([one, other]) = self.awaited_link()
            && one.starts_with(etcd)
            && restarted != one
            && restarted != other
        {
            self.breaks(format!(
                "{restarted} is restarted while {one} and {other} cannot reach each other"
            ));
        }
    }

    pub(super) fn check_new_leader(&mut self, pod: &String) {
        if self.awaited_link().is_some_and(|ends| ends.contains(pod)) {
            self.breaks(format!("{pod} is made the leader, and cuts off a member"));
        }
    }
}
