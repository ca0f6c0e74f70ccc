//! The file on each host from which the sidecar of an externally managed member reads the members' addresses.

use std::path::Path;

use druid_api::Etcd;
use druid_util::duration::GoDuration;
use k8s_openapi::api::core::v1::{Container, EnvVar, Volume, VolumeMount};

use super::conflicts::{check_mount, report_conflicts};
use super::problem::SpecError;
use super::reader::Reader;
use super::sidecar::Arguments;
use super::spec::Pods;
use super::store::{host_volume, mount};

const VOLUME: &str = "endpoints-file";
const MOUNT_PATH: &str = "/var/etcd/endpoints";
const VARIABLE: &str = "ENDPOINTS";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndpointsFile {
    /// The sidecar mounts the directory, because a refresh replaces the file.
    directory: String,
    name: String,
    is_refreshed: bool,
    refresh_interval: Option<GoDuration>,
}

impl EndpointsFile {
    pub(super) fn parse(etcd: &Etcd, pods: Option<&Pods>, reader: &mut Reader) -> Option<Self> {
        let members = etcd.spec.etcd.externally_managed_members.as_ref()?;
        let discovery = members.endpoints_discovery.as_ref()?;
        let path = Path::new(discovery.endpoints_file_path.as_ref()?);

        let (Some(directory), Some(name), true) =
            (path.parent(), path.file_name(), path.is_absolute())
        else {
            reader.add(SpecError::EndpointsFilePath);
            return None;
        };
        if let Some(pods) = pods {
            check_mount(&volume_mount(), pods, reader);
            let variables = pods.backup_additions.env.iter().map(|it| &it.name);
            report_conflicts(
                reader,
                "spec.backup.env",
                variables.filter(|it| *it == VARIABLE),
            );
        }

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

    pub(super) fn add_flags(&self, arguments: &mut Arguments) {
        if self.is_refreshed {
            arguments.flag("enable-endpoints-refresh", true);
            arguments.flag_if("endpoints-refresh-interval", self.refresh_interval);
        }
    }
}

fn volume_mount() -> VolumeMount {
    mount(VOLUME, MOUNT_PATH)
}
