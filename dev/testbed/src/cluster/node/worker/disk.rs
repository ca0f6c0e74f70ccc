//! The disk of a worker: an ext4 image that holds its volumes, and loses unsynced writes in a power failure.
//!
//! The control plane mounts the image, so that volumes can be provisioned and inspected while the node is off.

use std::fs::File;
use std::path::{Path, PathBuf};

use super::Worker;
use crate::cluster::namespaces::{helper, seen};
use crate::cluster::node::plan::file;
use crate::cluster::node::{NodeError, cgroup, loop_devices};

/// The image is sparse, so it takes only the space that the volumes have used.
const ON_DISK_BYTES: u64 = 32 << 30;

/// A power failure ends at the loop device, so a sync need not wait for the host's disk (`barrier=0`). A sparse image
/// reads as zeros, so its inode tables need no initialization.
const MOUNT_OPTIONS: &str = "loop,barrier=0,noinit_itable";

/// Where the workers keep their disk images.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Storage {
    /// In the cluster's directory.
    OnDisk,
    /// On a tmpfs, which the load on the host's disk does not delay. Each image has this size.
    InMemory { bytes: u64 },
}

impl Worker {
    /// Returns the directory on this machine that has one subdirectory per volume, also while the node is off.
    /// Powering the node off or on fails while a file or a directory below it is open.
    pub fn volumes(&self) -> PathBuf {
        self.control_plane.path(&self.mount_point())
    }

    /// Returns the directory of the volumes, as the control plane sees it.
    pub(super) fn mount_point(&self) -> PathBuf {
        Path::new("/tmp").join(&self.name)
    }

    fn image_directory(&self) -> PathBuf {
        self.role().files(&seen()).directory().join("disk")
    }

    fn image_name(&self) -> String {
        loop_devices::image_name(&cgroup::name(self.control_plane.init()), &self.name)
    }

    fn image(&self) -> PathBuf {
        self.image_directory().join(self.image_name())
    }

    /// Creates and mounts an empty disk.
    pub(super) fn create_disk(&self, storage: Storage) -> Result<(), NodeError> {
        let image_directory = self.control_plane.path(&self.image_directory());
        for directory in [image_directory, self.volumes()] {
            std::fs::create_dir_all(&directory).map_err(file(&directory))?;
        }

        // Each worker starts with a copy of all mounts. An unmount must reach the copies in the other workers.
        let mut share = self.control_plane.command("mount");
        self.run("create the disk of", share.args(["--make-shared", "/tmp"]))?;

        let bytes = match storage {
            Storage::OnDisk => ON_DISK_BYTES,
            Storage::InMemory { bytes } => {
                let mut mount = self.control_plane.command("mount");
                mount.args(["-t", "tmpfs", "tmpfs"]);
                self.run("create the disk of", mount.arg(self.image_directory()))?;
                bytes
            }
        };
        self.format_image(bytes)?;
        self.mount_disk()?;

        let lost_and_found = self.volumes().join("lost+found");
        std::fs::remove_dir(&lost_and_found).map_err(file(&lost_and_found))
    }

    fn format_image(&self, bytes: u64) -> Result<(), NodeError> {
        let image = self.control_plane.path(&self.image());
        File::create_new(&image)
            .and_then(|created| created.set_len(bytes))
            .map_err(file(&image))?;

        // No blocks are reserved for root, so that the disk is full for all users at once.
        let mut mkfs = self.control_plane.command("mkfs.ext4");
        mkfs.args(["-q", "-m", "0", "-E", "lazy_itable_init,lazy_journal_init"]);
        self.run("format the disk of", mkfs.arg(self.image()))
    }

    fn mount_disk(&self) -> Result<(), NodeError> {
        let mut mount = self.control_plane.command("mount");
        mount.args(["-t", "ext4", "-o", MOUNT_OPTIONS]);
        mount.args([self.image(), self.mount_point()]);
        self.run("mount the disk of", &mut mount)
    }

    /// Discards all unsynced writes, and fails every later write until [`Self::remount_disk`]. The helper refuses any
    /// file system but the one on this worker's image.
    pub(super) fn cut_disk_power(&self) -> Result<(), NodeError> {
        let program = helper("cutpower").display().to_string();
        let mut cut = self.control_plane.command(&program);
        cut.args([self.image(), self.mount_point()]);
        self.run("shut down the disk of", &mut cut)
    }

    /// Mounts the disk of a halted node again, which replays the journal after a power failure.
    pub(super) fn remount_disk(&self) -> Result<(), NodeError> {
        // An interrupted command may have left the disk unmounted.
        let mut unmount = self.control_plane.command("sh");
        unmount.args(["-c", r#"! mountpoint -q "$0" || umount --lazy "$0""#]);
        self.run("unmount the disk of", unmount.arg(self.mount_point()))?;

        // While the loop device exists, `mount` would reuse it, and with it the file system that is shut down.
        loop_devices::await_release(&self.image_name())?;
        self.mount_disk()
    }
}
