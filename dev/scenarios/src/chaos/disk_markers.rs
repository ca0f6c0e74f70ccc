//! Checks that a power-off treats a node's disk as a real power failure does. If unsynced writes survived, a scenario
//! would pass even with a missing sync in druid or etcd.

use std::error::Error;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use testbed::cluster::Worker;

const CONTENT: &[u8] = b"written before the power failure";

/// Two files beside the volumes of a node.
pub(super) struct DiskMarkers {
    synced: PathBuf,
    unsynced: PathBuf,
}

impl DiskMarkers {
    /// The power-off must follow at once, because the kernel writes unsynced data back after 30 seconds.
    pub(super) fn write(node: &Worker) -> io::Result<Self> {
        let markers = Self {
            synced: node.volumes().join("synced"),
            unsynced: node.volumes().join("unsynced"),
        };

        let mut synced = File::create_new(&markers.synced)?;
        synced.write_all(CONTENT)?;
        synced.sync_all()?;

        // ext4 starts the writeback of a file that was truncated, so this file must be new.
        File::create_new(&markers.unsynced)?.write_all(CONTENT)?;
        Ok(markers)
    }

    pub(super) fn require_power_loss(&self) -> Result<(), Box<dyn Error>> {
        if !has_survived(&self.synced)? {
            return Err("the power-off lost a synced write".into());
        }
        if has_survived(&self.unsynced)? {
            return Err("the power-off kept an unsynced write".into());
        }
        Ok(())
    }
}

fn has_survived(marker: &Path) -> io::Result<bool> {
    Ok(marker.try_exists()? && std::fs::read(marker)? == CONTENT)
}
