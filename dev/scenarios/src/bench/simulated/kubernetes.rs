//! Simulates the `StatefulSet`, Job and endpoint controllers, and the kubelets. A replaced pod keeps its address and
//! remains an endpoint of its Service.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use druid_api::names;
use druid_operator_core::etcds::{BASE, NEXT};
use druid_operator_core::images::ImageVector;
use druid_operator_core::render::{IMAGE_CHECK, Release};
use druid_upgrade::etcd::version::Version;
use futures_util::StreamExt as _;
use http::Method;
use kube::Client;
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind};
use kube::runtime::WatchStreamExt as _;
use kube::runtime::watcher::{self, watcher};
use serde_json::{Value, json};
use tokio::sync::{Semaphore, mpsc};

use super::cluster::{Clusters, MemberRef};
use super::etcds::number;
use super::objects::Objects;
use super::{AT_ONCE, FleetError, leases, network};

/// etcd's downtime during a container restart.
const RESTART: Duration = Duration::from_millis(500);

const CORE: &str = "/api/v1";
const APPS: &str = "/apis/apps/v1";

/// Routes each changed `StatefulSet`, pod and Job to the task of its Etcd.
pub(super) fn start(client: &Client, clusters: &Arc<Clusters>) {
    let permits = Arc::new(Semaphore::new(2 * AT_ONCE));
    let next = ImageVector::default().images(Release::Next);
    let next_image: Arc<str> = next.map_or_default(|it| it.etcd).into();
    let tasks = (0..clusters.size.etcds).map(|etcd| {
        let (sender, changes) = mpsc::unbounded_channel();
        let controller = Controller {
            api: Objects::of(client, etcd, &permits),
            clusters: Arc::clone(clusters),
            next_image: Arc::clone(&next_image),
            etcd,
            set: None,
            pods: BTreeMap::new(),
            jobs: Vec::new(),
        };
        tokio::spawn(controller.run(changes));
        sender
    });
    let tasks: Arc<[_]> = tasks.collect();
    let ours = format!("{}={}", names::MANAGED_BY, names::MANAGER);
    let checks = format!("{}={IMAGE_CHECK}", names::COMPONENT);
    for (group, kind, labels) in [
        ("apps", "StatefulSet", &ours),
        ("", "Pod", &ours),
        ("batch", "Job", &checks),
    ] {
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, "v1", kind));
        let api = Api::<DynamicObject>::all_with(client.clone(), &resource);
        let events = watcher(api, watcher::Config::default().labels(labels)).default_backoff();
        let tasks = Arc::clone(&tasks);
        tokio::spawn(events.applied_objects().for_each(move |object| {
            let owner = |it: &DynamicObject| number(it.metadata.name.as_ref()?.split('-').next()?);
            if let Some((etcd, object)) = object.ok().and_then(|it| Some((owner(&it)?, it))) {
                // A task that has exited has already reported its error.
                let _ = tasks[etcd].send((kind, Box::new(object)));
            }
            async {}
        }));
    }
}

/// A `StatefulSet` as it was last seen.
struct StatefulSet {
    uid: Option<String>,
    generation: Option<i64>,
    revision: String,
    /// Stored as a string to save memory across thousands of Etcds.
    template: String,
}

/// A pod as its kubelet knows it.
struct Pod {
    uid: Value,
    image: Value,
    restarts: u32,
    /// The annotation value that last triggered a remount of the configuration.
    refreshed: Option<String>,
}

/// Simulates Kubernetes for one Etcd, handling changes sequentially.
struct Controller {
    api: Objects,
    clusters: Arc<Clusters>,
    next_image: Arc<str>,
    etcd: usize,
    set: Option<StatefulSet>,
    /// By ordinal.
    pods: BTreeMap<usize, Pod>,
    /// The UIDs of the Jobs that have run.
    jobs: Vec<Option<String>>,
}

impl Controller {
    async fn run(mut self, mut changes: mpsc::UnboundedReceiver<(&str, Box<DynamicObject>)>) {
        while let Some((kind, object)) = changes.recv().await {
            let done = match kind {
                "StatefulSet" => Box::pin(self.stateful_set(&object)).await,
                "Pod" => Box::pin(self.pod(&object)).await,
                _ => Box::pin(self.job(&object)).await,
            };
            if let Err(error) = done {
                let what = format!("a {kind} of e{}: {error}", self.etcd);
                return self.clusters.broke(what);
            }
        }
    }

    fn member(&self, ordinal: usize) -> MemberRef {
        let etcd = self.etcd;
        MemberRef { etcd, ordinal }
    }

    fn version(&self, image: &Value) -> Version {
        if *image == *self.next_image {
            NEXT
        } else {
            BASE
        }
    }

    async fn stateful_set(&mut self, object: &DynamicObject) -> Result<(), FleetError> {
        let generation = object.metadata.generation;
        if self.set.as_ref().map(|it| it.generation) >= Some(generation) {
            return Ok(());
        }
        let template = &object.data["spec"]["template"];
        let mut hasher = DefaultHasher::new();
        template.hash(&mut hasher);
        let revision = format!("e{}-{:x}", self.etcd, hasher.finish());
        let kept = json!({
            "metadata": { "name": revision }, "revision": generation, "data": { "spec": { "template": template } },
        });
        let api = &self.api;
        api.send(Method::POST, APPS, "controllerrevisions", &kept)
            .await?;
        let members = self.clusters.size.members;
        let status = json!({ "status": {
            "observedGeneration": generation, "replicas": members, "readyReplicas": members,
            "updateRevision": revision,
        } });
        let before = self.set.replace(StatefulSet {
            uid: object.metadata.uid.clone(),
            generation,
            revision,
            template: template.to_string(),
        });
        if before.is_none() {
            self.create_endpoints().await?;
            for ordinal in 0..members {
                self.create_pod(ordinal).await?;
            }
        }
        let path = format!("statefulsets/e{}/status", self.etcd);
        self.api.send(Method::PATCH, APPS, &path, &status).await?;
        Ok(())
    }

    async fn create_endpoints(&self) -> Result<(), FleetError> {
        let service = format!("e{}-client", self.etcd);
        let endpoints = (0..self.clusters.size.members)
            .map(|it| json!({ "addresses": [network::address(self.member(it))] }));
        let slice = json!({
            "metadata": { "name": service, "labels": { "kubernetes.io/service-name": service } },
            "addressType": "IPv4", "endpoints": endpoints.collect::<Value>(),
        });
        let (api, group) = (&self.api, "/apis/discovery.k8s.io/v1");
        api.send(Method::POST, group, "endpointslices", &slice)
            .await?;
        Ok(())
    }

    async fn create_pod(&mut self, ordinal: usize) -> Result<(), FleetError> {
        let Some(set) = &self.set else { return Ok(()) };
        let (owner, name) = (format!("e{}", self.etcd), self.pod_name(ordinal));
        let mut pod: Value = serde_json::from_str(&set.template)?;
        pod["metadata"]["name"] = json!(name);
        pod["metadata"]["labels"][names::REVISION] = json!(set.revision);
        pod["metadata"]["ownerReferences"] = json!([{
            "apiVersion": "apps/v1", "kind": "StatefulSet", "name": owner, "uid": set.uid, "controller": true,
        }]);
        pod["spec"]["nodeName"] = json!(format!("node-{ordinal}"));
        let claim = json!({ "name": owner, "persistentVolumeClaim": { "claimName": format!("{owner}-{name}") } });
        if let Some(volumes) = pod["spec"]["volumes"].as_array_mut() {
            volumes.push(claim);
        }
        let created = self.api.send(Method::POST, CORE, "pods", &pod).await?;
        let known = Pod {
            uid: created["metadata"]["uid"].clone(),
            image: pod["spec"]["containers"][0]["image"].clone(),
            restarts: 0,
            refreshed: None,
        };
        self.start(ordinal, known).await?;
        // The operator may create this object after the StatefulSet.
        let mut wait = Duration::from_secs(1);
        while !leases::renew(&self.api, &self.clusters, self.member(ordinal)).await? {
            tokio::time::sleep(wait).await;
            wait = (3 * wait).min(Duration::from_secs(30));
        }
        Ok(())
    }

    fn pod_name(&self, ordinal: usize) -> String {
        format!("e{}-{ordinal}", self.etcd)
    }

    /// Starts a pod's containers and reports the result in its status.
    async fn start(&mut self, ordinal: usize, mut pod: Pod) -> Result<(), FleetError> {
        let member = self.member(ordinal);
        let up = self.clusters.start(member, self.version(&pod.image));
        let state = if up {
            json!({ "running": {} })
        } else {
            pod.restarts += 2;
            json!({ "waiting": { "reason": "CrashLoopBackOff", "message": "the image is bad" } })
        };
        let container = |name| {
            json!({
                "name": name, "ready": up, "state": state,
                "restartCount": pod.restarts, "containerID": format!("simulated://{}", pod.restarts),
            })
        };
        let condition = |kind| json!({ "type": kind, "status": if up { "True" } else { "False" } });
        let status = json!({ "status": {
            "phase": "Running", "podIP": network::address(member),
            "conditions": [condition("Ready"), condition("ContainersReady")],
            "containerStatuses": [container("etcd"), container("backup-restore")],
        } });
        self.pods.insert(ordinal, pod);
        let path = format!("pods/{}/status", self.pod_name(ordinal));
        self.api.send(Method::PATCH, CORE, &path, &status).await?;
        Ok(())
    }

    async fn pod(&mut self, object: &DynamicObject) -> Result<(), FleetError> {
        let metadata = &object.metadata;
        let mut known = self.pods.iter();
        let known = known.find(|(_, it)| it.uid.as_str() == metadata.uid.as_deref());
        let Some((ordinal, mut pod)) = known
            .map(|(ordinal, _)| *ordinal)
            .and_then(|it| self.pods.remove_entry(&it))
        else {
            return Ok(());
        };
        let image = &object.data["spec"]["containers"][0]["image"];
        let annotations = metadata.annotations.as_ref();
        let refresh = annotations.and_then(|it| it.get(names::CONFIG_REFRESH));
        if metadata.deletion_timestamp.is_some() {
            self.clusters.stop(self.member(ordinal));
            tokio::time::sleep(RESTART).await;
            let path = format!("pods/{}", self.pod_name(ordinal));
            let at_once = json!({ "gracePeriodSeconds": 0 });
            self.api.send(Method::DELETE, CORE, &path, &at_once).await?;
            return self.create_pod(ordinal).await;
        } else if *image != pod.image {
            self.clusters.stop(self.member(ordinal));
            tokio::time::sleep(RESTART).await;
            (pod.image, pod.restarts) = (image.clone(), pod.restarts + 1);
            return self.start(ordinal, pod).await;
        } else if refresh.is_some() && refresh != pod.refreshed.as_ref() {
            pod.refreshed = refresh.cloned();
            self.mount_config(ordinal).await?;
        }
        self.pods.insert(ordinal, pod);
        Ok(())
    }

    async fn mount_config(&self, ordinal: usize) -> Result<(), FleetError> {
        let path = format!("configmaps/e{}-config", self.etcd);
        let map = self.api.send(Method::GET, CORE, &path, &json!({})).await?;
        let file = map["data"]["etcd.conf.yaml"].as_str().unwrap_or_default();
        file.clone_into(&mut self.clusters.get(self.etcd).members[ordinal].config);
        Ok(())
    }

    /// Runs a Job that checks images.
    async fn job(&mut self, object: &DynamicObject) -> Result<(), FleetError> {
        let (name, uid) = (&object.metadata.name, &object.metadata.uid);
        if self.jobs.contains(uid) {
            return Ok(());
        }
        self.jobs.push(uid.clone());
        let mut pod = object.data["spec"]["template"].clone();
        pod["metadata"]["name"] = json!(name);
        self.api.send(Method::POST, CORE, "pods", &pod).await?;
        let containers = pod["spec"]["containers"].as_array().into_iter().flatten();
        let ended = containers.map(|it| {
            let says = format!("etcd Version: {}", self.version(&it["image"]));
            json!({ "name": it["name"], "state": { "terminated": { "exitCode": 0, "message": says } } })
        });
        let status = json!({ "status": { "phase": "Succeeded", "containerStatuses": ended.collect::<Value>() } });
        let path = format!("pods/{}/status", name.as_deref().unwrap_or_default());
        self.api.send(Method::PATCH, CORE, &path, &status).await?;
        Ok(())
    }
}
