//! Tests the documented kustomizations of `deploy/` and its components.
#![allow(clippy::unwrap_used, reason = "a failed setup fails the test")]

use std::fs;

use serde_json::{Value, json};
use tempfile::TempDir;
use testbed::cluster;
use testbed::deploy::{self, Build};

/// The operator with druid images for members.
const OURS: &str = "\
# kustomization.yaml
resources: [deploy]
components: [deploy/images]
images: [{ name: druid.local/druid, newName: registry.example/druid }]
";
/// The operator with monitoring.
const WATCHED: &str = "\
# kustomization.yaml
resources: [deploy]
components: [deploy/monitoring]
labels: [{ pairs: { release: my-prometheus } }]";

/// Builds a kustomization, which must appear verbatim in the documentation page.
fn built(page: &str, kustomization: &str) -> Vec<Value> {
    let text = fs::read_to_string(testbed::root().join("docs").join(page)).unwrap();
    assert!(
        text.contains(kustomization),
        "{page} has no\n{kustomization}"
    );
    let directory = manifests();
    fs::write(directory.path().join("kustomization.yaml"), kustomization).unwrap();
    let mut kustomize = cluster::kustomize().unwrap();
    let output = kustomize.arg(directory.path()).output().unwrap();
    let why = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{why}");
    serde_saphyr::from_multiple(&String::from_utf8(output.stdout).unwrap()).unwrap()
}

fn manifests() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    let mut copy = std::process::Command::new("cp");
    copy.arg("-R").arg(testbed::root().join("deploy"));
    assert!(copy.arg(directory.path()).status().unwrap().success());
    directory
}

fn of<'a>(objects: &'a [Value], kind: &str, name: &str) -> &'a Value {
    let mut all = objects.iter();
    let found = all.find(|it| {
        let its = it["metadata"]["name"].as_str().unwrap();
        it["kind"] == kind && its.starts_with(name)
    });
    found.unwrap()
}

/// Parses the image vector in a ConfigMap.
fn images(map: &Value) -> Value {
    serde_saphyr::from_str(map["data"]["images.yaml"].as_str().unwrap()).unwrap()
}

/// Sorts a list by name, because kustomize reorders lists.
fn by_name(list: &Value) -> Vec<Value> {
    let mut list = list.as_array().unwrap().clone();
    list.sort_by_key(|it| it["name"].as_str().unwrap().to_owned());
    list
}

#[test]
fn images_component_overrides_the_member_images() {
    let build = Build::pulled("registry.example/druid");
    let ours = deploy::objects(false, Some(&build)).unwrap();
    let found = built("getting-started/installation.md", OURS);
    assert_eq!(found.len(), ours.len());
    let map = of(&found, "ConfigMap", "druid-images");
    assert_eq!(images(map), images(of(&ours, "ConfigMap", "druid-images")));

    let pod = |objects: &[Value]| of(objects, "Deployment", "druid")["spec"]["template"].clone();
    let [found, ours] = [pod(&found), pod(&ours)].map(|it| it["spec"].clone());
    let containers = [&found, &ours].map(|it| &it["containers"][0]);
    assert_eq!(containers[0]["image"], containers[1]["image"]);
    for field in ["env", "volumeMounts"] {
        let [found, ours] = containers.map(|it| by_name(&it[field]));
        assert_eq!(found, ours, "{field}");
    }
    let mut volumes = by_name(&found["volumes"]);
    // The name contains a hash, so that changing the image vector replaces the pod.
    assert_eq!(volumes[1]["configMap"]["name"], map["metadata"]["name"]);
    assert_ne!(map["metadata"]["name"], "druid-images");
    volumes[1]["configMap"]["name"] = json!("druid-images");
    assert_eq!(volumes, by_name(&ours["volumes"]));
}

#[test]
fn monitoring_objects_get_the_prometheus_selector_label() {
    let found = built("guides/monitoring.md", WATCHED);
    let watching = [
        ("PodMonitor", "druid-members"),
        ("ServiceMonitor", "druid"),
        ("PrometheusRule", "druid"),
        ("ConfigMap", "druid-dashboard"),
    ];
    for (kind, name) in watching {
        let metadata = &of(&found, kind, name)["metadata"];
        assert_eq!(metadata["namespace"], "druid-system", "{kind}");
        assert_eq!(metadata["labels"]["release"], "my-prometheus", "{kind}");
    }
}
