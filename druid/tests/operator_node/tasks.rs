//! Helpers for the tasks of the Etcd `main`.

use serde_json::{Value, json};

use test_support::operator::eventually;
use test_support::operator::namespace::{Namespace, TASKS, text};

pub(crate) fn create(ns: &Namespace, name: &str, config: &Value) {
    create_with(ns, name, &json!({}), config);
}

pub(crate) fn create_with(ns: &Namespace, name: &str, annotations: &Value, config: &Value) {
    let task = json!({
        "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "EtcdOpsTask",
        "metadata": { "name": name, "namespace": ns.name, "annotations": annotations },
        "spec": { "etcdName": "main", "config": config },
    });
    ns.operator.cluster.apply(&[task]);
}

pub(crate) fn task(ns: &Namespace, name: &str) -> Value {
    ns.operator.cluster.get(ns.name, TASKS, name)
}

/// Waits until a task has succeeded, and returns its status.
pub(crate) fn await_success(ns: &Namespace, name: &str) -> Value {
    eventually(&format!("task {name} is over"), || succeeded(ns, name))
}

/// Returns the status if the task has succeeded. Panics if it failed or was rejected.
pub(crate) fn succeeded(ns: &Namespace, name: &str) -> Option<Value> {
    let status = task(ns, name)["status"].clone();
    let state = text(&status["state"]);
    assert!(
        !["Failed", "Rejected"].contains(&state.as_str()),
        "{status:#}"
    );
    (state == "Succeeded").then_some(status)
}
