//! The file on each host from which the sidecar of an externally managed member reads the members' addresses.

use std::path::Path;

use druid_api::Etcd;
use druid_util::duration::GoDuration;
use k8s_openapi::api::core::v1::{Container, EnvVar, Volume, VolumeMount};

use super::problem::SpecError;
use super::reader::Reader;
use super::store::{host_volume, mount};

const VOLUME: &str = "endpoints-file";
const MOUNT_PATH: &str = "/var/etcd/endpoints";
pub(super) const VARIABLE: &str = "ENDPOINTS";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndpointsFile {
    /// The sidecar mounts the directory, because a refresh replaces the file.
    directory: String,
    name: String,
    pub(super) is_refreshed: bool,
    pub(super) refresh_interval: Option<GoDuration>,
}

impl EndpointsFile {
    pub(super) fn parse(etcd: &Etcd, reader: &mut Reader) -> Option<Self> {
        let members = etcd.spec.etcd.externally_managed_members.as_ref()?;
        let discovery = members.endpoints_discovery.as_ref()?;
        let path = Path::new(discovery.endpoints_file_path.as_ref()?);

        let (Some(directory), Some(name), true) =
            (path.parent(), path.file_name(), path.is_absolute())
        else {
            reader.add(SpecError::EndpointsFilePath);
            return None;
        };

        Some(Self {
            directory: directory.display().to_string(),
            name: name.display().to_string(),
            is_refreshed: discovery.refresh_enabled == Some(true),
            refresh_interval: reader.duration(
                "spec.etcd.externallyManagedMembers.endpointsDiscovery.refreshInterval",
                discovery.refresh_interval.as_ref(),
            ),
        })
    }

    pub(super) fn volume(&self) -> Volume {
        host_volume(VOLUME, self.directory.clone())
    }

    pub(super) fn add_to(&self, sidecar: &mut Container) {
        let mounts = sidecar.volume_mounts.get_or_insert_default();
        mounts.push(volume_mount());
        sidecar.env.get_or_insert_default().push(EnvVar {
            name: VARIABLE.to_owned(),
            value: Some(format!("{MOUNT_PATH}/{}", self.name)),
            ..EnvVar::default()
        });
    }
}

pub(super) fn volume_mount() -> VolumeMount {
    mount(VOLUME, MOUNT_PATH)
}
