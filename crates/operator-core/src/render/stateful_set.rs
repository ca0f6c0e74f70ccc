//! The StatefulSet: a pod for each member, with etcd, its sidecar and its data.

use druid_api::names;
use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetSpec, StatefulSetUpdateStrategy};
use k8s_openapi::api::core::v1::{
    ConfigMapVolumeSource, Container, HostAlias, KeyToPath, PersistentVolumeClaim,
    PersistentVolumeClaimSpec, PodSpec, PodTemplateSpec, Volume, VolumeMount,
    VolumeResourceRequirements,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Written;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};

use super::config_map::{self, FILE};
use super::deviations;
use super::eviction::mark_evictable;
use super::inputs::{Images, RenderInputs, Settings};
use super::meta;
use super::problem::SpecErrors;
use super::pull_secrets::pull_secrets;
use super::security::HOMES;
use super::sidecar::{CREDENTIALS, LOCAL, store_mount};
use super::spec::{Pods, Spec, User};
use super::store::{self, PRIVATE, Provider, Role, Store, host_volume, secret_volume};
use super::{bootstrap, etcd_container, security, sidecar};

/// The value of the component label of pods.
pub(super) const COMPONENT: &str = "etcd-statefulset";

/// Renders the StatefulSet. Fails if the pod spec is invalid, or if a Local store's Secret is missing or its host path
/// is not allowed.
pub fn stateful_set(spec: &Spec, inputs: &RenderInputs<'_>) -> Result<StatefulSet, SpecErrors> {
    let pods = spec.pods.as_ref().map_err(Clone::clone)?;
    let identity = &spec.identity;
    let service = spec.has_pods().then(|| identity.peer_service());
    Ok(StatefulSet {
        metadata: meta::of_etcd(identity, identity.name.clone(), COMPONENT),
        spec: Some(StatefulSetSpec {
            pod_management_policy: Some("Parallel".to_owned()),
            replicas: Some(spec.running().into()),
            selector: LabelSelector {
                match_labels: Some(meta::owner_labels(&identity.name)),
                ..LabelSelector::default()
            },
            service_name: service,
            template: template(spec, pods, inputs)?,
            update_strategy: Some(StatefulSetUpdateStrategy {
                type_: Some(deviations::UPDATE_STRATEGY.to_owned()),
                ..StatefulSetUpdateStrategy::default()
            }),
            volume_claim_templates: Some(vec![pvc(pods)]),
            ..StatefulSetSpec::default()
        }),
        ..StatefulSet::default()
    })
}

/// Renders the part of the members' pod template that says who they are and where they run.
pub(super) fn pod_settings(spec: &Spec, pods: &Pods, settings: &Settings) -> PodTemplateSpec {
    let identity = &spec.identity;
    let mut labels = pods.labels.clone();
    labels.extend(meta::labels(&identity.name, &identity.name, COMPONENT));

    PodTemplateSpec {
        metadata: Some(ObjectMeta {
            labels: Some(labels),
            annotations: Some(pods.annotations.clone()),
            ..ObjectMeta::default()
        }),
        spec: Some(PodSpec {
            affinity: pods.affinity.clone(),
            image_pull_secrets: pull_secrets(&[
                &pods.image_pull_secrets,
                &settings.image_pull_secrets,
            ]),
            priority_class_name: pods.priority_class.clone(),
            security_context: Some(security::of_pod(pods.user)),
            service_account_name: spec.runtime_components.then(|| identity.name.clone()),
            tolerations: pods.tolerations.clone(),
            topology_spread_constraints: pods.topology_spread_constraints.clone(),
            ..PodSpec::default()
        }),
    }
}

fn template(
    spec: &Spec,
    pods: &Pods,
    inputs: &RenderInputs<'_>,
) -> Result<PodTemplateSpec, SpecErrors> {
    let identity = &spec.identity;
    let settings = pod_settings(spec, pods, inputs.settings);
    let mut metadata = settings.metadata.unwrap_or_default();
    let annotations = metadata.annotations.get_or_insert_default();
    let checksum = config_map::checksum(&config_map::config_map(spec, inputs.release));
    annotations.insert(names::CONFIG_CHECKSUM.to_owned(), checksum);
    for (name, tls) in [
        (names::ETCD_SCHEME, &pods.client_tls),
        (names::SIDECAR_SCHEME, &pods.backup_tls),
    ] {
        annotations.extend(tls.is_some().then(|| (name.to_owned(), "https".to_owned())));
    }
    if pods.user == User::Nonroot {
        mark_evictable(annotations, &HOMES);
    }
    Ok(PodTemplateSpec {
        metadata: Some(metadata),
        spec: Some(store::with_ecs_secret(PodSpec {
            containers: vec![
                etcd_container::container(spec, pods, inputs.images),
                sidecar::container(spec, pods, inputs),
            ],
            host_aliases: Some(vec![HostAlias {
                hostnames: Some(vec![identity.local_host()]),
                ip: "127.0.0.1".to_owned(),
            }]),
            init_containers: init_container(pods, inputs.images).map(|it| vec![it]),
            share_process_namespace: Some(true),
            volumes: Some(volumes(spec, pods, inputs)?),
            ..settings.spec.unwrap_or_default()
        })),
    })
}

/// Makes the sidecar's user the owner of the buckets of Local stores.
fn init_container(pods: &Pods, images: &Images) -> Option<Container> {
    let is_local = |it: &Store| matches!(it.provider, Provider::Local { .. });
    let primary = pods.store.as_ref().filter(|it| is_local(it));
    let primary = primary.and_then(|it| store_mount(it, pods.user));
    let secondary = pods.secondary.as_ref().filter(|it| is_local(&it.store));
    let secondary = secondary.and_then(|it| it.mount());
    let mounts: Vec<VolumeMount> = primary.into_iter().chain(secondary).collect();
    let paths: Vec<String> = mounts.iter().map(|it| it.mount_path.clone()).collect();
    (pods.user == User::Nonroot && !paths.is_empty())
        .then(|| chown_container(&paths, mounts, images))
}

/// Renders an init container that makes the non-root user the owner of `paths`.
pub(super) fn chown_container(
    paths: &[String],
    mounts: Vec<VolumeMount>,
    images: &Images,
) -> Container {
    let owner = format!("{0}:{0}", security::NONROOT);
    let mut command = vec!["chown".to_owned(), "-R".to_owned(), owner];
    command.extend_from_slice(paths);
    Container {
        command: Some(command),
        image: Some(images.init.clone()),
        image_pull_policy: Some("IfNotPresent".to_owned()),
        name: "change-backup-bucket-permissions".to_owned(),
        security_context: Some(security::of_chown_container()),
        volume_mounts: Some(mounts),
        ..Container::default()
    }
}

fn volumes(spec: &Spec, pods: &Pods, inputs: &RenderInputs<'_>) -> Result<Vec<Volume>, SpecErrors> {
    let mut volumes = vec![Volume {
        name: "etcd-config-file".to_owned(),
        config_map: Some(ConfigMapVolumeSource {
            default_mode: Some(PRIVATE),
            items: Some(vec![KeyToPath {
                key: FILE.to_owned(),
                path: FILE.to_owned(),
                ..KeyToPath::default()
            }]),
            name: spec.identity.config_map(),
            ..ConfigMapVolumeSource::default()
        }),
        ..Volume::default()
    }];
    let mut secret = |name: &str, of: &str| volumes.push(secret_volume(name, of, Some(PRIVATE)));
    if let Some(tls) = &pods.client_tls {
        secret("etcd-ca", &tls.ca.secret);
        secret("etcd-server-tls", &tls.server);
        secret("etcd-client-tls", &tls.client);
    }
    if let Some(tls) = &pods.peer_tls {
        secret("etcd-peer-ca", &tls.ca.secret);
        secret("etcd-peer-server-tls", &tls.server);
    }
    if let Some(tls) = &pods.backup_tls {
        secret("backup-restore-ca", &tls.ca.secret);
        secret("backup-restore-server-tls", &tls.server);
        secret("backup-restore-client-tls", &tls.client);
    }
    if let Some(store) = &pods.store {
        match &store.provider {
            Provider::Unset | Provider::Ecs { .. } => {}
            Provider::Local { secret } => {
                let (secret, bucket) = (secret.as_deref(), store.container.as_deref());
                let path = inputs.host_paths.bucket(secret, bucket, store::ETCD.secret);
                volumes.push(host_volume(LOCAL, path.map_err(SpecErrors::one)?));
            }
            Provider::Cloud { secret: name, .. } => {
                if let Some(name) = name {
                    secret(CREDENTIALS, name);
                }
            }
        }
    }
    if let Some(source) = &spec.bootstrap {
        let own = bootstrap::volumes(source, inputs.host_paths, PRIVATE);
        volumes.extend(own.map_err(SpecErrors::one)?);
    }
    volumes.extend(spec.auth.iter().flat_map(|it| it.volumes()));
    volumes.extend(pods.encryption.as_ref().map(|it| it.volume(Role::Target)));
    if let Some(secondary) = &pods.secondary {
        let volume = secondary.volume(inputs.host_paths);
        volumes.extend(volume.map_err(SpecErrors::one)?);
    }
    volumes.extend(spec.endpoints_file.as_ref().map(|it| it.volume()));
    if pods.user == User::Nonroot {
        volumes.extend(HOMES.map(security::home_volume));
    }
    if spec.has_pods() {
        inputs
            .host_paths
            .check_volumes(&pods.volumes)
            .map_err(SpecErrors::one)?;
    }
    volumes.extend(pods.volumes.iter().cloned());
    Ok(volumes)
}

fn pvc(pods: &Pods) -> PersistentVolumeClaim {
    let volume = &pods.volume;
    let storage = ("storage".to_owned(), Written(volume.capacity.to_string()));
    PersistentVolumeClaim {
        metadata: ObjectMeta {
            name: Some(volume.template.clone()),
            ..ObjectMeta::default()
        },
        spec: Some(PersistentVolumeClaimSpec {
            access_modes: Some(vec!["ReadWriteOnce".to_owned()]),
            resources: Some(VolumeResourceRequirements {
                requests: Some([storage].into()),
                ..VolumeResourceRequirements::default()
            }),
            storage_class_name: volume.class.clone(),
            ..PersistentVolumeClaimSpec::default()
        }),
        ..PersistentVolumeClaim::default()
    }
}
