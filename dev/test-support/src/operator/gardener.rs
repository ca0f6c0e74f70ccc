//! The RBAC permissions that Gardener grants to etcd-druid.

use serde_json::{Value, json};

/// The rules of the `ClusterRole` that Gardener v1.150 binds to the operator.
pub fn rules() -> Vec<Value> {
    let all = "get list watch create update patch delete";
    let kinds = "etcds etcdcopybackupstasks etcdopstasks";
    let subresources = kinds
        .split(' ')
        .map(|it| format!("{it}/status {it}/finalizers"));
    let subresources = subresources.collect::<Vec<_>>().join(" ");
    let words = |text: &str| json!(text.split(' ').collect::<Vec<_>>());
    [
        ("", "pods", "get list watch delete deletecollection"),
        ("", "secrets endpoints", "get list watch patch update"),
        ("", "events", "get list watch create patch update"),
        ("", "persistentvolumeclaims", "get list watch"),
        ("", "serviceaccounts services configmaps", all),
        ("rbac.authorization.k8s.io", "roles rolebindings", all),
        ("apps", "statefulsets", all),
        ("batch", "jobs", all),
        ("policy", "poddisruptionbudgets", all),
        ("coordination.k8s.io", "leases", &format!("{all} deletecollection")),
        ("druid.gardener.cloud", kinds, all),
        ("druid.gardener.cloud", &subresources, "get create update patch"),
    ]
    .into_iter()
    .map(|(group, resources, verbs)| {
        json!({ "apiGroups": [group], "resources": words(resources), "verbs": words(verbs) })
    })
    .collect()
}
