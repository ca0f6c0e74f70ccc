//! The plugin under CRDs like etcd-druid's.

use std::process::Stdio;
use std::sync::Arc;

use druid_api::upgrade_settings::UPGRADE_ANNOTATION;
use druid_api::{Etcd, EtcdOpsTask};
use druid_operator_core::etcds::state::State;
use druid_operator_core::render::Identity;
use kube::Client;
use serde_json::{Value, json};

use super::version_change::{WaitingCommand, first_step, settled};
use super::{
    Running, annotation, bare, create, create_etcd, druid, ended, etcd, exposed, fails, healthy,
    output_text, set, stored, succeeds, task, upgrade, with,
};
use test_support::cluster::Cluster;
use test_support::kube_api::{client, define_like_etcd_druid, resources};

/// The API server of this file, with a new namespace that has the Etcd `main`.
async fn start(namespace: &str) -> (Arc<Cluster>, Client) {
    let cluster = Cluster::shared();
    let client = client(&cluster).await;
    define_like_etcd_druid(&client).await;
    cluster.kubectl(&["create", "namespace", namespace]);
    create_etcd(&client, namespace, "main", &healthy()).await;
    (cluster, client)
}

/// Writes the state ConfigMap of `main`, as the operator does.
async fn store_state(cluster: &Cluster, client: &Client, namespace: &str, upgrade: Value) {
    let etcd: Etcd = serde_json::from_value(stored(client, namespace, "main").await).unwrap();
    let identity = Identity {
        name: "main".to_owned(),
        namespace: namespace.to_owned(),
        uid: etcd.metadata.uid.clone().unwrap(),
    };
    let status = serde_json::from_value(with(upgrade)).unwrap();
    let state = State::default().updated(&etcd, Some(&status));
    cluster.apply(&[json!(state.config_map(&identity, &etcd).unwrap())]);
}

fn halted() -> Value {
    upgrade("Blocked", &json!("SnapshotFailed"), "three failed", 1)
}

#[tokio::test]
async fn a_stored_halt_is_shown_and_acknowledged() {
    let (cluster, client) = start("halt").await;
    store_state(&cluster, &client, "halt", halted()).await;
    for (args, expected) in [
        (&["list"][..], "Blocked"),
        (&["upgrade", "status", "-A"], "three failed"),
        (&["upgrade", "status", "main"], "three failed"),
        (&["preflight", "main"], "three failed"),
        (&["doctor", "main"], "three failed"),
        (&["upgrade", "acknowledge", "main"], "acknowledged"),
    ] {
        let (out, error) = output_text(&druid(&cluster, "halt", args).output().unwrap());
        assert!(out.contains(expected), "{args:?}: {out}{error}");
    }
    let acknowledged = annotation(&client, "halt", "main", "acknowledge-upgrade-halt").await;
    assert_eq!(acknowledged, "7");
}

#[tokio::test]
async fn a_watch_follows_the_state_config_map() {
    let (cluster, client) = start("follow").await;
    let rolling = |done| upgrade("Rolling", &Value::Null, "in progress", done);
    store_state(&cluster, &client, "follow", rolling(0)).await;
    let watch = Running::start(druid(&cluster, "follow", &["upgrade", "status", "-w"]));
    assert!(watch.line().contains("Rolling  0/3"));
    store_state(&cluster, &client, "follow", rolling(1)).await;
    assert!(watch.line().contains("Rolling  1/3"));
}

#[tokio::test]
async fn a_pause_is_an_annotation_and_is_resumed_after_its_removal() {
    let (cluster, client) = start("pause").await;
    let run = |verb| succeeds(druid(&cluster, "pause", &["upgrade", verb, "main"]));
    let settings = async || annotation(&client, "pause", "main", "upgrade").await;
    assert!(run("pause").contains("is paused: "));
    assert_eq!(settings().await, r#"{"paused":true}"#);

    let paused = upgrade("Paused", &json!("Paused"), "paused", 1);
    store_state(&cluster, &client, "pause", paused).await;
    let removal = format!("{UPGRADE_ANNOTATION}-");
    cluster.kubectl(&["-n", "pause", "annotate", "etcd", "main", &removal]);
    assert!(run("status").contains("upgrades are paused"));
    assert!(run("resume").contains("is resumed"));
    assert_eq!(settings().await, "{}");
    assert!(!run("status").contains("upgrades are paused"));
}

#[tokio::test]
async fn a_version_is_requested_through_the_annotation_and_followed_in_the_state() {
    let (cluster, client) = start("version").await;
    store_state(&cluster, &client, "version", settled("3.4.34")).await;
    let setting = format!(r#"{UPGRADE_ANNOTATION}={{"replacePods":true}}"#);
    cluster.kubectl(&["-n", "version", "annotate", "etcd", "main", &setting]);

    let args = ["upgrade", "start", "main", "--to=3.6"];
    let waiting = WaitingCommand::start(druid(&cluster, "version", &args));
    waiting.await_output("to accept the target").await;
    let settings = annotation(&client, "version", "main", "upgrade").await;
    let settings: Value = serde_json::from_str(settings.as_str().unwrap()).unwrap();
    assert_eq!(settings, json!({ "version": "3.6", "replacePods": true }));

    let refused = first_step("Refused", &json!("AuthEnabled"), "disable it");
    store_state(&cluster, &client, "version", refused).await;
    let output = waiting.expect_exit(1);
    assert!(
        output.contains("error: AuthEnabled: disable it"),
        "{output}"
    );
}

#[tokio::test]
async fn without_access_to_config_maps_reads_warn_and_writes_fail() {
    let (cluster, _) = start("denied").await;
    let kubectl = |line: &str| cluster.kubectl(&line.split(' ').collect::<Vec<_>>());
    kubectl("-n denied create role user --verb=get,list,patch --resource=etcds");
    kubectl("-n denied create rolebinding user --role=user --user=user");
    let config = kubectl("config view --raw --flatten --output=json");
    let mut config: Value = serde_json::from_str(&config).unwrap();
    config["users"][0]["user"]["as"] = json!("user");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, config.to_string()).unwrap();
    let run = |verb| {
        let mut druid = bare();
        druid.args(["kubectl", "upgrade", verb, "denied/main", "--kubeconfig"]);
        druid.arg(file.path());
        druid
    };

    let output = run("status").output().unwrap();
    let (_, warning) = output_text(&output);
    assert!(output.status.success(), "{output:?}");
    assert_eq!(warning.lines().count(), 1, "{warning}");
    assert!(warning.contains("configmaps is forbidden"), "{warning}");
    assert!(fails(run("resume")).contains("configmaps is forbidden"));
}

/// Runs `recover --wait`, and lets `operator` make the status to store from the task and its final status.
async fn recover(
    namespace: &str,
    operator: impl Fn(&EtcdOpsTask, Value) -> Value,
) -> (bool, String) {
    let (cluster, client) = start(namespace).await;
    let args = [
        "recover",
        "main",
        "--confirm",
        "--allow-data-loss",
        "--wait",
    ];
    let mut command = druid(&cluster, namespace, &args);
    let piped = command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let child = piped.spawn().unwrap();
    let name = task(&client, namespace).await;
    let tasks = resources(&client, namespace, "EtcdOpsTask");
    let created = json!(tasks.get(&name).await.unwrap());
    let created: EtcdOpsTask = serde_json::from_value(created).unwrap();
    let status = operator(&created, ended("Succeeded", &json!({})));
    set(&client, namespace, "EtcdOpsTask", &name, &status).await;
    let output = child.wait_with_output().unwrap();
    (output.status.success(), output_text(&output).1)
}

#[tokio::test]
async fn a_recovery_is_requested_through_the_annotation() {
    let (succeeded, error) = recover("recover", |task, status| {
        assert!(task.spec.config.on_demand_snapshot.is_some());
        let recovery = task.effective_config().unwrap().recover_from_quorum_loss;
        assert_eq!(recovery.unwrap().allow_data_loss, Some(true));
        json!(task.status_to_store(serde_json::from_value(status).unwrap()))
    })
    .await;
    assert!(succeeded, "{error}");
    let tasks = succeeds(druid(&Cluster::shared(), "recover", &["tasks"]));
    assert!(!tasks.to_lowercase().contains("snapshot"), "{tasks}");
}

#[tokio::test]
async fn the_success_of_a_placeholder_is_not_reported_as_a_recovery() {
    let (succeeded, error) = recover("placeholder", |_, status| status).await;
    assert!(!succeeded && error.contains("delta snapshot"), "{error}");
}

#[tokio::test]
async fn a_move_that_needs_a_pruned_field_creates_nothing() {
    let (cluster, client) = start("move").await;
    let mut source = etcd("old");
    source["spec"] = json!({ "labels": {}, "replicas": 1, "backup": {}, "etcd": {} });
    create(&client, "move", &source).await;
    set(&client, "move", "Etcd", "old", &healthy()).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    let patch = json!({ "spec": { "etcd": exposed("new-0", "new.example") } });
    std::fs::write(&file, patch.to_string()).unwrap();
    let path = file.path().to_str().unwrap();
    let args = ["move", "old", "new", "--timeout=1s", "--patch", path];
    let error = fails(druid(&cluster, "move", &args));
    let expected = "no field spec.etcd.additionalAdvertisedURLs; this command needs druid's CRD";
    assert!(error.contains(expected), "{error}");
    let etcds = resources(&client, "move", "Etcd");
    assert!(etcds.get_opt("new").await.unwrap().is_none());
}
