//! Validates `spec.bootstrap.restore`, and gives the sidecar read-only access to the source store.

use druid_api::{self as api, BootstrapPhase, BootstrapRestore, Etcd, Int32, names};
use druid_backup_core::point::Target;
use druid_etcd_format::Revision;
use k8s_openapi::api::core::v1::{
    Container, EnvVar, PersistentVolumeClaimVolumeSource, Pod, Volume, VolumeMount,
};

use super::config_map::minor;
use super::conflicts::check_mount;
use super::encryption::{self, BOOTSTRAP_SECRET, Encryption};
use super::host_paths::HostPaths;
use super::inputs::Release;
use super::problem::SpecError;
use super::reader::Reader;
use super::spec::{BootstrapSource, Pods};
use super::store::{self, BOOTSTRAP, Provider, Role, Store};

/// The volume with the source's bucket or credentials.
const SOURCE_VOLUME: &str = "bootstrap-source-store";
/// The mount path of a Local source. It is outside the home directory, where the Etcd's own store may mount the same
/// bucket for writing.
const LOCAL_BUCKET: &str = "/var/source-bucket";

/// Returns `None` if there is nothing to restore. `pods` is `None` if the pod spec is invalid.
pub(super) fn parse(
    etcd: &Etcd,
    pods: Option<&Pods>,
    reader: &mut Reader,
) -> Option<Box<BootstrapSource>> {
    let Some(wanted) = etcd.pending_restore() else {
        // The members would start empty. A CRD that prunes the field has the same effect as its removal.
        if etcd.bootstrap_phase() == Some(BootstrapPhase::Restoring) {
            reader.add(SpecError::BootstrapUnfinished);
        }
        return None;
    };
    if etcd.spec.etcd.bootstrap_with_existing_cluster.is_some() {
        reader.add(SpecError::MutuallyExclusive {
            one: "spec.bootstrap",
            other: "spec.etcd.bootstrapWithExistingCluster",
        });
    }
    require_pods("spec.bootstrap", etcd, reader);
    let target = target(wanted, reader);
    let timeline = wanted.timeline.as_ref().and_then(|text| {
        let found = text.clone();
        reader.or_none(text.parse().map_err(|_| SpecError::Timeline { found }))
    });
    let pvc = wanted.persistent_volume_claim.clone();
    let store = wanted.store.clone().unwrap_or_else(|| api::Store {
        provider: Some("Local".to_owned()),
        container: pvc.clone(),
        ..api::Store::default()
    });
    let source = BootstrapSource {
        store: reader.or_none(Store::parse_complete(&store, BOOTSTRAP))?,
        pvc,
        file: wanted.snapshot_file.clone(),
        encryption: (wanted.encryption.as_ref())
            .map(|it| Encryption::for_reading(it, BOOTSTRAP_SECRET, reader)),
        target,
        timeline,
    };
    if let Some(pods) = pods {
        check_own_store(&source.store, pods, reader);
        check_additions(&source.store, pods, reader);
        if source.encryption.is_some() {
            check_mount(&encryption::key_mount(Role::Source), pods, reader);
        }
    }
    Some(Box::new(source))
}

/// Refuses the field `one` if the Etcd's members do not run in a StatefulSet.
pub(super) fn require_pods(one: &'static str, etcd: &Etcd, reader: &mut Reader) {
    if let Some(external) = etcd.spec.external_addresses() {
        let other = external.field;
        reader.add(SpecError::MutuallyExclusive { one, other });
    }

    let other = names::DISABLE_RUNTIME_COMPONENTS;
    let annotations = etcd.metadata.annotations.as_ref();
    if annotations.is_some_and(|it| it.contains_key(other)) {
        reader.add(SpecError::MutuallyExclusive { one, other });
    }
}

fn target(wanted: &BootstrapRestore, reader: &mut Reader) -> Target {
    const REVISION: &str = "spec.bootstrap.restore.revision";
    let target = match (wanted.revision, &wanted.time) {
        (None, None) => None,
        (Some(revision), None) => {
            let revision = reader.number(REVISION, Some(Int32(revision)), 1, i64::MAX, 1);
            Revision::new(revision).map(Target::Revision)
        }
        (None, Some(time)) => {
            let found = time.0.clone();
            reader.or_none(
                time.at()
                    .map(Target::Time)
                    .ok_or(SpecError::RestoreTime { found }),
            )
        }
        (Some(_), Some(_)) => {
            reader.add(SpecError::MutuallyExclusive {
                one: REVISION,
                other: "spec.bootstrap.restore.time",
            });
            None
        }
    };
    target.unwrap_or(Target::Latest)
}

fn check_own_store(source: &Store, pods: &Pods, reader: &mut Reader) {
    let Some(own) = &pods.store else { return };
    if own.has_same_location(source) {
        reader.add(SpecError::SameStore);
    }
    let secondary = pods.secondary.as_ref();
    let secondary = secondary.map(|it| (&it.store, store::SECONDARY));
    for (other, fields) in [(own, store::ETCD)].into_iter().chain(secondary) {
        if other.is_ecs() && source.is_ecs() && other.secret() != source.secret() {
            reader.add(SpecError::TwoCredentials {
                one: BOOTSTRAP.secret,
                other: fields.secret,
                provider: "ECS",
            });
        }
    }
}

fn check_additions(source: &Store, pods: &Pods, reader: &mut Reader) {
    let given = &pods.backup_additions;
    let mut taken = |field, name| reader.add(SpecError::Taken { field, name });
    if pods.volumes.iter().any(|it| it.name == SOURCE_VOLUME) {
        taken("spec.volumes", SOURCE_VOLUME.to_owned());
    }
    for own in environment(source, pods) {
        if given.env.iter().any(|it| it.name == own.name) {
            taken("spec.backup.env", own.name);
        }
    }
    if let Some(path) = mount_path(source)
        && given
            .mounts
            .iter()
            .any(|it| it.mount_path.trim_end_matches('/') == path)
    {
        taken("spec.backup.volumeMounts", path);
    }
}

fn environment(source: &Store, pods: &Pods) -> Vec<EnvVar> {
    let mut all = store::variables(&as_mounted(source), Role::Source);
    if let Provider::Ecs { secret } = &source.provider
        && !pods.store.as_ref().is_some_and(Store::is_ecs)
    {
        all.extend(store::ecs_credentials(secret));
    }
    all
}

/// Returns the store as the sidecar addresses it.
fn as_mounted(source: &Store) -> Store {
    let mut store = source.clone();
    if matches!(store.provider, Provider::Local { .. }) {
        store.container = Some(LOCAL_BUCKET.to_owned());
    }
    store
}

fn mount_path(source: &Store) -> Option<String> {
    match &source.provider {
        Provider::Unset | Provider::Ecs { .. } | Provider::Cloud { secret: None, .. } => None,
        Provider::Local { .. } => Some(LOCAL_BUCKET.to_owned()),
        Provider::Cloud { cloud, .. } => Some(Role::Source.directory(*cloud)),
    }
}

/// Adds the flags, the environment and the mount of the source to the sidecar.
pub(super) fn add_to_sidecar(
    source: &BootstrapSource,
    pods: &Pods,
    release: Release,
    sidecar: &mut Container,
) {
    let args = sidecar.args.get_or_insert_default();
    args.extend(store::flags(&as_mounted(&source.store), Role::Source));
    if let Some(file) = &source.file {
        args.push(format!("--bootstrap-snapshot-file={file}"));
        args.push(format!("--bootstrap-etcd-version={}", minor(release)));
    }
    match source.target {
        Target::Latest => {}
        Target::Revision(revision) => args.push(format!("--bootstrap-revision={revision}")),
        Target::Time(time) => args.push(format!("--bootstrap-time={time}")),
    }
    args.extend(
        source
            .timeline
            .map(|it| format!("--bootstrap-timeline={it}")),
    );
    let env = sidecar.env.get_or_insert_default();
    env.extend(environment(&source.store, pods));
    let mount = mount_path(&source.store).map(|path| VolumeMount {
        read_only: Some(true),
        ..store::mount(SOURCE_VOLUME, path)
    });
    sidecar.volume_mounts.get_or_insert_default().extend(mount);
    if let Some(encryption) = &source.encryption {
        encryption.add_to(sidecar, Role::Source);
    }
}

/// Fails if a Local source's Secret is missing or its host path is not allowed.
pub(super) fn volumes(
    source: &BootstrapSource,
    host_paths: &HostPaths,
    mode: i32,
) -> Result<impl Iterator<Item = Volume>, SpecError> {
    let store = match source.pvc.clone() {
        Some(claim_name) => Some(Volume {
            name: SOURCE_VOLUME.to_owned(),
            persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
                claim_name,
                read_only: Some(true),
            }),
            ..Volume::default()
        }),
        None => source
            .store
            .volume(SOURCE_VOLUME, host_paths, BOOTSTRAP, mode)?,
    };
    let keys = source.encryption.as_ref().map(|it| it.volume(Role::Source));
    Ok(store.into_iter().chain(keys))
}

/// Returns whether a pod's sidecar has access to a source store.
pub fn has_source_store(pod: &Pod) -> bool {
    let containers = pod.spec.iter().flat_map(|it| &it.containers);
    let mut args = containers.flat_map(|it| it.args.iter().flatten());
    args.any(|it| it.starts_with("--source-storage-provider="))
}
