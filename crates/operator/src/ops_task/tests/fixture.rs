//! A test namespace on a real API server, with task controllers that watch it.

use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use druid_api::{Etcd, EtcdOpsTask, Kind};
use druid_common::clock::now;
use druid_operator_core::arbiter::{Activity, Arbiter, Claim};
use druid_operator_core::etcds::state::State;
use druid_operator_core::ops_task::{Sidecar, TaskFailure, ca_secret};
use druid_operator_core::render::Identity;
use druid_util::backoff::Backoff;
use druid_util::duration::GoDuration;
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::api::events::v1::Event;
use kube::api::{
    Api, ApiResource, DeleteParams, DynamicObject, ListParams, Patch, PatchParams, PostParams,
};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::core::GroupVersionKind;
use kube::{Client, Config};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use crate::ops_task::{Counts, Settings, run};
use crate::sidecar_client::{Located, Locator, Sidecars, client_trusting, stateful_set};
use crate::store::Namespaces;
use test_support::cluster::Cluster;

/// The timeout of every wait.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The local ports of sidecars, keyed by namespace and Etcd.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ports(Arc<Mutex<BTreeMap<(String, String), u16>>>);

impl Ports {
    /// Registers a single sidecar.
    pub(crate) fn one(namespace: &str, etcd: &str, port: u16) -> Sidecars {
        let key = (namespace.to_owned(), etcd.to_owned());
        Sidecars(Arc::new(Self(Arc::new(Mutex::new(BTreeMap::from([(
            key, port,
        )]))))))
    }
}

#[async_trait::async_trait]
impl Locator for Ports {
    async fn locate(&self, client: &Client, sidecar: &Sidecar) -> Result<Located, TaskFailure> {
        let (namespace, etcd) = (&sidecar.namespace, &sidecar.etcd);
        let (scheme, cas) = match sidecar.ca_keys {
            Some(_) => (
                "https",
                [ca_secret(&stateful_set(client, namespace, etcd).await?)?].into(),
            ),
            None => ("http", [].into()),
        };
        let port = self.0.lock().unwrap()[&(namespace.clone(), etcd.clone())];
        let bases = [(
            format!("{etcd}-0"),
            Some(format!("{scheme}://127.0.0.1:{port}")),
        )];
        Ok((
            (
                client_trusting(client, sidecar, &cas, None).await?,
                bases.into(),
            ),
            Vec::new(),
        ))
    }
}

pub(crate) struct Fixture {
    pub(crate) client: Client,
    pub(crate) namespace: String,
    pub(super) counts: Counts,
    pub(super) backoff: Backoff,
    pub(super) workers: u16,
    ports: Ports,
    pub(super) cluster: Arc<Cluster>,
}

/// Dropping this aborts the controller, which simulates an operator crash.
pub(super) struct Operator(JoinHandle<()>);

impl Drop for Operator {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Fixture {
    pub(crate) async fn new(namespace: &str) -> Self {
        let cluster = tokio::task::spawn_blocking(Cluster::shared).await.unwrap();
        Self::within(cluster, namespace).await
    }

    /// For a test that replaces the CRDs.
    pub(super) async fn with_own_api_server(namespace: &str) -> Self {
        let cluster = tokio::task::spawn_blocking(Cluster::start).await.unwrap();
        Self::within(Arc::new(cluster), namespace).await
    }

    /// Sends all later requests, including those of later operators, with the permissions of this user.
    pub(super) async fn act_as(&mut self, user: &str) {
        self.client = client(&self.cluster, Some(user)).await;
    }

    async fn within(cluster: Arc<Cluster>, namespace: &str) -> Self {
        let client = client(&cluster, None).await;
        define(&client).await;
        let object: Namespace =
            serde_json::from_value(json!({ "metadata": { "name": namespace } })).unwrap();
        let namespaces: Api<Namespace> = Api::all(client.clone());
        namespaces
            .create(&PostParams::default(), &object)
            .await
            .unwrap();
        Self {
            client,
            namespace: namespace.to_owned(),
            counts: Counts::default(),
            backoff: Backoff::from_millis(300, 1_000),
            workers: 3,
            ports: Ports::default(),
            cluster,
        }
    }

    pub(crate) fn sidecars(&self) -> Sidecars {
        Sidecars(Arc::new(self.ports.clone()))
    }

    pub(super) fn operator(&self) -> Operator {
        self.operator_that_finds(self.sidecars())
    }

    pub(super) fn operator_that_finds(&self, sidecars: Sidecars) -> Operator {
        let settings = Settings {
            concurrent_syncs: NonZeroU16::new(self.workers).unwrap(),
            backoff: self.backoff,
            namespace: Some(self.namespace.clone()),
            watched: Namespaces(vec![self.namespace.clone()]),
            instance: Some("test".to_owned()),
            metrics_wait: GoDuration::seconds(7),
            host_paths: <_>::default(),
            sidecars,
            metrics: self.counts.clone(),
        };
        let client = self.client.clone();
        Operator(tokio::spawn(run(client, settings, std::future::pending())))
    }

    pub(crate) fn api<K>(&self) -> Api<K>
    where
        K: kube::Resource<Scope = kube::core::NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    /// Creates a ready Etcd whose sidecar listens on `port`.
    pub(super) async fn etcd(&self, name: &str, port: u16) -> Value {
        self.etcd_with(
            name,
            port,
            json!({ "store": { "prefix": "p", "provider": "Local" } }),
        )
        .await
    }

    pub(crate) async fn etcd_with(&self, name: &str, port: u16, backup: Value) -> Value {
        let key = (self.namespace.clone(), name.to_owned());
        self.ports.0.lock().unwrap().insert(key, port);
        let object: Etcd = serde_json::from_value(json!({
            "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "Etcd",
            "metadata": { "name": name },
            "spec": { "labels": {}, "etcd": {}, "replicas": 1, "backup": backup },
        }))
        .unwrap();
        let api = self.api::<Etcd>();
        let created = api.create(&PostParams::default(), &object).await.unwrap();
        self.ready(name, "True").await;
        serde_json::to_value(created).unwrap()
    }

    /// Stores the grant of a rolling update, which the status does not show.
    pub(crate) async fn start_update(&self, name: &str) {
        let etcd = self.api::<Etcd>().get(name).await.unwrap();
        let identity = Identity {
            name: name.to_owned(),
            namespace: self.namespace.clone(),
            uid: etcd.metadata.uid.clone().unwrap(),
        };
        let mut state = State::default();
        let grant = Arbiter::new(&state.grants, [], now())
            .arbitrate(&Claim::request(Activity::Update, now()))
            .unwrap();
        state.grants.hold(&grant, now());
        let config_map = state.config_map(&identity, &etcd).unwrap();
        self.api()
            .create(&PostParams::default(), &config_map)
            .await
            .unwrap();
    }

    pub(super) async fn ready(&self, name: &str, status: &str) {
        let now = "2026-11-24T10:00:00Z";
        let patch = json!({ "status": { "conditions": [{
            "type": "Ready", "status": status, "reason": "Quorate", "message": "m",
            "lastTransitionTime": now, "lastUpdateTime": now,
        }] } });
        let (params, patch) = (PatchParams::default(), Patch::Merge(&patch));
        let api = self.api::<Etcd>();
        api.patch_status(name, &params, &patch).await.unwrap();
    }

    pub(crate) async fn snapshot(&self, name: &str, etcd: &str, snapshot: Value) {
        self.task(name, etcd, json!({ "onDemandSnapshot": snapshot }), 3600)
            .await;
    }

    pub(crate) async fn task(&self, name: &str, etcd: &str, config: Value, ttl: i32) {
        let object = json!({
            "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "EtcdOpsTask",
            "metadata": { "name": name },
            "spec": { "etcdName": etcd, "config": config, "ttlSecondsAfterFinished": ttl },
        });
        let object: DynamicObject = serde_json::from_value(object).unwrap();
        let kind = GroupVersionKind::gvk("druid.gardener.cloud", "v1alpha1", "EtcdOpsTask");
        let resource = ApiResource::from_gvk(&kind);
        let api =
            Api::<DynamicObject>::namespaced_with(self.client.clone(), &self.namespace, &resource);
        api.create(&PostParams::default(), &object).await.unwrap();
    }

    /// Returns the task as JSON, or null if it does not exist.
    pub(super) async fn read(&self, name: &str) -> Value {
        let found = self.api::<EtcdOpsTask>().get_opt(name).await.unwrap();
        serde_json::to_value(found).unwrap()
    }

    pub(super) async fn delete(&self, name: &str) {
        let api = self.api::<EtcdOpsTask>();
        api.delete(name, &DeleteParams::default()).await.unwrap();
    }

    /// Waits until the task satisfies the predicate.
    pub(super) async fn when(&self, name: &str, so: impl Fn(&Value) -> bool) -> Value {
        let began = Instant::now();
        loop {
            let task = self.read(name).await;
            if so(&task) {
                return task;
            }
            assert!(
                began.elapsed() < TIMEOUT,
                "{name} is not as expected: {task:#}"
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    pub(super) async fn state(&self, name: &str, state: &str) -> Value {
        self.when(name, |it| it["status"]["state"] == state).await["status"].clone()
    }

    pub(super) async fn gone(&self, name: &str) {
        self.when(name, Value::is_null).await;
    }

    /// Counts the requests in the namespace with this verb and path prefix.
    pub(crate) fn requests(&self, verb: &str, what: &str) -> usize {
        let begin = format!("/namespaces/{}{what}", self.namespace);
        let of_it = |it: &Value| {
            let uri = it["requestURI"].as_str().unwrap();
            it["verb"] == verb && uri.contains(&begin)
        };
        // A write can become visible before its request is logged.
        std::thread::sleep(Duration::from_millis(250));
        let audit = std::fs::read_to_string(self.cluster.audit_log()).unwrap();
        let lines = audit.lines().filter(|it| it.contains(&begin));
        let lines = lines.filter_map(|it| serde_json::from_str(it).ok());
        lines.filter(of_it).count()
    }

    /// Returns the type and reason of a task's Events, in order. Waits for the given Event, because Events follow the
    /// status write.
    pub(crate) async fn await_event(&self, name: &str, last: &str) -> Vec<(String, String)> {
        let began = Instant::now();
        loop {
            let events = self.events(name).await;
            if events.last().is_some_and(|(_, reason)| reason == last) {
                return events;
            }
            assert!(began.elapsed() < TIMEOUT, "{name} {last}: {events:?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    async fn events(&self, name: &str) -> Vec<(String, String)> {
        let (api, all) = (self.api::<Event>(), ListParams::default());
        let mut events = api.list(&all).await.unwrap().items;
        let of_it =
            |it: &Event| it.regarding.as_ref().and_then(|it| it.name.as_deref()) == Some(name);
        events.retain(of_it);
        events.sort_by_key(|it| it.event_time.clone().map(|it| it.0));
        let text = |it: Option<String>| it.unwrap_or_default();
        events
            .into_iter()
            .map(|it| (text(it.type_), text(it.reason)))
            .collect()
    }
}

async fn client(cluster: &Cluster, user: Option<&str>) -> Client {
    // Another test may have installed the provider already.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let kubeconfig = Kubeconfig::read_from(cluster.kubeconfig()).unwrap();
    let options = KubeConfigOptions::default();
    let mut config = Config::from_custom_kubeconfig(kubeconfig, &options)
        .await
        .unwrap();
    config.auth_info.impersonate = user.map(str::to_owned);
    Client::try_from(config).unwrap()
}

/// Returns the error codes of a status, in order.
pub(super) fn codes(status: &Value) -> Vec<&str> {
    let errors = status["lastErrors"].as_array();
    errors
        .into_iter()
        .flatten()
        .map(|it| it["code"].as_str().unwrap())
        .collect()
}

/// Installs the CRDs with one additional operation, as a newer version might have.
async fn define(client: &Client) {
    static DEFINED: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let _one = DEFINED.lock().await;
    let kind = GroupVersionKind::gvk("apiextensions.k8s.io", "v1", "CustomResourceDefinition");
    let api = Api::<DynamicObject>::all_with(client.clone(), &ApiResource::from_gvk(&kind));
    let params = PatchParams::apply("druid-tests").force();
    for kind in Kind::ALL {
        let mut definition = kind.definition().unwrap();
        let config = "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/config";
        if let Some(config) = definition.pointer_mut(config) {
            config["properties"]["levitation"] = json!({ "type": "object" });
        }
        let name = definition["metadata"]["name"].as_str().unwrap().to_owned();
        let patch = Patch::Apply(&definition);
        api.patch(&name, &params, &patch).await.unwrap();
        let began = Instant::now();
        loop {
            let stored = api.get(&name).await.unwrap();
            let conditions = stored.data["status"]["conditions"].as_array().cloned();
            let served = |it: &Value| it["type"] == "Established" && it["status"] == "True";
            if conditions.unwrap_or_default().iter().any(served) {
                break;
            }
            assert!(began.elapsed() < TIMEOUT, "{name} is not served");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}
