//! Decides when the operator creates a maintenance task, from the reports and the results of earlier tasks.

use druid_api::{EtcdOpsTask, EtcdOpsTaskConfig, Int32, OnDemandMaintenance, TaskResult};
use druid_sidecar_core::maintenance::{MonitorSettings, Pressure, has_headroom};
use druid_util::duration::later;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::reports::Reports;
use super::settings::Settings;
use crate::ops_task::{Stage, State, Task, automatic_task};
use crate::render::Identity;

/// The minimum time between two tasks. It doubles with each task that fails or frees too little.
const MIN_INTERVAL: SignedDuration = SignedDuration::from_mins(1);
const MAX_DOUBLINGS: u32 = 5;
/// The minimum time between two tasks while etcd still accepts writes.
const NEAR_QUOTA_INTERVAL: SignedDuration = SignedDuration::from_mins(10);
/// Allows for a full snapshot and the defragmentation of several large members.
const TASK_TIMEOUT_SECONDS: i64 = 3600;

/// The automatic tasks of an Etcd so far. The field names are a stored format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct History {
    /// The number of the last task. A task that was created but not recorded gets the same name again.
    number: u32,
    /// `None` until the last task has finished.
    finished: Option<Timestamp>,
    /// The members' quota when the last task was created.
    quota: u64,
    /// What the members reported then.
    cause: Option<Pressure>,
    /// The number of consecutive tasks that failed or freed too little.
    setbacks: u32,
    pub(super) has_failed: bool,
    pub(super) full: Option<Full>,
}

/// A database that was still close to its quota after compaction and defragmentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Full {
    /// The number of the task.
    pub(super) task: u32,
    pub(super) bytes: u64,
    pub(super) quota: u64,
    /// The revision up to which the task compacted.
    revision: i64,
}

/// Why no task may be created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Blocker {
    #[error("is disabled")]
    Disabled,
    #[error("does not apply to externally managed members")]
    ExternalMembers,
    #[error("waits until reconciliation is resumed")]
    Suspended,
    #[error("waits for the move to finish")]
    Moving,
    #[error("waits for the rolling update or scale-in to finish")]
    Updating,
    #[error("waits until all members are ready")]
    MembersNotReady,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plan {
    /// No task is needed, or none would help.
    Nothing,
    AwaitTask,
    Blocked(Blocker),
    WaitUntil(Timestamp),
    CreateTask {
        compacts: bool,
    },
}

impl History {
    pub fn is_empty(&self) -> bool {
        self.number == 0
    }

    /// Returns whether the last task has yet to finish.
    pub fn is_running(&self) -> bool {
        !self.is_empty() && self.finished.is_none()
    }

    pub fn last_task(&self, etcd: &str) -> String {
        task_name(etcd, self.number)
    }

    /// Records the end of the running task, if it has ended. A missing task has failed.
    ///
    /// Returns whether the task has made the space reports obsolete. They must then be removed from the Leases: a
    /// sidecar that was replaced by an older one would never withdraw its report.
    pub fn follow(&mut self, task: Option<&Task>, now: Timestamp) -> bool {
        let result = match task.map(|it| it.stage) {
            Some(Stage::Waiting | Stage::InProgress { .. }) => return false,
            Some(Stage::Finished {
                state: State::Succeeded,
                ..
            }) => task.map(Task::result),
            Some(Stage::Finished { .. } | Stage::Unreadable) | None => None,
        };
        (self.finished, self.has_failed) = (Some(now), result.is_none());
        if let Some(result) = result {
            self.full = self.still_full(&result);
            // If the backups were behind, the database may be full of history that the task could not compact.
            let is_partial = |it: &mut Full| {
                self.cause
                    > Some(Pressure::NoSpace {
                        revision: it.revision,
                    })
            };
            self.has_failed = self.full.take_if(is_partial).is_some();
        }
        let has_helped = !self.has_failed && self.full.is_none();
        self.setbacks = if has_helped {
            0
        } else {
            self.setbacks.saturating_add(1)
        };
        has_helped
    }

    fn still_full(&self, result: &TaskResult) -> Option<Full> {
        let bytes = result
            .members
            .iter()
            .flatten()
            .map(|it| it.bytes_after.unsigned_abs())
            .max()?;
        let full = Full {
            task: self.number,
            bytes,
            quota: self.quota,
            revision: result.compacted_revision?,
        };
        (!has_headroom(bytes, self.quota)).then_some(full)
    }

    /// Forgets that the database was full once it has space again, or another quota.
    pub fn observe(&mut self, reports: &Reports) {
        let has_space = reports.pressure() < Some(Pressure::NearQuota);
        if self
            .full
            .take_if(|it| has_space || it.quota != reports.quota())
            .is_some()
        {
            self.setbacks = 0;
        }
    }

    pub fn plan(
        &self,
        settings: &Settings,
        reports: &Reports,
        blocker: Option<Blocker>,
        now: Timestamp,
    ) -> Plan {
        if self.is_running() {
            return Plan::AwaitTask;
        }
        let interval = match reports.pressure() {
            None => None,
            // Defragmentation transfers leadership, and a diverged or corrupt leader would be backed up.
            Some(Pressure::Fragmented) => settings
                .defragment_interval
                .filter(|_| reports.minority().is_none() && reports.corrupt.is_empty()),
            Some(Pressure::NearQuota) => Some(NEAR_QUOTA_INTERVAL),
            Some(Pressure::NoSpace { .. }) => Some(MIN_INTERVAL),
        };
        let Some(interval) = interval.filter(|_| self.could_free_space(reports)) else {
            return Plan::Nothing;
        };
        if !settings.is_enabled {
            return Plan::Blocked(Blocker::Disabled);
        }
        let backoff = MIN_INTERVAL * 2_i32.pow(self.setbacks.saturating_sub(1).min(MAX_DOUBLINGS));
        let due = self.finished.map(|it| later(it, interval.max(backoff)));
        match (due.filter(|it| now < *it), blocker) {
            (Some(due), _) => Plan::WaitUntil(due),
            (None, Some(blocker)) => Plan::Blocked(blocker),
            (None, None) => Plan::CreateTask {
                compacts: reports.pressure() > Some(Pressure::Fragmented),
            },
        }
    }

    /// After a task has found only live data, another task needs evidence that the data has changed.
    fn could_free_space(&self, reports: &Reports) -> bool {
        self.full.is_none_or(|full| {
            matches!(reports.pressure(), Some(Pressure::NoSpace { revision }) if revision > full.revision)
                || reports.space.iter().all(|it| it.is_reclaimable)
        })
    }

    /// Builds the next task, which the Etcd owns.
    pub fn next_task(&self, identity: &Identity, compacts: bool) -> EtcdOpsTask {
        let config = EtcdOpsTaskConfig {
            on_demand_maintenance: Some(OnDemandMaintenance {
                etcd_compaction: Some(compacts),
                etcd_defragmentation: Some(true),
                timeout_seconds: Int32(TASK_TIMEOUT_SECONDS),
                ..OnDemandMaintenance::default()
            }),
            ..EtcdOpsTaskConfig::default()
        };
        let name = task_name(&identity.name, self.number.saturating_add(1));
        automatic_task(identity, name, config)
    }

    /// Records that the next task exists.
    pub fn created(&mut self, reports: &Reports) {
        self.cause = reports.pressure();
        (self.number, self.finished, self.quota) =
            (self.number.saturating_add(1), None, reports.quota());
    }

    /// Returns the settings for the sidecars, or `None` for the defaults.
    pub fn monitor_settings(&self, settings: &Settings) -> Option<MonitorSettings> {
        let monitor = MonitorSettings {
            scan: self.full.map(|it| it.task),
            ..settings.monitor
        };
        (monitor != MonitorSettings::default()).then_some(monitor)
    }
}

fn task_name(etcd: &str, number: u32) -> String {
    format!("{etcd}-maintenance-{number}")
}
