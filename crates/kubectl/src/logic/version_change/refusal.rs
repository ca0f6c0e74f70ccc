//! Why the plugin does not request a version.

use druid_api::upgrade_settings::UPGRADE_ANNOTATION;
use druid_upgrade::etcd::version::{MINORS, Minor, StepRefusal, Version};
use druid_upgrade::problem::Diagnostic;
use thiserror::Error;

use crate::logic::create::version_list;

/// `docs/reference/codes.md` is generated from the doc comments of the variants.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum VersionRefusal {
    /// The Etcd is being deleted.
    #[error("the Etcd is being deleted")]
    Deleting,
    /// `spec.etcd.image` is set, and takes precedence over `spec.upgrade.version`.
    #[error("spec.etcd.image is set, so spec.upgrade.version has no effect")]
    CustomImage,
    /// The upgrade annotation is invalid, which pauses upgrades.
    #[error("annotation {UPGRADE_ANNOTATION} is invalid ({0})")]
    InvalidAnnotation(String),
    /// The operator is older than the plugin, or has not determined the version of the Etcd yet.
    #[error("the operator does not report the target and the available versions in status.upgrade")]
    VersionsUnknown,
    /// The operator's image vector has no image for the requested minor version.
    #[error("etcd {minor} is requested, but the operator's image vector has no image for it")]
    NoImage { minor: Minor, available: Vec<Minor> },
    /// `--to` has a patch version that `spec.upgrade.version` would not select.
    #[error("spec.upgrade.version selects etcd {selected}, and cannot select {requested}")]
    PatchNotSelected {
        requested: Version,
        selected: Version,
    },
    /// `upgrade start` got a version that is earlier than a member's.
    #[error("etcd {selected} is earlier than the running version {running}")]
    EarlierVersion { selected: Version, running: Version },
    /// `upgrade rollback` got a version that is later than a member's.
    #[error("etcd {selected} is later than the running version {running}")]
    LaterVersion { selected: Version, running: Version },
    /// The rollback would change only the patch version, which `spec.upgrade.version` cannot select.
    #[error(
        "a rollback from etcd {from} to {to} changes only the patch version, which spec.upgrade.version cannot select"
    )]
    PatchRollback { from: Version, to: Version },
    /// Withdrawing the request would still upgrade the Etcd to the latest patch of its minor version.
    #[error("spec.upgrade.version cannot keep etcd {origin}, because it selects {selected}")]
    PatchNotKept { origin: Version, selected: Version },
    /// The status records no upgrade that `upgrade rollback` could undo.
    #[error("the status records no upgrade to roll back")]
    NoUpgrade,
    /// No supported steps lead to the version through the images of the image vector.
    #[error("{0}")]
    NoPath(StepRefusal),
    /// Another user or a deployment tool has changed the requested version while the command was waiting.
    #[error(
        "spec.upgrade.version was {} while the command was waiting",
        .0.map_or("removed".to_owned(), |minor| format!("changed to \"{minor}\""))
    )]
    RequestChanged(Option<Minor>),
}

impl Diagnostic for VersionRefusal {
    fn code(&self) -> &'static str {
        match self {
            Self::Deleting => "Deleting",
            Self::CustomImage => "CustomImage",
            Self::InvalidAnnotation(_) => "InvalidUpgradeAnnotation",
            Self::VersionsUnknown => "VersionsUnknown",
            Self::NoImage { .. } => "NoImage",
            Self::PatchNotSelected { .. } => "PatchNotSelected",
            Self::EarlierVersion { .. } => "EarlierVersion",
            Self::LaterVersion { .. } => "LaterVersion",
            Self::PatchRollback { .. } => "PatchRollback",
            Self::PatchNotKept { .. } => "PatchNotKept",
            Self::NoUpgrade => "NoUpgrade",
            Self::NoPath(_) => "NoPath",
            Self::RequestChanged(_) => "RequestChanged",
        }
    }

    fn remedy(&self) -> String {
        match self {
            Self::Deleting => {
                "wait for the deletion to complete, then create a new Etcd if needed".to_owned()
            }
            Self::CustomImage => {
                "set spec.etcd.image to an image of the version that you want, or remove that field".to_owned()
            }
            Self::InvalidAnnotation(_) => "correct it with kubectl edit etcd".to_owned(),
            Self::VersionsUnknown => {
                "wait until the Etcd has started; if it has, upgrade the operator to the version of this plugin"
                    .to_owned()
            }
            Self::NoImage { minor, available } if !MINORS.contains(minor) => format!(
                "request one of {}; druid does not support etcd {minor}",
                version_list(available)
            ),
            Self::NoImage { minor, available } => format!(
                "request one of {}, or add an image named etcd-wrapper-{minor}.PATCH to the image vector",
                version_list(available)
            ),
            Self::PatchNotSelected {
                requested,
                selected,
            } => format!(
                "pass --to {}; for exactly {requested}, set spec.etcd.image, which changes at most one minor version at a time",
                selected.minor
            ),
            Self::EarlierVersion { selected, .. } => {
                format!("use kubectl druid upgrade rollback with --to {}", selected.minor)
            }
            Self::LaterVersion { selected, .. } => {
                format!("use kubectl druid upgrade start with --to {}", selected.minor)
            }
            Self::PatchRollback { to, .. } => format!(
                "set spec.etcd.image to an image of etcd {to}, or pass an earlier minor version with --to"
            ),
            Self::PatchNotKept { origin, selected } => format!(
                "pass --to {} to stop at {selected}, or set spec.etcd.image to an image of etcd {origin}",
                selected.minor
            ),
            Self::NoUpgrade => "pass the version with --to".to_owned(),
            Self::NoPath(step) => {
                format!("{}; the image vector needs an image for each step", step.remedy())
            }
            Self::RequestChanged(_) => {
                "if Git manages the field, change it there; kubectl druid upgrade status shows the new target"
                    .to_owned()
            }
        }
    }
}
