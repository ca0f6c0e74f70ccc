//! Simulates a scheduler for pods with required anti-affinity and node-local volumes.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use serde_json::json;

use super::{FakeCluster, millis, ordinal};

/// The placement of the pods of one Etcd, with at most one pod on each node.
pub(in super::super) struct Scheduler {
    etcd: String,
    nodes: u16,
    /// The node of each pod's volume.
    pub(super) volumes: BTreeMap<String, u16>,
}

impl FakeCluster {
    /// Confines an Etcd to this many nodes. Each existing member is on the node with its ordinal.
    pub(in super::super) fn limit_nodes(&mut self, etcd: &str, nodes: u16) {
        if let Some(scheduler) = &mut self.scheduler {
            scheduler.nodes = nodes;
            return;
        }
        let volumes = self.listed(etcd).into_iter();
        self.scheduler = Some(Scheduler {
            etcd: etcd.to_owned(),
            nodes,
            volumes: volumes.map(|it| (it.clone(), ordinal(&it))).collect(),
        });
    }

    /// Returns whether [`Self::schedule`] places the pods of this Etcd.
    pub(super) fn has_limited_nodes(&self, etcd: &str) -> bool {
        self.scheduler.as_ref().is_some_and(|it| it.etcd == etcd)
    }

    /// The start time of a member that waits for a node, or for etcd to accept it.
    pub(super) fn postponed(&self) -> Timestamp {
        self.now + SignedDuration::from_hours(24)
    }

    /// Places pending pods. The highest ordinal wins a node, which is the worst case for the existing members.
    pub(super) fn schedule(&mut self) {
        let Some(mut scheduler) = self.scheduler.take() else {
            return;
        };
        let pods = self.members.iter().filter(|it| it.1.etcd == scheduler.etcd);
        let pods: Vec<_> = pods.map(|(pod, _)| pod.clone()).rev().collect();
        for pod in &pods {
            let placed = pods.iter().filter(|it| self.has_node(it));
            let taken: Vec<_> = placed.map(|it| scheduler.volumes[it]).collect();
            let fits = |node: &u16| {
                !taken.contains(node) && scheduler.volumes.get(pod).is_none_or(|it| it == node)
            };
            if !self.has_node(pod)
                && let Some(node) = (0..scheduler.nodes).find(fits)
            {
                scheduler.volumes.insert(pod.clone(), node);
                self.server.edit("pods", pod, self.now, |it| {
                    it["spec"]["nodeName"] = json!("node");
                });
                self.members.get_mut(pod).unwrap().mounted = self.now;
            }
            // etcd adds a member only while all members are up.
            let listed = self.listed(&scheduler.etcd);
            let may_start = listed.contains(pod) || listed.iter().all(|it| self.up(it));
            let (up, version) = (self.members[pod].up, self.members[pod].version);
            let is_postponed = up > self.now + SignedDuration::from_hours(1) && up < Timestamp::MAX;
            if is_postponed && may_start && self.has_node(pod) && !self.is_marked_as_leaving(pod) {
                self.members.get_mut(pod).unwrap().up = self.now + millis(300);
                self.starts(pod, version);
            }
        }
        self.scheduler = Some(scheduler);
    }

    fn has_node(&self, pod: &str) -> bool {
        let pod = self.server.get("pods", pod);
        pod.is_some_and(|it| it["spec"]["nodeName"].is_string())
    }
}
