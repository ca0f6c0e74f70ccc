//! The full snapshot before an upgrade. It must belong to this attempt, be verified, and contain the revision that the
//! cluster had when it was requested. A failed snapshot is retried with a backoff. By default, the third failure halts
//! the attempt.

use jiff::{SignedDuration, Timestamp};

use super::{Act, Halt, Phase, Round, SnapshotState, Step, WaitReason};
use crate::etcd::cluster::SnapshotWork;
use crate::etcd::version::Direction;

impl Round<'_> {
    /// Only an upgrade needs a snapshot. A rollback keeps the current data, and a same-version update does not change the
    /// data format.
    fn needs_snapshot(&self) -> bool {
        self.desired.snapshot
            && self.record.direction() == Direction::Upgrade
            && self.members_on_other_version().next().is_some()
    }

    /// Requires a verified snapshot before an upgrade.
    pub(super) fn require_snapshot(&mut self) -> Option<Step> {
        if !self.needs_snapshot() {
            return None;
        }
        match &self.record.snapshot.state {
            SnapshotState::Missing => Some(self.request_snapshot()),
            SnapshotState::Asked { floor, at } => {
                let (floor, at) = (*floor, *at);
                // Time in the queue does not count toward the timeout.
                let since = match self.observed.snapshot {
                    SnapshotWork::Absent => at,
                    SnapshotWork::Queued(_) => self.now,
                    SnapshotWork::Taking
                    | SnapshotWork::Rejected(_)
                    | SnapshotWork::Failed(_)
                    | SnapshotWork::Taken
                    | SnapshotWork::Verifying
                    | SnapshotWork::Verified { .. }
                    | SnapshotWork::Damaged(_) => self.running_since(self.record.snapshot_name()),
                };
                // The preflight is repeated while the snapshot is queued, and sets its own phase.
                self.record.phase = Phase::Snapshot;
                self.await_snapshot(floor, self.now > self.snapshot_deadline(since))
            }
            SnapshotState::Verified { at, .. } => {
                let age = self.now.duration_since(*at);
                let is_stale = !self.record.touched && age > self.desired.limits.snapshot_age;
                is_stale.then(|| self.request_snapshot())
            }
        }
    }

    /// Whether [`Self::require_snapshot`] is certain to continue with the current snapshot.
    pub(super) fn is_snapshot_running(&self) -> bool {
        self.needs_snapshot()
            && matches!(self.record.snapshot.state, SnapshotState::Asked { at, .. } if self.now <= self.snapshot_deadline(at))
            && matches!(
                self.observed.snapshot,
                SnapshotWork::Taking | SnapshotWork::Taken | SnapshotWork::Verifying
            )
    }

    /// The data is read twice: for the upload, and for the verification.
    pub(super) fn snapshot_deadline(&self, started: Timestamp) -> Timestamp {
        started + self.desired.limits.snapshot + 2 * self.observed.etcd.read_allowance()
    }

    fn request_snapshot(&mut self) -> Step {
        self.record.phase = Phase::Snapshot;
        self.record.snapshot.tries += 1;
        let floor = self.observed.etcd.revision();
        self.record.snapshot.state = SnapshotState::Asked {
            floor,
            at: self.now,
        };
        Step::Act(Act::TakeSnapshot(self.record.snapshot_name()))
    }

    /// Repeats the request under the same name. The snapshot has not started, so it must contain the current revision.
    fn repeat_snapshot_request(&mut self, floor: i64) -> Step {
        let floor = floor.max(self.observed.etcd.revision());
        if let SnapshotState::Asked {
            floor: recorded, ..
        } = &mut self.record.snapshot.state
        {
            *recorded = floor;
        }
        Step::Act(Act::TakeSnapshot(self.record.snapshot_name()))
    }

    fn await_snapshot(&mut self, floor: i64, overdue: bool) -> Option<Step> {
        let name = self.record.snapshot_name();
        if self.observed.snapshot_name != name {
            // The observation predates the request and describes another snapshot.
            return Some(self.repeat_snapshot_request(floor));
        }
        match &self.observed.snapshot {
            SnapshotWork::Verified {
                revision, sha256, ..
            } if *revision >= floor => {
                self.record.snapshot.state = SnapshotState::Verified {
                    revision: *revision,
                    sha256: sha256.clone(),
                    at: self.now,
                };
                None
            }
            SnapshotWork::Verified { revision, .. } => Some(self.retry_snapshot_or_halt(format!(
                "the snapshot ends at revision {revision}, but the cluster was already at revision {floor}"
            ))),
            SnapshotWork::Failed(why) | SnapshotWork::Damaged(why) => {
                let why = why.clone();
                Some(self.retry_snapshot_or_halt(why))
            }
            SnapshotWork::Rejected(why) => {
                self.record.snapshot.state = SnapshotState::Missing;
                let why = why.clone();
                Some(self.wait(WaitReason::SnapshotRejected { name, why }))
            }
            SnapshotWork::Queued(what) => {
                let what = what.clone();
                Some(self.wait(WaitReason::SnapshotQueued { name, what }))
            }
            SnapshotWork::Absent
            | SnapshotWork::Taking
            | SnapshotWork::Taken
            | SnapshotWork::Verifying
                if overdue =>
            {
                Some(self.retry_snapshot_or_halt("the snapshot timed out".to_owned()))
            }
            SnapshotWork::Absent => Some(self.repeat_snapshot_request(floor)),
            SnapshotWork::Taken => Some(Step::Act(Act::VerifySnapshot(name))),
            SnapshotWork::Taking => Some(self.wait(WaitReason::SnapshotTaking(name))),
            SnapshotWork::Verifying => Some(self.wait(WaitReason::SnapshotVerifying(name))),
        }
    }

    /// Whether the failed snapshot was requested too recently for a retry. A request time in the future comes from
    /// another clock, and delays nothing.
    fn is_backing_off(&self) -> bool {
        let (limits, snapshot) = (&self.desired.limits, &self.record.snapshot);
        let SnapshotState::Asked { at, .. } = snapshot.state else {
            return false;
        };
        let factor = 2_i32.saturating_pow(snapshot.failures);
        let backoff = SignedDuration::ZERO..limits.snapshot_backoff.saturating_mul(factor);
        snapshot.failures + 1 < limits.snapshot_failures
            && backoff.contains(&self.now.duration_since(at))
    }

    /// The failure is counted when its backoff has ended. Until then it stays observable, so the wait needs no state.
    fn retry_snapshot_or_halt(&mut self, why: String) -> Step {
        if self.is_backing_off() {
            let name = self.record.snapshot_name();
            return self.wait(WaitReason::SnapshotBackoff { name, why });
        }
        self.record.snapshot.failures += 1;
        self.record.snapshot.state = SnapshotState::Missing;
        let failures = self.record.snapshot.failures;
        if failures >= self.desired.limits.snapshot_failures {
            return self.halt(Halt::SnapshotFailed {
                failures,
                last: why,
            });
        }
        self.request_snapshot()
    }
}
