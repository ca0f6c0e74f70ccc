//! In-place restarts: a pod's images are patched, so the member keeps its node, address and volume.
//!
//! kubelet stops a container before it pulls the new image, and does not wait for an updated ConfigMap. A pod is
//! therefore patched only after its node has run the images (`image_check`) and its sidecar sees the new configuration
//! (`config`). Any blocker is a [`Fallback`], and the pod is replaced instead.
//!
//! From the patch until the containers are replaced, the member counts as not started, even if the old etcd still
//! responds.

pub mod config;
mod fallback;
mod patch;
#[cfg(test)]
mod tests;

pub use fallback::{Fallback, Patchability};
pub(super) use patch::statuses;
pub use patch::{Patched, check, has_images, is_restarting, patch, template_of};
