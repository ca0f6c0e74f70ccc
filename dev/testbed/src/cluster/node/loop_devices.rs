//! Finds the loop devices of a cluster's disk images, and waits for their release.
//!
//! The images are mounted only inside the cluster's namespaces, and the kernel releases a loop device with its last
//! mount. A cluster that crashes therefore leaves no device behind, but the release can outlast its processes.

use std::path::Path;
use std::time::{Duration, Instant};

use super::NodeError;

/// An unmount first writes all cached data to the image.
const RELEASED_WITHIN: Duration = Duration::from_mins(1);
const POLL_EVERY: Duration = Duration::from_millis(10);

/// Returns the file name of a worker's image. The cluster's cgroup name makes it unique on this machine.
pub(super) fn image_name(cluster: &str, worker: &str) -> String {
    format!("{}{worker}.ext4", image_prefix(cluster))
}

/// Returns the start of the file names of all images of a cluster.
pub(super) fn image_prefix(cluster: &str) -> String {
    format!("{cluster}.")
}

/// Returns the names of the loop devices whose image has a file name with this prefix.
pub(super) fn attached(prefix: &str) -> Vec<String> {
    let devices = std::fs::read_dir("/sys/block").into_iter().flatten();
    devices
        .flatten()
        .filter(|device| backing_file(&device.path()).is_some_and(|name| name.starts_with(prefix)))
        .map(|device| device.file_name().to_string_lossy().into_owned())
        .collect()
}

/// Returns only the file name, because the rest of the path depends on the mount namespace.
fn backing_file(device: &Path) -> Option<String> {
    let path = std::fs::read_to_string(device.join("loop/backing_file")).ok()?;
    path.rsplit('/').next().map(str::to_owned)
}

/// Waits until no image with this prefix has a loop device.
pub(super) fn await_release(prefix: &str) -> Result<(), NodeError> {
    let start = Instant::now();
    while let Some(device) = attached(prefix).pop() {
        if start.elapsed() > RELEASED_WITHIN {
            return Err(NodeError::LoopDeviceInUse(device));
        }
        std::thread::sleep(POLL_EVERY);
    }
    Ok(())
}
