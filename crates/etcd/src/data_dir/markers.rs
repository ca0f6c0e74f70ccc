//! What a volume records about recoveries, moves and its member Lease. The files are next to the data directory, so
//! they outlast a rejoin.

use std::fs;

use druid_sidecar_core::continuity::TaskHold;
use druid_sidecar_core::recovery::OrderRecord;
use druid_sidecar_core::shared::VolumeRecord;
use jiff::Timestamp;

use super::{DataDir, DataDirError, records};

/// The file that contains the last recovery order.
const RECOVERED: &str = "recovered";
/// The file that exists while the member is on hold. It is empty, or names the task that found the data current.
const HELD: &str = "held";
/// The file that contains the time at which such a task released the member, which then kept its data.
const RELEASED: &str = "released";
/// The file that exists while the cluster has members of another Etcd.
const SHARED: &str = "shared";
/// The file that contains the UID of the member Lease with which etcd last ran.
const LEASE_UID: &str = "lease_uid";

impl DataDir {
    /// Returns the last order that was started or completed. An invalid file counts as no order, because it is safe to
    /// repeat an order that is still in effect.
    pub fn order_record(&self) -> Result<Option<OrderRecord>, DataDirError> {
        Ok(self
            .read_record(RECOVERED)?
            .and_then(|it| OrderRecord::parse(&it).ok()))
    }

    /// Records a started or completed order.
    pub fn record_order(&self, record: &OrderRecord) -> Result<(), DataDirError> {
        self.write(RECOVERED, &record.to_text())
    }

    /// Returns whether the member was put on hold and has not been released since.
    pub fn held(&self) -> Result<bool, DataDirError> {
        let path = self.parent.join(HELD);
        path.try_exists().map_err(DataDirError::io(&path))
    }

    /// Records or clears a hold.
    pub fn set_held(&self, held: bool) -> Result<(), DataDirError> {
        if held == self.held()? {
            return Ok(());
        }
        if held {
            return self.write(HELD, "");
        }
        self.remove_record(HELD)
    }

    /// Returns the latest hold at which the data had every backed-up write. An invalid file counts as no such hold.
    pub fn task_hold(&self) -> Result<Option<TaskHold>, DataDirError> {
        if self.held_while_current()?.is_some() {
            return Ok(Some(TaskHold::Current));
        }
        let released = self.read_record(RELEASED)?;
        Ok(released
            .and_then(|time| time.parse().ok())
            .map(TaskHold::Ended))
    }

    /// Records the end of a [`TaskHold::Current`].
    pub fn record_release(&self, time: Timestamp) -> Result<(), DataDirError> {
        self.write(RELEASED, &time.to_string())
    }

    /// Returns the task of the hold, if the data had every backed-up write when that task stopped the member.
    fn held_while_current(&self) -> Result<Option<String>, DataDirError> {
        Ok(self.read_record(HELD)?.filter(|it| !it.is_empty()))
    }

    /// Adds a comparison with the store to the hold. Data stays current for its task, whose seed extends the store.
    pub fn record_hold_comparison(&self, task: &str, is_current: bool) -> Result<(), DataDirError> {
        let recorded = self.held_while_current()?;
        match recorded.as_deref() {
            Some(recorded) if recorded == task => Ok(()),
            _ if is_current => self.write(HELD, task),
            Some(_) => self.write(HELD, ""),
            None => Ok(()),
        }
    }

    /// Returns the record of a move. An invalid file still means that the cluster is shared.
    pub fn shared(&self) -> Result<Option<VolumeRecord>, DataDirError> {
        Ok(self
            .read_record(SHARED)?
            .map(|it| serde_json::from_str(&it).unwrap_or_default()))
    }

    pub fn record_shared_cluster(&self, record: Option<&VolumeRecord>) -> Result<(), DataDirError> {
        match record {
            _ if record == self.shared()?.as_ref() => Ok(()),
            Some(record) => self.write(SHARED, &serde_json::json!(record).to_string()),
            None => self.remove_record(SHARED),
        }
    }

    pub fn lease_uid(&self) -> Result<Option<String>, DataDirError> {
        self.read_record(LEASE_UID)
    }

    /// Compares with the file at every heartbeat, because a remembered value would outlast an emptied volume.
    pub fn record_lease_uid(&self, uid: Option<&str>) -> Result<(), DataDirError> {
        match uid {
            _ if uid == self.lease_uid()?.as_deref() => Ok(()),
            Some(uid) => self.write(LEASE_UID, uid),
            None => self.remove_record(LEASE_UID),
        }
    }

    pub(super) fn read_record(&self, name: &str) -> Result<Option<String>, DataDirError> {
        records::read(&self.parent, name)
    }

    pub(super) fn remove_record(&self, name: &str) -> Result<(), DataDirError> {
        records::remove(&self.parent, name)
    }

    pub(super) fn write(&self, name: &str, text: &str) -> Result<(), DataDirError> {
        fs::create_dir_all(&self.parent).map_err(DataDirError::io(&self.parent))?;
        records::write(&self.parent, name, text)
    }
}
