//! Simulates kubelet for in-place restarts: runs Jobs, mounts the configuration and restarts containers.

use druid_etcd_format::data_dir::summary::DataSummary;
use jiff::Timestamp;
use rand::RngExt as _;
use serde_json::{Value, json};

use super::{FakeCluster, NEXT, millis, version};

/// A fault in the node or in admission control.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum Node {
    Well,
    RunsNoJob,
    KeepsOldConfig,
    RefusesPatches,
    RewritesImages,
    IgnoresPatches,
    StallsPulls,
}

impl Node {
    /// The faults that force pod replacement, each with its reported reason.
    pub(in super::super) const FAULTS: [(Self, &str); 5] = [
        (Self::RunsNoJob, "ImageCheckFailed"),
        (Self::KeepsOldConfig, "ConfigNotMounted"),
        (Self::RefusesPatches, "Refused"),
        (Self::RewritesImages, "ImagesRewritten"),
        (Self::IgnoresPatches, "NotRestarted"),
    ];
}

impl FakeCluster {
    /// Returns whether the member will keep running. A patched or evicted pod may be stopped at any time.
    pub(super) fn stays_up(&self, pod: &str) -> bool {
        self.up(pod) && self.members[pod].restarts_at.is_none() && !self.drain.is_evicting(pod)
    }

    pub(super) fn config(&self, etcd: &str) -> String {
        let map = self.server.get("configmaps", &format!("{etcd}-config"));
        map.and_then(|it| it["data"]["etcd.conf.yaml"].as_str())
            .unwrap_or_default()
            .to_owned()
    }

    pub(super) fn quota(&self, etcd: &str) -> Option<u64> {
        let config = self.config(etcd);
        let mut lines = config.lines();
        lines.find_map(|it| it.strip_prefix("quota-backend-bytes: ")?.parse().ok())
    }

    /// Whether the sidecar of any member has this text in its image or arguments.
    pub(super) fn any_sidecar_has(&self, text: &str) -> bool {
        let mut pods = self
            .members
            .keys()
            .filter_map(|it| self.server.get("pods", it));
        pods.any(|it| it["spec"]["containers"][1].to_string().contains(text))
    }

    /// Admits a member's pod, and returns the etcd image that it ends up with.
    pub(super) fn store_pod(&mut self, name: &str, mut pod: Value) -> Value {
        self.registry.admit(&mut pod["spec"]);
        let mut image = pod["spec"]["containers"][0]["image"].clone();
        self.server
            .put(("pods".to_owned(), name.to_owned()), pod, self.now);
        if let Some(enforced) = self
            .registry
            .enforced_image
            .filter(|_| version(&image) == NEXT)
        {
            image = json!(enforced);
            self.server.edit("pods", name, self.now, |it| {
                it["spec"]["containers"][0]["image"] = json!(enforced);
            });
        }
        image
    }

    /// Handles a pod patch from the operator, which may be a dry run.
    pub(in super::super) fn patched(&mut self, pod: &mut Value, images: bool, stored: bool) {
        if images && self.node == Node::RewritesImages {
            pod["spec"]["containers"][0]["image"] = json!("mirror");
        }
        let name = pod["metadata"]["name"].as_str().unwrap();
        let config = self.config(name.rsplit_once('-').unwrap().0);
        let Some(member) = self.members.get_mut(name).filter(|_| stored) else {
            return;
        };
        if images {
            let soon = self.now + millis(self.rng.random_range(50..1500));
            member.restarts_at = Some(if self.node == Node::IgnoresPatches {
                Timestamp::MAX
            } else {
                soon
            });
        } else if self.node != Node::KeepsOldConfig {
            member.config = config;
        }
    }

    pub(super) fn restart_patched(&mut self) {
        let mut started = Vec::new();
        for (name, member) in &mut self.members {
            let due = member.restarts_at.take_if(|it| *it <= self.now);
            let pod = due.and_then(|_| self.server.get("pods", name));
            if let Some(pod) = pod.filter(|it| it["metadata"]["deletionTimestamp"].is_null()) {
                let image = &pod["spec"]["containers"][0]["image"];
                member.version = version(image);
                member.failure = self.registry.waiting_reason(image);
                member.up = member.up.max(self.now + millis(300));
                member.restarts += 1;
                member.shown = None;
                started.push((name.clone(), member.version));
            }
        }
        for (pod, version) in started {
            self.starts(&pod, version);
        }
    }

    /// Returns whether restarting a serving member would stall on an image pull.
    pub(super) fn would_stall(&self, etcd: &str, pod: &str) -> bool {
        let set = self.server.get("statefulsets", etcd);
        let next = set.map(|it| version(&it["spec"]["template"]["spec"]["containers"][0]["image"]));
        self.node == Node::StallsPulls
            && self.stays_up(pod)
            && next > Some(self.members[pod].version)
    }

    pub(super) fn run_jobs(&mut self) {
        let stalls = self.node == Node::StallsPulls;
        let is_due = |job: &str| {
            let pod = self.server.get("pods", &format!("job.{job}"));
            pod.is_none_or(|it| !stalls && it["status"]["phase"] == "Pending")
        };
        let jobs = self.server.all("jobs");
        let due = jobs.filter(|(name, _)| self.node != Node::RunsNoJob && is_due(name));
        let pods = due.map(|(name, job)| {
            let mut spec = job["spec"]["template"]["spec"].clone();
            self.registry.admit(&mut spec);
            let statuses = spec["containers"].as_array().unwrap().iter().map(|it| {
                let says = format!("etcd Version: {}", version(&it["image"]));
                let state = if stalls {
                    json!({ "waiting": { "reason": "ContainerCreating" } })
                } else if self.registry.lacks(&it["image"]) {
                    json!({ "waiting": { "reason": "ErrImagePull" } })
                } else if let Some(pvc) = spec["volumes"][0]["persistentVolumeClaim"]["claimName"].as_str() {
                    let (etcd, pod) = pvc.split_once('-').unwrap();
                    let data = self.data.get(pod).map_or_else(DataSummary::default, |_| DataSummary {
                        version: self.agreed.get(etcd).copied(),
                        binary_version: Some(version(&it["image"]).minor),
                        members: self.listed(etcd),
                        peer_urls: vec![format!("http://{pod}.{etcd}-peer.n.svc:2380")],
                    });
                    json!({ "terminated": { "exitCode": 0, "message": json!(data).to_string() } })
                } else if it["name"] != "etcd" {
                    json!({ "terminated": { "exitCode": 0 } })
                } else {
                    json!({ "terminated": { "exitCode": 0, "message": says } })
                };
                json!({ "name": it["name"], "state": state })
            });
            let phase = if stalls { "Pending" } else { "Succeeded" };
            let pod = json!({
                "metadata": {
                    "labels": { "batch.kubernetes.io/controller-uid": job["metadata"]["uid"] },
                    "ownerReferences": [{ "apiVersion": "batch/v1", "kind": "Job", "name": name, "uid": job["metadata"]["uid"] }],
                },
                "spec": spec, "status": { "phase": phase, "containerStatuses": statuses.collect::<Value>() },
            });
            (format!("job.{name}"), pod)
        });
        for (name, pod) in pods.collect::<Vec<_>>() {
            if self.admits_pod("jobs", name.trim_start_matches("job."), &name) {
                self.server.put(("pods".to_owned(), name), pod, self.now);
            }
        }
    }
}
