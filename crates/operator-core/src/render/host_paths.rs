//! Decides which directories of a node the pods of an Etcd may mount.
//!
//! A host path must be a direct child of an allowed directory. With deeper paths, a user who can write to a bucket could
//! escape it through a symlink.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path};

use k8s_openapi::api::core::v1::{PodSpec, Secret, Volume};

use super::problem::SpecError;

/// The default host directory for buckets.
pub const BUCKETS: &str = "/etc/gardener/local-backupbuckets";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostPaths {
    /// The `hostPath` of each existing Secret in the namespace that a Local store references.
    pub by_secret: BTreeMap<String, Option<String>>,
    /// `localStores.hostPaths`. `None` allows [`BUCKETS`], and for a store also the directory in its Secret, because
    /// Gardener generates a configuration without that key.
    pub allowed: Option<Vec<String>>,
    /// The host paths that the Etcd mounts. Earlier releases checked fewer paths, and their Etcds must keep working.
    pub mounted: BTreeSet<String>,
    /// The namespace of the Leases that [reserve host paths](crate::host_path_owner). `None` reserves no path.
    pub reservations_in: Option<String>,
}

impl HostPaths {
    pub fn add(&mut self, name: &str, secret: &Secret) {
        let data = secret.data.as_ref();
        let path = data.and_then(|it| it.get("hostPath"));
        let path = path.map(|it| String::from_utf8_lossy(&it.0).into());
        self.by_secret.insert(name.to_owned(), path);
    }

    #[must_use]
    pub fn with_mounts_of<'a>(&self, pods: impl IntoIterator<Item = &'a PodSpec>) -> Self {
        let volumes = pods.into_iter().filter_map(|it| it.volumes.as_deref());
        Self {
            mounted: volumes.flat_map(host_paths_of).cloned().collect(),
            ..self.clone()
        }
    }

    /// Returns the host directory of a store's bucket.
    pub(super) fn bucket(
        &self,
        secret: Option<&str>,
        container: Option<&str>,
        field: &'static str,
    ) -> Result<String, SpecError> {
        let by_secret = match secret.map(|name| (name, self.by_secret.get(name))) {
            None => None,
            Some((name, None)) => {
                let name = name.to_owned();
                return Err(SpecError::SecretMissing { field, name });
            }
            Some((_, Some(by_secret))) => by_secret.as_deref().filter(|it| !it.is_empty()),
        };
        let (buckets, container) = (by_secret.unwrap_or(BUCKETS), container.unwrap_or_default());
        let path = format!("{buckets}/{container}");
        // Like etcd-druid, the operator declares the volume of a store without a container, but does not mount it.
        if self.allowed.is_some() || !(container.is_empty() || self.mounted.contains(&path)) {
            self.require_allowed(field, (buckets, container), buckets)?;
        }
        Ok(path)
    }

    /// Checks `spec.volumes`.
    pub(super) fn check_volumes(&self, volumes: &[Volume]) -> Result<(), SpecError> {
        host_paths_of(volumes)
            .filter(|it| !self.mounted.contains(*it))
            .try_for_each(|path| {
                let parts = path.trim_end_matches('/').rsplit_once('/');
                self.require_allowed("spec.volumes", parts.unwrap_or((path, "")), BUCKETS)
            })
    }

    fn require_allowed(
        &self,
        field: &'static str,
        (parent, name): (&str, &str),
        default: &str,
    ) -> Result<(), SpecError> {
        let allowed = self
            .allowed
            .clone()
            .unwrap_or_else(|| vec![default.to_owned()]);
        let (parent, mut steps) = (format!("{parent}/"), Path::new(name).components());
        let is_child = matches!(
            (steps.next(), steps.next()),
            (Some(Component::Normal(_)), None)
        );
        if is_child && allowed.iter().any(|it| Path::new(it) == Path::new(&parent)) {
            return Ok(());
        }
        Err(SpecError::HostPath {
            field,
            path: parent + name,
            allowed,
        })
    }
}

pub fn host_paths_of(volumes: &[Volume]) -> impl Iterator<Item = &String> {
    volumes
        .iter()
        .filter_map(|it| Some(&it.host_path.as_ref()?.path))
}
