//! Reports user-defined volumes, mounts and variables that collide with those of the operator.

use k8s_openapi::api::core::v1::VolumeMount;

use super::endpoints_file;
use super::problem::SpecError;
use super::reader::Reader;
use super::spec::Pods;

/// Rejects additions that use the volume name or the path of an optional mount of the sidecar.
pub(super) fn check_mount(own: &VolumeMount, pods: &Pods, reader: &mut Reader) {
    let volumes = pods.volumes.iter().map(|it| &it.name);
    report_conflicts(
        reader,
        "spec.volumes",
        volumes.filter(|it| **it == own.name),
    );
    let paths = pods.backup_additions.mounts.iter().map(|it| &it.mount_path);
    let paths = paths.filter(|it| it.trim_end_matches('/') == own.mount_path);
    report_conflicts(reader, "spec.backup.volumeMounts", paths);
}

pub(super) fn check_endpoints_file(pods: &Pods, reader: &mut Reader) {
    check_mount(&endpoints_file::volume_mount(), pods, reader);

    let variables = pods.backup_additions.env.iter().map(|it| &it.name);
    let reserved = variables.filter(|it| *it == endpoints_file::VARIABLE);
    report_conflicts(reader, "spec.backup.env", reserved);
}

pub(super) fn report_conflicts<'a>(
    reader: &mut Reader,
    field: &'static str,
    names: impl Iterator<Item = &'a String>,
) {
    for name in names {
        reader.add(SpecError::Taken {
            field,
            name: name.clone(),
        });
    }
}
