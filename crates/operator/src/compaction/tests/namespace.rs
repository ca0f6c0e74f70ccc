//! A test namespace in which the test controls the Leases, Jobs and pods of Etcds.

use std::time::{Duration, Instant};

use druid_common::clock::now;
use druid_operator_core::Config;
use druid_operator_core::compaction::Limits;
use druid_operator_core::config::Compaction;
use druid_util::backoff::Backoff;
use jiff::SignedDuration;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Event, Pod};
use kube::Resource;
use kube::api::{Patch, PatchParams, PostParams};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use crate::compaction::{Counts, Settings, run};
use crate::ops_task::tests::fixture::Fixture;
use crate::store::Namespaces;

const TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) struct TestNamespace {
    pub(crate) fixture: Fixture,
    pub(crate) counts: Counts,
    pub(crate) limits: Limits,
}

/// Dropping this aborts the controller, which simulates an operator crash.
pub(crate) struct Operator(JoinHandle<()>);

impl Drop for Operator {
    fn drop(&mut self) {
        self.0.abort();
    }
}

fn config() -> Compaction {
    let file = json!({
        "apiVersion": "config.druid.gardener.cloud/v1alpha1", "kind": "OperatorConfiguration",
        "controllers": { "compaction": {
            "enabled": true, "concurrentSyncs": 1, "eventsThreshold": 100,
            "triggerFullSnapshotThreshold": 300, "activeDeadlineDuration": "50m",
            "metricsScrapeWaitDuration": "7s",
        } },
    });
    Config::read(file).unwrap().config.compaction.unwrap()
}

impl TestNamespace {
    pub(crate) async fn new(namespace: &str) -> Self {
        let short = SignedDuration::from_millis(300);
        Self {
            fixture: Fixture::new(namespace).await,
            counts: Counts::default(),
            limits: Limits {
                backoff: Backoff {
                    first: short,
                    limit: SignedDuration::from_secs(1),
                },
                settle: SignedDuration::from_secs(5),
                busy: short,
            },
        }
    }

    pub(crate) fn operator(&self) -> Operator {
        let settings = Settings {
            config: config(),
            limits: self.limits,
            namespaces: Namespaces(vec![self.fixture.namespace.clone()]),
            host_paths: <_>::default(),
            instance: Some("test".to_owned()),
            sidecars: self.fixture.sidecars(),
            metrics: self.counts.clone(),
        };
        let client = self.fixture.client.clone();
        Operator(tokio::spawn(run(client, settings, std::future::pending())))
    }

    /// Creates an Etcd with a backup store, its StatefulSet, a sidecar on `port`, a full snapshot at revision 1000, and
    /// `events` later events.
    pub(crate) async fn etcd(&self, name: &str, port: u16, events: u64) -> Value {
        let store =
            json!({ "store": { "prefix": "p", "provider": "Local", "container": "bucket" } });
        self.etcd_with(name, port, store, events).await
    }

    pub(crate) async fn etcd_with(
        &self,
        name: &str,
        port: u16,
        backup: Value,
        events: u64,
    ) -> Value {
        let etcd = self.fixture.etcd_with(name, port, backup).await;
        let labels = json!({ "app": name });
        let container =
            |container: &str| json!({ "name": container, "image": format!("i/{container}:live") });
        self.create::<StatefulSet>(json!({
            "metadata": { "name": name, "labels": {
                "app.kubernetes.io/managed-by": "etcd-druid", "app.kubernetes.io/part-of": name,
            } },
            "spec": {
                "serviceName": name, "selector": { "matchLabels": labels },
                "template": { "metadata": { "labels": labels },
                    "spec": { "containers": [container("etcd"), container("backup-restore")] } },
            },
        }))
        .await;
        for (kind, revision) in [("full", 1000), ("delta", 1000 + events)] {
            let lease = format!("{name}-{kind}-snap");
            self.create::<Lease>(json!({
                "metadata": { "name": lease, "labels": {
                    "app.kubernetes.io/managed-by": "etcd-druid",
                    "app.kubernetes.io/part-of": name,
                    "app.kubernetes.io/component": "etcd-snapshot-lease",
                } },
                "spec": { "holderIdentity": revision.to_string() },
            }))
            .await;
        }
        etcd
    }

    pub(crate) async fn create<K>(&self, object: Value) -> K
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
        K: Clone + std::fmt::Debug + DeserializeOwned + serde::Serialize,
    {
        let object = serde_json::from_value(object).unwrap();
        let api = self.fixture.api::<K>();
        api.create(&PostParams::default(), &object).await.unwrap()
    }

    /// Renews a snapshot Lease with this revision, as a sidecar would.
    pub(crate) async fn snapshot(&self, etcd: &str, kind: &str, revision: u64) {
        let spec = json!({ "holderIdentity": revision.to_string(),
            "renewTime": format!("{:.6}", now()) });
        let patch = json!({ "spec": spec });
        let api = self.fixture.api::<Lease>();
        let (name, params) = (format!("{etcd}-{kind}-snap"), PatchParams::default());
        api.patch(&name, &params, &Patch::Merge(&patch))
            .await
            .unwrap();
    }

    pub(crate) async fn patch<K>(&self, name: &str, patch: Value)
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
        K: Clone + std::fmt::Debug + DeserializeOwned,
    {
        let api = self.fixture.api::<K>();
        let (params, patch) = (PatchParams::default(), Patch::Merge(&patch));
        api.patch(name, &params, &patch).await.unwrap();
    }

    pub(crate) async fn patch_status<K>(&self, name: &str, patch: Value)
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
        K: Clone + std::fmt::Debug + DeserializeOwned,
    {
        let api = self.fixture.api::<K>();
        let patch = json!({ "status": patch });
        let (params, patch) = (PatchParams::default(), Patch::Merge(&patch));
        api.patch_status(name, &params, &patch).await.unwrap();
    }

    /// Returns the object as JSON, or null if it does not exist.
    pub(crate) async fn read<K>(&self, name: &str) -> Value
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
        K: Clone + std::fmt::Debug + DeserializeOwned + serde::Serialize,
    {
        let found = self.fixture.api::<K>().get_opt(name).await.unwrap();
        serde_json::to_value(found).unwrap()
    }

    /// Waits until the object satisfies the predicate.
    pub(crate) async fn when<K>(&self, name: &str, so: impl Fn(&Value) -> bool) -> Value
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
        K: Clone + std::fmt::Debug + DeserializeOwned + serde::Serialize,
    {
        let began = Instant::now();
        loop {
            let object = self.read::<K>(name).await;
            if so(&object) {
                return object;
            }
            assert!(
                began.elapsed() < TIMEOUT,
                "{name} is not as expected: {object:#}\n{}",
                self.counts
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Creates a foreign Job with the name of an Etcd's compaction Job.
    pub(crate) async fn job_with(&self, etcd: &str, mut metadata: Value) {
        metadata["name"] = format!("{etcd}-compactor").into();
        let pod =
            json!({ "containers": [{ "name": "c", "image": "i" }], "restartPolicy": "Never" });
        let spec = json!({ "template": { "spec": pod } });
        self.create::<Job>(json!({ "metadata": metadata, "spec": spec }))
            .await;
    }

    /// Waits for a new Job of the Etcd.
    pub(crate) async fn job(&self, etcd: &str, not: &Value) -> Value {
        self.when::<Job>(&format!("{etcd}-compactor"), |it| {
            !it.is_null() && it["metadata"]["uid"] != not["metadata"]["uid"]
        })
        .await
    }

    /// Finishes a Job, as the Job controller would.
    pub(crate) async fn end(&self, job: &Value, complete: bool, reason: &str) {
        let name = job["metadata"]["name"].as_str().unwrap();
        let at = now().to_string();
        let condition = |kind: &str| json!({ "type": kind, "status": "True", "reason": reason, "lastTransitionTime": at });
        let begun = json!({ "startTime": at, "active": 1 });
        self.patch_status::<Job>(name, begun).await;
        let mut status = json!({ "active": 0 });
        if complete {
            status["succeeded"] = json!(1);
            status["completionTime"] = json!(at);
            status["conditions"] = json!([condition("SuccessCriteriaMet"), condition("Complete")]);
        } else {
            status["failed"] = json!(1);
            status["conditions"] = json!([condition("FailureTarget"), condition("Failed")]);
        }
        self.patch_status::<Job>(name, status).await;
    }

    /// Creates the terminated pod of a Job.
    pub(crate) async fn pod(&self, etcd: &str, job: &Value, exit: i32) {
        let name = "compactor-pod";
        let owner = json!({ "apiVersion": "batch/v1", "kind": "Job",
            "name": job["metadata"]["name"], "uid": job["metadata"]["uid"] });
        self.create::<Pod>(json!({
            "metadata": { "name": name, "ownerReferences": [owner], "labels": {
                "app.kubernetes.io/managed-by": "etcd-druid",
                "app.kubernetes.io/part-of": etcd,
                "batch.kubernetes.io/controller-uid": job["metadata"]["uid"],
            } },
            "spec": { "containers": [{ "name": "c", "image": "i" }],
                "automountServiceAccountToken": false },
        }))
        .await;
        let ended = json!({ "terminated": { "exitCode": exit } });
        let container = json!({ "name": "c", "image": "i", "imageID": "i", "ready": false,
            "restartCount": 0, "state": ended });
        self.patch_status::<Pod>(name, json!({ "containerStatuses": [container] }))
            .await;
    }

    /// Records that a quota denies the Job's pod, as the Job controller would.
    pub(crate) async fn deny_pod(&self, job: &Value) {
        self.create::<Event>(json!({
            "metadata": { "name": "denial" },
            "involvedObject": { "kind": "Job", "namespace": self.fixture.namespace, "uid": job["metadata"]["uid"] },
            "reason": "FailedCreate",
            "message": "Error creating: pods \"job-x7k2p\" is forbidden: exceeded quota: q",
        }))
        .await;
    }

    /// Creates a pod in which the Job's container has succeeded, while an injected proxy still runs.
    pub(crate) async fn succeed_beside_proxy(&self, job: &Value) {
        let template = &job["spec"]["template"];
        let own = &template["spec"]["containers"][0]["name"];
        self.create::<Pod>(json!({
            "metadata": { "name": "meshed", "labels": template["metadata"]["labels"] },
            "spec": { "containers": [{ "name": own, "image": "i" }, { "name": "proxy", "image": "i" }] },
        }))
        .await;
        let containers = json!([
            { "name": own, "state": { "terminated": { "exitCode": 0 } } },
            { "name": "proxy", "state": { "running": {} } },
        ]);
        self.patch_status::<Pod>("meshed", json!({ "containerStatuses": containers }))
            .await;
    }

    /// Waits for a Job's deletion, and removes its finalizer in place of the garbage collector.
    pub(crate) async fn gone(&self, job: &Value) {
        let name = job["metadata"]["name"].as_str().unwrap();
        let leaves = |it: &Value| {
            let finalizers = &it["metadata"]["finalizers"];
            !it["metadata"]["deletionTimestamp"].is_null()
                && *finalizers == json!(["foregroundDeletion"])
        };
        self.when::<Job>(name, leaves).await;
        self.patch::<Job>(name, json!({ "metadata": { "finalizers": null } }))
            .await;
    }

    /// Waits until the condition has this reason, and returns the condition.
    pub(crate) async fn await_condition(&self, etcd: &str, reason: &str) -> Value {
        let found = self.when::<druid_api::Etcd>(etcd, |it| condition(it)["reason"] == reason);
        condition(&found.await)
    }
}

pub(crate) fn condition(etcd: &Value) -> Value {
    let all = etcd["status"]["conditions"].as_array();
    let mut all = all.into_iter().flatten();
    let found = all.find(|it| it["type"] == "LastSnapshotCompactionSucceeded");
    found.cloned().unwrap_or_default()
}

/// Waits long enough for an unwanted action to occur.
pub(crate) async fn a_while() {
    tokio::time::sleep(Duration::from_millis(1500)).await;
}
