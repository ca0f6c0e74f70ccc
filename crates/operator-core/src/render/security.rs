//! Security contexts: Pod Security `restricted` with a read-only root file system. The exceptions are `runAsRoot` and
//! the init container that changes the owner of host directories.

use k8s_openapi::api::core::v1::VolumeMount;
use k8s_openapi::api::core::v1::{
    Capabilities, EmptyDirVolumeSource, PodSecurityContext, SeccompProfile, SecurityContext, Volume,
};

use super::spec::User;
use super::store::mount;

/// The user and the group of containers that do not run as root.
pub(super) const NONROOT: i64 = 65532;

pub(super) fn of_pod(user: User) -> PodSecurityContext {
    let (id, policy) = match user {
        User::Nonroot => (NONROOT, Some("OnRootMismatch".to_owned())),
        User::Root => (0, None),
    };
    PodSecurityContext {
        fs_group: Some(id),
        fs_group_change_policy: policy,
        run_as_group: Some(id),
        run_as_non_root: Some(user == User::Nonroot),
        run_as_user: Some(id),
        seccomp_profile: Some(SeccompProfile {
            type_: "RuntimeDefault".to_owned(),
            ..SeccompProfile::default()
        }),
        ..PodSecurityContext::default()
    }
}

/// Root keeps its capabilities, which it needs to read files that other users wrote to its volume.
pub(super) fn of_container(user: User) -> SecurityContext {
    let nonroot = user == User::Nonroot;
    SecurityContext {
        allow_privilege_escalation: Some(false),
        capabilities: nonroot.then(|| only(&[])),
        read_only_root_filesystem: nonroot.then_some(true),
        ..SecurityContext::default()
    }
}

/// Returns the context of the container that makes [`NONROOT`] the owner of host directories.
pub(super) fn of_chown_container() -> SecurityContext {
    SecurityContext {
        capabilities: Some(only(&["CHOWN", "DAC_OVERRIDE"])),
        run_as_group: Some(0),
        run_as_non_root: Some(false),
        run_as_user: Some(0),
        ..of_container(User::Nonroot)
    }
}

fn only(capabilities: &[&str]) -> Capabilities {
    let added: Vec<_> = capabilities.iter().map(|&it| it.to_owned()).collect();
    Capabilities {
        add: Some(added).filter(|it| !it.is_empty()),
        drop: Some(vec!["ALL".to_owned()]),
    }
}

/// Returns the home directory, which holds configuration files and the buckets of Local stores.
pub(super) fn home(user: User) -> &'static str {
    match user {
        User::Nonroot => "/home/nonroot",
        User::Root => "/root",
    }
}

/// Renders a home directory volume, the only writable location besides the data.
pub(super) fn home_volume(name: &str) -> Volume {
    Volume {
        name: name.to_owned(),
        empty_dir: Some(EmptyDirVolumeSource::default()),
        ..Volume::default()
    }
}

/// The etcd container and the sidecar need separate home volumes, because both write a file of the same name.
pub(super) const HOMES: [&str; 2] = ["etcd-home", "backup-restore-home"];

/// Mounts a home volume if the root file system is read-only.
pub(super) fn home_mount(name: &str, user: User) -> Option<VolumeMount> {
    (user == User::Nonroot).then(|| mount(name, home(user)))
}
