//! Restarting a member in its pod, with other images: node, address and volume stay.
//!
//! kubelet stops a container first and pulls its next image afterwards, and it does not wait for a ConfigMap that has
//! changed. So a pod is patched only once its node has run the images (`image_check`) and its sidecar reads the new
//! configuration (`config`). Whatever stands against it is a [`Fallback`]: the pod is replaced.

pub mod budget;
pub mod config;
mod fallback;
mod patch;
#[cfg(test)]
mod tests;

pub use fallback::{Fallback, Patchability};
pub(super) use patch::statuses;
pub use patch::{Patched, check, has_images, patch, template_of};
