//! Creates clients for a test's API server, and installs druid's CRDs.

pub mod etcd_druid;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use kube::Client;
use kube::api::{Api, ApiResource, DynamicObject, Patch, PatchParams};
use kube::core::GroupVersionKind;
use serde_json::Value;

use crate::cluster::Cluster;

/// The request timeout.
const DEADLINE: Duration = Duration::from_secs(20);

/// Returns a client with administrator permissions.
pub async fn client(cluster: &Cluster) -> Client {
    let mut config = cluster.layout().client_config().await.unwrap();
    config.connect_timeout = Some(DEADLINE);
    config.read_timeout = Some(DEADLINE);
    config.write_timeout = Some(DEADLINE);
    Client::try_from(config).unwrap()
}

/// Returns the CRDs that `druid crds` prints.
pub fn definitions() -> Vec<Value> {
    let printed = Command::new(crate::druid_binary())
        .arg("crds")
        .stdin(Stdio::null())
        .output()
        .unwrap();
    assert!(printed.status.success(), "{printed:?}");
    let text = String::from_utf8(printed.stdout).unwrap();
    serde_saphyr::from_multiple(&text).unwrap()
}

/// Applies druid's CRDs and waits until they are served.
pub async fn define(client: &Client) {
    apply_definitions(client, definitions()).await;
}

/// Applies CRDs that behave like etcd-druid's. If they replace other CRDs, they take effect a moment later.
pub async fn define_like_etcd_druid(client: &Client) {
    let derived = definitions().into_iter().map(etcd_druid::like_etcd_druid);
    apply_definitions(client, derived.collect()).await;
}

async fn apply_definitions(client: &Client, definitions: Vec<Value>) {
    let kind = GroupVersionKind::gvk("apiextensions.k8s.io", "v1", "CustomResourceDefinition");
    let api = Api::<DynamicObject>::all_with(client.clone(), &ApiResource::from_gvk(&kind));
    let params = PatchParams::apply("druid-tests").force();
    for definition in definitions {
        let name = definition["metadata"]["name"].as_str().unwrap().to_owned();
        api.patch(&name, &params, &Patch::Apply(&definition))
            .await
            .unwrap_or_else(|error| panic!("{name}: {error}"));
        until_served(&api, &name).await;
    }
}

async fn until_served(api: &Api<DynamicObject>, name: &str) {
    for _ in 0..200 {
        let stored = api.get(name).await.unwrap();
        let conditions = stored.data["status"]["conditions"].as_array().cloned();
        let conditions = conditions.unwrap_or_default();
        let bad = |it: &&Value| it["type"] == "NonStructuralSchema" && it["status"] == "True";
        assert_eq!(conditions.iter().find(bad), None);
        if conditions
            .iter()
            .any(|it| it["type"] == "Established" && it["status"] == "True")
        {
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("{name} is not established after 10 s");
}

/// Returns an untyped API for one of druid's kinds.
pub fn resources(client: &Client, namespace: &str, kind: &str) -> Api<DynamicObject> {
    let kind = GroupVersionKind::gvk("druid.gardener.cloud", "v1alpha1", kind);
    Api::namespaced_with(client.clone(), namespace, &ApiResource::from_gvk(&kind))
}

/// Returns the directory of the objects captured from etcd-druid v0.37.1.
pub fn goldens() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates/operator-core/tests/etcd-druid-output")
}

/// The YAML files in a directory, in order.
pub fn yaml_files(directory: &Path) -> Vec<PathBuf> {
    let mut files: Vec<PathBuf> = std::fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|it| it == "yaml"))
        .collect();
    files.sort();
    files
}

/// Parses a YAML document, reading `y` as a string.
pub fn yaml(path: &Path) -> Value {
    let text = std::fs::read_to_string(path).unwrap();
    let options = serde_saphyr::options! { strict_booleans: true };
    serde_saphyr::from_str_with_options(&text, options)
        .unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
