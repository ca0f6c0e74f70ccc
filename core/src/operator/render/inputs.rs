//! What a rendering depends on besides the object: which release, which images, how the operator is
//! configured, what is in Secrets.

use std::collections::BTreeMap;
use std::path::{Component, Path};

use k8s_openapi::api::core::v1::{LocalObjectReference, Secret};

use crate::duration::GoDuration;
use crate::etcd::version::Version;
use crate::operator::render::problem::SpecError;

/// Which of the releases of etcd that the operator knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Release {
    /// That of today (feature gate `UpgradeEtcdVersion` off).
    Base,
    /// The next one (gate on).
    Next,
    /// One that the image vector names beyond these, from 3.5 on.
    Later(Version),
}

/// The images of one release.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Images {
    /// That of etcd.
    pub etcd: String,
    /// That of the sidecar and of Jobs.
    pub backup_restore: String,
    /// That of init containers.
    pub init: String,
}

/// How the operator is configured.
#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    /// Whether pods get a token of their service account.
    pub automount_service_account_token: bool,
    /// Whether sidecars take snapshots on demand only for clients that they know.
    pub known_clients: bool,
    /// Registry credentials for all pods.
    pub image_pull_secrets: Vec<LocalObjectReference>,
    /// How long a compaction may take.
    pub compaction_deadline: GoDuration,
    /// How long a compaction waits for its metrics to be read.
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

/// Where on nodes Local stores are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostPaths {
    /// Of every Secret in the namespace that a Local store refers to and that is there: which directory of the
    /// node it says.
    pub by_secret: BTreeMap<String, Option<String>>,
    /// The only directories of nodes under which buckets may be; `None`: any.
    pub allowed: Option<Vec<String>>,
}

/// The directory of the node under which buckets are, if no Secret says otherwise.
pub const BUCKETS: &str = "/etc/gardener/local-backupbuckets";

impl HostPaths {
    /// Notes what a Secret says.
    pub fn add(&mut self, name: &str, secret: &Secret) {
        let data = secret.data.as_ref();
        let path = data.and_then(|it| it.get("hostPath"));
        let path = path.map(|it| String::from_utf8_lossy(&it.0).into());
        self.by_secret.insert(name.to_owned(), path);
    }

    /// The directory of the node that is a store's bucket.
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

/// Whether it is a directory right below one of those that are allowed: whoever can write to one further below
/// could put a link there that leads out of it.
fn is_within(allowed: &[String], buckets: &str, container: &str) -> bool {
    let mut steps = Path::new(container).components();
    let below = matches!(
        (steps.next(), steps.next()),
        (Some(Component::Normal(_)), None)
    );
    below && allowed.iter().any(|it| Path::new(it) == Path::new(buckets))
}

/// What the pods of an Etcd, and its Jobs, depend on.
#[derive(Clone, Copy, Debug)]
pub struct RenderInputs<'a> {
    /// The release that pods are to run.
    pub release: Release,
    /// Its images.
    pub images: &'a Images,
    /// The images of the release that the cluster runs: a Job reads and writes the files of that.
    pub live_images: &'a Images,
    /// How the operator is configured.
    pub settings: &'a Settings,
    /// What is in Secrets.
    pub host_paths: &'a HostPaths,
}
