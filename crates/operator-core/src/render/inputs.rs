//! The inputs of rendering besides the Etcd: version, images, operator settings and Secret contents.

use druid_upgrade::etcd::version::Version;
use druid_util::duration::GoDuration;
use k8s_openapi::api::core::v1::LocalObjectReference;

use super::host_paths::HostPaths;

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
