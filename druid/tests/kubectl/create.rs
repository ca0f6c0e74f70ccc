//! `kubectl druid create`.

use std::process::Command;

use serde_json::{Value, json};
use test_support::cluster::Cluster;
use test_support::docs::repository;
use test_support::kube_api::{client, define};

use super::{druid, fails, output_text, pvcs_of, set, stored, succeeds, updated};

const GOLDEN_MANIFEST: &str = "crates/kubectl/tests/golden/create.yaml";
const NAMESPACE: &str = "shop";
const OPERATOR_NAMESPACE: &str = "shop-operator";

fn create(cluster: &Cluster, flags: &str) -> Command {
    let args = ["create", "main", "--store", "s3://my-bucket/main"];
    let mut command = druid(cluster, NAMESPACE, &args);
    command.args(["--operator-namespace", OPERATOR_NAMESPACE]);
    command.args(flags.split_whitespace());
    command
}

/// Installs the Deployment and the image vector of an operator whose newest etcd has this version.
fn install_operator(cluster: &Cluster, version: &str) {
    let images = json!({ "images": [
        { "name": "etcd-backup-restore-next", "ref": "druid:etcd-3.5.27" },
        { "name": format!("etcd-wrapper-{version}"), "ref": format!("druid:etcd-{version}") },
    ] });
    let pod = json!({
        "containers": [{
            "name": "druid", "image": "druid",
            "env": [{ "name": "IMAGEVECTOR_OVERWRITE", "value": "/images/images.yaml" }],
            "volumeMounts": [{ "name": "images", "mountPath": "/images" }],
        }],
        "volumes": [{ "name": "images", "configMap": { "name": "images" } }],
    });
    let labels = json!({ "app": "druid" });

    cluster.apply(&[
        json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": OPERATOR_NAMESPACE } }),
        json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": { "name": "images", "namespace": OPERATOR_NAMESPACE },
            "data": { "images.yaml": images.to_string() },
        }),
        json!({
            "apiVersion": "apps/v1", "kind": "Deployment",
            "metadata": { "name": "druid", "namespace": OPERATOR_NAMESPACE },
            "spec": {
                "selector": { "matchLabels": labels },
                "template": { "metadata": { "labels": labels }, "spec": pod },
            },
        }),
    ]);
}

fn assert_refused(command: Command, expected: &str) {
    let error = fails(command);
    assert!(error.contains(expected), "{error}");
}

#[tokio::test]
async fn etcd_is_created_once_and_equals_the_printed_manifest() {
    let cluster = Cluster::shared();
    let client = client(&cluster).await;
    define(&client).await;

    // A dry run needs neither the namespace nor the Secret, and with a version not even the operator.
    assert_refused(create(&cluster, "--dry-run"), "VersionUnknown");
    let manifest = succeeds(create(&cluster, "--dry-run -o yaml --etcd-version 3.7"));
    let golden = std::fs::read_to_string(repository().join(GOLDEN_MANIFEST));
    assert_eq!(manifest, golden.unwrap());
    install_operator(&cluster, "3.7.2");
    assert_eq!(succeeds(create(&cluster, "--dry-run")), manifest);

    assert_refused(create(&cluster, ""), "namespace shop does not exist");
    cluster.kubectl(&["create", "namespace", NAMESPACE]);
    assert_refused(create(&cluster, ""), "Secret main-store does not exist");
    cluster.kubectl(&["-n", NAMESPACE, "create", "secret", "generic", "main-store"]);
    assert_refused(create(&cluster, "--etcd-version 3.6"), "NoImage");
    let encrypted = create(&cluster, "--encryption-secret main-store");
    assert_refused(encrypted, "EncryptionKeyMissing");

    let output = succeeds(create(&cluster, ""));
    assert!(output.starts_with("Created Etcd shop/main"), "{output}");
    let created = stored(&client, NAMESPACE, "main").await;

    // The second run does not depend on the operator's current images.
    install_operator(&cluster, "3.6.15");
    let output = succeeds(create(&cluster, ""));
    assert!(output.contains("nothing was changed"), "{output}");
    assert_refused(create(&cluster, "--replicas 5"), "spec.replicas");
    assert_eq!(stored(&client, NAMESPACE, "main").await, created);

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, manifest).unwrap();
    cluster.kubectl(&["-n", NAMESPACE, "delete", "etcd", "main"]);
    cluster.kubectl(&["apply", "-f", file.path().to_str().unwrap()]);
    let applied = stored(&client, NAMESPACE, "main").await;
    assert_eq!(applied["spec"], created["spec"]);

    let timed_out = create(&cluster, "--wait --timeout 1s").output().unwrap();
    let (_, error) = output_text(&timed_out);
    assert_eq!(timed_out.status.code(), Some(1), "{error}");
    assert!(error.contains("kubectl druid doctor main"), "{error}");

    set(&client, NAMESPACE, "Etcd", "main", &updated(1, "True")).await;
    let printed = succeeds(create(&cluster, "--wait -o json"));
    let printed: Value = serde_json::from_str(&printed).unwrap();
    assert_eq!(printed["spec"], created["spec"]);
}

#[tokio::test]
async fn existing_pvcs_are_reported_and_keep_their_version_unless_one_is_requested() {
    let cluster = Cluster::shared();
    let client = client(&cluster).await;
    define(&client).await;
    let namespace = "recreated";
    cluster.kubectl(&["create", "namespace", namespace]);
    pvcs_of(&cluster, namespace, "5Gi");

    let create = |flags: &str| {
        let mut command = druid(&cluster, namespace, &["create", "main", "-o", "json"]);
        command
            .arg("--store=local://demo/main")
            .args(flags.split_whitespace());
        let output = command.output().unwrap();
        let (manifest, messages) = output_text(&output);
        assert!(output.status.success(), "{messages}");
        let manifest: Value = serde_json::from_str(&manifest).unwrap();
        (manifest["spec"]["upgrade"].clone(), messages)
    };

    let (upgrade, messages) = create("--dry-run --etcd-version 3.7");
    assert_eq!(upgrade["version"], "3.7");
    assert!(
        messages.contains("existing PVCs: main-main-0"),
        "{messages}"
    );
    assert!(messages.contains("rolls back to etcd 3.7"), "{messages}");

    for flags in ["--dry-run", ""] {
        let (upgrade, messages) = create(flags);
        assert_eq!(upgrade, Value::Null);
        assert!(messages.contains("keep the minor version"), "{messages}");
    }
    let created = stored(&client, namespace, "main").await;
    assert_eq!(created["spec"]["upgrade"], Value::Null);

    let (_, messages) = create("");
    assert!(messages.contains("nothing was changed"), "{messages}");
}

#[test]
fn spread_over_nodes_has_min_domains_once_three_nodes_are_schedulable() {
    // Nodes would change the results of other tests on a shared API server.
    let cluster = Cluster::start();
    let min_domains = || {
        let manifest = succeeds(create(&cluster, "--dry-run -o json --etcd-version 3.7"));
        let etcd: Value = serde_json::from_str(&manifest).unwrap();
        etcd["spec"]["schedulingConstraints"]["topologySpreadConstraints"][0]["minDomains"].as_u64()
    };

    for name in ["a", "b", "c"] {
        cluster
            .apply(&[json!({ "apiVersion": "v1", "kind": "Node", "metadata": { "name": name } })]);
    }
    // The API server taints a new node as not ready.
    assert_eq!(min_domains(), None);

    cluster.kubectl(&["taint", "nodes", "--all", "node.kubernetes.io/not-ready-"]);
    assert_eq!(min_domains(), Some(3));
}

#[test]
fn flags_change_each_choice() {
    let cluster = Cluster::shared();
    let flags = "--dry-run -o json --etcd-version 3.5 --replicas 5 --no-tls --quota 2GiB --storage-capacity 10Gi \
                 --storage-class ssd --cpu 2 --memory 4Gi --backup-cpu 0.2 --backup-memory 1Gi --spread zones \
                 --workload-identity --backup-env AWS_REGION=eu-west-1 --encryption-secret key --restore-window 72h \
                 --verification-schedule never";
    let mut command = druid(&cluster, "flags", &["create", "other/main"]);
    command.arg("--store=s3://my-bucket/main");
    command.args(flags.split_whitespace());
    let etcd: Value = serde_json::from_str(&succeeds(command)).unwrap();

    assert_eq!(etcd["metadata"]["namespace"], "other");
    let zones = "/schedulingConstraints/topologySpreadConstraints/1/whenUnsatisfiable";
    for (pointer, expected) in [
        ("/upgrade/version", json!("3.5")),
        ("/replicas", json!(5)),
        ("/tls/managed", json!(false)),
        ("/etcd/quota", json!("2Gi")),
        ("/storageCapacity", json!("10Gi")),
        ("/storageClass", json!("ssd")),
        ("/etcd/resources/requests/cpu", json!("2")),
        ("/etcd/resources/requests/memory", json!("4Gi")),
        ("/backup/resources/requests/cpu", json!("200m")),
        ("/backup/resources/requests/memory", json!("1Gi")),
        (zones, json!("DoNotSchedule")),
        ("/backup/env/0/value", json!("eu-west-1")),
        ("/backup/encryption/secretRef/name", json!("key")),
        ("/backup/restoreWindow", json!("72h")),
        ("/backup/verificationSchedule", json!("never")),
    ] {
        assert_eq!(etcd["spec"].pointer(pointer), Some(&expected), "{pointer}");
    }
    assert_eq!(etcd["spec"].pointer("/backup/store/secretRef"), None);
}
