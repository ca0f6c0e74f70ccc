//! The inputs of rendering besides the Etcd: version, images, operator settings and Secret contents.

use std::collections::BTreeMap;
use std::path::{Component, Path};

use k8s_openapi::api::core::v1::{LocalObjectReference, Secret};

use crate::duration::GoDuration;
use crate::etcd::version::Version;
use crate::operator::render::problem::SpecError;

/// Selects an etcd version in the image vector.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Release {
    /// The version with `UpgradeEtcdVersion` disabled.
    Base,
    /// The version with `UpgradeEtcdVersion` enabled.
    Next,
    /// An additional version in the image vector, 3.5 or later.
    Later(Version),
}

/// The images for one etcd version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Images {
    pub etcd: String,
    /// Used by the sidecar and by Jobs.
    pub backup_restore: String,
    pub init: String,
}

/// The operator settings that affect rendering.
#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    pub automount_service_account_token: bool,
    /// Whether sidecars require a client certificate for on-demand snapshots.
    pub known_clients: bool,
    /// Registry credentials for all pods.
    pub image_pull_secrets: Vec<LocalObjectReference>,
    pub compaction_deadline: GoDuration,
    pub metrics_scrape_wait: GoDuration,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            automount_service_account_token: true,
            known_clients: false,
            image_pull_secrets: Vec::new(),
            compaction_deadline: GoDuration::seconds(3 * 60 * 60),
            metrics_scrape_wait: GoDuration::seconds(0),
        }
    }
}

/// The host directories of Local stores.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostPaths {
    /// The `hostPath` of each existing Secret in the namespace that a Local store references.
    pub by_secret: BTreeMap<String, Option<String>>,
    /// The host directories that may contain buckets; `None` allows any.
    pub allowed: Option<Vec<String>>,
}

/// The default host directory for buckets.
pub const BUCKETS: &str = "/etc/gardener/local-backupbuckets";

impl HostPaths {
    pub fn add(&mut self, name: &str, secret: &Secret) {
        let data = secret.data.as_ref();
        let path = data.and_then(|it| it.get("hostPath"));
        let path = path.map(|it| String::from_utf8_lossy(&it.0).into());
        self.by_secret.insert(name.to_owned(), path);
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
        match &self.allowed {
            Some(allowed) if !is_within(allowed, buckets, container) => Err(SpecError::HostPath {
                field,
                path,
                allowed: allowed.clone(),
            }),
            Some(_) | None => Ok(path),
        }
    }
}

/// Returns whether the bucket is a direct child of an allowed directory. With deeper paths, a user who can write to a
/// bucket could escape it through a symlink.
fn is_within(allowed: &[String], buckets: &str, container: &str) -> bool {
    let mut steps = Path::new(container).components();
    let below = matches!(
        (steps.next(), steps.next()),
        (Some(Component::Normal(_)), None)
    );
    below && allowed.iter().any(|it| Path::new(it) == Path::new(buckets))
}

#[derive(Clone, Copy, Debug)]
pub struct RenderInputs<'a> {
    /// The desired version of the pods.
    pub release: Release,
    pub images: &'a Images,
    /// The images of the running version. Jobs must read and write that version's file formats.
    pub live_images: &'a Images,
    pub settings: &'a Settings,
    pub host_paths: &'a HostPaths,
}
