//! The temporary pod in which `kubectl druid` reads the backups of an Etcd.
//!
//! The pod is derived from the stored pod template of the members, so it needs neither a running member nor the
//! operator. It gets the sidecar's access to the backup store, but no data volume, no certificate of etcd and no token
//! for the Kubernetes API.

use druid_api::Etcd;
use k8s_openapi::api::core::v1::{
    Container, EmptyDirVolumeSource, EnvVar, KeyToPath, Pod, PodSpec, PodTemplateSpec,
    ResourceRequirements, SecretVolumeSource, Volume, VolumeMount,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube_core::{Resource as _, ResourceExt as _};

use super::check_job::check_pod;
use super::encryption::key_mount;
use super::job_pod::{can_hold_credentials, is_portable, store_egress_labels};
use super::sidecar::{self, CREDENTIALS, LOCAL};
use super::spec::SecretKey;
use super::store::{ECS_VOLUME, Role, mount};

pub const QUERY_CONTAINER: &str = "query";
/// The file with the value of [`QueryPodOptions::provider_secret`].
pub const QUERY_PROVIDER_CONFIG: &str = "/var/query-provider/config";

const COMPONENT: &str = "etcd-backup-query";
const PROVIDER_VOLUME: &str = "query-provider";
const SCRATCH_VOLUME: &str = "query-scratch";
const SCRATCH_DIRECTORY: &str = "/var/query-scratch";

/// Ends a pod that an injected container keeps running, or whose client has vanished without closing its connection.
const DEADLINE_SECONDS: i64 = 4 * 60 * 60;

/// The sidecar's flags that locate and decrypt the primary store. The bucket is in an environment variable.
const STORE_FLAGS: [&str; 5] = [
    "--storage-provider",
    "--store-prefix",
    "--store-endpoint-override",
    "--encryption-key",
    "--allow-unauthenticated",
];

#[derive(Clone, Debug, Default)]
pub struct QueryPodOptions {
    pub command: Vec<String>,
    /// Default: the sidecar's image.
    pub image: Option<String>,
    pub node: Option<String>,
    pub resources: ResourceRequirements,
    /// Holds the `EncryptionConfiguration` of the API server that uses the Etcd.
    pub provider_secret: Option<SecretKey>,
}

/// How the sidecars of an Etcd reach their backup store.
#[derive(Clone, Copy, Debug)]
pub struct BackupAccess<'a> {
    etcd: &'a Etcd,
    members: &'a PodTemplateSpec,
    sidecar: &'a Container,
    volumes: &'a [Volume],
}

impl<'a> BackupAccess<'a> {
    /// Returns `None` if the members have no backup store.
    pub fn from_template(etcd: &'a Etcd, members: &'a PodTemplateSpec) -> Option<Self> {
        let pod = members.spec.as_ref()?;
        let mut containers = pod.containers.iter();
        let access = Self {
            etcd,
            members,
            sidecar: containers.find(|container| container.name == sidecar::CONTAINER)?,
            volumes: pod.volumes.as_deref().unwrap_or_default(),
        };
        access.has_value("--storage-provider").then_some(access)
    }

    /// Returns the flags with which a command in [`Self::query_pod`] reads the store.
    pub fn store_flags(&self) -> impl Iterator<Item = &'a String> + use<'a> {
        self.sidecar.args.iter().flatten().filter(|argument| {
            let name = argument.split('=').next().unwrap_or_default();
            STORE_FLAGS.contains(&name)
        })
    }

    pub fn sidecar_resources(&self) -> ResourceRequirements {
        self.sidecar.resources.clone().unwrap_or_default()
    }

    pub fn is_encrypted(&self) -> bool {
        self.has_value("--encryption-key")
    }

    /// Returns whether the store is a directory on a node.
    pub fn is_local(&self) -> bool {
        self.volumes.iter().any(|volume| volume.name == LOCAL)
    }

    fn has_value(&self, flag: &str) -> bool {
        self.store_flags()
            .filter_map(|argument| argument.split_once('='))
            .any(|(name, value)| name == flag && !value.is_empty())
    }

    pub fn query_pod(&self, options: &QueryPodOptions) -> Pod {
        let mut volumes = self.store_volumes();
        let mut mounts = self.read_only_mounts(&volumes);

        volumes.push(Volume {
            name: SCRATCH_VOLUME.to_owned(),
            empty_dir: Some(EmptyDirVolumeSource::default()),
            ..Volume::default()
        });
        mounts.push(mount(SCRATCH_VOLUME, SCRATCH_DIRECTORY));

        if let Some(secret) = &options.provider_secret {
            let (directory, file) = QUERY_PROVIDER_CONFIG.rsplit_once('/').unwrap_or_default();
            volumes.push(provider_volume(secret, file));
            mounts.push(mount(PROVIDER_VOLUME, directory));
        }

        let own = PodSpec {
            active_deadline_seconds: Some(DEADLINE_SECONDS),
            containers: vec![self.container(options, mounts)],
            node_name: options.node.clone(),
            // A query has nothing to save.
            termination_grace_period_seconds: Some(0),
            volumes: Some(volumes),
            ..PodSpec::default()
        };
        // The StatefulSet's selector has no component, so the pod must lack the Etcd's labels, as a check's pod does.
        let template = check_pod(COMPONENT, self.members, own);

        let mut pod = Pod {
            metadata: ObjectMeta {
                generate_name: Some(format!("{}-query-", self.etcd.name_any())),
                namespace: self.etcd.namespace(),
                owner_references: self.etcd.owner_ref(&()).map(|owner| vec![owner]),
                ..template.metadata.unwrap_or_default()
            },
            spec: template.spec,
            status: None,
        };
        pod.labels_mut().extend(store_egress_labels());
        pod
    }

    fn container(&self, options: &QueryPodOptions, mounts: Vec<VolumeMount>) -> Container {
        let sidecar = self.sidecar.clone();

        let mut env = sidecar.env.unwrap_or_default();
        env.retain(|variable| is_portable(variable) && variable.name != "TMPDIR");
        env.push(EnvVar {
            name: "TMPDIR".to_owned(),
            value: Some(SCRATCH_DIRECTORY.to_owned()),
            value_from: None,
        });

        Container {
            command: Some(options.command.clone()),
            env: Some(env),
            image: options.image.clone().or(sidecar.image),
            image_pull_policy: sidecar.image_pull_policy,
            name: QUERY_CONTAINER.to_owned(),
            resources: Some(options.resources.clone()),
            security_context: sidecar.security_context,
            termination_message_policy: Some("FallbackToLogsOnError".to_owned()),
            volume_mounts: Some(mounts),
            ..Container::default()
        }
    }

    /// Returns the volumes with the bucket, the credentials and the encryption keys.
    fn store_volumes(&self) -> Vec<Volume> {
        let keys = key_mount(Role::Target).name;
        let own = [CREDENTIALS, ECS_VOLUME, LOCAL, &keys];
        let user_mounts = &self.etcd.spec.backup.volume_mounts;

        let mut volumes = self.volumes.to_vec();
        volumes.retain(|volume| {
            let mut mounts = user_mounts.iter().flatten();
            let is_user_mount = mounts.any(|mount| mount.name == volume.name);
            own.contains(&volume.name.as_str()) || (is_user_mount && can_hold_credentials(volume))
        });

        // On a node without the bucket, a newly created directory would be read as an empty store.
        for bucket in volumes.iter_mut().filter_map(|it| it.host_path.as_mut()) {
            bucket.type_ = Some("Directory".to_owned());
        }
        volumes
    }

    fn read_only_mounts(&self, volumes: &[Volume]) -> Vec<VolumeMount> {
        let mut mounts = self.sidecar.volume_mounts.clone().unwrap_or_default();
        mounts.retain(|mount| volumes.iter().any(|volume| volume.name == mount.name));
        for mount in &mut mounts {
            mount.read_only = Some(true);
        }
        mounts
    }
}

/// The volume is optional, so that a misspelled name fails the query at once instead of leaving the pod Pending.
fn provider_volume(secret: &SecretKey, file: &str) -> Volume {
    Volume {
        name: PROVIDER_VOLUME.to_owned(),
        secret: Some(SecretVolumeSource {
            secret_name: Some(secret.secret.clone()),
            items: Some(vec![KeyToPath {
                key: secret.key.clone(),
                path: file.to_owned(),
                mode: None,
            }]),
            optional: Some(true),
            default_mode: None,
        }),
        ..Volume::default()
    }
}
