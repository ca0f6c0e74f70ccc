//! Tests of the Secret finalizer controller against a real API server.

use std::num::NonZeroU32;

use druid_api::Etcd;
use k8s_openapi::api::core::v1::Secret;
use kube::api::DeleteParams;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::{Settings, run};
use crate::compaction::tests::namespace::{TestNamespace, a_while};
use crate::store::Namespaces;

const OURS: &str = "druid.gardener.cloud/etcd-druid";

/// Dropping this aborts the controller, which simulates an operator crash.
struct Operator(JoinHandle<()>);

impl Drop for Operator {
    fn drop(&mut self) {
        self.0.abort();
    }
}

fn operator(ns: &TestNamespace) -> Operator {
    let settings = Settings {
        workers: NonZeroU32::MIN,
        namespaces: Namespaces(vec![ns.fixture.namespace.clone()]),
    };
    let client = ns.fixture.client.clone();
    let (etcd_queue, _) = crate::workqueue::channel();
    Operator(tokio::spawn(run(
        client,
        settings,
        etcd_queue,
        std::future::pending(),
    )))
}

async fn secret(ns: &TestNamespace, name: &str, finalizers: &[&str]) {
    let object = json!({
        "apiVersion": "v1", "kind": "Secret",
        "metadata": { "name": name, "finalizers": finalizers },
        "stringData": { "key": "of the user" },
    });
    ns.create::<Secret>(object).await;
}

fn store(secret: &str) -> Value {
    json!({ "store": {
        "provider": "S3", "container": "bucket", "prefix": "p", "secretRef": { "name": secret },
    } })
}

async fn etcd(ns: &TestNamespace, name: &str, secret: &str) {
    ns.create::<Etcd>(json!({
        "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "Etcd",
        "metadata": { "name": name },
        "spec": { "labels": { "app": name }, "etcd": {}, "replicas": 1, "backup": store(secret),
            "selector": { "matchLabels": { "app": name } } },
    }))
    .await;
}

async fn has(ns: &TestNamespace, name: &str, finalizers: &[&str]) {
    let wanted = if finalizers.is_empty() {
        Value::Null
    } else {
        json!(finalizers)
    };
    ns.when::<Secret>(name, |it| {
        !it.is_null() && it["metadata"]["finalizers"] == wanted
    })
    .await;
}

async fn delete<K>(ns: &TestNamespace, name: &str)
where
    K: kube::Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()>
        + Clone
        + std::fmt::Debug
        + serde::de::DeserializeOwned,
{
    let api = ns.fixture.api::<K>();
    api.delete(name, &DeleteParams::default()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn secret_is_protected_only_while_an_etcd_references_it() {
    let ns = TestNamespace::new("secrets").await;
    etcd(&ns, "one", "late").await;
    etcd(&ns, "two", "early").await;
    secret(&ns, "early", &["a.user/own"]).await;
    // An earlier operator left the finalizer on this unreferenced Secret.
    secret(&ns, "old", &[OURS]).await;
    secret(&ns, "other", &[]).await;
    let _operator = operator(&ns);
    has(&ns, "early", &["a.user/own", OURS]).await;
    has(&ns, "old", &[]).await;
    secret(&ns, "late", &[]).await;
    has(&ns, "late", &[OURS]).await;
    has(&ns, "other", &[]).await;
    let late = ns.read::<Secret>("late").await;
    assert!(!late["data"]["key"].is_null(), "nothing else is written");

    // A deleted Secret stays until its Etcd is gone.
    delete::<Secret>(&ns, "late").await;
    a_while().await;
    let late = ns.read::<Secret>("late").await;
    assert!(!late["metadata"]["deletionTimestamp"].is_null(), "{late:#}");
    delete::<Etcd>(&ns, "one").await;
    ns.when::<Secret>("late", Value::is_null).await;

    // Changing the reference releases the previous Secret.
    secret(&ns, "next", &[]).await;
    ns.patch::<Etcd>("two", json!({ "spec": { "backup": store("next") } }))
        .await;
    has(&ns, "next", &[OURS]).await;
    has(&ns, "early", &["a.user/own"]).await;

    // Correct finalizers cause no writes.
    a_while().await;
    let written = ns.fixture.requests("patch", "/secrets");
    ns.patch::<Secret>("next", json!({ "stringData": { "key": "renewed" } }))
        .await;
    a_while().await;
    assert_eq!(ns.fixture.requests("patch", "/secrets"), written + 1);
}
