//! Why a pod is replaced instead of patched.

use thiserror::Error;

use crate::problem::Diagnostic;

/// Whether a pod can be patched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Patchability {
    /// It can.
    Ready,
    /// Not yet, for this reason. A deadline ends it, or the end of a pull.
    Pending(String),
    /// It cannot.
    Never(Fallback),
}

impl Patchability {
    /// That of a pod, and that of the images on its node. A pod that is to be replaced waits for the pull, too.
    #[must_use]
    pub fn with_images(self, images: Self) -> Self {
        match (self, images) {
            (Self::Ready, images) | (Self::Never(_), images @ Self::Pending(_)) => images,
            (pod, _) => pod,
        }
    }
}

/// Why a pod is replaced instead of patched. The upgrade goes on all the same.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Fallback {
    /// The StatefulSet's controller would delete other pods meanwhile.
    #[error("the update strategy of its StatefulSet is not OnDelete")]
    UpdateStrategy,
    /// Nothing else of a pod can be patched.
    #[error("its template has changed in more than the images of the release")]
    TemplateDiffers,
    /// By a webhook, or by hand.
    #[error("somebody changes the images of pods")]
    ImagesRewritten,
    /// The registry would be asked while etcd is stopped.
    #[error("its images are pulled at every start")]
    PullsAlways,
    /// The image check found no evidence for or against the images.
    #[error("the new images could not be checked on its node: {0}")]
    ImageCheckFailed(String),
    /// What the sidecar has said.
    #[error("its sidecar does not show the new configuration: {0}")]
    ConfigNotMounted(String),
    /// It was patched, to no effect.
    #[error("kubelet has not started its containers with their new images in time")]
    NotRestarted,
    /// What the API server has said.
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
            Self::ImageCheckFailed(_) => "ImageCheckFailed",
            Self::ConfigNotMounted(_) => "ConfigNotMounted",
            Self::NotRestarted => "NotRestarted",
            Self::Refused(_) => "Refused",
        }
    }

    fn remedy(&self) -> String {
        match self {
            Self::UpdateStrategy => "leave the strategy to the operator",
            Self::TemplateDiffers => "change the spec and the release one after the other",
            Self::ImagesRewritten => "name the mirror in the operator's image vector",
            Self::PullsAlways => "exempt members from the admission that sets imagePullPolicy",
            Self::ImageCheckFailed(_) => {
                "use druid's images, and leave room for the Job on the node and in the ResourceQuota"
            }
            Self::ConfigNotMounted(_) => "run the sidecar of this druid",
            Self::NotRestarted => "see to the kubelet of its node",
            Self::Refused(_) => {
                "let the operator read ControllerRevisions, create Jobs and patch pods"
            }
        }
        .to_owned()
    }
}
