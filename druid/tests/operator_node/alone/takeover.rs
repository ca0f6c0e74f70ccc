//! Takeover of a cluster that etcd-druid created.

use std::path::Path;

use serde_json::{Value, json};

use crate::operator_node::docs::Shell;
use test_support::cluster::Cluster;
use test_support::docs::blocks;
use test_support::operator::namespace::{Namespace, condition};
use test_support::operator::{NEW, OLD, Operator, eventually};

/// The namespace and the name of the objects that were captured.
const SPACE: &str = "golden";
const NAME: &str = "three-replicas";

/// Runs the migration guide verbatim. The cluster is as etcd-druid v0.39 leaves it: the feature gate is enabled by
/// default, so the members run the next version although no configuration requests it.
#[test]
fn an_etcd_druid_cluster_is_taken_over_without_a_restart_and_handed_back() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let ns = Namespace::new(operator, SPACE);
    let shell = Shell::new(&ns);
    let mut guide = blocks("guides/migration.md")
        .into_iter()
        .map(|it| it.about(NAME));
    // Other tests set the feature gate explicitly, which would request a version.
    let _alone = Operator::alone();
    ns.operator.install(None);
    ns.operator.stop();
    set_up(&ns);
    let set = format!("statefulset/{NAME}");
    ns.operator.cluster.await_rollout(SPACE, &set);
    etcd_druid(&ns);
    shell.follow(guide.by_ref().take(4));
    shell.run(
        "kubectl druid takeover --stop garden/etcd-druid --start druid-system/druid",
        0,
    );
    let before = ns.pods(NAME);
    assert_eq!(before.len(), 3);
    ns.until(NAME, "is taken over", |it| {
        (condition(it, "AllMembersReady") == "True").then_some(())
    });
    shell.follow(guide.by_ref().take(1));
    ns.is_idle();
    assert_eq!(ns.pods(NAME), before);
    // The operator now manages the StatefulSet.
    let set = ns.operator.cluster.get(SPACE, "statefulset", NAME);
    assert_eq!(set["spec"]["updateStrategy"]["type"], "OnDelete");

    // A spec change restarts each member once.
    let since = ns.mark();
    let resources = json!({ "requests": { "cpu": "40m", "memory": "100Mi" } });
    ns.patch(
        NAME,
        &json!({ "spec": { "etcd": { "resources": resources } } }),
    );
    eventually("all pods are replaced", || {
        let after = ns.pods(NAME);
        let fresh = after
            .iter()
            .filter(|(name, it)| before[*name].uid != it.uid);
        (after.len() == 3 && fresh.count() == 3).then_some(())
    });
    ns.await_ready(NAME);
    ns.restarted_once(NAME, &before, since);
    assert_eq!(ns.versions(NAME, None), [NEW.to_owned()].into());
    assert!(ns.tasks().is_empty());

    eventually("the Etcd is ready by the rules of etcd-druid", || {
        let set = ns.operator.cluster.get(SPACE, "statefulset", NAME);
        let is_current = set["status"]["currentRevision"] == set["status"]["updateRevision"];
        (is_current && set["spec"]["updateStrategy"]["type"] == "OnDelete").then_some(())
    });

    protect(&ns);
    shell.follow(guide);
    assert!(ns.operator.pods().is_empty());
    // The webhook no longer intercepts requests.
    ns.kubectl(&["annotate", "statefulset", NAME, "note=changed"]);
    let run = [
        "get",
        "deployment",
        "etcd-druid",
        "--output=jsonpath={.spec.replicas}",
    ];
    let its = ["--namespace", "garden"];
    assert_eq!(ns.operator.cluster.kubectl(&[&its[..], &run].concat()), "1");
    let delete = ["delete", "namespace", "garden", "--wait=false"];
    ns.operator.cluster.kubectl(&delete);
    ns.operator.install(false);
}

/// Registers the webhook for this test's namespace.
fn protect(ns: &Namespace) {
    let objects = testbed::deploy::webhook_objects();
    let kind = "ValidatingWebhookConfiguration";
    let mut webhook = objects.into_iter().find(|it| it["kind"] == kind).unwrap();
    for webhook in webhook["webhooks"].as_array_mut().unwrap() {
        webhook["namespaceSelector"] =
            json!({ "matchLabels": { "kubernetes.io/metadata.name": ns.name } });
    }
    ns.operator.cluster.apply(&[webhook]);
}

/// Creates a placeholder Deployment for etcd-druid, which the guide stops and starts.
fn etcd_druid(ns: &Namespace) {
    let labels = json!({ "app.kubernetes.io/name": "etcd-druid" });
    ns.operator.cluster.apply(&[
        json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "garden" } }),
        json!({
            "apiVersion": "apps/v1", "kind": "Deployment",
            "metadata": { "name": "etcd-druid", "namespace": "garden" },
            "spec": {
                "replicas": 1,
                "selector": { "matchLabels": labels },
                "template": {
                    "metadata": { "labels": labels },
                    "spec": { "containers": [{
                        "name": "etcd-druid",
                        "image": Cluster::image(OLD),
                        "imagePullPolicy": "IfNotPresent",
                        "args": ["--version"],
                    }] },
                },
            },
        }),
    ]);
}

/// Creates the objects captured from etcd-druid, with druid's images.
fn set_up(ns: &Namespace) {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../crates/operator-core/tests/etcd-druid-output/gate-on");
    let directory = directory.join("03-three-replicas");
    let mut objects: Vec<Value> = std::fs::read_dir(directory)
        .unwrap()
        .flatten()
        .map(|it| std::fs::read_to_string(it.path()).unwrap())
        .map(|it| serde_saphyr::from_str(&it.replace("TIME", "2026-01-01T00:00:00Z")).unwrap())
        .collect();
    let etcd = objects.iter().position(|it| it["kind"] == "Etcd").unwrap();
    let mut etcd = objects.swap_remove(etcd);
    let status = etcd.as_object_mut().unwrap().remove("status").unwrap();
    create(&ns.operator.cluster, &[etcd]);
    let uid = ns.etcd(NAME)["metadata"]["uid"].clone();
    for object in &mut objects {
        object["metadata"]["ownerReferences"][0]["uid"] = uid.clone();
        if object["kind"] == "Service" && object["spec"]["clusterIP"] != "None" {
            let service = object["spec"].as_object_mut().unwrap();
            service.remove("clusterIP");
            service.remove("clusterIPs");
        }
        if object["kind"] == "StatefulSet" {
            let pod = &mut object["spec"]["template"]["spec"];
            for container in pod["containers"].as_array_mut().unwrap() {
                container["image"] = json!(Cluster::image(NEW));
            }
        }
    }
    create(&ns.operator.cluster, &objects);
    let patch = json!({ "status": status }).to_string();
    let of = ["patch", "etcds.druid.gardener.cloud", NAME];
    let how = ["--subresource=status", "--type=merge", "--patch", &patch];
    ns.kubectl(&[&of[..], &how].concat());
}

/// Uses `kubectl create`, because `kubectl apply` would add an annotation.
fn create(cluster: &Cluster, objects: &[Value]) {
    let list = json!({ "apiVersion": "v1", "kind": "List", "items": objects });
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), list.to_string()).unwrap();
    let path = file.path().to_str().unwrap();
    cluster.kubectl(&["create", "--field-manager=etcd-druid", "-f", path]);
}
