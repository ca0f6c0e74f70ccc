//! The Job that copies backups from one store to another.

use std::collections::BTreeMap;

use druid_api::{self as api, names};
use druid_util::duration::GoDuration;
use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::{
    Container, EnvVar, LocalObjectReference, PodSpec, PodTemplateSpec, ResourceRequirements,
    Toleration, Volume, VolumeMount,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::encryption::{COPY_SECRET, Encryption};
use super::host_paths::HostPaths;
use super::inputs::Images;
use super::job_pod::job_pod;
use super::meta::{self, Owner};
use super::problem::{SpecError, SpecErrors};
use super::pull_secrets::pull_secrets;
use super::reader::Reader;
use super::secrets::SecretReference;
use super::security;
use super::sidecar::{Arguments, CREDENTIALS};
use super::spec::{Identity, User};
use super::stateful_set::chown_container;
use super::store::{
    self, Fields, PRIVATE, Provider, Role, Store, host_volume, mount, secret_volume, variables,
};

/// The validated spec of an `EtcdCopyBackupsTask`.
#[derive(Clone, Debug, PartialEq)]
pub struct CopySpec {
    pub identity: Identity,
    pub pod_labels: BTreeMap<String, String>,
    pub pod_annotations: Option<BTreeMap<String, String>>,
    pub node_selector: Option<BTreeMap<String, String>>,
    pub tolerations: Option<Vec<Toleration>>,
    pub resources: Option<ResourceRequirements>,
    pub service_account: Option<String>,
    pub env: BTreeMap<String, String>,
    pub source: Bucket,
    pub target: Bucket,
    pub encryption: Option<Encryption>,
    /// In days.
    pub max_backup_age: Option<u32>,
    /// The maximum number of full snapshots to copy.
    pub max_backups: Option<u32>,
    /// Whether to wait for the final snapshot of the source.
    pub wait: Option<Wait>,
    /// Whether backups that exist only in the target may be lost.
    pub accept_loss: bool,
}

/// A store with a bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bucket {
    pub name: String,
    pub store: Store,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wait {
    pub enabled: bool,
    pub timeout: Option<GoDuration>,
}

impl CopySpec {
    /// Validates a task, and reports all errors at once.
    pub fn parse(task: &api::EtcdCopyBackupsTask) -> Result<Self, SpecErrors> {
        let mut reader = Reader::default();
        let (metadata, wanted) = (&task.metadata, &task.spec);
        let source = reader.or_none(bucket(&wanted.source_store, store::SOURCE));
        let target = reader.or_none(bucket(&wanted.target_store, store::TARGET));
        let most = i64::from(u32::MAX);
        let mut count = |field, value: Option<api::Int32>| {
            value.map(|it| reader.number(field, Some(it), 0, most, 0))
        };
        let max_backup_age = count("spec.maxBackupAge", wanted.max_backup_age);
        let max_backups = count("spec.maxBackups", wanted.max_backups);
        let wait = wanted.wait_for_final_snapshot.as_ref().map(|it| Wait {
            enabled: it.enabled,
            timeout: reader.duration("spec.waitForFinalSnapshot.timeout", it.timeout.as_ref()),
        });
        let encryption = wanted.encryption.as_ref();
        let encryption = encryption.map(|it| Encryption::for_reading(it, COPY_SECRET, &mut reader));
        let identity = Identity {
            name: metadata.name.clone().unwrap_or_default(),
            namespace: reader.stored("metadata.namespace", metadata.namespace.as_ref()),
            uid: reader.stored("metadata.uid", metadata.uid.as_ref()),
        };
        let problems = reader
            .done(())
            .err()
            .unwrap_or_else(|| SpecErrors(Vec::new()));
        match (source, target) {
            (Some(source), Some(target)) if problems.0.is_empty() => Ok(Self {
                identity,
                pod_labels: wanted.pod_labels.clone().unwrap_or_default(),
                pod_annotations: wanted.pod_annotations.clone(),
                node_selector: wanted.node_selector.clone(),
                tolerations: wanted.tolerations.clone(),
                resources: wanted.resources.clone(),
                service_account: wanted.service_account_name.clone(),
                env: wanted.env.clone().unwrap_or_default(),
                source,
                target,
                encryption,
                max_backup_age,
                max_backups,
                wait,
                accept_loss: accepts_loss(metadata),
            }),
            (Some(_) | None, Some(_) | None) => Err(problems),
        }
    }

    /// Returns the Secrets that the stores reference, even if the Job does not need them.
    pub fn secrets(&self) -> Vec<SecretReference> {
        let of = |(bucket, role): (&Bucket, Role)| {
            let name = match &bucket.store.provider {
                Provider::Unset => None,
                Provider::Local { secret } | Provider::Cloud { secret, .. } => secret.clone(),
                Provider::Ecs { secret } => Some(secret.clone()),
            };
            let field = secret_field(role);
            name.map(|name| SecretReference { field, name })
        };
        let keys = self.encryption.as_ref().map(|it| SecretReference {
            field: COPY_SECRET,
            name: it.secret.clone(),
        });
        stores(self)
            .into_iter()
            .filter_map(of)
            .chain(keys)
            .collect()
    }

    /// Returns the ECS credentials Secret, if a store uses ECS. Fails if the stores reference different Secrets,
    /// because neither etcd-backup-restore nor druid has separate ECS variables for the source.
    pub fn ecs_secret(&self) -> Result<Option<&str>, SpecError> {
        let mut named =
            stores(self)
                .into_iter()
                .filter_map(|(bucket, _)| match &bucket.store.provider {
                    Provider::Ecs { secret } => Some(secret.as_str()),
                    Provider::Unset | Provider::Local { .. } | Provider::Cloud { .. } => None,
                });
        match (named.next(), named.next()) {
            (Some(one), Some(other)) if one != other => Err(SpecError::TwoCredentials {
                one: store::SOURCE.secret,
                other: store::TARGET.secret,
                provider: "ECS",
            }),
            (one, _) => Ok(one),
        }
    }

    pub fn job(&self) -> String {
        copy_job_name(&self.identity.name)
    }
}

/// Returns whether a task accepts the loss of backups that exist only in its target.
pub fn accepts_loss(task: &ObjectMeta) -> bool {
    let annotations = task.annotations.as_ref();
    annotations.and_then(|all| all.get(names::ACCEPT_LOSS)) == Some(&"true".to_owned())
}

/// Returns whether the Job runs with `--accept-loss`.
pub fn copy_accepts_loss(job: &Job) -> bool {
    let pod = job.spec.as_ref().and_then(|it| it.template.spec.as_ref());
    let containers = pod.into_iter().flat_map(|it| &it.containers);
    let mut arguments = containers.flat_map(|it| it.args.iter().flatten());
    arguments.any(|it| it == ACCEPT_LOSS)
}

/// The volume for the home directory, which holds temporary files.
const HOME: &str = "home";

/// The flag of `druid copy`.
const ACCEPT_LOSS: &str = "--accept-loss";

/// An environment variable, because etcd-backup-restore would reject the flag of `druid copy`.
const REQUIRE_SNAPSHOTS: &str = "REQUIRE_SNAPSHOTS";

/// The value of the component label of these Jobs.
pub const COPY_JOB: &str = "etcd-copy-backups-job";

pub const COPY_CONTAINER: &str = "copy-backups";

pub fn copy_job_name(task: &str) -> String {
    format!("{task}-worker")
}

fn bucket(store: &api::Store, fields: Fields) -> Result<Bucket, SpecError> {
    let store = Store::parse(store, fields)?;
    let name = store.container.clone().ok_or(SpecError::NoContainer {
        field: fields.container,
    })?;
    Ok(Bucket { name, store })
}

/// Renders the Job. Fails if a Local store's Secret is missing or its host path is not allowed.
pub fn copy_job(
    spec: &CopySpec,
    images: &Images,
    image_pull_secrets: &[LocalObjectReference],
    host_paths: &HostPaths,
) -> Result<Job, SpecErrors> {
    let metadata = meta::metadata(Owner::CopyTask, &spec.identity, spec.job(), COPY_JOB);
    let labels = metadata.labels.clone().unwrap_or_default();
    let mut volumes = volumes(spec, host_paths)?;
    volumes.push(security::home_volume(HOME));
    volumes.extend(spec.encryption.as_ref().map(|it| it.volume(Role::Target)));

    // A copy belongs to no Etcd, so the task's fields stand in for the settings of members.
    let settings = PodTemplateSpec {
        metadata: Some(ObjectMeta {
            labels: Some(spec.pod_labels.clone()),
            annotations: spec.pod_annotations.clone(),
            ..ObjectMeta::default()
        }),
        spec: Some(PodSpec {
            image_pull_secrets: pull_secrets(&[image_pull_secrets]),
            node_selector: spec.node_selector.clone(),
            service_account_name: spec.service_account.clone(),
            tolerations: spec.tolerations.clone(),
            ..PodSpec::default()
        }),
    };
    let pod = PodSpec {
        containers: vec![container(spec, images)],
        init_containers: init_container(spec, images).map(|it| vec![it]),
        restart_policy: Some("OnFailure".to_owned()),
        security_context: Some(security::of_pod(User::Nonroot)),
        share_process_namespace: Some(true),
        // The author of a task must not gain the RBAC permissions of a ServiceAccount.
        automount_service_account_token: spec.service_account.as_ref().map(|_| false),
        volumes: Some(volumes),
        ..PodSpec::default()
    };
    Ok(Job {
        metadata,
        spec: Some(JobSpec {
            template: job_pod(&settings, labels, pod),
            ..JobSpec::default()
        }),
        ..Job::default()
    })
}

fn container(spec: &CopySpec, images: &Images) -> Container {
    let mut mounts = mounts(spec);
    mounts.push(mount(HOME, security::home(User::Nonroot)));
    let mut container = Container {
        args: Some(arguments(spec)),
        env: Some(environment(spec)),
        image: Some(images.backup_restore.clone()),
        image_pull_policy: Some("IfNotPresent".to_owned()),
        name: COPY_CONTAINER.to_owned(),
        resources: spec.resources.clone(),
        security_context: Some(security::of_container(User::Nonroot)),
        termination_message_policy: Some("FallbackToLogsOnError".to_owned()),
        volume_mounts: Some(mounts),
        ..Container::default()
    };
    if let Some(encryption) = &spec.encryption {
        encryption.add_to(&mut container, Role::Target);
    }
    container
}

/// Returns both stores with their roles, source first.
fn stores(spec: &CopySpec) -> [(&Bucket, Role); 2] {
    [(&spec.source, Role::Source), (&spec.target, Role::Target)]
}

fn secret_field(role: Role) -> &'static str {
    match role {
        Role::Source => store::SOURCE.secret,
        Role::Target | Role::Secondary => store::TARGET.secret,
    }
}

fn arguments(spec: &CopySpec) -> Vec<String> {
    let mut all = Arguments::new("copy");
    all.flag("snapstore-temp-directory", "/home/nonroot/data/tmp");
    for (bucket, role) in stores(spec).into_iter().rev() {
        all.0.extend(store::flags(&bucket.store, role));
    }
    all.flag_if("max-backup-age", spec.max_backup_age);
    all.flag_if("max-backups-to-copy", spec.max_backups);
    if let Some(wait) = spec.wait {
        all.flag("wait-for-final-snapshot", wait.enabled);
        all.flag_if("wait-for-final-snapshot-timeout", wait.timeout);
    }
    all.0
        .extend(spec.accept_loss.then(|| ACCEPT_LOSS.to_owned()));
    all.0
}

/// Omits the ECS credentials if they conflict; see [`CopySpec::ecs_secret`].
fn environment(spec: &CopySpec) -> Vec<EnvVar> {
    let mut all = Vec::new();
    for (bucket, role) in stores(spec) {
        let mut variables = variables(&bucket.store, role);
        match &bucket.store.provider {
            Provider::Ecs { .. } => variables.truncate(1),
            Provider::Unset | Provider::Local { .. } | Provider::Cloud { .. } => {}
        }
        all.append(&mut variables);
    }
    if let Ok(Some(secret)) = spec.ecs_secret() {
        all.extend(store::ecs_credentials(secret));
    }
    // A misspelled source looks like an empty one, and a cluster would start empty on its copy. Gardener's migration
    // waits for a final snapshot, and must continue with whatever exists after the timeout.
    if !spec.wait.is_some_and(|wait| wait.enabled) {
        all.push(EnvVar {
            name: REQUIRE_SNAPSHOTS.to_owned(),
            value: Some("true".to_owned()),
            value_from: None,
        });
    }
    for (name, value) in &spec.env {
        if all.iter().all(|it| it.name != *name) {
            all.push(EnvVar {
                name: name.clone(),
                value: Some(value.clone()),
                value_from: None,
            });
        }
    }
    all
}

fn buckets_volume(role: Role) -> String {
    format!("{}host-storage", role.names())
}

fn credentials_volume(role: Role) -> String {
    format!("{}{CREDENTIALS}", role.names())
}

/// Returns the mount path of a Local store's bucket.
fn directory(bucket: &Bucket) -> String {
    format!("{}/{}", security::home(User::Nonroot), bucket.name)
}

fn mounts(spec: &CopySpec) -> Vec<VolumeMount> {
    let all = stores(spec)
        .into_iter()
        .filter_map(|(bucket, role)| match &bucket.store.provider {
            Provider::Unset | Provider::Ecs { .. } => None,
            Provider::Local { .. } => Some(mount(&buckets_volume(role), directory(bucket))),
            Provider::Cloud { cloud, secret } => {
                let path = format!("{}/", role.directory(*cloud));
                let secret = secret.as_ref();
                secret.map(|_| mount(&credentials_volume(role), path))
            }
        });
    all.collect()
}

fn volumes(spec: &CopySpec, host_paths: &HostPaths) -> Result<Vec<Volume>, SpecErrors> {
    let mut volumes = Vec::new();
    for (bucket, role) in stores(spec) {
        match &bucket.store.provider {
            Provider::Unset | Provider::Ecs { .. } => {}
            Provider::Local { secret } => {
                let (secret, name) = (secret.as_deref(), Some(bucket.name.as_str()));
                let path = host_paths.bucket(secret, name, secret_field(role));
                volumes.push(host_volume(
                    &buckets_volume(role),
                    path.map_err(SpecErrors::one)?,
                ));
            }
            Provider::Cloud { secret, .. } => {
                let name = credentials_volume(role);
                let secret = secret.as_ref();
                volumes.extend(secret.map(|it| secret_volume(&name, it, Some(PRIVATE))));
            }
        }
    }
    Ok(volumes)
}

/// For a Local target, makes the Job's user the owner of both bucket directories.
fn init_container(spec: &CopySpec, images: &Images) -> Option<Container> {
    match &spec.target.store.provider {
        Provider::Local { .. } => {
            let paths = [directory(&spec.target), directory(&spec.source)];
            Some(Container {
                resources: spec.resources.clone(),
                ..chown_container(&paths, mounts(spec), images)
            })
        }
        Provider::Unset | Provider::Ecs { .. } | Provider::Cloud { .. } => None,
    }
}
