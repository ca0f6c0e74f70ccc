//! Selects the etcd version of a new Etcd from the images of the installed operator.

use std::collections::BTreeSet;
use std::path::Path;

use druid_operator_core::etcds::Releases;
use druid_operator_core::images::{IMAGE_VECTOR_VARIABLE, ImageVector};
use druid_operator_core::render::Release;
use druid_upgrade::etcd::version::{MINORS, Minor};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Container, PodSpec};
use serde_json::Value;

use super::refusal::{ImagesUnknown, Refusal};

/// Where the operator reads its image vector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImageSource {
    BuiltIn,
    ConfigMap { name: String, key: String },
}

/// Follows the operator's mounts, because kustomize appends a hash to the name of the ConfigMap.
pub fn image_source(operator: &Deployment) -> Result<ImageSource, ImagesUnknown> {
    let template = operator.spec.as_ref().map(|spec| &spec.template);
    let Some(pod) = template.and_then(|template| template.spec.as_ref()) else {
        return Err(ImagesUnknown::NotInConfigMap);
    };

    for container in &pod.containers {
        if let Some(file) = image_vector_path(container) {
            return mounted_config_map(pod, container, file).ok_or(ImagesUnknown::NotInConfigMap);
        }
    }
    Ok(ImageSource::BuiltIn)
}

fn image_vector_path(container: &Container) -> Option<&Path> {
    let mut variables = container.env.iter().flatten();
    let variable = variables.find(|variable| variable.name == IMAGE_VECTOR_VARIABLE)?;
    let path = variable.value.as_deref().filter(|path| !path.is_empty());
    path.map(Path::new)
}

fn mounted_config_map(pod: &PodSpec, container: &Container, file: &Path) -> Option<ImageSource> {
    let directory = file.parent()?;
    let mut mounts = container.volume_mounts.iter().flatten();
    let mount = mounts.find(|mount| Path::new(&mount.mount_path) == directory)?;

    let mut volumes = pod.volumes.iter().flatten();
    let volume = volumes.find(|volume| volume.name == mount.name)?;
    Some(ImageSource::ConfigMap {
        name: volume.config_map.as_ref()?.name.clone(),
        key: file.file_name()?.to_str()?.to_owned(),
    })
}

/// Returns the versions that an operator with this image vector file offers.
pub fn read_releases(file: Option<&Value>) -> Result<Releases, ImagesUnknown> {
    let mut vector = ImageVector::default();
    if let Some(file) = file {
        vector = vector.overridden_by(ImageVector::parse(file)?);
    }
    Ok(Releases::new(&vector)?)
}

/// Returns the requested minor version, or the newest one that druid supports and the operator has an image for.
pub fn select_version(releases: &Releases, requested: Option<Minor>) -> Result<Minor, Refusal> {
    let available: BTreeSet<_> = releases
        .all()
        .map(|release| releases.of(release).0.minor)
        .filter(|minor| MINORS.contains(minor))
        .collect();
    let newest = available.last().copied();
    let version = requested.or(newest).unwrap_or(releases.next.0.minor);

    let release = match releases.latest(version) {
        Some(release) if available.contains(&version) => release,
        Some(_) | None => {
            return Err(Refusal::NoImage {
                version,
                available: available.into_iter().collect(),
            });
        }
    };

    let sidecar = &releases.of(release).1.backup_restore;
    if is_etcd_backup_restore(sidecar) {
        return Err(Refusal::UnsupportedSidecar {
            image: sidecar.clone(),
        });
    }
    Ok(version)
}

/// The built-in image vector has etcd-druid's sidecar.
fn is_etcd_backup_restore(image: &str) -> bool {
    let built_in = ImageVector::default();
    [Release::Base, Release::Next]
        .into_iter()
        .filter_map(|release| built_in.images(release).ok())
        .any(|images| images.backup_restore == image)
}
