//! The backups of the leaders' sidecars, a failing store, and what restores and defragmentations do to the members.
//!
//! Only the oracle enables this model, because the Lease renewals cause reconciles that other tests count.

use std::collections::BTreeMap;
use std::time::Duration;

use druid_operator_core::arbiter::Activity;
use druid_sidecar_core::backup_report::{FAILURE, LASTING_FAILURE_TIME, failure_patch};
use jiff::{SignedDuration, Timestamp};
use serde_json::json;

use super::FakeCluster;

const DELTA_PERIOD: i64 = 20;
/// An idle sidecar has failed two audits after this time.
const DETECTION_TIME: SignedDuration = SignedDuration::from_secs(80);
const JOIN_TIME: SignedDuration = SignedDuration::from_secs(2);

#[derive(Debug, Default)]
pub(in super::super) struct Backups {
    /// Since when the bucket is missing. An idle sidecar still renews the delta snapshot Lease.
    pub(in super::super) store_lost_at: Option<Timestamp>,
    /// How often each Etcd was restored. A restore creates a cluster with a new ID.
    restores: BTreeMap<String, u64>,
}

impl FakeCluster {
    /// The readiness probe includes a linearizable read.
    pub(super) fn passes_quorum_read(&self, etcd: &str) -> bool {
        let listed = self.listed(etcd);
        let running = listed.iter().filter(|pod| self.up(pod)).count();
        self.backups.is_none() || running > listed.len() / 2
    }

    pub(super) fn cluster_id(&self, etcd: &str) -> u64 {
        let restores = self.backups.as_ref().and_then(|it| it.restores.get(etcd));
        0xc1 + restores.copied().unwrap_or_default()
    }

    /// Returns when the sidecars report the failure of the store, and when they report that it lasts.
    pub(super) fn backup_reports(&self) -> impl Iterator<Item = Timestamp> {
        let lost_at = self.backups.as_ref().and_then(|it| it.store_lost_at);
        let noticed_at = lost_at.map(|at| at + DETECTION_TIME);
        noticed_at
            .into_iter()
            .flat_map(|at| [at, at + LASTING_FAILURE_TIME])
    }

    pub(super) fn take_snapshots(&mut self) {
        let Some(backups) = &self.backups else {
            return;
        };
        let failing_for = backups.store_lost_at.and_then(|lost_at| {
            Duration::try_from(self.now.duration_since(lost_at) - DETECTION_TIME).ok()
        });

        for (pod, member) in self.members.clone() {
            if !self.up(&pod) || member.is_sidecar_crashing() {
                continue;
            }
            let leads = self.leader(&member.etcd) == Some(&pod);
            self.report_backup_failure(&pod, failing_for.filter(|_| leads));
            if leads {
                self.renew_snapshot_leases(&member.etcd);
            }
        }
    }

    fn report_backup_failure(&mut self, pod: &str, failing_for: Option<Duration>) {
        let Some(mut lease) = self.server.get("leases", pod).cloned() else {
            return;
        };
        if failing_for.is_none() && lease["metadata"]["annotations"][FAILURE].is_null() {
            return;
        }

        let failure = failing_for.map(|time| ("the bucket does not exist", time));
        json_patch::merge(&mut lease, &failure_patch(failure));
        if Some(&lease) != self.server.get("leases", pod) {
            self.server
                .edit("leases", pod, self.now, |stored| *stored = lease);
            self.server.changed.insert(self.members[pod].etcd.clone());
        }
    }

    fn renew_snapshot_leases(&mut self, etcd: &str) {
        let period = self.now.as_second() / DELTA_PERIOD * DELTA_PERIOD;
        let renewed = format!("{:.6}", Timestamp::from_second(period).unwrap());

        for name in [format!("{etcd}-delta-snap"), format!("{etcd}-full-snap")] {
            let stored = self.server.get("leases", &name);
            let Some(before) = stored.map(|lease| lease["spec"]["renewTime"].clone()) else {
                continue;
            };
            if before == renewed {
                continue;
            }

            self.server.edit("leases", &name, self.now, |lease| {
                lease["spec"] = json!({ "holderIdentity": "1", "renewTime": renewed });
            });
            // The watch ignores a renewal, unless it is the first or follows a pause.
            let last = before
                .as_str()
                .and_then(|time| time.parse::<Timestamp>().ok());
            if last.is_none_or(|last| period - last.as_second() > 2 * DELTA_PERIOD) {
                self.server.changed.insert(etcd.to_owned());
            }
        }
    }

    /// A restore stops all members, and starts them one at a time. A defragmentation blocks a follower.
    pub(super) fn disturb_members(&mut self, etcd: &str, activity: Activity) {
        let Some(backups) = &mut self.backups else {
            return;
        };

        if activity == Activity::Restore {
            *backups.restores.entry(etcd.to_owned()).or_default() += 1;
            for (pod, turn) in self.listed(etcd).into_iter().zip(1..) {
                self.fail(&pod, self.now + JOIN_TIME * turn);
            }
        } else if activity == Activity::Maintenance {
            let mut members = self.listed(etcd).into_iter();
            if let Some(follower) = members.find(|pod| self.leader(etcd) != Some(pod)) {
                self.fail(&follower, self.now + JOIN_TIME);
            }
        }
    }
}
