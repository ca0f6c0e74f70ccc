//! Measures the member's volume, and frees the space that the undo of a restore task needs.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use druid_common::files::volume::VolumeSpace;
use druid_etcd::data_dir::database_of;
use druid_etcd::data_dir::old_data::{self, disk_usage};
use druid_sidecar_core::recovery::test_restore::Capacity;

use super::Seed;
use super::wal_replay::etcd_files;
use crate::data::DataError;
use crate::mounted_config::MemberConfig;

impl Seed {
    pub(crate) fn capacity(&self, config: &MemberConfig) -> Result<Capacity, DataError> {
        let VolumeSpace { free, total } = VolumeSpace::at(self.dir.same_volume())?;
        let wal_segments = etcd_files(&self.dir, "wal")?;
        let old_data = self.dir.moved_aside()?;

        Ok(Capacity {
            free: free.saturating_add(self.dir.prepared_bytes()?),
            total,
            database: size_or_zero(&self.dir.database()),
            wal: wal_segments.iter().map(|path| size_or_zero(path)).sum(),
            quota: config.file.quota().unwrap_or(u64::MAX),
            old_data: old_data.iter().map(|path| disk_usage(path)).sum(),
            // Without a store, there is no restore task.
            replays_in_place: !config.file.several() || self.store.is_none(),
        })
    }

    /// Lists the directories that were moved aside.
    pub(crate) async fn old_data(self: &Arc<Self>) -> Result<Vec<PathBuf>, DataError> {
        self.blocking(|seed, _| Ok(seed.dir.moved_aside()?)).await
    }

    /// Deletes the data that a restore task has just backed up, verified and replaced, if it leaves no space for the undo.
    /// `kept` was moved aside earlier, and may have writes that the store lacks.
    pub(crate) fn free_space_for_undo(
        &self,
        config: &MemberConfig,
        kept: &[PathBuf],
    ) -> Result<(), DataError> {
        for path in self.dir.moved_aside()? {
            if kept.contains(&path) {
                continue;
            }

            let capacity = self.capacity(config)?;
            let database_bytes = fs::metadata(database_of(&path))?.len();
            if capacity.fits_undo(database_bytes) {
                continue;
            }

            old_data::delete(&path)?;
            tracing::warn!(path = %path.display(), "deleted the old data to free space; the backup store has it");
        }
        Ok(())
    }
}

fn size_or_zero(path: &Path) -> u64 {
    fs::metadata(path).map_or(0, |file| file.len())
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use druid_backup::meter::{Channel, Meter};
    use druid_common::clock;
    use druid_etcd::data_dir::DataDir;

    use super::*;
    use crate::mounted_config;
    use crate::private_dir::create_private_dir;

    #[test]
    fn only_the_data_just_replaced_is_deleted_and_only_for_lack_of_space() {
        let volume = tempfile::tempdir().unwrap();
        let dir = DataDir::new(&volume.path().join("data")).unwrap();
        let seed = Seed::new(dir, None, Arc::new(Meter::new(Channel::Hidden)));
        let keys = serde_json::json!({
            "name": "a", "initial-cluster": "a=http://localhost:2380", "initial-advertise-peer-urls": "http://localhost:2380",
        });
        let source = mounted_config::Source::new(None, None, None).or("a", keys);
        let config = source.unwrap().member_config().unwrap();
        // The files are sparse.
        let [earlier, small, _large] = [1 << 43, 1, 1 << 43].map(|bytes| {
            create_private_dir(&seed.dir.file("member/snap")).unwrap();
            let database = File::create(seed.dir.database()).unwrap();
            database.set_len(bytes).unwrap();
            seed.dir.move_aside(clock::now()).unwrap().unwrap()
        });
        seed.free_space_for_undo(&config, std::slice::from_ref(&earlier))
            .unwrap();
        assert_eq!(seed.dir.moved_aside().unwrap(), [earlier, small]);
    }
}
