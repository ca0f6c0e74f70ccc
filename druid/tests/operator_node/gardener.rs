//! An upgrade and a rollback under Gardener's conditions: its `ClusterRole`, etcd-druid's CRDs, a command
//! line of flags only, no auto-reconcile, and a network that drops the operator's packets to the members.
//! The test has a node of its own, because its CRDs and its role would break the other tests.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use test_support::druid_binary;
use testbed::deploy;

use super::large::{OFFLOADED_BYTES, assert_no_hash_in_etcd};
use super::obstacles::Closed;
use test_support::cluster::Cluster;
use test_support::kube_api::etcd_druid::like_etcd_druid;
use test_support::operator::audit::{self, Mark};
use test_support::operator::etcd::{Address, fill};
use test_support::operator::namespace::{Namespace, Pod, condition, text};
use test_support::operator::writer::Writer;
use test_support::operator::{NEW, OLD, Operator, eventually, gardener};
use test_support::wait::poll;

const MAIN: &str = "etcd-main";
const EVENTS: &str = "etcd-events";
const OPERATION: &str = "gardener.cloud/operation";
/// How long gardenlet waits for an Etcd.
const GARDENLET_TIMEOUT: Duration = Duration::from_mins(5);
/// Gardener's `NetworkPolicies` allow the operator to reach only the sidecars of etcd-main.
const SIDECAR_PORT: &str = "8080";
/// The iptables chain that the operator's forwarded packets pass through.
const CHAIN: &str = "DRUID-OPERATOR";

#[test]
fn the_gate_upgrades_and_rolls_back_under_gardeners_role_crds_and_network() {
    let Some(ns) = shoot() else {
        return;
    };
    create_etcds(&ns);
    fill(&Address::plain(ns.client(EVENTS)), OFFLOADED_BYTES);
    let writers = [MAIN, EVENTS].map(|it| Writer::start(Address::plain(ns.client(it))));

    let (before, since) = (pods(&ns), ns.mark());
    install(&ns, true);
    std::thread::sleep(Duration::from_secs(10));
    assert_eq!(pods(&ns), before, "the gate alone restarts no member");
    assert_eq!(ns.tasks(), BTreeMap::new());

    let closed = Closed::new(ns.bucket(MAIN));
    request_reconcile(&ns);
    await_halt(&ns);
    assert_eq!(ns.pods(MAIN), before[MAIN]);
    drop(closed);
    acknowledge(&ns);
    eventually("a member of etcd-main is restarted", || {
        let restarted = ns.restarts_since(since);
        restarted.into_keys().find(|it| it.starts_with(MAIN))
    });
    let snapshots = ns.tasks();
    assert_eq!(snapshots["etcd-main-upgrade-2-try-1"], "Succeeded");
    ns.operator.kill();
    await_version(&ns, NEW, &before, since);

    let (before, since) = (pods(&ns), ns.mark());
    install(&ns, false);
    request_reconcile(&ns);
    await_version(&ns, OLD, &before, since);
    // Three failed snapshots and one that succeeded: none for etcd-events, none for the rollback.
    assert_eq!((ns.tasks().len(), ns.tasks()), (4, snapshots));

    writers.into_iter().for_each(Writer::finish);
    ns.is_idle();
}

/// Starts a node with the operator as Gardener installs it.
pub(super) fn shoot() -> Option<Namespace> {
    let ns = Namespace::new(Arc::new(Operator::on(Cluster::node()?)), "shoot");
    iptables(&ns, &format!("--new-chain {CHAIN}"));
    iptables(&ns, &format!("--insert FORWARD --jump {CHAIN}"));
    install(&ns, false);
    Some(ns)
}

fn install(ns: &Namespace, gate: bool) {
    ns.operator.install_with(gate, |objects| {
        for object in objects {
            match text(&object["kind"]).as_str() {
                "CustomResourceDefinition" => *object = like_etcd_druid(object.take()),
                "ClusterRole" if object["metadata"]["name"] == "druid-operator" => {
                    object["rules"] = json!(gardener::rules());
                }
                "ConfigMap" if object["metadata"]["name"] == deploy::CONFIG_MAP => {
                    object["data"]["config.yaml"] = json!(configuration(gate).to_string());
                }
                "Deployment" => {
                    let container = &mut object["spec"]["template"]["spec"]["containers"][0];
                    container["args"] = json!([container["args"][1]]);
                    let environment = container["env"].as_array_mut().unwrap();
                    environment.retain(|it| !text(&it["name"]).starts_with("POD_"));
                }
                _ => {}
            }
        }
    });
    // The previous operator must not see the reconcile annotation.
    let address = eventually("one operator is left", || {
        match ns.operator.pods().as_slice() {
            [only] => Some(text(&only["status"]["podIP"])),
            _ => None,
        }
    });
    block_network(ns, &address);
}

fn configuration(gate: bool) -> Value {
    json!({
        "apiVersion": "config.druid.gardener.cloud/v1alpha1", "kind": "OperatorConfiguration",
        "leaderElection": { "enabled": true },
        "controllers": {
            "etcd": { "concurrentSyncs": 50, "enableEtcdSpecAutoReconcile": false },
            "compaction": { "enabled": false, "activeDeadlineDuration": "0s", "triggerFullSnapshotThreshold": 0 },
            "etcdCopyBackupsTask": { "enabled": true },
        },
        "featureGates": { "UpgradeEtcdVersion": gate },
    })
}

fn create_etcds(ns: &Namespace) {
    for etcd in [MAIN, EVENTS] {
        let mut spec = ns.gardener_spec(etcd);
        if etcd == EVENTS {
            // With another sidecar port, a rule can tell its pods from etcd-main's whatever their addresses.
            spec["backup"] = json!({ "port": 8081 });
        }
        ns.create(etcd, &spec);
    }
    request_reconcile(ns);
    for etcd in [MAIN, EVENTS] {
        ns.await_ready(etcd);
        await_reconciled(ns, etcd);
    }
}

fn pods(ns: &Namespace) -> BTreeMap<&'static str, BTreeMap<String, Pod>> {
    [MAIN, EVENTS].map(|it| (it, ns.pods(it))).into()
}

fn request_reconcile(ns: &Namespace) {
    for etcd in [MAIN, EVENTS] {
        ns.patch(
            etcd,
            &json!({ "metadata": { "annotations": { OPERATION: "reconcile" } } }),
        );
    }
}

/// Waits for the same fields as gardenlet.
fn await_reconciled(ns: &Namespace, etcd: &str) {
    let what = format!("{etcd} is reconciled");
    poll(GARDENLET_TIMEOUT, Duration::from_millis(500), &what, || {
        let object = ns.etcd(etcd);
        let status = &object["status"];
        let is_done = object["metadata"]["annotations"][OPERATION].is_null()
            && status["observedGeneration"] == object["metadata"]["generation"]
            && status["lastErrors"].as_array().is_none_or(Vec::is_empty)
            && condition(&object, "AllMembersUpdated") == "True"
            && status["ready"] == true;
        is_done.then_some(())
    });
}

/// When gardenlet stops waiting, every member must run the version, after exactly one restart.
fn await_version(
    ns: &Namespace,
    version: &str,
    before: &BTreeMap<&str, BTreeMap<String, Pod>>,
    since: Mark,
) {
    for etcd in [MAIN, EVENTS] {
        await_reconciled(ns, etcd);
        let images: BTreeSet<_> = ns.pods(etcd).into_values().map(|it| it.image).collect();
        assert_eq!(images, [Cluster::image(version)].into(), "{etcd}");
        ns.until(etcd, "has completed the upgrade", |it| {
            (condition(it, "UpgradeComplete") == "True").then_some(())
        });
        assert_eq!(ns.versions(etcd, None), [version.to_owned()].into());
        ns.restarted_once(etcd, &before[etcd], since);
        assert_eq!(ns.etcd(etcd)["status"]["upgrade"], Value::Null);
    }
    assert_no_hash_in_etcd(ns, EVENTS);
    let writes = audit::of_operator(&ns.operator.cluster, since, ns.name);
    assert!(!writes.iter().any(|it| it.patches_images));
    assert!(dropped_client_packets(ns) > 0, "the network is not blocked");
}

fn await_halt(ns: &Namespace) {
    ns.await_event("Warning", "UpgradeHalted");
    ns.until(MAIN, "reports the halt in a condition", |it| {
        let conditions = it["status"]["conditions"].as_array()?;
        let complete = conditions
            .iter()
            .find(|it| it["type"] == "UpgradeComplete")?;
        (complete["status"] == "False" && complete["reason"] == "SnapshotFailed").then_some(())
    });
    let states: Vec<_> = ns.tasks().into_values().collect();
    assert_eq!(states, ["Failed"; 3]);
}

fn acknowledge(ns: &Namespace) {
    let output = Command::new(druid_binary())
        .args(["kubectl", "-n", ns.name, "upgrade", "acknowledge", MAIN])
        .env("KUBECONFIG", ns.operator.cluster.kubeconfig())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Drops every packet from the operator to a pod, except those to etcd-main's sidecars. The API server and
/// DNS run on the node itself, so packets to them are not forwarded.
fn block_network(ns: &Namespace, operator: &str) {
    iptables(ns, &format!("--flush {CHAIN}"));
    for rule in [
        &format!("--protocol tcp --dport {SIDECAR_PORT} --jump RETURN"),
        "--protocol tcp --dport 2379 --jump DROP",
        "--jump DROP",
    ] {
        iptables(ns, &format!("--append {CHAIN} --source {operator} {rule}"));
    }
}

/// How many packets of the current operator to port 2379 were dropped.
fn dropped_client_packets(ns: &Namespace) -> u64 {
    let rules = iptables(ns, &format!("--list {CHAIN} --verbose --exact --numeric"));
    let rule = rules.lines().find(|it| it.contains("dpt:2379")).unwrap();
    rule.split_whitespace().next().unwrap().parse().unwrap()
}

/// Runs in the node's own network namespace, so the rules disappear with the node.
fn iptables(ns: &Namespace, arguments: &str) -> String {
    let arguments: Vec<_> = ["--wait"].into_iter().chain(arguments.split(' ')).collect();
    let output = ns.operator.cluster.on_node("iptables", &arguments);
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}
