//! With `DRUID_ROLES=1`, the operator has only the chart's namespaced RBAC permissions for the test namespaces.

use std::path::Path;

use serde_json::{Value, json};
use testbed::deploy::{CHART, NAME, NAMESPACE};

use crate::cluster::Cluster;

/// Replaces the RBAC objects of the manifests with the chart's Roles.
pub(super) fn limit_if_asked(cluster: &Cluster, objects: &mut Vec<Value>) {
    if std::env::var_os("DRUID_ROLES").is_none() {
        return;
    }
    let mut namespaces = namespaces(&testbed::root().join("druid/tests/operator_node"));
    namespaces.sort();
    namespaces.dedup();
    let list = namespaces.join(",");
    let mut helm = testbed::cluster::helm_in(cluster.layout()).unwrap();
    helm.args([
        "template",
        NAME,
        CHART,
        "--namespace",
        NAMESPACE,
        "--set",
        &format!("namespaces={{{list}}}"),
    ]);
    let created = helm.current_dir(testbed::root()).output().unwrap();
    assert!(created.status.success(), "{created:?}");
    let created: Vec<Value> =
        serde_saphyr::from_multiple(str::from_utf8(&created.stdout).unwrap()).unwrap();
    let is_rbac = |it: &Value| it["apiVersion"] == "rbac.authorization.k8s.io/v1";
    objects.retain(|it| !is_rbac(it));
    let deployment = objects
        .iter_mut()
        .find(|it| it["kind"] == "Deployment")
        .unwrap();
    let args = &mut deployment["spec"]["template"]["spec"]["containers"][0]["args"];
    args.as_array_mut()
        .unwrap()
        .push(json!(format!("--namespace={list}")));
    // Apply these objects only on the first installation, because there are many.
    if !cluster
        .try_kubectl(&["get", "namespace", NAMESPACE])
        .status
        .success()
    {
        objects.extend(namespaces.iter().map(
            |it| json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": it } }),
        ));
        objects.extend(created.into_iter().filter(is_rbac));
    }
}

/// Extracts the test namespaces from the sources, because the operator needs the list before any test starts.
fn namespaces(path: &Path) -> Vec<String> {
    if path.is_dir() {
        return path
            .read_dir()
            .unwrap()
            .flat_map(|it| namespaces(&it.unwrap().path()))
            .collect();
    }
    let text = std::fs::read_to_string(path).unwrap();
    let naming = text
        .lines()
        .filter(|it| it.contains("Namespace::new(") || it.starts_with("const SPACE"));
    naming
        .filter_map(|it| Some(it.split('"').nth(1)?.to_owned()))
        .collect()
}
