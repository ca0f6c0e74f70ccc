//! Why a pod is replaced instead of patched.

use druid_upgrade::problem::Diagnostic;
use thiserror::Error;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Patchability {
    Ready,
    /// Undecided for this reason, until a timeout expires or an image pull ends.
    Pending(String),
    Never(Fallback),
}

impl Patchability {
    /// Combines a pod's result with the result for the images on its node. A pod that will be replaced also waits for
    /// the pull.
    #[must_use]
    pub fn with_images(self, images: Self) -> Self {
        match (self, images) {
            (Self::Ready, images) | (Self::Never(_), images @ Self::Pending(_)) => images,
            (pod, _) => pod,
        }
    }
}

/// Why a pod is replaced instead of patched. The upgrade continues in either case.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Fallback {
    /// The StatefulSet's controller would delete other pods meanwhile.
    #[error("the update strategy of its StatefulSet is not OnDelete")]
    UpdateStrategy,
    /// The rest of a pod's spec is immutable.
    #[error("the pod template has changes other than the new version's images")]
    TemplateDiffers,
    #[error("an admission webhook or a manual edit has changed the pod's images")]
    ImagesRewritten,
    /// kubelet would contact the registry while etcd is stopped.
    #[error("its imagePullPolicy is Always")]
    PullsAlways,
    /// From Kubernetes 1.35 on, kubelet pulls a cached image again for a pod that lacks the credentials of the first pull.
    /// A pod's pull secrets are immutable.
    #[error("new pods get an image pull secret that it lacks")]
    PullSecretAdded,
    /// The image check found no evidence for or against the images.
    #[error("the new images could not be checked on its node: {0}")]
    ImageCheckFailed(String),
    #[error("its sidecar does not report the new configuration: {0}")]
    ConfigNotMounted(String),
    /// The patch had no effect.
    #[error("kubelet has not started its containers with their new images in time")]
    NotRestarted,
    /// The API server rejected a request.
    #[error("{0}")]
    Refused(String),
}

impl Diagnostic for Fallback {
    fn code(&self) -> &'static str {
        match self {
            Self::UpdateStrategy => "UpdateStrategy",
            Self::TemplateDiffers => "TemplateDiffers",
            Self::ImagesRewritten => "ImagesRewritten",
            Self::PullsAlways => "PullsAlways",
            Self::PullSecretAdded => "PullSecretAdded",
            Self::ImageCheckFailed(_) => "ImageCheckFailed",
            Self::ConfigNotMounted(_) => "ConfigNotMounted",
            Self::NotRestarted => "NotRestarted",
            Self::Refused(_) => "Refused",
        }
    }

    fn remedy(&self) -> String {
        match self {
            Self::UpdateStrategy => "let the operator manage the update strategy",
            Self::TemplateDiffers => "change the spec and the etcd version in separate steps",
            Self::ImagesRewritten => "specify the registry mirror in the operator's image vector",
            Self::PullsAlways => "exempt the member pods from the admission controller that sets imagePullPolicy",
            Self::PullSecretAdded => "list the Secret in spec.imagePullSecrets before the upgrade",
            Self::ImageCheckFailed(_) => {
                "use druid's images, and leave capacity for the Job on the node and in the ResourceQuota"
            }
            Self::ConfigNotMounted(_) => "run this version of druid as the sidecar",
            Self::NotRestarted => "check kubelet on the pod's node",
            Self::Refused(_) => {
                "grant the operator RBAC permissions to read ControllerRevisions, create Jobs and patch pods"
            }
        }
        .to_owned()
    }
}
