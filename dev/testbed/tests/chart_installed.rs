//! Tests the parts of the Helm chart that read the cluster: refused upgrades and the warning about CRDs.
#![allow(
    clippy::panic,
    clippy::unwrap_used,
    reason = "a failed setup fails the test"
)]

use std::process::{Command, Output};

use druid_api::Kind;
use serde_json::{Map, Value, json};
use tempfile::TempDir;
use test_support::cluster::Cluster;
use test_support::kube_api::etcd_druid::like_etcd_druid;
use testbed::deploy::{CHART, NAME, NAMESPACE};
use testbed::etcd::DEVELOPMENT_RELEASES;

/// The directories of the chart of a clone, and of a released chart whose images are in `r.example/release`.
const CLONE: &str = "clone";
const RELEASE: &str = "release";

const OVERWRITE: &str =
    "--set imageVectorOverwrite.images[0].name=alpine,imageVectorOverwrite.images[0].tag=edge";

/// An API server and both charts.
struct Setup {
    cluster: Cluster,
    charts: TempDir,
}

impl Setup {
    fn new() -> Self {
        let charts = tempfile::tempdir().unwrap();
        for chart in [CLONE, RELEASE] {
            let mut copy = Command::new("cp");
            copy.arg("-R").arg(testbed::root().join(CHART));
            xtask::command::succeed(copy.arg(charts.path().join(chart))).unwrap();
        }
        let digest = json!(format!("sha256:{}", "0".repeat(64)));
        let digests = DEVELOPMENT_RELEASES.map(|it| (it.to_owned(), digest.clone()));
        let release = json!({
            "repository": "r.example/release",
            "tagSuffix": concat!("-druid-", env!("CARGO_PKG_VERSION")),
            "digests": Map::from_iter(digests),
        });
        let file = charts.path().join(RELEASE).join("files/release.json");
        std::fs::write(file, release.to_string()).unwrap();
        let cluster = Cluster::start();
        cluster.kubectl(&["create", "namespace", NAMESPACE]);
        Self { cluster, charts }
    }

    fn helm(&self, command: &str, arguments: &str) -> Output {
        let mut helm = testbed::cluster::helm_in(self.cluster.layout()).unwrap();
        helm.args([command, NAME, "--namespace", NAMESPACE]);
        helm.args(arguments.split_whitespace());
        helm.current_dir(&self.charts).output().unwrap()
    }

    /// Runs a Helm command that must succeed, and returns its output.
    fn succeeds(&self, command: &str, arguments: &str) -> String {
        let output = self.helm(command, arguments);
        assert!(output.status.success(), "{command} {arguments}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Upgrades with only these values, and checks that `helm template` renders what the cluster gets.
    fn upgrade(&self, chart: &str, flags: &str) -> String {
        let arguments = format!("{chart} {flags}");
        let notes = self.succeeds("upgrade", &format!("{arguments} --install --reset-values"));
        let rendered = self.succeeds("template", &arguments);
        let rendered: Vec<Value> = serde_saphyr::from_multiple(&rendered).unwrap();
        let rendered = rendered.iter().find(|it| it["kind"] == "Deployment");
        let installed = self.cluster.get(NAMESPACE, "deployment", NAME);
        // The annotations have the checksum of the image vector.
        for path in [
            "/spec/template/metadata/annotations",
            "/spec/template/spec/containers/0/image",
        ] {
            let expected = rendered.unwrap().pointer(path);
            assert_eq!(installed.pointer(path), expected, "{arguments}");
        }
        notes
    }

    fn assert_refused(&self, chart: &str, flags: &str, message: &str) {
        let output = self.helm("upgrade", &format!("{chart} --reset-values {flags}"));
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && error.contains(message),
            "{chart} {flags}: {error}"
        );
    }
}

#[test]
fn released_images_are_replaced_only_on_request() {
    let setup = Setup::new();
    let notes = setup.upgrade(RELEASE, "");
    assert!(!notes.contains("WARNING"), "{notes}");
    setup.upgrade(RELEASE, "--set replicas=2");

    setup.assert_refused(CLONE, "", "the chart of a clone has no images");
    let keep = "memberImages.repository=r.example/release";
    setup.assert_refused(RELEASE, OVERWRITE, keep);
    setup.assert_refused(RELEASE, "--set image.repository=r.example/own", keep);
    setup.upgrade(RELEASE, &format!("--set {keep} {OVERWRITE}"));

    let mirror = "--set memberImages.repository=r.example/mirror";
    setup.upgrade(RELEASE, mirror);
    setup.assert_refused(RELEASE, "", "set memberImages.repository=r.example/mirror");
    setup.assert_refused(CLONE, mirror, "memberImages.tagSuffix: not set");
    let own_suffix = "--set memberImages.tagSuffix=-r2";
    setup.upgrade(CLONE, &format!("{mirror} {own_suffix}"));
    let notes = setup.upgrade(RELEASE, &format!("{mirror} {own_suffix}"));
    assert!(notes.contains("tagSuffix overrides"), "{notes}");
    setup.assert_refused(
        RELEASE,
        &format!("--set {keep} {own_suffix}"),
        "publishes no images",
    );
    setup.assert_refused(RELEASE, mirror, "memberImages.tagSuffix: not set");

    // The documented upgrade keeps the empty suffix.
    let default_tags = format!("{mirror},memberImages.tagSuffix=");
    setup.upgrade(RELEASE, &default_tags);
    setup.assert_refused(CLONE, &default_tags, "memberImages.tagSuffix: not set");
}

#[test]
fn other_images_are_replaced_only_on_request() {
    let setup = Setup::new();
    // A development cluster has the placeholder image on its node, so its upgrades work.
    for _ in 0..2 {
        let notes = setup.upgrade(CLONE, "");
        assert!(notes.contains("WARNING: no registry serves"), "{notes}");
    }
    setup.assert_refused(RELEASE, "", "replace the images of etcd-druid");
    let notes = setup.upgrade(RELEASE, "--set memberImages.repository=");
    assert!(notes.contains("etcd-druid's sidecar"), "{notes}");

    let operator = "--set image.repository=r.example/own";
    setup.upgrade(CLONE, &format!("{operator} {OVERWRITE}"));
    setup.assert_refused(CLONE, operator, "imageVectorOverwrite: no longer set");
    setup.assert_refused(RELEASE, "", "replace the images of imageVectorOverwrite");
    setup.upgrade(RELEASE, OVERWRITE);
    setup.upgrade(RELEASE, "--set memberImages.repository=r.example/release");
}

#[test]
fn host_paths_are_isolated_also_in_an_earlier_installation() {
    let setup = Setup::new();
    let local_stores = || {
        let map = setup.cluster.get(NAMESPACE, "configmap", "druid-config");
        let file = map["data"]["config.yaml"].as_str().unwrap();
        serde_saphyr::from_str::<Value>(file).unwrap()["localStores"].take()
    };
    setup.upgrade(RELEASE, "--set operatorConfig.localStores.hostPaths={/b}");
    assert_eq!(
        local_stores(),
        json!({ "hostPaths": ["/b"], "isolateNamespaces": true })
    );

    let earlier = json!({ "data": { "config.yaml": "localStores: { hostPaths: [/b] }" } });
    let patch = format!("--patch={earlier}");
    setup.cluster.kubectl(&[
        "patch",
        "configmap/druid-config",
        "--namespace",
        NAMESPACE,
        &patch,
    ]);
    setup.succeeds("upgrade", &format!("{RELEASE} --reset-then-reuse-values"));
    assert_eq!(local_stores()["isolateNamespaces"], true);
}

#[test]
fn notes_list_the_fields_that_the_installed_crds_prune() {
    let setup = Setup::new();
    let crds = Kind::ALL.map(|it| it.definition().unwrap());
    setup.cluster.apply(&crds.clone().map(like_etcd_druid));
    let notes = setup.upgrade(RELEASE, "");
    for field in [
        "Etcd.spec.backup.encryption",
        "Etcd.status.upgrade",
        "EtcdOpsTask.spec.config.restore",
    ] {
        assert!(notes.contains(field), "{field}: {notes}");
    }
    assert!(!notes.contains("Etcd.spec.replicas"), "{notes}");

    setup.cluster.apply(&crds);
    let notes = setup.upgrade(RELEASE, "");
    assert!(!notes.contains("WARNING"), "{notes}");
}
