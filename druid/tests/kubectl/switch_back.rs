//! The requests of `switch-back`: the admission check and the cleanup.

use druid_api::Etcd;
use druid_operator_core::etcds::state::State;
use druid_operator_core::images::ImageVector;
use druid_operator_core::render::{HostPaths, Release, RenderInputs, Settings, Spec, stateful_set};
use kube::Client;
use serde_json::{Value, json};
use test_support::cluster::Cluster;
use test_support::kube_api::{client, define};
use test_support::wait::until;

use super::{create, create_etcd, druid, ends, healthy, set, stored};

const NAMESPACE: &str = "switch-back";

/// Creates the Etcd `main`, with the StatefulSet and the state that druid writes.
async fn create_managed_etcd(cluster: &Cluster) -> Client {
    let client = client(cluster).await;
    define(&client).await;
    cluster.kubectl(&["create", "namespace", NAMESPACE]);

    let mut status = healthy();
    status["upgrade"]["revisions"] = json!([{ "name": "r", "version": "3.4.34", "template": "t" }]);
    for kind in ["BackupVerified", "OfAnotherController"] {
        let mut condition = status["conditions"][0].clone();
        condition["type"] = json!(kind);
        status["conditions"].as_array_mut().unwrap().push(condition);
    }
    create_etcd(&client, NAMESPACE, "main", &status).await;

    let etcd: Etcd = serde_json::from_value(stored(&client, NAMESPACE, "main").await).unwrap();
    let spec = Spec::parse(&etcd).unwrap();
    let images = ImageVector::default().images(Release::Base).unwrap();
    let inputs = RenderInputs {
        release: Release::Base,
        images: &images,
        live_images: &images,
        settings: &Settings::default(),
        host_paths: &HostPaths::default(),
    };
    let state = State::load(&etcd, None).unwrap().current;
    cluster.apply(&[
        json!(stateful_set(&spec, &inputs).unwrap()),
        json!(state.config_map(&spec.identity, &etcd).unwrap()),
    ]);
    client
}

fn kubectl(cluster: &Cluster, command: &str) -> String {
    let args: Vec<_> = ["-n", NAMESPACE]
        .into_iter()
        .chain(command.split(' '))
        .collect();
    cluster.kubectl(&args)
}

#[tokio::test]
async fn a_namespace_that_denies_the_pods_of_etcd_druid_blocks_the_switch() {
    // `-A` would include the Etcds of other tests on a shared API server.
    let cluster = Cluster::start();
    create_managed_etcd(&cluster).await;
    let check = |target| druid(&cluster, NAMESPACE, &["switch-back", target, "--dry-run"]);
    let assert_admitted = || {
        let report = ends(check("-A"), 0);
        assert!(!report.contains("etcd-druid's pods"), "{report}");
    };
    assert_admitted();
    assert!(cluster.list(NAMESPACE, "pods").is_empty());

    // The member's current pod takes the name and fills the quota.
    kubectl(&cluster, "run main-0 --image=etcd");
    assert_admitted();
    kubectl(&cluster, "create quota pods --hard=pods=1");
    let full = json!({ "status": { "hard": { "pods": "1" }, "used": { "pods": "1" } } });
    kubectl(
        &cluster,
        &format!("patch quota pods --subresource=status --patch={full}"),
    );
    assert_admitted();

    let restricted = "pod-security.kubernetes.io/enforce=restricted";
    cluster.kubectl(&["label", "namespace", NAMESPACE, restricted]);
    until("the switch is blocked", || {
        !check("-A").output().unwrap().status.success()
    });
    assert!(ends(check("-A"), 1).contains("violates PodSecurity"));
    assert!(ends(check("main"), 0).contains("warning: the namespace denies"));

    // A policy that denies druid's pod too proves nothing about etcd-druid's.
    patch_stateful_set(
        &cluster,
        &json!({ "template": { "spec": { "hostIPC": true } } }),
    );
    assert!(ends(check("-A"), 0).contains("warning: cannot check whether"));
}

fn patch_stateful_set(cluster: &Cluster, spec: &Value) {
    let patch = json!({ "spec": spec });
    kubectl(cluster, &format!("patch statefulset main --patch={patch}"));
}

#[tokio::test]
async fn the_cleanup_waits_for_etcd_druid_and_removes_only_what_it_does_not_maintain() {
    let cluster = Cluster::shared();
    let client = create_managed_etcd(&cluster).await;
    let snapshot = json!({ "onDemandSnapshot": { "type": "full" } });
    let verification = json!({ "verifyBackup": {} });
    for (name, etcd, config) in [
        ("other", "other", &verification),
        ("snapshot", "main", &snapshot),
        ("verification", "main", &verification),
    ] {
        let task = json!({
            "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "EtcdOpsTask",
            "metadata": { "name": name }, "spec": { "etcdName": etcd, "config": config },
        });
        create(&client, NAMESPACE, &task).await;
        set(
            &client,
            NAMESPACE,
            "EtcdOpsTask",
            name,
            &json!({ "state": "Succeeded" }),
        )
        .await;
    }
    let clean_up = || druid(&cluster, NAMESPACE, &["switch-back", "main", "--clean-up"]);

    for strategy in ["OnDelete", "RollingUpdate"] {
        patch_stateful_set(&cluster, &json!({ "updateStrategy": { "type": strategy } }));
        assert!(ends(clean_up(), 1).contains("etcd-druid has not reconciled"));
        kubectl(&cluster, "get configmap main-druid-state");
    }

    let container = json!({ "name": "etcd", "readinessProbe": { "initialDelaySeconds": 15 } });
    patch_stateful_set(
        &cluster,
        &json!({ "template": { "spec": { "containers": [container] } } }),
    );
    for _ in 0..2 {
        ends(clean_up(), 0);
    }

    let conditions = kubectl(
        &cluster,
        "get etcd main -o=jsonpath={.status.conditions[*].type}",
    );
    assert_eq!(
        conditions,
        "AllMembersReady BackupReady Ready OfAnotherController"
    );
    assert!(stored(&client, NAMESPACE, "main").await["status"]["upgrade"].is_null());
    let remaining = kubectl(
        &cluster,
        "get configmaps,etcdopstasks -o=jsonpath={.items[*].metadata.name}",
    );
    assert_eq!(remaining, "other snapshot");
}
