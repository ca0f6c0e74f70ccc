//! The backup store, and the volumes and environment variables that a pod needs to access it.

use druid_api as api;
use k8s_openapi::api::core::v1::{
    EnvVar, EnvVarSource, HostPathVolumeSource, PodSpec, SecretKeySelector, SecretVolumeSource,
    Volume, VolumeMount,
};

use super::host_paths::HostPaths;
use super::problem::SpecError;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Store {
    /// The bucket or its equivalent.
    pub container: Option<String>,
    pub prefix: String,
    /// Overrides the provider's default endpoint.
    pub endpoint: Option<String>,
    pub provider: Provider,
    /// The AWS KMS key for SSE-KMS.
    pub kms_key: Option<String>,
}

/// A storage provider with its Secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Provider {
    Unset,
    /// A directory on the node.
    Local {
        /// The Secret with the `hostPath`.
        secret: Option<String>,
    },
    /// Dell ECS.
    Ecs {
        secret: String,
    },
    Cloud {
        cloud: Cloud,
        /// The credentials. If `None`, the pod uses workload identity.
        secret: Option<String>,
    },
}

/// Providers whose credentials are mounted as files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cloud {
    S3,
    Abs,
    Gcs,
    Swift,
    Oss,
    Ocs,
}

enum ProviderNames {
    Local,
    Ecs,
    Cloud(Cloud),
}

fn parse_provider(name: &str) -> Option<ProviderNames> {
    Some(match name {
        "aws" | "S3" | "s3" | "stackit" => ProviderNames::Cloud(Cloud::S3),
        "azure" | "ABS" | "abs" => ProviderNames::Cloud(Cloud::Abs),
        "gcp" | "GCS" | "gcs" => ProviderNames::Cloud(Cloud::Gcs),
        "openstack" | "Swift" | "swift" => ProviderNames::Cloud(Cloud::Swift),
        "alicloud" | "OSS" | "oss" => ProviderNames::Cloud(Cloud::Oss),
        "openshift" | "OCS" | "ocs" => ProviderNames::Cloud(Cloud::Ocs),
        "dell" | "ECS" | "ecs" => ProviderNames::Ecs,
        "Local" | "local" => ProviderNames::Local,
        _ => return None,
    })
}

/// The field paths of a store, for error messages.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fields {
    pub(super) container: &'static str,
    pub(super) provider: &'static str,
    pub(super) secret: &'static str,
    kms_key: &'static str,
}

pub(super) const ETCD: Fields = Fields {
    container: "spec.backup.store.container",
    provider: "spec.backup.store.provider",
    secret: "spec.backup.store.secretRef.name",
    kms_key: "spec.backup.store.sseKMSKeyID",
};
pub(super) const SECONDARY: Fields = Fields {
    container: "spec.backup.secondaryStore.container",
    provider: "spec.backup.secondaryStore.provider",
    secret: "spec.backup.secondaryStore.secretRef.name",
    kms_key: "spec.backup.secondaryStore.sseKMSKeyID",
};
pub(super) const BOOTSTRAP: Fields = Fields {
    container: "spec.bootstrap.restore.store.container",
    provider: "spec.bootstrap.restore.store.provider",
    secret: "spec.bootstrap.restore.store.secretRef.name",
    kms_key: "spec.bootstrap.restore.store.sseKMSKeyID",
};
pub(super) const SOURCE: Fields = Fields {
    container: "spec.sourceStore.container",
    provider: "spec.sourceStore.provider",
    secret: "spec.sourceStore.secretRef.name",
    kms_key: "spec.sourceStore.sseKMSKeyID",
};
pub(super) const TARGET: Fields = Fields {
    container: "spec.targetStore.container",
    provider: "spec.targetStore.provider",
    secret: "spec.targetStore.secretRef.name",
    kms_key: "spec.targetStore.sseKMSKeyID",
};

impl Store {
    pub(super) fn parse(store: &api::Store, fields: Fields) -> Result<Self, SpecError> {
        let secret = store.secret_ref.as_ref();
        let secret = secret
            .and_then(|it| it.name.clone())
            .filter(|it| !it.is_empty());
        let credentials = |provider| {
            secret.clone().ok_or(SpecError::NoCredentials {
                field: fields.secret,
                provider,
            })
        };
        let provider = match store.provider.as_deref() {
            None | Some("") => Provider::Unset,
            Some(name) => match parse_provider(name) {
                None => {
                    return Err(SpecError::Provider {
                        field: fields.provider,
                        found: name.to_owned(),
                    });
                }
                Some(ProviderNames::Local) => Provider::Local {
                    secret: secret.clone(),
                },
                Some(ProviderNames::Ecs) => Provider::Ecs {
                    secret: credentials("ECS")?,
                },
                Some(ProviderNames::Cloud(cloud)) if cloud.supports_workload_identity() => {
                    Provider::Cloud {
                        cloud,
                        secret: secret.clone(),
                    }
                }
                Some(ProviderNames::Cloud(cloud)) => Provider::Cloud {
                    cloud,
                    secret: credentials(cloud.name()).map(Some)?,
                },
            },
        };
        let kms_key = store.sse_kms_key_id.clone().filter(|it| !it.is_empty());
        if kms_key.is_some() && provider.name() != Cloud::S3.name() {
            return Err(SpecError::KmsKey {
                field: fields.kms_key,
            });
        }
        Ok(Self {
            kms_key,
            container: store.container.clone().filter(|it| !it.is_empty()),
            prefix: store.prefix.clone(),
            endpoint: store.endpoint_override.clone(),
            provider,
        })
    }

    /// Also requires a provider and a container. The sidecar reads an empty provider as "no store".
    pub(super) fn parse_complete(store: &api::Store, fields: Fields) -> Result<Self, SpecError> {
        let store = Self::parse(store, fields)?;
        if store.provider == Provider::Unset {
            return Err(SpecError::Provider {
                field: fields.provider,
                found: String::new(),
            });
        }
        if store.container.is_none() {
            return Err(SpecError::NoContainer {
                field: fields.container,
            });
        }
        Ok(store)
    }

    pub(super) fn is_ecs(&self) -> bool {
        matches!(self.provider, Provider::Ecs { .. })
    }

    /// Returns the volume with the bucket or the credentials. Fails if a Local store's Secret is missing or its host
    /// path is not allowed.
    pub(super) fn volume(
        &self,
        name: &str,
        host_paths: &HostPaths,
        fields: Fields,
        mode: i32,
    ) -> Result<Option<Volume>, SpecError> {
        let secret = self.secret();
        Ok(match self.provider {
            Provider::Unset | Provider::Ecs { .. } => None,
            Provider::Local { .. } => {
                let path = host_paths.bucket(secret, self.container.as_deref(), fields.secret)?;
                Some(host_volume(name, path))
            }
            Provider::Cloud { .. } => secret.map(|it| secret_volume(name, it, Some(mode))),
        })
    }

    /// Ignores the Secrets, because two Secrets can give access to one bucket.
    pub(super) fn has_same_location(&self, other: &Self) -> bool {
        let [own, others] =
            [self, other].map(|it| it.prefix.split('/').filter(|it| !["", "."].contains(it)));
        self.provider.name() == other.provider.name()
            && (&self.container, &self.endpoint) == (&other.container, &other.endpoint)
            && own.eq(others)
    }

    pub fn secret(&self) -> Option<&str> {
        match &self.provider {
            Provider::Unset => None,
            Provider::Local { secret } | Provider::Cloud { secret, .. } => secret.as_deref(),
            Provider::Ecs { secret } => Some(secret),
        }
    }
}

impl Provider {
    /// Returns the value of `--storage-provider`.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Unset => "",
            Self::Local { .. } => "Local",
            Self::Ecs { .. } => "ECS",
            Self::Cloud { cloud, .. } => cloud.name(),
        }
    }
}

impl Cloud {
    fn name(self) -> &'static str {
        match self {
            Self::S3 => "S3",
            Self::Abs => "ABS",
            Self::Gcs => "GCS",
            Self::Swift => "Swift",
            Self::Oss => "OSS",
            Self::Ocs => "OCS",
        }
    }

    fn supports_workload_identity(self) -> bool {
        match self {
            Self::S3 | Self::Abs | Self::Gcs => true,
            Self::Swift | Self::Oss | Self::Ocs => false,
        }
    }

    /// Returns the mount path of the credentials in member pods and compaction Jobs.
    pub(super) fn mounted_at(self, role: Role) -> String {
        let directory = role.directory(self);
        match self {
            Self::Gcs => format!("{directory}/"),
            Self::S3 | Self::Abs | Self::Swift | Self::Oss | Self::Ocs => directory,
        }
    }

    /// Returns the environment variable that points to the credentials.
    fn variable(self) -> &'static str {
        match self {
            Self::S3 => "AWS_APPLICATION_CREDENTIALS",
            Self::Abs => "AZURE_APPLICATION_CREDENTIALS",
            Self::Gcs => "GOOGLE_APPLICATION_CREDENTIALS",
            Self::Swift => "OPENSTACK_APPLICATION_CREDENTIALS",
            Self::Oss => "ALICLOUD_APPLICATION_CREDENTIALS",
            Self::Ocs => "OPENSHIFT_APPLICATION_CREDENTIALS",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// The only store, or the target of a copy.
    Target,
    /// The source of a copy or a bootstrap.
    Source,
    Secondary,
}

impl Role {
    /// Returns the prefix of environment variables.
    fn variables(self) -> &'static str {
        match self {
            Self::Target => "",
            Self::Source => "SOURCE_",
            Self::Secondary => "SECONDARY_",
        }
    }

    /// Returns the prefix of volumes, directories and flags.
    pub(super) fn names(self) -> &'static str {
        match self {
            Self::Target => "",
            Self::Source => "source-",
            Self::Secondary => "secondary-",
        }
    }

    /// Returns the mount path of the credentials, without a trailing slash.
    pub(super) fn directory(self, cloud: Cloud) -> String {
        let names = self.names();
        match cloud {
            Cloud::Gcs => format!("/var/.{names}gcp"),
            Cloud::S3 | Cloud::Abs | Cloud::Swift | Cloud::Oss | Cloud::Ocs => {
                format!("/var/{names}etcd-backup")
            }
        }
    }
}

/// Returns the flags that locate a store.
pub(super) fn flags(store: &Store, role: Role) -> Vec<String> {
    let all = [
        ("storage-provider", Some(store.provider.name())),
        ("store-prefix", Some(store.prefix.as_str())),
        ("store-container", store.container.as_deref()),
        ("store-endpoint-override", store.endpoint.as_deref()),
        // S3 needs no key ID for reading.
        (
            "store-sse-kms-key-id",
            store.kms_key.as_deref().filter(|_| role != Role::Source),
        ),
    ];
    all.into_iter()
        .filter_map(|(name, value)| Some(format!("--{}{name}={}", role.names(), value?)))
        .collect()
}

/// Returns the environment variables for access to a store.
pub(super) fn variables(store: &Store, role: Role) -> Vec<EnvVar> {
    let name = |name: &str| format!("{}{name}", role.variables());
    let mut variables = vec![EnvVar {
        name: name("STORAGE_CONTAINER"),
        value: store.container.clone(),
        ..EnvVar::default()
    }];
    match &store.provider {
        // A credentials variable would take precedence over workload identity, even if its file does not exist.
        Provider::Unset | Provider::Local { .. } | Provider::Cloud { secret: None, .. } => {}
        Provider::Ecs { secret } => {
            if role == Role::Target {
                variables.extend(ecs_credentials(secret));
            }
        }
        Provider::Cloud { cloud, .. } => {
            let directory = role.directory(*cloud);
            let value = match cloud {
                Cloud::Gcs => format!("{directory}/serviceaccount.json"),
                Cloud::S3 | Cloud::Abs | Cloud::Swift | Cloud::Oss | Cloud::Ocs => directory,
            };
            variables.push(EnvVar {
                name: name(cloud.variable()),
                value: Some(value),
                ..EnvVar::default()
            });
        }
    }
    variables
}

/// Returns the ECS credentials. A container can use only one Secret, because these variables have no `SOURCE_`
/// variants.
pub(super) fn ecs_credentials(secret: &str) -> Vec<EnvVar> {
    let all = [
        ("ECS_ENDPOINT", "endpoint"),
        ("ECS_ACCESS_KEY_ID", "accessKeyID"),
        ("ECS_SECRET_ACCESS_KEY", "secretAccessKey"),
    ];
    let all = all.map(|(variable, key)| from_secret(variable.to_owned(), secret, key));
    all.into()
}

pub(super) const ECS_VOLUME: &str = "etcd-backup-ecs";

/// Also mounts the Secret of the ECS variables, because a running container receives changed files but no changed variables.
pub(super) fn with_ecs_secret(mut pod: PodSpec) -> PodSpec {
    const PATH: &str = "/var/etcd-backup-ecs";
    let secret_of = |it: &EnvVar| {
        Some(
            it.value_from
                .as_ref()?
                .secret_key_ref
                .as_ref()?
                .name
                .clone(),
        )
    };
    if let Some(sidecar) = pod.containers.last_mut()
        && let Some(env) = &mut sidecar.env
        && let Some(secret) = env
            .iter()
            .filter(|it| it.name == "ECS_ENDPOINT")
            .find_map(secret_of)
    {
        env.push(EnvVar {
            name: "ECS_APPLICATION_CREDENTIALS".to_owned(),
            value: Some(PATH.to_owned()),
            value_from: None,
        });
        sidecar
            .volume_mounts
            .get_or_insert_default()
            .push(mount(ECS_VOLUME, PATH));
        pod.volumes
            .get_or_insert_default()
            .push(secret_volume(ECS_VOLUME, &secret, Some(PRIVATE)));
    }
    pod
}

fn from_secret(name: String, secret: &str, key: &str) -> EnvVar {
    EnvVar {
        name,
        value_from: Some(EnvVarSource {
            secret_key_ref: Some(SecretKeySelector {
                key: key.to_owned(),
                name: secret.to_owned(),
                optional: Some(false),
            }),
            ..EnvVarSource::default()
        }),
        ..EnvVar::default()
    }
}

/// The file mode of mounts: readable only by the owner and the group.
pub(super) const PRIVATE: i32 = 0o640;

pub(super) fn secret_volume(name: &str, secret: &str, mode: Option<i32>) -> Volume {
    Volume {
        name: name.to_owned(),
        secret: Some(SecretVolumeSource {
            secret_name: Some(secret.to_owned()),
            default_mode: mode,
            ..SecretVolumeSource::default()
        }),
        ..Volume::default()
    }
}

pub(super) fn host_volume(name: &str, path: String) -> Volume {
    Volume {
        name: name.to_owned(),
        host_path: Some(HostPathVolumeSource {
            path,
            type_: Some("DirectoryOrCreate".to_owned()),
        }),
        ..Volume::default()
    }
}

pub(super) fn mount(name: &str, path: impl Into<String>) -> VolumeMount {
    VolumeMount {
        name: name.to_owned(),
        mount_path: path.into(),
        ..VolumeMount::default()
    }
}
