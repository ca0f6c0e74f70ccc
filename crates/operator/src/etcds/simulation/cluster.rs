//! Simulates Kubernetes and etcd: pod creation, member startup, leader election, the cluster version and snapshots.

mod attempts;
mod backups;
mod drain;
mod kubelet;
mod links;
pub(super) mod pod_policy;
mod registry;
pub(super) mod relay;
mod scheduler;
mod wal;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use druid_api::TaskSnapshot;
use druid_etcd::observe::Survey;
use druid_operator_core::etcds::{BASE, NEXT};
use druid_operator_core::render::Spec;
use druid_operator_core::render::{HostPaths, NetworkPolicies};
use druid_operator_core::rollout::Policy;
use druid_sidecar_core::lease::LEAVES;
use druid_sidecar_core::relay::PREFIX;
use druid_upgrade::etcd::cluster::{
    Answer, Answered, ClusterState, ForcedSnapshots, Hashes, Listed, PreflightReads, SnapshotWork,
    Status, Switch, Verifier,
};
use druid_upgrade::etcd::member::{MemberId, MemberName};
use druid_upgrade::etcd::member_files::{ConfState, MemberFiles};
use druid_upgrade::etcd::version::{Minor, Version, requires_downgrade_job};
use jiff::{SignedDuration, Timestamp};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use tokio::sync::watch;

pub(super) use self::backups::Backups;
pub(super) use self::kubelet::Node;
use self::registry::{Registry, version};
use super::server::{Request, Server};
use crate::relay::MemberClient;

/// The time that a pod takes to terminate.
const GRACE: SignedDuration = SignedDuration::from_millis(300);

/// A pod and the member in it.
#[derive(Clone, Debug)]
pub(super) struct Member {
    etcd: String,
    pub(super) version: Version,
    pub(super) tls: bool,
    /// When the volume is mounted.
    mounted: Timestamp,
    /// When the member starts serving, unless it fails first.
    up: Timestamp,
    number: u64,
    /// The reported pod status: started and ready.
    shown: Option<(bool, bool)>,
    /// When the kubelet restarts the member with the patched images.
    restarts_at: Option<Timestamp>,
    restarts: u32,
    /// The mounted etcd configuration.
    config: String,
    /// The database quota that etcd was started with.
    quota: Option<u64>,
    /// Why its containers do not run.
    failure: Option<&'static str>,
    /// The container that crash-loops beside a healthy etcd.
    crashing_container: Option<&'static str>,
}

pub(super) const SIDECAR: &str = "backup-restore";

impl Member {
    fn is_sidecar_crashing(&self) -> bool {
        self.crashing_container == Some(SIDECAR)
    }

    fn pod_status(&self, begun: bool, up: bool) -> Value {
        let crashes = if self.failure == Some("CrashLoopBackOff") {
            2
        } else {
            0
        };
        let state = if let Some(reason) = self.failure.filter(|_| begun) {
            json!({ "waiting": { "reason": reason } })
        } else if begun {
            json!({ "running": { "startedAt": self.mounted.to_string() } })
        } else {
            json!({ "waiting": { "reason": "ContainerCreating" } })
        };
        let ready = if up && self.crashing_container.is_none() {
            "True"
        } else {
            "False"
        };
        let container = |name| {
            json!({
                "name": name, "image": "i", "imageID": "", "ready": up, "state": state,
                "restartCount": self.restarts + crashes, "containerID": self.restarts.to_string(),
            })
        };
        let mut containers = vec![container("etcd"), container(SIDECAR)];
        if let Some(name) = self.crashing_container {
            containers.retain(|container| container["name"] != name);
            let state = json!({ "waiting": { "reason": "CrashLoopBackOff" } });
            containers.push(json!({ "name": name, "restartCount": 2, "state": state }));
        }
        let ip = begun.then(|| format!("10.0.{}.{}", self.number / 250 % 250, self.number % 250));
        json!({
            "podIP": ip,
            "conditions": [
                { "type": "Ready", "status": ready }, { "type": "ContainersReady", "status": ready },
            ],
            "containerStatuses": containers,
        })
    }
}

/// Adds the start time, and the time at which the readiness has changed.
fn with_times(mut status: Value, before: &Value, now: Timestamp) -> Value {
    let now = json!(Timestamp::from_second(now.as_second()).unwrap());
    let or_now = |time: &Value| if time.is_null() { &now } else { time }.clone();
    status["startTime"] = or_now(&before["startTime"]);

    let was_ready = &before["conditions"][0];
    let ready = &mut status["conditions"][0];
    ready["lastTransitionTime"] = if ready["status"] == was_ready["status"] {
        or_now(&was_ready["lastTransitionTime"])
    } else {
        now.clone()
    };
    status
}

/// The simulated environment of the operator.
pub(super) struct FakeCluster {
    pub(super) server: Server,
    pub(super) now: Timestamp,
    rng: SmallRng,
    pub(super) node: Node,
    pub(super) drain: drain::Drain,
    pub(super) registry: Registry,
    /// `None` if every pod gets a node at once.
    scheduler: Option<scheduler::Scheduler>,
    pub(super) pod_policy: Option<pod_policy::PodPolicy>,
    /// The size of every database, in bytes.
    pub(super) db_size: u64,
    /// How many seconds the members' clocks are behind the operator's.
    pub(super) clock_lag: i64,
    pub(super) sidecars: relay::Sidecars,
    broken_link: Option<links::BrokenLink>,
    pub(super) backups: Option<Backups>,
    /// If set, operators start with the feature gate enabled.
    pub(super) rollout: Option<Policy>,
    pub(super) host_paths: HostPaths,
    pub(super) network_policies: NetworkPolicies,
    /// Keyed by pod name.
    pub(super) members: BTreeMap<String, Member>,
    /// The etcd version that last wrote to each volume.
    pub(super) data: BTreeMap<String, Version>,
    leaders: BTreeMap<String, String>,
    agreed: BTreeMap<String, Minor>,
    /// The target of each active downgrade job, keyed by Etcd.
    jobs: BTreeMap<String, Minor>,
    /// Whether the members' WALs contain v2 API requests.
    pub(super) v2_data: bool,
    pub(super) wal: wal::Wal,
    /// The version of each Etcd's verified snapshot, if one was taken since all members ran the old version.
    verified: BTreeMap<String, Version>,
    /// The number of full reads of an etcd's data.
    pub(super) deep_reads: u32,
    /// How often each snapshot was verified.
    pub(super) reads: BTreeMap<String, u32>,
    reading: Vec<(Timestamp, watch::Sender<SnapshotWork>, SnapshotWork, String)>,
    /// The earliest time at which volumes are mounted.
    pub(super) volumes_from: Timestamp,
    /// The earliest time at which the tasks of users finish.
    pub(super) tasks_from: Timestamp,
    pub(super) attempts: Vec<attempts::RunningAttempt>,
    /// No grant can stop the request that a stalled operator has already decided on.
    pub(super) is_former_leader_acting: bool,
    /// When authentication was enabled.
    pub(super) auth: Option<Timestamp>,
    /// Whether any user has a password, while authentication is enabled.
    pub(super) has_passwords: Answered<bool>,
    /// Etcds whose template changed without requiring a restart: by a takeover from etcd-druid, or by scaling.
    pub(super) older_pods_stay: BTreeSet<String>,
    /// The time of the operator's first pending restart request, by pod.
    restart_began: BTreeMap<String, Timestamp>,
    /// When the operator last queried the members.
    pub(super) asked: Timestamp,
    /// The first violated invariant.
    pub(super) broken: Option<String>,
}

fn millis(it: i64) -> SignedDuration {
    SignedDuration::from_millis(it)
}

fn ordinal(pod: &str) -> u16 {
    pod.rsplit_once('-')
        .and_then(|(_, it)| it.parse().ok())
        .unwrap_or_default()
}

impl FakeCluster {
    pub(super) fn new(seed: u64, now: Timestamp) -> Self {
        Self {
            server: Server::default(),
            now,
            rng: SmallRng::seed_from_u64(seed),
            node: Node::Well,
            drain: drain::Drain::default(),
            registry: Registry::default(),
            scheduler: None,
            pod_policy: None,
            db_size: 1,
            clock_lag: 0,
            sidecars: relay::Sidecars::default(),
            broken_link: None,
            backups: None,
            rollout: None,
            host_paths: HostPaths::default(),
            network_policies: NetworkPolicies::Unmanaged,
            members: BTreeMap::new(),
            data: BTreeMap::new(),
            leaders: BTreeMap::new(),
            agreed: BTreeMap::new(),
            jobs: BTreeMap::new(),
            v2_data: false,
            wal: wal::Wal::default(),
            verified: BTreeMap::new(),
            deep_reads: 0,
            reads: BTreeMap::new(),
            reading: Vec::new(),
            volumes_from: now,
            tasks_from: now,
            attempts: Vec::new(),
            is_former_leader_acting: false,
            auth: None,
            has_passwords: Answered::Known(true),
            older_pods_stay: BTreeSet::new(),
            restart_began: BTreeMap::new(),
            asked: now,
            broken: None,
        }
    }

    pub(super) fn up(&self, pod: &str) -> bool {
        let object = self.server.get("pods", pod);
        let stays = object.is_some_and(|it| it["metadata"]["deletionTimestamp"].is_null());
        stays
            && self
                .members
                .get(pod)
                .is_some_and(|it| it.up <= self.now && it.failure.is_none())
    }

    /// Returns the member list, derived from the volumes.
    pub(super) fn listed(&self, etcd: &str) -> Vec<String> {
        let its = |it: &&String| it.rsplit_once('-').is_some_and(|(of, _)| of == etcd);
        self.data.keys().filter(its).cloned().collect()
    }

    pub(super) fn leader(&self, etcd: &str) -> Option<&String> {
        let listed = self.listed(etcd);
        let up = listed.iter().filter(|it| self.up(it)).count();
        self.leaders
            .get(etcd)
            .filter(|it| up > listed.len() / 2 && self.up(it))
    }

    pub(super) fn fail(&mut self, pod: &str, until: Timestamp) {
        if let Some(member) = self.members.get_mut(pod) {
            member.up = member.up.max(until);
        }
    }

    /// Makes a member crash until its pod is replaced.
    pub(super) fn crash_loop(&mut self, pod: &str) {
        let member = self.members.get_mut(pod).unwrap();
        (member.failure, member.shown) = (Some("CrashLoopBackOff"), None);
    }

    /// Makes [`SIDECAR`] or an injected container crash beside a healthy etcd, until the pod is replaced.
    pub(super) fn crash_container(&mut self, pod: &str, name: &'static str) {
        let member = self.members.get_mut(pod).unwrap();
        member.crashing_container = Some(name);
        member.shown = None;
    }

    /// Checks that a restart is safe. Called before the operator deletes a pod or patches its images.
    pub(super) fn check_restart(&mut self, pod: &str) {
        let stale = self.now.duration_since(self.asked) > millis(500);
        let Some((etcd, _)) = pod.rsplit_once('-') else {
            return;
        };
        // The restart of a member that cannot start is no disruption.
        if self
            .members
            .get(pod)
            .is_none_or(|it| it.failure.is_none() && it.mounted <= self.now)
        {
            self.check_exclusive(etcd, &format!("{pod} is restarted"));
        }
        let others = self.listed(etcd).into_iter().filter(|it| it != pod);
        let away: Vec<_> = others.filter(|it| !self.stays_up(it)).collect();
        if self.stays_up(pod) && !away.is_empty() && !stale {
            self.breaks(format!(
                "{pod} is restarted while {} are away",
                away.join(", ")
            ));
        }
        if self.stays_up(pod) && !stale {
            self.check_links_without(pod);
        }
        if self.would_stall(etcd, pod) {
            self.breaks(format!("{pod} is restarted into a pull that does not end"));
        }
        self.restart_began.entry(pod.to_owned()).or_insert(self.now);
    }

    /// Called before the operator writes a StatefulSet. Only the start of a hibernation or a scale-out needs a grant.
    pub(super) fn check_replicas(&mut self, etcd: &str, set: &Value) {
        let before = self
            .server
            .get("statefulsets", etcd)
            .and_then(|it| it["spec"]["replicas"].as_u64());
        if let Some((before @ 1.., after)) = before.zip(set["spec"]["replicas"].as_u64())
            && (after == 0 || after > before && !self.has_limited_nodes(etcd))
        {
            self.check_exclusive(etcd, &format!("{etcd} scales from {before} to {after}"));
        }
    }

    /// Checks that reported success is real. Called after each status write.
    pub(super) fn check_status(&mut self, etcd: &Value) {
        let (metadata, status) = (&etcd["metadata"], &etcd["status"]);
        let newest = status["observedGeneration"] == metadata["generation"];
        let says = status["lastOperation"]["state"] == "Succeeded";
        let name = metadata["name"].as_str().unwrap_or_default();
        let Some(set) = self.server.get("statefulsets", name) else {
            return;
        };
        let revision = revision(name, &set["spec"]["template"]);
        let replicas = etcd["spec"]["replicas"].as_u64().unwrap_or_default();
        let image = |spec: &Value| version(&spec["containers"][0]["image"]);
        let release = image(&set["spec"]["template"]["spec"]);
        let stays = self.older_pods_stay.contains(name);
        let is_as_asked = |pod: &Value| {
            pod["metadata"]["labels"]["controller-revision-hash"] == revision.as_str()
                || stays && image(&pod["spec"]) == release
        };
        let pods = (0..replicas).map(|it| format!("{name}-{it}"));
        let old: Vec<_> = pods
            .filter(|it| !self.server.get("pods", it).is_some_and(is_as_asked))
            .collect();
        let has_pods = metadata["deletionTimestamp"].is_null()
            && etcd["spec"]["externallyManagedMemberAddresses"].is_null();
        if newest && says && has_pods && !old.is_empty() {
            let old = old.join(", ");
            self.breaks(format!(
                "success is said, and {old} are not as they are asked for"
            ));
        }
    }

    /// Manually changes a pod's image to the other version.
    pub(super) fn change_image(&mut self, pod: &str) {
        let now = self.now;
        let Some(member) = self.members.get_mut(pod).filter(|it| it.up <= now) else {
            return;
        };
        // Only upgrade: an old version cannot start with a newer cluster version.
        if member.version == NEXT || member.restarts_at.is_some() {
            return;
        }
        (member.version, member.up) = (NEXT, now + millis(300));
        self.data.insert(pod.to_owned(), NEXT);
        self.server.edit("pods", pod, now, |it| {
            it["spec"]["containers"][0]["image"] = json!("somebody/etcd:v3.5.27");
        });
    }

    /// Returns the pods that get client requests.
    pub(super) fn endpoints(&self, etcd: &str) -> Vec<String> {
        let mut pods = self.listed(etcd);
        pods.retain(|pod| self.up(pod) && self.members[pod].crashing_container.is_none());
        pods
    }

    /// Returns the endpoints of the client Service.
    pub(super) fn behind(&self, request: &Request) -> Value {
        let service = request.labels.first().map(|(_, it)| it.as_str());
        let etcd = service
            .and_then(|it| it.strip_suffix("-client"))
            .unwrap_or_default();
        let endpoints: Vec<_> = (self.endpoints(etcd).into_iter())
            .filter_map(|it| self.server.get("pods", &it))
            .map(|it| json!({ "addresses": [it["status"]["podIP"]], "conditions": { "ready": true } }))
            .collect();
        json!({ "kind": "List", "apiVersion": "v1", "metadata": {}, "items": [{
            "metadata": {}, "addressType": "IPv4", "endpoints": endpoints,
        }] })
    }

    pub(super) fn breaks(&mut self, what: String) {
        self.broken.get_or_insert(what);
    }

    /// Returns the time of the next scheduled event.
    pub(super) fn next(&self) -> Option<Timestamp> {
        let members = self
            .members
            .values()
            .flat_map(|it| [it.mounted, it.up, it.restarts_at.unwrap_or(it.up)]);
        let pods = self.server.all("pods").filter_map(|(_, it)| leaves(it));
        let reading = self.reading.iter().map(|it| it.0);
        let tasks = self.attempts.iter().map(|it| it.due);
        let evictions = self.drain.granted.iter().map(|(_, at)| *at);
        let all = members
            .chain(pods)
            .chain(reading)
            .chain(tasks)
            .chain(evictions)
            .chain(self.link_reports())
            .chain(self.backup_reports());
        all.filter(|it| *it > self.now).min()
    }

    /// Processes all scheduled events up to `now`.
    pub(super) fn advance(&mut self, now: Timestamp) {
        self.now = now;
        self.delete_evicted_pods();
        self.pods_leave();
        let sets: Vec<_> = self
            .server
            .all("statefulsets")
            .map(|(name, _)| name.clone())
            .collect();
        for set in sets {
            self.stateful_set(&set);
        }
        self.schedule();
        self.join();
        self.retry_images();
        self.run_jobs();
        self.restart_patched();
        self.show_pods();
        self.elect();
        self.take_snapshots();
        self.finish_attempts();
        let now = self.now;
        let (done, rest) = std::mem::take(&mut self.reading)
            .into_iter()
            .partition(|it| it.0 <= now);
        self.reading = rest;
        let done: Vec<_> = done;
        for (_, sender, work, etcd) in done {
            if sender.send(work).is_ok() {
                let of = self.listed(&etcd).iter().map(|it| self.data[it]).min();
                self.verified.insert(etcd.clone(), of.unwrap_or(BASE));
                self.server.changed.insert(etcd);
            }
        }
    }

    fn pods_leave(&mut self) {
        let now = self.now;
        let gone = |it: &Value| leaves(it).is_some_and(|it| it <= now);
        let pods = self.server.all("pods").filter(|(_, it)| gone(it));
        let pods: Vec<_> = pods.map(|(name, _)| name.clone()).collect();
        for pod in pods {
            self.server.remove(&("pods".to_owned(), pod.clone()), now);
            self.members.remove(&pod);
        }
    }

    fn stateful_set(&mut self, name: &str) {
        let now = self.now;
        let set = self.server.get("statefulsets", name);
        let Some(set) = set.filter(|it| it["metadata"]["deletionTimestamp"].is_null()) else {
            return;
        };
        let replicas = set["spec"]["replicas"].as_u64().unwrap_or(1);
        if set["status"]["observedGeneration"] != set["metadata"]["generation"] {
            let key = (
                "controllerrevisions".to_owned(),
                revision(name, &set["spec"]["template"]),
            );
            let kept = json!({ "metadata": {}, "revision": 1, "data": { "spec": set["spec"] } });
            self.server.put(key, kept, now);
            self.check_template(name);
            self.server.edit("statefulsets", name, now, |it| {
                let revision = revision(name, &it["spec"]["template"]);
                it["status"] = json!({
                    "observedGeneration": it["metadata"]["generation"], "updateRevision": revision,
                    "currentRevision": it["status"]["currentRevision"].as_str().unwrap_or(&revision), "replicas": replicas, "readyReplicas": replicas,
                });
            });
        }
        let have = self.listed(name).len() as u64;
        if replicas > 0 && replicas < have {
            self.breaks(format!("{replicas} of {have} members of {name} wake up"));
        }
        for at in 0..replicas {
            let pod = format!("{name}-{at}");
            if self.server.get("pods", &pod).is_none()
                && self.admits_pod("statefulsets", name, &pod)
            {
                self.create(&pod, name);
            }
        }
        let pods = self.server.all("pods").map(|(name, _)| name.clone());
        let pods: Vec<_> = pods
            .filter(|it| it.rsplit_once('-').is_some_and(|(of, _)| of == name))
            .collect();
        for pod in pods
            .into_iter()
            .filter(|it| u64::from(ordinal(it)) >= replicas)
        {
            self.server.delete(&("pods".to_owned(), pod), now);
        }
        self.complete_update(name);
    }

    /// Counts the updated pods. Only `RollingUpdate` advances the current revision, and it must find no outdated pod.
    fn complete_update(&mut self, name: &str) {
        let set = self.server.get("statefulsets", name).unwrap();
        let status = &set["status"];
        let pods = (0..status["replicas"].as_u64().unwrap_or_default())
            .filter_map(|it| self.server.get("pods", &format!("{name}-{it}")));
        let updated = pods
            .filter(|it| {
                it["metadata"]["labels"]["controller-revision-hash"] == status["updateRevision"]
            })
            .count();
        let rolls = set["spec"]["updateStrategy"]["type"] == "RollingUpdate";
        let is_complete = status["replicas"] == updated;
        if rolls || status["updatedReplicas"] != updated {
            self.server.edit("statefulsets", name, self.now, |it| {
                it["status"]["updatedReplicas"] = json!(updated);
                if rolls && is_complete {
                    it["status"]["currentRevision"] = it["status"]["updateRevision"].clone();
                }
            });
        }
        if rolls && !is_complete {
            self.breaks(format!("Kubernetes replaces the outdated pods of {name}"));
        }
    }

    fn create(&mut self, pod: &str, etcd: &str) {
        let set = self
            .server
            .get("statefulsets", etcd)
            .cloned()
            .unwrap_or_default();
        let now = self.now;
        let mut object = set["spec"]["template"].clone();
        object["metadata"]["labels"]["controller-revision-hash"] =
            set["status"]["updateRevision"].clone();
        object["metadata"]["ownerReferences"] = json!([{
            "apiVersion": "apps/v1", "kind": "StatefulSet", "name": etcd, "controller": true,
            "uid": set["metadata"]["uid"],
        }]);
        let is_pending = self.has_limited_nodes(etcd);
        if !is_pending {
            object["spec"]["nodeName"] = json!("node");
        }
        let tls = object["spec"]["volumes"]
            .as_array()
            .into_iter()
            .flatten()
            .any(|it| it["name"] == "etcd-ca");
        let image = self.store_pod(pod, object);
        let mounted = (now + millis(self.rng.random_range(20..200))).max(self.volumes_from);
        let mounted = if is_pending {
            self.postponed()
        } else {
            mounted
        };
        let index = etcd
            .bytes()
            .fold(0_u64, |number, byte| number * 31 + u64::from(byte));
        let version = version(&image);
        self.members.insert(
            pod.to_owned(),
            Member {
                etcd: etcd.to_owned(),
                version,
                tls,
                mounted,
                up: mounted + millis(self.rng.random_range(100..700)),
                number: index * 100 + u64::from(ordinal(pod)) + 1,
                shown: None,
                restarts_at: None,
                restarts: 0,
                config: self.config(etcd),
                quota: self.quota(etcd),
                failure: self.registry.waiting_reason(&image),
                crashing_container: None,
            },
        );
        if self.is_marked_as_leaving(pod) {
            self.fail(pod, Timestamp::MAX);
        } else if !is_pending {
            self.starts(pod, version);
        }
        let pvc = set["spec"]["volumeClaimTemplates"][0].clone();
        let name = format!(
            "{}-{pod}",
            pvc["metadata"]["name"].as_str().unwrap_or_default()
        );
        let key = ("persistentvolumeclaims".to_owned(), name);
        if !self.server.objects.contains_key(&key) {
            let mut pvc = json!({ "spec": pvc["spec"], "status": { "phase": "Bound" } });
            pvc["metadata"]["labels"] = set["spec"]["selector"]["matchLabels"].clone();
            self.server.put(key, pvc, now);
            if let Some(scheduler) = &mut self.scheduler {
                scheduler.volumes.remove(pod);
            }
        }
    }

    /// Returns whether a member's Lease forbids it to rejoin.
    fn is_marked_as_leaving(&self, pod: &str) -> bool {
        let lease = self.server.get("leases", pod);
        lease.is_some_and(|it| !it["metadata"]["annotations"][LEAVES].is_null())
    }

    /// Returns whether a sidecar keeps its member out of the client Service for a scale-in.
    fn leaves_service(&self, pod: &str) -> bool {
        self.is_marked_as_leaving(pod) && !self.sidecars.foreign.contains(pod)
    }

    /// Rejoins removed members that are desired again.
    fn join(&mut self) {
        let held = self
            .members
            .iter()
            .filter(|(_, it)| it.up == Timestamp::MAX);
        let held = held.filter(|(pod, _)| !self.is_marked_as_leaving(pod));
        let back: Vec<_> = held.map(|(pod, it)| (pod.clone(), it.version)).collect();
        for (pod, version) in back {
            self.starts(&pod, version);
            if let Some(member) = self.members.get_mut(&pod) {
                member.up = self.now + millis(300);
            }
        }
    }

    /// A volume records no patch version, so a recreated Etcd may start on any patch of its minor version without a snapshot.
    pub(super) fn forget_patch_versions(&mut self, etcd: &str) {
        for (pod, version) in &mut self.data {
            if pod.starts_with(&format!("{etcd}-")) {
                version.patch = u16::MAX;
            }
        }
    }

    /// Starts a member with the data on its volume.
    pub(super) fn starts(&mut self, pod: &str, version: Version) {
        self.sidecars.restart(pod);
        if self.members.get(pod).is_some_and(|it| it.failure.is_some()) {
            return;
        }
        let before = self.data.insert(pod.to_owned(), version);
        let Some((etcd, _)) = pod.rsplit_once('-') else {
            return;
        };
        if let Some(agreed) = self.agreed.get(etcd).copied()
            && (requires_downgrade_job(agreed, version.minor)
                || agreed.minor.abs_diff(version.minor.minor) > 1)
        {
            self.breaks(format!(
                "{pod} starts on {version} in a cluster of {agreed}"
            ));
        }
        if before
            .is_some_and(|it| it < version && self.verified.get(etcd).is_none_or(|of| *of < it))
        {
            self.breaks(format!(
                "{pod} starts on {version} without a verified snapshot"
            ));
        }
        // A passed preflight is valid for one minute, and for all members once the first has restarted.
        let began = self.restart_began.remove(pod).unwrap_or(self.now);
        let refused = self.has_passwords != Answered::Known(false)
            && self
                .auth
                .is_some_and(|it| began.duration_since(it) > SignedDuration::from_secs(70));
        let first = self
            .listed(etcd)
            .iter()
            .filter(|it| self.data[*it] == version)
            .count()
            == 1;
        if before.is_some_and(|it| it < version) && refused && first {
            self.breaks(format!(
                "{pod} starts on {version} although that is refused"
            ));
        }
    }

    fn show_pods(&mut self) {
        let now = self.now;
        for (pod, member) in self.members.clone() {
            let (begun, up) = (member.mounted <= now, self.up(&pod));
            let is_ready =
                up && self.passes_quorum_read(&member.etcd) && !self.leaves_service(&pod);
            if member.shown != Some((begun, is_ready)) {
                self.server.edit("pods", &pod, now, |it| {
                    it["status"] =
                        with_times(member.pod_status(begun, is_ready), &it["status"], now);
                });
                self.members
                    .entry(pod.clone())
                    .and_modify(|it| it.shown = Some((begun, is_ready)));
            }
            if up {
                let role = if self.leader(&member.etcd) == Some(&pod) {
                    "Leader"
                } else {
                    "Member"
                };
                let cluster_id = self.cluster_id(&member.etcd);
                let holder = format!("{:x}:{cluster_id:x}:{role}", member.number);
                let whole = Timestamp::from_second(now.as_second() / 10 * 10 - self.clock_lag)
                    .expect("a time");
                let renewed = format!("{whole:.6}");
                let held = self.server.get("leases", &pod).map(|it| &it["spec"]);
                if held
                    .is_some_and(|it| it["renewTime"] != renewed || it["holderIdentity"] != holder)
                    && !member.is_sidecar_crashing()
                {
                    self.server.edit("leases", &pod, now, |it| {
                        it["spec"]["holderIdentity"] = json!(holder);
                        it["spec"]["renewTime"] = json!(renewed);
                    });
                    if !self.sidecars.foreign.contains(&pod) {
                        self.edit_lease_unwatched(&pod, |it| {
                            it["metadata"]["annotations"][PREFIX] = json!(renewed);
                        });
                    }
                }
                self.report_link_probe(&pod);
            }
        }
    }

    fn elect(&mut self) {
        let etcds: BTreeSet<_> = self.members.values().map(|it| it.etcd.clone()).collect();
        for etcd in etcds {
            let listed = self.listed(&etcd);
            let ups: Vec<_> = listed.iter().filter(|it| self.up(it)).collect();
            if self.leader(&etcd).is_none() && ups.len() > listed.len() / 2 {
                self.leaders.insert(etcd.clone(), ups[0].clone());
            }
            if ups.len() == listed.len() && !ups.is_empty() {
                let versions = ups.iter().map(|it| self.members[*it].version);
                let lowest = versions.clone().min().expect("a member");
                let highest = versions.max().expect("a member");
                self.jobs
                    .retain(|of, to| *of != etcd || *to < highest.minor);
                self.agreed.insert(
                    etcd.clone(),
                    self.jobs.get(&etcd).copied().unwrap_or(lowest.minor),
                );
                if highest == BASE && self.verified.contains_key(&etcd) && !self.rolls(&etcd) {
                    self.verified.remove(&etcd);
                }
            }
        }
    }

    /// Returns whether the pod template has the next version or an attempt is in progress.
    fn rolls(&self, etcd: &str) -> bool {
        let set = self.server.get("statefulsets", etcd);
        let image =
            set.map(|it| version(&it["spec"]["template"]["spec"]["containers"][0]["image"]));
        let map = self
            .server
            .get("configmaps", &format!("{etcd}-druid-state"));
        let text = map.and_then(|it| it["data"]["state.json"].as_str());
        let state: Value = serde_json::from_str(text.unwrap_or("null")).unwrap();
        let phase = &state["state"]["upgrade"]["record"]["phase"];
        image > Some(BASE) || !(phase.is_null() || phase == "Succeeded")
    }

    fn revision(&self) -> i64 {
        self.now.as_second() - 1_700_000_000
    }
}

fn leaves(pod: &Value) -> Option<Timestamp> {
    let at: Timestamp = pod["metadata"]["deletionTimestamp"]
        .as_str()?
        .parse()
        .ok()?;
    Some(at + GRACE)
}

fn revision(set: &str, template: &Value) -> String {
    use std::hash::{DefaultHasher, Hash as _, Hasher as _};
    let mut hasher = DefaultHasher::new();
    template.to_string().hash(&mut hasher);
    format!("{set}-{:x}", hasher.finish())
}

/// The operator's interface to the simulated members.
#[derive(Clone)]
pub(in super::super) struct Members(pub(super) Arc<Mutex<FakeCluster>>);

fn etcd_of<T>(members: &[(MemberName, T)]) -> String {
    let first = members
        .first()
        .and_then(|(name, _)| name.0.rsplit_once('-'));
    first.map_or_default(|(etcd, _)| etcd.to_owned())
}

impl Members {
    fn cluster(&self) -> MutexGuard<'_, FakeCluster> {
        self.0.lock().expect("nobody has panicked")
    }

    pub(in super::super) fn survey(&self, members: &[(MemberName, MemberClient)]) -> Survey {
        let uses_tls = |it: &MemberClient| Some(it.direct.endpoint().is_tls());
        let members = members
            .iter()
            .map(|(name, it)| (name.clone(), uses_tls(it)));
        self.answers(&members.collect::<Vec<_>>())
    }

    /// Queries the members as the plugin does. A crashed sidecar does not respond.
    pub(in super::super) fn query_through_sidecars(
        cluster: &Arc<Mutex<FakeCluster>>,
        spec: &Spec,
    ) -> ClusterState {
        let this = Self(Arc::clone(cluster));
        let is_crashing = |name: &String| {
            let members = &this.cluster().members;
            members.get(name).is_some_and(Member::is_sidecar_crashing)
        };
        let members = spec.members().filter(|name| !is_crashing(name));
        let members: Vec<_> = members.map(|name| (MemberName(name), None)).collect();

        // The safety checks need the time of the operator's last query.
        let asked = this.cluster().asked;
        let survey = this.answers(&members);
        this.cluster().asked = asked;
        survey.etcd
    }

    /// With each member, whether the operator's direct connection uses TLS; `None` if its own sidecar calls it.
    fn answers(&self, members: &[(MemberName, Option<bool>)]) -> Survey {
        let mut cluster = self.cluster();
        cluster.asked = cluster.now;
        let etcd = etcd_of(members);
        let leader = cluster.leader(&etcd).cloned();
        let number = |pod: &String| MemberId(cluster.members[pod].number);
        let leads = leader.as_ref().map_or(MemberId::NONE, number);
        let answer = |(name, tls): &(MemberName, Option<bool>)| {
            let member = cluster.members.get(&name.0).filter(|_| cluster.up(&name.0));
            let Some(member) = member.filter(|it| {
                tls.is_none_or(|tls| it.tls == tls && !cluster.sidecars.network_blocked)
            }) else {
                return (name.clone(), Answer::Silent("no answer".to_owned()));
            };
            let status = Status {
                id: MemberId(member.number),
                version: member.version,
                cluster_version: cluster.agreed.get(&etcd).copied(),
                leader: leads,
                term: 1,
                raft_index: 100,
                raft_applied_index: 100,
                revision: cluster.revision(),
                db_size: cluster.db_size,
                db_size_in_use: cluster.db_size,
                quota: member.quota,
                storage_version: cluster.agreed.get(&etcd).copied(),
                downgrade: cluster.jobs.get(&etcd).copied(),
                learner: false,
                ready: Ok(()),
                errors: Vec::new(),
                active_peers: Some(cluster.active_peers(&name.0)),
            };
            (name.clone(), Answer::Status(status))
        };
        let answers: BTreeMap<_, _> = members.iter().map(answer).collect();
        let changed = answers.values().any(|it| it.status().is_some());
        let listed = cluster.listed(&etcd).into_iter().map(|pod| Listed {
            id: cluster
                .members
                .get(&pod)
                .map_or(MemberId(7), |it| MemberId(it.number)),
            name: MemberName(pod),
            learner: false,
        });
        let unknown = "nobody answers".to_owned();
        let known = leader.is_some() && changed;
        Survey {
            has_certificate_failure: false,
            etcd: ClusterState {
                members: answers,
                membership: if known {
                    Answered::Known(listed.collect())
                } else {
                    Answered::Unknown(unknown.clone())
                },
                alarms: if known {
                    Answered::Known(Vec::new())
                } else {
                    Answered::Unknown(unknown)
                },
                has_new_pod: false,
            },
            listed: Vec::new(),
        }
    }

    pub(in super::super) fn deep(
        &self,
        members: &[(MemberName, MemberClient)],
        hashes: Hashes,
    ) -> PreflightReads {
        let mut cluster = self.cluster();
        cluster.deep_reads += 1;
        let off =
            |(name, _): &(MemberName, MemberClient)| (name.clone(), Answered::Known(Switch::Off));
        PreflightReads {
            hashes,
            auth: Answered::Known(if cluster.auth.is_some() {
                Switch::On
            } else {
                Switch::Off
            }),
            downgrade: members.iter().map(off).collect(),
            terms: Answered::Known((1, 1)),
            write: None,
            has_users: None,
            has_passwords: None,
            verifier: None,
            files: BTreeMap::new(),
            forced_snapshots: ForcedSnapshots::default(),
            corruption: BTreeMap::new(),
        }
    }

    pub(in super::super) fn has_passwords(&self) -> Answered<bool> {
        self.cluster().has_passwords.clone()
    }

    pub(in super::super) fn verifier(&self) -> Verifier {
        if self.cluster().any_sidecar_has("foreign-sidecar") {
            Verifier::Foreign
        } else {
            Verifier::Able
        }
    }

    pub(in super::super) fn set_downgrade_job<T>(
        &self,
        members: &[(MemberName, T)],
        to: Option<Minor>,
    ) {
        let (mut cluster, etcd) = (self.cluster(), etcd_of(members));
        cluster.jobs.remove(&etcd);
        cluster.jobs.extend(to.map(|to| (etcd, to)));
    }

    pub(in super::super) fn member_files(&self, pods: &[String]) -> Vec<Answered<MemberFiles>> {
        let cluster = self.cluster();
        let ids = || {
            pods.iter()
                .filter_map(|it| cluster.members.get(it))
                .map(|it| MemberId(it.number))
        };
        let files = ids().map(|member| MemberFiles {
            member,
            database: ConfState::of(ids().map(|id| (id, true))),
            raft: None,
            v2_in_snapshot: false,
            v2_in_log: cluster.v2_data,
            removed: Some([].into()),
            // As an older sidecar, which leaves the most to the operator.
            v2_entries: None,
        });
        files.map(Answered::Known).collect()
    }

    pub(in super::super) fn mounted_configs(&self, pods: &[String]) -> Vec<Answered<String>> {
        let cluster = self.cluster();
        let file = |pod| {
            cluster
                .members
                .get(pod)
                .map_or_default(|it| it.config.clone())
        };
        pods.iter().map(file).map(Answered::Known).collect()
    }

    pub(in super::super) fn move_leader(&self, to: MemberId) {
        let mut cluster = self.cluster();
        let found = cluster.members.iter().find(|(_, it)| it.number == to.0);
        let found = found.map(|(pod, it)| (it.etcd.clone(), pod.clone()));
        if let Some((_, pod)) = &found {
            cluster.check_new_leader(pod);
        }
        cluster.leaders.extend(found);
    }

    /// Removes a member from etcd. Its pod stays, and its data becomes stale.
    pub(in super::super) fn remove(&self, member: MemberId) {
        let mut cluster = self.cluster();
        let found = cluster.members.iter().find(|(_, it)| it.number == member.0);
        let Some((pod, etcd)) = found.map(|(pod, it)| (pod.clone(), it.etcd.clone())) else {
            return;
        };
        cluster.check_exclusive(&etcd, &format!("{pod} is removed"));
        if !cluster.is_marked_as_leaving(&pod) {
            cluster.breaks(format!("{pod} is removed, and may join again"));
        }
        let is_pod_ready = cluster.members[&pod]
            .shown
            .is_some_and(|(_, is_ready)| is_ready);
        if is_pod_ready && !cluster.sidecars.foreign.contains(&pod) {
            cluster.breaks(format!("{pod} is removed, and is in the client Service"));
        }
        if cluster.leader(&etcd) == Some(&pod) {
            cluster.breaks(format!("{pod} is removed, and leads"));
        }
        let now = cluster.now;
        cluster.data.remove(&pod);
        if let Some(member) = cluster.members.get_mut(&pod) {
            member.up = Timestamp::MAX;
        }
        cluster.advance(now);
        let remaining = cluster.listed(&etcd);
        let staying = remaining
            .iter()
            .filter(|pod| cluster.up(pod) && !cluster.drain.is_evicting(pod));
        if cluster.leader(&etcd).is_none() || staying.count() <= remaining.len() / 2 {
            cluster.breaks(format!("{etcd} has no quorum without {pod}"));
        }
    }

    pub(in super::super) fn verify(
        &self,
        snapshot: &TaskSnapshot,
    ) -> watch::Receiver<SnapshotWork> {
        let mut cluster = self.cluster();
        let (sender, receiver) = watch::channel(SnapshotWork::Verifying);
        *cluster.reads.entry(snapshot.name.clone()).or_default() += 1;
        let etcd = snapshot
            .name
            .strip_prefix("Full-")
            .and_then(|it| it.split_once('-'));
        let etcd = etcd.map_or_default(|(it, _)| it.to_owned());
        let work = SnapshotWork::Verified {
            revision: snapshot.revision,
            bytes: 1,
            sha256: "00".to_owned(),
        };
        let at = cluster.now + millis(600);
        cluster.reading.push((at, sender, work, etcd));
        receiver
    }
}
