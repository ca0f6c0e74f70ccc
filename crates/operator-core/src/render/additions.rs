//! User-defined volumes, volume mounts and environment variables. They are appended to the operator's own and never
//! replace them.

use k8s_openapi::api::core::v1::Volume;

use super::conflicts::{check_mount, report_conflicts};
use super::reader::Reader;
use super::security::HOMES;
use super::spec::Pods;
use super::store::Role;
use super::{encryption, etcd_container, sidecar};

/// The volume names that the operator uses, except for the data volume. They are always reserved, because a pod's TLS
/// setup is inferred from them.
const RESERVED_VOLUMES: [&str; 12] = [
    super::store::ECS_VOLUME,
    "backup-restore-ca",
    "backup-restore-client-tls",
    "backup-restore-server-tls",
    "etcd-backup-secret",
    "etcd-ca",
    "etcd-client-tls",
    "etcd-config-file",
    "etcd-peer-ca",
    "etcd-peer-server-tls",
    "etcd-server-tls",
    "local-backup",
];

/// Rejects additions that use a reserved name or mount path.
pub(super) fn check(pods: &Pods, reader: &mut Reader) {
    let own = |name: &&String| {
        let name = name.as_str();
        RESERVED_VOLUMES.contains(&name) || HOMES.contains(&name) || name == pods.volume.template
    };
    let volumes = pods.volumes.iter().map(|it: &Volume| &it.name);
    report_conflicts(reader, "spec.volumes", volumes.filter(own));
    let etcd = etcd_container::mounts(pods);
    let backup = sidecar::mounts(pods);
    for (field, given, own) in [
        ("spec.etcd.volumeMounts", &pods.etcd_additions, etcd),
        ("spec.backup.volumeMounts", &pods.backup_additions, backup),
    ] {
        let place = |path: &str| path.trim_end_matches('/').to_owned();
        let is_own = |path: &&String| own.iter().any(|it| place(&it.mount_path) == place(path));
        let paths = given.mounts.iter().map(|it| &it.mount_path);
        report_conflicts(reader, field, paths.filter(is_own));
    }
    let keys = pods.encryption.as_ref();
    let keys = keys.map(|_| encryption::key_mount(Role::Target));
    let secondary = pods.secondary.as_ref();
    for mount in keys.into_iter().chain(secondary.and_then(|it| it.mount())) {
        check_mount(&mount, pods, reader);
    }
    let mut own = sidecar::environment(pods.store.as_ref());
    own.extend(secondary.iter().flat_map(|it| it.environment()));
    let is_own = |name: &str| name == sidecar::PEER_SERVICE || own.iter().any(|it| it.name == name);
    let names = pods.backup_additions.env.iter().map(|it| &it.name);
    report_conflicts(reader, "spec.backup.env", names.filter(|it| is_own(it)));
}
