//! The reasons why an object was not recreated, or needs the user's attention.

use druid_upgrade::problem::{Diagnostic, Severity};
use kube_core::Status;
use thiserror::Error;

/// `docs/reference/codes.md` is generated from the doc comments of the variants.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RecreateProblem {
    /// The API server or an admission webhook rejected a request for the object.
    #[error("the API server returned {code}: {message}")]
    ObjectRejected { code: u16, message: String },
    /// The cluster does not serve the object's kind in its API version, and druid cannot convert the object.
    #[error("the API server does not serve the kind {kind:?} in {api_version:?}")]
    KindNotServed { api_version: String, kind: String },
    /// `--timeout` expired while the old object or its namespace was terminating, or before a prerequisite was ready.
    #[error("timed out waiting for {0}")]
    WaitTimedOut(Obstacle),
    /// Another client deleted the object before it was complete.
    #[error("another client has deleted the object")]
    ObjectDeleted,
    /// The object exists, but its owner from the same input does not.
    #[error("the object was created, but its owner {0} was not")]
    OwnerNotCreated(String),
    /// The API server ignored the `managedFields` of the manifest.
    #[error("the object was created, but the API server ignored its managedFields")]
    ManagersNotRestored,
    /// Warning: an owner is neither in the input nor in the cluster, so the object has no reference to it.
    #[error("the owner {0} does not exist, so the reference to it was omitted")]
    OwnerMissing(String),
    /// The object already exists with other values, and was not changed.
    #[error("the existing object differs from the export")]
    ObjectDiffers(String),
    /// Warning: the retained volume of a PVC still refers to the deleted PVC.
    #[error("the PVC stays Pending, because PersistentVolume {0} still refers to the deleted PVC")]
    VolumeReleased(String),
    /// Warning: the volume of a PVC refers to a PVC with another name or namespace.
    #[error("the PVC stays Pending, because PersistentVolume {0} refers to another PVC")]
    VolumeTaken(String),
    /// Warning: the volume of a PVC does not exist.
    #[error("the PVC stays Pending, because PersistentVolume {0} does not exist")]
    VolumeMissing(String),
}

/// A condition that normally ends by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Obstacle {
    #[error("the deletion of the old object")]
    ObjectTerminating,
    #[error("the deletion of the old namespace")]
    NamespaceTerminating,
    #[error("the API server to serve the CRD")]
    CrdNotServed,
    #[error("the ServiceAccount default")]
    NoDefaultAccount,
    #[error("another client to finish writing the object")]
    Conflict,
    #[error("the API server to accept more requests")]
    Throttled,
}

impl Obstacle {
    pub(crate) fn from_status(status: &Status) -> Option<Self> {
        let mut causes = status.details.iter().flat_map(|details| &details.causes);
        if causes.any(|cause| cause.reason == "NamespaceTerminating") {
            return Some(Self::NamespaceTerminating);
        }
        match status.code {
            409 => Some(Self::Conflict),
            429 => Some(Self::Throttled),
            _ => None,
        }
    }
}

impl RecreateProblem {
    /// Validation errors and webhooks may quote any value, so only the reason and the fields are reported for a Secret.
    pub(crate) fn from_status(status: &Status, is_secret: bool) -> Self {
        let is_namespace_missing = status.is_not_found()
            && status
                .details
                .iter()
                .any(|details| details.kind == "namespaces");
        let message = if is_namespace_missing {
            "the namespace does not exist".to_owned()
        } else if is_secret {
            let causes = status.details.iter().flat_map(|details| &details.causes);
            let mut words = vec![status.reason.as_str()];
            words.extend(causes.map(|cause| cause.field.as_str()));
            words.push(
                "(the message may quote the Secret; `kubectl create --dry-run=server` prints it)",
            );
            words.join(" ")
        } else {
            status.message.clone()
        };
        Self::ObjectRejected {
            code: status.code,
            message,
        }
    }
}

impl Diagnostic for RecreateProblem {
    fn code(&self) -> &'static str {
        match self {
            Self::ObjectRejected { .. } => "ObjectRejected",
            Self::KindNotServed { .. } => "KindNotServed",
            Self::WaitTimedOut(_) => "WaitTimedOut",
            Self::ObjectDeleted => "ObjectDeleted",
            Self::OwnerNotCreated(_) => "OwnerNotCreated",
            Self::ManagersNotRestored => "ManagersNotRestored",
            Self::OwnerMissing(_) => "OwnerMissing",
            Self::ObjectDiffers(_) => "ObjectDiffers",
            Self::VolumeReleased(_) => "VolumeReleased",
            Self::VolumeTaken(_) => "VolumeTaken",
            Self::VolumeMissing(_) => "VolumeMissing",
        }
    }

    fn remedy(&self) -> String {
        match self {
            Self::ObjectRejected { .. } | Self::OwnerNotCreated(_) => {
                "fix the cause, and repeat the command".to_owned()
            }
            Self::KindNotServed { .. } => {
                "check the spelling, install the CRD, or convert the manifest to a served version"
                    .to_owned()
            }
            Self::WaitTimedOut(_) => {
                "check the conditions and finalizers of that object, and repeat the command"
                    .to_owned()
            }
            Self::ObjectDeleted => "stop that client, and repeat the command".to_owned(),
            Self::ManagersNotRestored => {
                "undo your edits of managedFields, and repeat the command".to_owned()
            }
            Self::OwnerMissing(_) => {
                "delete the object manually when it is no longer needed".to_owned()
            }
            Self::ObjectDiffers(name) => format!(
                "to replace it, add --overwrite {name}; to keep it, remove it from the file"
            ),
            Self::VolumeReleased(name) => {
                let patch = r#"{"spec":{"claimRef":{"uid":null,"resourceVersion":null}}}"#;
                format!("run: kubectl patch pv {name} -p '{patch}'")
            }
            Self::VolumeTaken(_) => {
                "if that PVC is gone, remove the volume's spec.claimRef".to_owned()
            }
            Self::VolumeMissing(_) => {
                "recover the PersistentVolume if its disk still exists; for an empty volume, \
                 delete the PVC, and recreate it without spec.volumeName"
                    .to_owned()
            }
        }
    }

    fn severity(&self) -> Severity {
        match self {
            Self::ObjectRejected { .. }
            | Self::KindNotServed { .. }
            | Self::WaitTimedOut(_)
            | Self::ObjectDeleted
            | Self::OwnerNotCreated(_)
            | Self::ObjectDiffers(_)
            | Self::ManagersNotRestored => Severity::Critical,
            Self::OwnerMissing(_)
            | Self::VolumeReleased(_)
            | Self::VolumeTaken(_)
            | Self::VolumeMissing(_) => Severity::Warning,
        }
    }
}
