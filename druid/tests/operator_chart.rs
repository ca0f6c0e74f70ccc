//! Installs the Helm chart on a real node, sets the feature gate and uninstalls, using the documented commands.

mod released;

use serde_json::{Value, json};
use test_support::cluster::Cluster;
use test_support::docs::{arguments, example};
use test_support::operator::{Operator, eventually};
use testbed::deploy::{self, Build, NAME, NAMESPACE};

/// Replaces the manual's placeholder for the installed chart.
const CHART: [(&str, &str); 1] = [("CHART", deploy::CHART)];

/// The kinds that Helm installs.
const KINDS: &str = "deployments,replicasets,pods,services,configmaps,serviceaccounts,\
                     poddisruptionbudgets,clusterroles,clusterrolebindings,secrets";

fn helm(cluster: &Cluster, command: &str) {
    let mut helm = testbed::cluster::helm_in(cluster.layout()).unwrap();
    helm.args(arguments(command)).current_dir(testbed::root());
    let output = helm.args(["--wait", "--timeout=2m"]).output().unwrap();
    assert!(output.status.success(), "{command}: {output:?}");
}

fn kubectl(cluster: &Cluster, command: &str) {
    let mut kubectl = cluster.kubectl_alone();
    kubectl
        .args(arguments(command))
        .current_dir(testbed::root());
    let output = kubectl.output().unwrap();
    assert!(output.status.success(), "{command}: {output:?}");
}

/// Installs with two replicas, so that the chart also creates the disruption budget.
fn install(cluster: &Cluster) {
    let build = Build::loaded("of-the-test".to_owned());
    let mut values = deploy::values(false, Some(&build));
    values["replicas"] = json!(2);
    let file = cluster.layout().directory().join("values.json");
    std::fs::write(&file, values.to_string()).unwrap();
    let values = [("values.yaml", file.to_str().unwrap())];
    helm(
        cluster,
        &example("getting-started/installation.md", "helm install", &values),
    );
}

/// Defines the Prometheus operator's CRDs, without their fields.
fn define_monitoring(cluster: &Cluster) {
    let definition = |kind: &str| {
        let (group, plural) = ("monitoring.coreos.com", kind.to_lowercase() + "s");
        let schema = json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true });
        json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": { "name": format!("{plural}.{group}") },
            "spec": {
                "group": group, "scope": "Namespaced", "names": { "kind": kind, "plural": plural },
                "versions": [{
                    "name": "v1", "served": true, "storage": true, "schema": { "openAPIV3Schema": schema },
                }],
            },
        })
    };
    cluster.apply(&["ServiceMonitor", "PodMonitor", "PrometheusRule"].map(definition));
}

fn remove_settings(cluster: &Cluster, file: &str, names: &[&str]) {
    let mut from_before: Value = serde_saphyr::from_str(file).unwrap();
    for name in names {
        assert!(from_before.as_object_mut().unwrap().remove(*name).is_some());
    }
    let patch = json!({ "data": { "config.yaml": from_before.to_string() } }).to_string();
    let map = [
        "--namespace",
        NAMESPACE,
        "patch",
        "configmap",
        "druid-config",
    ];
    cluster.kubectl(&[&map[..], &["--type=merge", "-p", &patch]].concat());
}

/// The options of the other guides. The webhook is on in `operator_node`.
fn options_are_taken(cluster: &Cluster) {
    helm(
        cluster,
        &example("guides/monitoring.md", "helm upgrade", &CHART),
    );
    let get = [
        "get",
        "prometheusrules",
        "-A",
        "--selector=release=my-prometheus",
        "--output=name",
    ];
    assert!(cluster.kubectl(&get).ends_with("/druid\n"));
    helm(
        cluster,
        &(example("guides/security.md", "helm upgrade", &CHART) + " --dry-run=server"),
    );
    kubectl(
        cluster,
        &example("reference/chart.md", "rollout restart", &[]),
    );
}

/// Lists the operator's resources in all namespaces.
fn of_the_operator(cluster: &Cluster) -> Vec<String> {
    let label = format!("--selector=app.kubernetes.io/name={NAME}");
    let mut found = Vec::new();
    for selector in [label.as_str(), "--selector=owner=helm"] {
        let names = cluster.kubectl(&["get", KINDS, "-A", selector, "--output=name"]);
        found.extend(names.lines().map(str::to_owned));
    }
    found
}

fn config_file(cluster: &Cluster) -> String {
    let map = cluster.get(NAMESPACE, "configmap", "druid-config");
    map["data"]["config.yaml"].as_str().unwrap().to_owned()
}

fn select_minor_version(cluster: &Cluster) {
    helm(
        cluster,
        &example("guides/fleet.md", "etcdVersion=3.5", &CHART),
    );
    let config: Value = serde_saphyr::from_str(&config_file(cluster)).unwrap();
    assert_eq!(config["controllers"]["etcd"]["etcdVersion"], "3.5");
}

#[test]
fn helm_installs_the_operator_switches_its_gate_and_removes_it() {
    let Some(cluster) = Cluster::node() else {
        return;
    };
    let operator = Operator::on(cluster.clone());
    define_monitoring(&cluster);
    install(&cluster);
    let first = eventually("one leads", || operator.leader());
    let starts = cluster.logs(NAMESPACE, &first, NAME);
    assert!(starts.contains("UpgradeEtcdVersion=false"), "{starts}");
    // The build's images override the built-in ones.
    assert!(starts.contains("\"etcd_next\":\"3.5.27\""), "{starts}");
    let there = of_the_operator(&cluster);
    for kind in KINDS.split(',') {
        let singular = kind.trim_end_matches('s');
        assert!(
            there.iter().any(|it| it.starts_with(singular)),
            "{kind}: {there:?}"
        );
    }
    kubectl(&cluster, "kubectl apply -f deploy/example.yaml");
    let stateful_set = || cluster.try_kubectl(&["get", "statefulset", "main"]).status;
    eventually("it works", || stateful_set().success().then_some(()));

    // An upgrade without changes restarts nothing.
    let generation =
        || cluster.get(NAMESPACE, "deployment", NAME)["metadata"]["generation"].clone();
    let before = generation();
    kubectl(
        &cluster,
        &example("guides/upgrading-druid.md", "charts/druid/crds", &[]),
    );
    helm(
        &cluster,
        &example("guides/upgrading-druid.md", "helm upgrade", &CHART),
    );
    assert_eq!(generation(), before);

    // The secure defaults also reach an installation that predates them.
    let file = || config_file(&cluster);
    let safe = ["localStores", "sidecars"];
    remove_settings(&cluster, &file(), &safe);

    helm(
        &cluster,
        &example("guides/fleet.md", "UpgradeEtcdVersion", &CHART),
    );
    assert!(safe.iter().all(|it| file().contains(it)), "{}", file());
    let second = eventually("another leads", || {
        operator.leader().filter(|it| *it != first)
    });
    let starts = cluster.logs(NAMESPACE, &second, NAME);
    assert!(starts.contains("UpgradeEtcdVersion=true"), "{starts}");
    let gate = "kubernetes_feature_enabled{name=\"UpgradeEtcdVersion\",stage=\"ALPHA\"} 1";
    eventually("it knows the gate", || {
        operator.metrics().filter(|text| text.contains(gate))
    });

    select_minor_version(&cluster);
    options_are_taken(&cluster);
    helm(
        &cluster,
        &example("getting-started/installation.md", "helm uninstall", &[]),
    );
    eventually("nothing of it is left", || {
        of_the_operator(&cluster).is_empty().then_some(())
    });
    let crds = cluster.kubectl(&["get", "crds", "--output=name"]);
    assert!(crds.contains("/etcds.druid.gardener.cloud"), "{crds}");
    let etcd = cluster.get("default", "etcds.druid.gardener.cloud", "main");
    assert_eq!(etcd["metadata"]["deletionTimestamp"], json!(null));
    assert!(stateful_set().success());
}
