//! Decides whether the store can restore the cluster's recent state, which is the condition `BackupReady`.
//!
//! The evidence, strongest first:
//!
//! 1. A listing of the store. Only the plugin has one.
//! 2. The failure that the leader's sidecar reports. It includes the results of the sidecar's own listings.
//! 3. The snapshot Leases. They show when a snapshot was last uploaded or not needed, but not that it still exists.
//!
//! Gardener's health check fails unless the condition is `True`, so a failure counts only once it has lasted, or once a
//! snapshot is missing.

use std::ops::RangeInclusive;

use druid_api::MAX_MEMBERS;
use druid_api::conditions::{Finding, Kind, Truth};
use druid_backup_core::snapshotter::Schedule;
use druid_etcd_format::Revision;
use druid_sidecar_core::hibernation;
use druid_util::duration::{GoDuration, later};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;

use super::{Evidence, Member, Service, Timing};
use crate::leases::{LeaseClocks, find_lease, holder_identity, renew_time};
use crate::render::Spec;

/// The default of the sidecar's `--delta-snapshot-period`.
const DEFAULT_DELTA_PERIOD: SignedDuration = SignedDuration::from_secs(20);
/// The default of the sidecar's `--etcd-snapshot-timeout`.
const DEFAULT_SNAPSHOT_TIMEOUT: SignedDuration = SignedDuration::from_mins(15);
/// How long a cluster without delta snapshots may serve before it has caught up with its schedule.
const FIRST_SNAPSHOT_GRACE: SignedDuration = SignedDuration::from_mins(1);

/// The reason of the condition `BackupReady` while it is false.
pub const BACKUP_FAILED: &str = "BackupFailed";

/// A shorter period is judged like this one, because an upload and its Lease update can take seconds.
const MIN_JUDGED_PERIOD: SignedDuration = SignedDuration::from_secs(5);

const PERIODS_UNTIL_DOUBT: i32 = 2;
const PERIODS_UNTIL_LATE: i32 = 3;
const PERIODS_UNTIL_FIRST_DELTA: i32 = 5;

/// Whether the backups are current and restorable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupHealth {
    Current,
    /// The delta snapshots are current, and extend a full snapshot that no Lease records.
    DeltasCurrent,

    /// The first snapshot is pending, or the next one is slightly late.
    Undetermined,
    DeltasNotStarted,

    FullOverdue,
    DeltasLate,
    /// The leader's sidecar reports this error.
    Failing(String),
    /// A restore of the latest revision would be refused for this reason.
    Unrestorable(String),
}

impl BackupHealth {
    pub fn truth(&self) -> Truth {
        match self {
            Self::Current | Self::DeltasCurrent => Truth::True,
            Self::Undetermined | Self::DeltasNotStarted => Truth::Unknown,
            Self::FullOverdue | Self::DeltasLate | Self::Failing(_) | Self::Unrestorable(_) => {
                Truth::False
            }
        }
    }

    /// Returns the condition `BackupReady`.
    pub fn condition(&self) -> Finding {
        let message = match self {
            Self::Current => "Snapshot backup succeeded",
            Self::DeltasCurrent => "Delta snapshot backup succeeded",
            Self::Undetermined => "Cannot determine etcd backup status",
            Self::DeltasNotStarted => "Periodic delta snapshots not started yet",
            Self::FullOverdue => "The scheduled full snapshot is overdue",
            Self::DeltasLate => "No delta snapshot was taken for more than three periods",
            Self::Failing(why) => &format!("Snapshots fail: {why}"),
            Self::Unrestorable(why) => &format!("The backup cannot be restored: {why}"),
        };
        let reason = match self.truth() {
            Truth::True => "BackupSucceeded",
            Truth::Unknown => "Unknown",
            Truth::False => BACKUP_FAILED,
        };
        Finding::new(Kind::BackupReady, self.truth(), reason, message)
    }
}

/// The Lease that records the latest full snapshot or delta snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotLease {
    /// `metadata.creationTimestamp`.
    pub created: Timestamp,
    /// `spec.renewTime`: when the newest snapshot was taken.
    pub renewed: Option<Timestamp>,
}

/// The backup schedule of an Etcd.
#[derive(Clone, Copy)]
pub struct BackupPlan<'a> {
    /// `deltaSnapshotPeriod`. Default: the sidecar's default. Less than a second disables delta snapshots.
    pub delta_period: Option<SignedDuration>,
    /// `fullSnapshotSchedule`. Default: every 24 hours.
    pub schedule: Option<&'a dyn Schedule>,
    /// `etcdSnapshotTimeout`: how long a full snapshot may take.
    pub timeout: SignedDuration,
}

/// The snapshot Leases of an Etcd, and their deadlines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup {
    full: Option<SnapshotLease>,
    delta: Option<SnapshotLease>,
    delta_period: Option<SignedDuration>,
    /// The deadline of the next full snapshot.
    due: Timestamp,
    /// The revisions that the members had when they stopped for a hibernation, and that no snapshot Lease records.
    unstored: Option<RangeInclusive<Revision>>,
}

impl Backup {
    /// Derives the state from the schedule and the two snapshot Leases.
    pub fn new(
        plan: &BackupPlan<'_>,
        full: Option<SnapshotLease>,
        delta: Option<SnapshotLease>,
    ) -> Self {
        let slot = full.map(|lease| {
            let last = lease.renewed.unwrap_or(lease.created);
            match plan.schedule {
                Some(schedule) => schedule.next_after(last).unwrap_or(Timestamp::MAX),
                None => later(last, SignedDuration::from_hours(24)),
            }
        });
        let period = plan.delta_period.unwrap_or(DEFAULT_DELTA_PERIOD);
        let has_deltas = period >= SignedDuration::from_secs(1);
        Self {
            full,
            delta,
            delta_period: has_deltas.then(|| period.max(MIN_JUDGED_PERIOD)),
            due: later(slot.unwrap_or(Timestamp::MAX), plan.timeout),
            unstored: None,
        }
    }

    /// Returns `None` without a backup store. `parse_schedule` parses the spec's cron expression.
    pub fn from_leases<S: Schedule>(
        spec: &Spec,
        leases: &[Lease],
        clocks: &LeaseClocks,
        parse_schedule: impl FnOnce(&str) -> Option<S>,
    ) -> Option<Self> {
        let pods = spec.pods.as_ref().ok()?;
        pods.store.as_ref()?;

        let sidecar = &pods.sidecar;
        let schedule = sidecar.full_snapshot_schedule.as_deref();
        let schedule = schedule.and_then(parse_schedule);
        let plan = BackupPlan {
            delta_period: sidecar.delta_snapshot_period.map(signed),
            schedule: schedule.as_ref().map(|parsed| parsed as &dyn Schedule),
            timeout: sidecar
                .snapshot_timeout
                .map_or(DEFAULT_SNAPSHOT_TIMEOUT, signed),
        };

        let read = |name: String| {
            let lease = find_lease(leases, &name)?;
            let renewed = renew_time(lease).map(|at| clocks.local_time(&name, at));
            let created = lease.metadata.creation_timestamp.as_ref();
            Some(SnapshotLease {
                created: created.map(|time| time.0).or(renewed)?,
                renewed,
            })
        };
        let backup = Self::new(
            &plan,
            read(spec.identity.full_snapshot_lease()),
            read(spec.identity.delta_snapshot_lease()),
        );
        Some(Self {
            unstored: unstored_revisions(spec, leases),
            ..backup
        })
    }

    /// Returns the condition `BackupReady` of a hibernated Etcd whose final delta snapshot is missing or incomplete.
    /// Without delta snapshots, the writes since the last full snapshot are never expected in the store.
    pub(crate) fn incomplete_hibernation(&self) -> Option<Finding> {
        self.delta_period?;
        let (first, last) = self.unstored.clone()?.into_inner();

        let message = format!(
            "Revisions {first} to {last} may be missing from the backup, because the final delta snapshot of the \
             hibernation failed; keep the PVCs, and resume the Etcd to back them up"
        );
        Some(Finding::new(
            Kind::BackupReady,
            Truth::False,
            BACKUP_FAILED,
            message,
        ))
    }

    fn latest_snapshot(&self) -> Option<Timestamp> {
        let leases = self.full.iter().chain(&self.delta);
        leases.filter_map(|lease| lease.renewed).max()
    }
}

fn unstored_revisions(spec: &Spec, leases: &[Lease]) -> Option<RangeInclusive<Revision>> {
    let member_leases =
        (0..MAX_MEMBERS).filter_map(|ordinal| find_lease(leases, &spec.member(ordinal)));
    let last = member_leases
        .filter_map(|lease| hibernation::last_revision(lease.metadata.annotations.as_ref()?))
        .max()?;

    let stored_by = |name: String| {
        let holder = holder_identity(find_lease(leases, &name)?)?;
        Revision::new(holder.parse().ok()?)
    };
    let identity = &spec.identity;
    let stored =
        stored_by(identity.full_snapshot_lease()).max(stored_by(identity.delta_snapshot_lease()));

    // The first revision is that of an empty cluster.
    let first = stored
        .unwrap_or(Revision::FIRST)
        .max(Revision::FIRST)
        .next();
    (first <= last).then_some(first..=last)
}

fn signed(duration: GoDuration) -> SignedDuration {
    SignedDuration::try_from(duration.0).unwrap_or(SignedDuration::MAX)
}

pub(super) fn assess(
    evidence: &Evidence<'_>,
    backup: &Backup,
    members: &[Member],
    service: Service,
    timing: &mut Timing,
) -> BackupHealth {
    let by_leases = by_leases(backup, timing);

    if let Some((why, is_lasting)) = reported_failure(evidence, members)
        && (is_lasting || by_leases.truth() != Truth::True)
    {
        return BackupHealth::Failing(why.to_owned());
    }

    // A new cluster has nothing to restore until its first snapshot.
    let has_uploaded = backup.latest_snapshot().is_some();
    let blocker = evidence.catalog.and_then(|catalog| catalog.blocker.clone());
    if let Some(why) = blocker.filter(|_| has_uploaded) {
        return BackupHealth::Unrestorable(why);
    }

    if by_leases.truth() == Truth::False && has_just_started(evidence, backup, service, timing) {
        return BackupHealth::Undetermined;
    }
    by_leases
}

/// Returns the error of a running sidecar, and whether it has lasted.
fn reported_failure<'a>(evidence: &'a Evidence<'_>, members: &[Member]) -> Option<(&'a str, bool)> {
    let ready = members.iter().filter(|member| member.is_ready());
    ready
        .filter_map(|member| evidence.lease(&member.name))
        .find_map(|lease| Some((lease.backup_failure.as_deref()?, lease.is_failure_lasting)))
}

/// Returns whether the cluster has had no time for a snapshot since it was stopped, as by a hibernation.
fn has_just_started(
    evidence: &Evidence<'_>,
    backup: &Backup,
    service: Service,
    timing: &mut Timing,
) -> bool {
    if service.is_starting() {
        return true;
    }

    let pods = evidence.pods.into_iter().flat_map(|pods| pods.values());
    let ready = pods.filter(|pod| pod.is_ready);
    let Some(serves_since) = ready.filter_map(|pod| pod.readiness_changed_at).min() else {
        return false;
    };

    let grace = backup.delta_period.map_or(FIRST_SNAPSHOT_GRACE, |period| {
        period.saturating_mul(PERIODS_UNTIL_LATE)
    });
    !timing.passed(later(serves_since, grace))
}

fn by_leases(backup: &Backup, timing: &mut Timing) -> BackupHealth {
    let (Some(full), Some(delta)) = (backup.full, backup.delta) else {
        return BackupHealth::Undetermined;
    };
    let Some(period) = backup.delta_period else {
        return match full.renewed {
            None => BackupHealth::Undetermined,
            Some(_) if timing.passed(backup.due) => BackupHealth::FullOverdue,
            Some(_) => BackupHealth::Current,
        };
    };

    let periods = |since, count| later(since, period.saturating_mul(count));
    match (full.renewed, delta.renewed) {
        (Some(full), None) if timing.passed(periods(full, PERIODS_UNTIL_FIRST_DELTA)) => {
            BackupHealth::DeltasNotStarted
        }
        (_, None) => BackupHealth::Undetermined,
        (_, Some(delta)) if timing.passed(periods(delta, PERIODS_UNTIL_LATE)) => {
            BackupHealth::DeltasLate
        }
        (_, Some(delta))
            if timing.passed(periods(delta, PERIODS_UNTIL_DOUBT)) || timing.passed(backup.due) =>
        {
            BackupHealth::Undetermined
        }
        (None, Some(_)) => BackupHealth::DeltasCurrent,
        (Some(_), Some(_)) => BackupHealth::Current,
    }
}
