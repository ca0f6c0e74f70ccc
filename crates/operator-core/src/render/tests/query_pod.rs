//! Tests of the pod that reads the backups for `kubectl druid`.

use k8s_openapi::api::core::v1::PodTemplateSpec;

use super::*;

fn members(etcd: &api::Etcd) -> PodTemplateSpec {
    let spec = Spec::parse(etcd).unwrap();
    let set = render(&spec, &HostPaths::default(), stateful_set).unwrap();
    set.spec.unwrap().template
}

fn query_pod(etcd: &api::Etcd) -> Value {
    let members = members(etcd);
    let access = BackupAccess::from_template(etcd, &members).unwrap();
    json!(access.query_pod(&QueryPodOptions::default()))
}

fn hibernated_etcd() -> api::Etcd {
    let store = |name: &str| json!({ "provider": "S3", "container": "c", "prefix": name, "secretRef": { "name": name } });
    with(&[
        ("/spec/replicas", json!(0)),
        ("/spec/priorityClassName", json!("high")),
        ("/spec/tls", json!({ "managed": true })),
        ("/spec/backup/store", store("primary")),
        ("/spec/backup/secondaryStore", store("secondary")),
        (
            "/spec/backup/encryption",
            json!({ "secretRef": { "name": "keys" } }),
        ),
        (
            "/spec/volumes",
            json!([{ "name": "token", "projected": {} }]),
        ),
        (
            "/spec/backup/volumeMounts",
            json!([{ "name": "token", "mountPath": "/token" }]),
        ),
    ])
}

#[test]
fn query_gets_only_the_access_to_the_primary_store() {
    let etcd = hibernated_etcd();
    let members = members(&etcd);
    let access = BackupAccess::from_template(&etcd, &members).unwrap();
    assert_eq!(
        access.store_flags().collect::<Vec<_>>(),
        [
            "--storage-provider=S3",
            "--store-prefix=primary",
            "--encryption-key=/var/backup-encryption-keys"
        ]
    );

    let pod = &query_pod(&etcd)["spec"];
    for list in [&pod["volumes"], &pod["containers"][0]["volumeMounts"]] {
        let names: Vec<_> = list
            .as_array()
            .unwrap()
            .iter()
            .map(|it| &it["name"])
            .collect();
        assert_eq!(
            names,
            [
                "etcd-backup-secret",
                "backup-encryption-keys",
                "token",
                "query-scratch"
            ]
        );
    }
    assert_eq!(pod["serviceAccountName"], "main");
    assert_eq!(pod["automountServiceAccountToken"], false);
}

#[test]
fn query_pod_is_restricted_and_does_not_pass_for_a_member() {
    let pod = query_pod(&hibernated_etcd());
    let labels = &pod["metadata"]["labels"];

    // The selectors of the StatefulSet, the Services and the disruption budget all contain these labels.
    for (key, value) in owner_labels("main") {
        assert_ne!(labels[key], value);
    }
    assert_eq!(labels["networking.gardener.cloud/to-dns"], "allowed");
    assert!(pod["spec"]["priorityClassName"].is_null());
    assert_eq!(violations(&pod["spec"]), [""; 0]);
}

#[test]
fn query_neither_creates_nor_changes_a_local_store() {
    let store = json!({ "provider": "Local", "container": "c", "prefix": "p" });
    let pod = &query_pod(&with(&[("/spec/backup/store", store)]))["spec"];

    assert_eq!(pod["volumes"][0]["hostPath"]["type"], "Directory");
    assert_eq!(pod["containers"][0]["volumeMounts"][0]["readOnly"], true);
    assert!(pod["initContainers"].is_null());
}

#[test]
fn store_without_a_provider_cannot_be_queried() {
    for store in [Value::Null, json!({ "prefix": "p" })] {
        let etcd = with(&[("/spec/backup/store", store)]);
        assert!(BackupAccess::from_template(&etcd, &members(&etcd)).is_none());
    }
}
