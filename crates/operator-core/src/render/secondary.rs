//! Validates `spec.backup.secondaryStore`, and gives the sidecar access to it.

use druid_api as api;
use k8s_openapi::api::core::v1::{Container, EnvVar, Volume, VolumeMount};

use super::host_paths::HostPaths;
use super::problem::SpecError;
use super::reader::Reader;
use super::spec::SecondaryStore;
use super::store::{self, PRIVATE, Provider, Role, SECONDARY, Store};

/// The volume with the bucket or the credentials.
const VOLUME: &str = "secondary-store";
/// The mount path of a Local store, whose bucket may have the same name as the primary store's.
const LOCAL_BUCKET: &str = "/var/secondary-bucket";

/// Returns `None` unless the Etcd has both stores.
pub(super) fn parse(
    backup: &api::Backup,
    primary: Option<&Store>,
    reader: &mut Reader,
) -> Option<Box<SecondaryStore>> {
    let (primary, wanted) = primary.zip(backup.secondary_store.as_deref())?;
    let store = reader.or_none(Store::parse_complete(wanted, SECONDARY))?;
    if primary.has_same_location(&store) {
        reader.add(SpecError::SameSecondaryStore);
    }
    if primary.is_ecs() && store.is_ecs() && primary.secret() != store.secret() {
        reader.add(SpecError::TwoCredentials {
            one: SECONDARY.secret,
            other: store::ETCD.secret,
            provider: "ECS",
        });
    }
    let period = backup.secondary_sync_period.as_ref();
    Some(Box::new(SecondaryStore {
        period: reader.duration("spec.backup.secondarySyncPeriod", period),
        store,
    }))
}

impl SecondaryStore {
    /// Adds the flags, the environment and the mount to the sidecar.
    pub(super) fn add_to(&self, sidecar: &mut Container) {
        let args = sidecar.args.get_or_insert_default();
        args.push("--secondary-backup-sync-enabled=true".to_owned());
        args.extend(
            self.period
                .map(|it| format!("--secondary-backup-sync-period={it}")),
        );
        args.extend(store::flags(&self.as_mounted(), Role::Secondary));
        let env = sidecar.env.get_or_insert_default();
        for variable in self.environment() {
            // All ECS stores share their variables.
            if !env.contains(&variable) {
                env.push(variable);
            }
        }
        let mounts = sidecar.volume_mounts.get_or_insert_default();
        mounts.extend(self.mount());
    }

    pub(super) fn environment(&self) -> Vec<EnvVar> {
        let mut all = store::variables(&self.as_mounted(), Role::Secondary);
        if let Provider::Ecs { secret } = &self.store.provider {
            all.extend(store::ecs_credentials(secret));
        }
        all
    }

    fn as_mounted(&self) -> Store {
        let mut store = self.store.clone();
        if matches!(store.provider, Provider::Local { .. }) {
            store.container = Some(LOCAL_BUCKET.to_owned());
        }
        store
    }

    pub(super) fn mount(&self) -> Option<VolumeMount> {
        let path = match &self.store.provider {
            Provider::Unset | Provider::Ecs { .. } | Provider::Cloud { secret: None, .. } => {
                return None;
            }
            Provider::Local { .. } => LOCAL_BUCKET.to_owned(),
            Provider::Cloud { cloud, .. } => Role::Secondary.directory(*cloud),
        };
        Some(store::mount(VOLUME, path))
    }

    /// Fails if a Local store's Secret is missing or its host path is not allowed.
    pub(super) fn volume(&self, host_paths: &HostPaths) -> Result<Option<Volume>, SpecError> {
        self.store.volume(VOLUME, host_paths, SECONDARY, PRIVATE)
    }
}
