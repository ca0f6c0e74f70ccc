//! A client that keeps evicting the members of the Etcd `a`, and the API server's handling of its requests.
//!
//! The client acts between any two requests of the operator. As in Kubernetes, a granted eviction shows in the budget's
//! status before the pod is deleted.

use jiff::Timestamp;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use serde_json::json;

use super::{FakeCluster, millis};

const ETCD: &str = "a";
const BUDGETS: &str = "poddisruptionbudgets";

#[derive(Debug, Default)]
pub(in super::super) struct Drain {
    /// When the client stops.
    pub(in super::super) until: Timestamp,
    /// The evicted pods, with the time of their deletion.
    pub(super) granted: Vec<(String, Timestamp)>,
}

impl Drain {
    pub(super) fn is_evicting(&self, pod: &str) -> bool {
        self.granted.iter().any(|(evicted, _)| evicted == pod)
    }
}

impl FakeCluster {
    /// Called before each request of the operator. A client that took every chance would let no operation start.
    pub(in super::super) fn maybe_evict(&mut self, is_write: bool) {
        let odds = if is_write { 3 } else { 200 };
        if self.now < self.drain.until
            && self.rng.random_ratio(1, odds)
            && let Some(pod) = self.listed(ETCD).choose(&mut self.rng)
        {
            self.evict(pod);
        }
    }

    /// Requests the eviction of a ready pod, and returns whether the budget has allowed it.
    pub(in super::super) fn evict(&mut self, pod: &str) -> bool {
        let is_available = |pod: &str| self.up(pod) && !self.drain.is_evicting(pod);
        let members = self.listed(ETCD);
        let available = members.iter().filter(|pod| is_available(pod)).count();
        let budget = self.server.get(BUDGETS, ETCD).unwrap();
        if !is_available(pod) || budget["spec"]["minAvailable"].as_u64() >= Some(available as u64) {
            return false;
        }

        let delay = millis(*[0, 300].choose(&mut self.rng).unwrap());
        self.drain.granted.push((pod.to_owned(), self.now + delay));
        self.set_disrupted(pod, Some(self.now));
        self.delete_evicted_pods();

        let staying = members.iter().filter(|pod| self.stays_up(pod)).count();
        if members.len() > 1 && staying <= members.len() / 2 {
            self.breaks(format!("the eviction of {pod} costs the quorum"));
        }
        true
    }

    pub(super) fn delete_evicted_pods(&mut self) {
        let now = self.now;
        let due: Vec<_> = self
            .drain
            .granted
            .extract_if(.., |(_, at)| *at <= now)
            .collect();
        for (pod, _) in due {
            self.set_disrupted(&pod, None);
            self.server.delete(&("pods".to_owned(), pod), now);
        }
    }

    fn set_disrupted(&mut self, pod: &str, since: Option<Timestamp>) {
        self.server.edit(BUDGETS, ETCD, self.now, |budget| {
            let pods = &mut budget["status"]["disruptedPods"];
            match since {
                Some(time) => pods[pod] = json!(time.to_string()),
                None => drop(pods.as_object_mut().unwrap().remove(pod)),
            }
        });
    }
}
