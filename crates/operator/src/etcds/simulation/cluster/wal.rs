//! Probe writes and forced raft snapshots.

use druid_upgrade::etcd::cluster::Answered;
use druid_upgrade::member_files::Repair;
use druid_upgrade_engine::repair::RepairError;

use super::Members;

#[derive(Debug, Default)]
pub(in super::super) struct Wal {
    /// Makes probe writes and forced snapshots fail.
    pub(in super::super) is_failing: bool,
    pub(in super::super) probe_writes: u32,
    pub(in super::super) snapshot_tries: u32,
}

impl Members {
    pub(in super::super::super) fn write_probe(&self) -> Answered<()> {
        let wal = &mut self.cluster().wal;
        if wal.is_failing {
            return Answered::Unknown("the request timed out".to_owned());
        }
        wal.probe_writes += 1;
        Answered::Known(())
    }

    pub(in super::super::super) fn repair(&self, what: &Repair) -> Result<(), RepairError> {
        let mut cluster = self.cluster();
        if *what == Repair::RaftSnapshot {
            cluster.wal.snapshot_tries += 1;
            if cluster.wal.is_failing {
                return Err(RepairError::SnapshotTimedOut);
            }
            cluster.v2_data = false;
        }
        Ok(())
    }
}
