//! The objects that install the operator, for tests and developer commands.
//!
//! The Helm chart in `charts/druid` is the source. [`manifests`] derives `deploy/` from the chart. The other
//! functions read `deploy/`, so they do not require Helm.

mod generate;
pub mod monitoring;

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use druid_api::Kind;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use thiserror::Error;
use xtask::command::CommandError;

pub use generate::manifests;

use crate::cluster::ToolsError;
use crate::etcd::DEVELOPMENT_RELEASES;
use crate::image::{self, OPERATOR_RELEASE, RELEASES};

/// The chart's directory, relative to the repository root.
pub const CHART: &str = "charts/druid";
/// The name of the operator's Deployment and service account.
pub const NAME: &str = "druid";
pub const NAMESPACE: &str = "druid-system";
/// The ConfigMap with the operator's configuration file.
pub const CONFIG_MAP: &str = "druid-config";

#[derive(Debug, Error)]
pub enum DeployError {
    #[error("cannot generate the CRDs: {0}")]
    Schema(#[from] serde_json::Error),
    #[error("cannot serialize a CRD as YAML: {0}")]
    Yaml(#[from] serde_saphyr::ser_error::Error),
    #[error("cannot read {}: {source}", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("cannot parse {path}: {reason}")]
    Parse { path: String, reason: String },
    #[error(transparent)]
    Tools(#[from] ToolsError),
    #[error(transparent)]
    Command(#[from] CommandError),
}

/// A set of druid images, one per etcd version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Build {
    /// The image name without the tag.
    pub repository: String,
    /// Identifies the content of the images. A new stamp restarts the operator.
    pub stamp: String,
    /// The etcd versions beyond the two that the feature gate selects.
    later_versions: Vec<&'static str>,
}

impl Build {
    /// Describes the images in an archive.
    pub fn of(archive: &Path) -> Result<Self, DeployError> {
        let path = archive.to_owned();
        let digest = xtask::fetch::digest(archive);
        let digest = digest.map_err(|source| DeployError::File { path, source })?;
        let mut tar = Command::new("tar");
        tar.args(["--extract", "--to-stdout", "--file"]);
        let index = xtask::command::output(tar.arg(archive).arg("index.json"))?;
        let is_included = |version: &&str| index.contains(&format!("{:?}", image::name(version)));
        Ok(Self {
            later_versions: later_versions().filter(is_included).collect(),
            ..Self::loaded(digest)
        })
    }

    /// Describes images that were loaded into the test node.
    pub fn loaded(stamp: String) -> Self {
        Self {
            repository: image::REPOSITORY.to_owned(),
            stamp,
            later_versions: Vec::new(),
        }
    }

    /// Describes images in a registry. Their tags are assumed to be immutable.
    pub fn pulled(repository: &str) -> Self {
        Self {
            repository: repository.to_owned(),
            stamp: "pulled".to_owned(),
            later_versions: later_versions().collect(),
        }
    }

    /// Returns the name of the image with this etcd version.
    pub fn image(&self, version: &str) -> String {
        image::name_in(&self.repository, version)
    }

    /// Returns the etcd version in the image of a container that does not start etcd: the operator, a sidecar or a Job.
    /// Most tests load only the feature gate's two images, and use `fallback`.
    fn operator_version(&self, fallback: &'static str) -> &'static str {
        if self.later_versions.contains(&OPERATOR_RELEASE) {
            OPERATOR_RELEASE
        } else {
            fallback
        }
    }

    /// Returns an image vector that overrides every built-in image, so that nodes pull nothing else.
    fn image_vector(&self) -> Value {
        let [base, next] = RELEASES;
        let entry = |(name, version): (&str, &str)| {
            let image = self.image(version);
            json!({ "name": name, "ref": image, "etcdVersion": version })
        };
        let images = [
            ("etcd-wrapper", base),
            ("etcd-wrapper-next", next),
            ("etcd-backup-restore", self.operator_version(base)),
            ("etcd-backup-restore-next", self.operator_version(next)),
            ("alpine", self.operator_version(next)),
        ];
        let mut images = images.map(entry).to_vec();
        for version in &self.later_versions {
            images.push(entry((&format!("etcd-wrapper-{version}"), version)));
        }
        json!({ "images": images })
    }
}

fn later_versions() -> impl Iterator<Item = &'static str> {
    DEVELOPMENT_RELEASES
        .into_iter()
        .filter(|it| !RELEASES.contains(it))
}

/// Returns the objects in `deploy/`, in the order in which to apply them.
///
/// `gate` sets the feature gate `UpgradeEtcdVersion`. `build` replaces the images of the operator and the members.
pub fn objects(
    gate: impl Into<Option<bool>>,
    build: Option<&Build>,
) -> Result<Vec<Value>, DeployError> {
    let mut config_maps = read_objects("deploy/config.yaml")?;
    let mut workload = read_objects("deploy/operator.yaml")?;
    let deployment = workload.iter_mut().find(|it| it["kind"] == "Deployment");
    let deployment = deployment.ok_or_else(|| DeployError::Parse {
        path: "deploy/operator.yaml".to_owned(),
        reason: "the Deployment is missing".to_owned(),
    })?;
    let pod = &mut deployment["spec"]["template"];
    if let Some(gate) = gate.into() {
        let file = &mut config_maps[0]["data"]["config.yaml"];
        let gates = format!("featureGates:\n  UpgradeEtcdVersion: {gate}");
        let text = file
            .as_str()
            .unwrap_or_default()
            .replace("featureGates: {}", &gates);
        pod["metadata"]["annotations"]["checksum/config"] = checksum(&text);
        *file = text.into();
    }
    if let Some(build) = build {
        let vector = build.image_vector().to_string();
        pod["metadata"]["annotations"]["checksum/images"] = checksum(&vector);
        pod["metadata"]["annotations"]["checksum/image"] = json!(build.stamp);
        let version = build.operator_version(RELEASES[1]);
        pod["spec"]["containers"][0]["image"] = build.image(version).into();
        mount_image_vector(&mut pod["spec"])?;
        let mut map = config_maps[0].clone();
        map["metadata"]["name"] = json!("druid-images");
        map["data"] = json!({ "images.yaml": vector });
        config_maps.push(map);
    }
    let namespace = read_objects("deploy/namespace.yaml")?;
    let rbac = read_objects("deploy/access.yaml")?;
    Ok([namespace, crds()?, rbac, config_maps, workload].concat())
}

/// Applies the patch of the kustomize component `deploy/images`.
fn mount_image_vector(pod_spec: &mut Value) -> Result<(), DeployError> {
    let patch = read_objects("deploy/images/operator.yaml")?;
    let patch = &patch[0]["spec"]["template"]["spec"];
    for path in [
        "/volumes",
        "/containers/0/env",
        "/containers/0/volumeMounts",
    ] {
        if let Some(Value::Array(list)) = pod_spec.pointer_mut(path)
            && let Some(Value::Array(added)) = patch.pointer(path)
        {
            list.extend_from_slice(added);
        }
    }
    Ok(())
}

/// Returns the chart values that are equivalent to the same arguments of [`objects`].
pub fn values(gate: impl Into<Option<bool>>, build: Option<&Build>) -> Value {
    let mut values = json!({ "featureGates": {} });
    if let Some(gate) = gate.into() {
        values["featureGates"]["UpgradeEtcdVersion"] = gate.into();
    }
    if let Some(build) = build {
        let tag = image::tag(build.operator_version(RELEASES[1]));
        values["image"] = json!({ "repository": build.repository, "tag": tag });
        values["imageVectorOverwrite"] = build.image_vector();
        values["podAnnotations"] = json!({ "checksum/image": build.stamp });
    }
    values
}

/// Returns the additional objects that the webhook requires. The webhook configuration is last.
///
/// # Panics
/// `deploy/webhook.yaml` is missing or invalid.
pub fn webhook_objects() -> Vec<Value> {
    read_objects("deploy/webhook.yaml").expect("valid webhook manifests")
}

/// Returns the value of `UpgradeEtcdVersion` in the operator's ConfigMap.
pub fn gate_of(config_map: &Value) -> Option<bool> {
    let text = config_map["data"]["config.yaml"].as_str()?;
    let file: Value = serde_saphyr::from_str(text).ok()?;
    file["featureGates"]["UpgradeEtcdVersion"].as_bool()
}

fn crds() -> Result<Vec<Value>, serde_json::Error> {
    Kind::ALL.into_iter().map(Kind::definition).collect()
}

fn checksum(text: &str) -> Value {
    crate::hex(&Sha256::digest(text)).into()
}

fn read(path: &str) -> Result<String, DeployError> {
    let path = crate::root().join(path);
    std::fs::read_to_string(&path).map_err(|source| DeployError::File { path, source })
}

fn read_objects(path: &str) -> Result<Vec<Value>, DeployError> {
    serde_saphyr::from_multiple(&read(path)?).map_err(|error| DeployError::Parse {
        path: path.to_owned(),
        reason: error.to_string(),
    })
}

#[cfg(test)]
mod tests;
