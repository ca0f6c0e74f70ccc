//! The conditions that follow from the sidecars' reports. Except for `SecondaryBackupReady`, each is absent until it is
//! first false, so a healthy Etcd has no status change. None affects `status.ready`, which Gardener's health check reads.

use druid_api::conditions::{Finding, Kind, Truth, find, merge};
use druid_api::{EtcdStatus, Time};
use druid_sidecar_core::maintenance::{CopyReport, Pressure};
use druid_sidecar_core::recovery::test_restore::old_data_remedy;
use druid_util::duration::later;
use druid_util::lines::excerpt;
use druid_util::quantity::format_bytes;
use jiff::{SignedDuration, Timestamp};

use super::history::{Blocker, Full, History, Plan};
use super::reports::Reports;
use crate::released_messages;

/// A blocker is read from the previous status, and no watch reports a change of the status.
const URGENT_RECHECK: SignedDuration = SignedDuration::from_secs(15);
const ROUTINE_RECHECK: SignedDuration = SignedDuration::from_mins(10);

/// The result of the maintenance step of a reconcile.
#[derive(Clone, Debug, Default)]
pub struct Assessment {
    findings: Vec<Finding>,
    /// What replaces the condition `SecondaryBackupReady`. `None` keeps it, as during an election.
    secondary: Option<Vec<Finding>>,
    /// When the step has to run again although no report has changed.
    pub recheck_at: Option<Timestamp>,
}

impl Assessment {
    pub fn new(
        etcd: &str,
        history: &History,
        reports: &Reports,
        plan: Plan,
        now: Timestamp,
    ) -> Self {
        let is_urgent = reports.pressure() > Some(Pressure::Fragmented);
        let recheck_at = match plan {
            Plan::WaitUntil(due) => Some(due),
            Plan::CreateTask { .. }
            | Plan::Blocked(Blocker::Moving | Blocker::Updating | Blocker::MembersNotReady) => {
                Some(later(
                    now,
                    if is_urgent {
                        URGENT_RECHECK
                    } else {
                        ROUTINE_RECHECK
                    },
                ))
            }
            Plan::Nothing
            | Plan::AwaitTask
            | Plan::Blocked(Blocker::Disabled | Blocker::ExternalMembers | Blocker::Suspended) => {
                None
            }
        };
        Self {
            findings: vec![
                space(etcd, history, reports, plan),
                consistency(etcd, reports),
                integrity(etcd, reports),
                restore_space(reports),
            ],
            secondary: secondary(reports),
            recheck_at,
        }
    }

    /// Requests an early recheck, because an API request has failed.
    pub fn retry(&mut self, now: Timestamp) {
        self.recheck_at = Some(later(now, URGENT_RECHECK));
    }

    pub fn apply(&self, status: &mut EtcdStatus, now: Timestamp) {
        if let Some(found) = &self.secondary {
            merge(status, &[Kind::SecondaryBackupReady], found.clone(), now);
        }
        for finding in &self.findings {
            if finding.truth() == Truth::False || find(status, finding.kind).is_some() {
                merge(status, &[finding.kind], vec![finding.clone()], now);
            }
        }
    }
}

/// The reason of `DatabaseSpaceAvailable` that only repeats the alarm.
pub const NO_SPACE_ALARM: &str = "NoSpaceAlarm";

fn space(etcd: &str, history: &History, reports: &Reports, plan: Plan) -> Finding {
    let kind = Kind::DatabaseSpaceAvailable;
    if let Some(full) = &history.full {
        return Finding::new(
            kind,
            Truth::False,
            "LiveDataFillsQuota",
            live_data(etcd, full, reports),
        );
    }
    if !reports.has_nospace_alarm() {
        return Finding::new(
            kind,
            Truth::True,
            "SpaceAvailable",
            "No member reports a NOSPACE alarm",
        );
    }
    let task = history.last_task(etcd);
    let next = match plan {
        Plan::AwaitTask => format!("EtcdOpsTask {task} is reclaiming space"),
        Plan::Blocked(blocker) => format!("automatic maintenance {blocker}"),
        Plan::WaitUntil(due) if history.has_failed => format!(
            "EtcdOpsTask {task} did not clear it, so check that task and the backups; the next task starts at {}",
            Time::seconds(due)
        ),
        Plan::WaitUntil(due) => {
            format!("the next maintenance task starts at {}", Time::seconds(due))
        }
        Plan::Nothing | Plan::CreateTask { .. } => {
            "no maintenance task could be created; see the operator's log".to_owned()
        }
    };
    let message = format!("The NOSPACE alarm is active, so etcd rejects writes; {next}");
    Finding::new(kind, Truth::False, NO_SPACE_ALARM, message)
}

fn live_data(etcd: &str, full: &Full, reports: &Reports) -> String {
    let scanned = reports.prefixes.iter().find(|it| it.scan == full.task);
    let largest = scanned.iter().flat_map(|it| &it.prefixes);
    let largest: Vec<_> = largest
        .map(|it| {
            format!(
                "{}* ({}, keys: {})",
                it.prefix,
                format_bytes(it.bytes),
                it.keys
            )
        })
        .collect();
    format!(
        "After compaction and defragmentation, the database still uses {} of its {} quota{}. Largest key prefixes \
         (estimated): {}. Raise spec.etcd.quota, or delete keys and run `kubectl druid compact {etcd} --defrag`. A new \
         quota reaches all members only if spec.upgrade.paused and holdLast are unset",
        format_bytes(full.bytes),
        format_bytes(full.quota),
        if reports.has_nospace_alarm() {
            ", and etcd rejects writes"
        } else {
            ""
        },
        if largest.is_empty() {
            "not known yet".to_owned()
        } else {
            largest.join(", ")
        },
    )
}

fn restore_space(reports: &Reports) -> Finding {
    let kind = Kind::RestoreSpaceAvailable;
    let Some((pod, report)) = reports.volumes.iter().max_by_key(|(_, it)| it.needed_gib) else {
        let message = "No member reports a volume that is too small for a restore";
        return Finding::new(kind, Truth::True, "VolumesLargeEnough", message);
    };
    let message = format!(
        "The volume of {pod} is too small for a restore of the current database, and recoveries and restore tests can \
         fail too; raise spec.storageCapacity to at least {}Gi{}",
        report.needed_gib,
        old_data_remedy(&reports.namespace, pod, report.old_data)
    );
    Finding::new(kind, Truth::False, "VolumeTooSmall", message)
}

fn secondary(reports: &Reports) -> Option<Vec<Finding>> {
    if reports.lacks_secondary_store {
        return Some(Vec::new());
    }
    let kind = Kind::SecondaryBackupReady;
    let failed = |reason, why: &str, remedy: &str| {
        let why = excerpt(why, CopyReport::MAX_CHARS);
        let message = format!("Copying to the secondary store failed: {why}. {remedy}");
        Finding::new(kind, Truth::False, reason, message)
    };
    Some(vec![
        match &reports.copies.iter().max_by_key(|it| it.0)?.1 {
            CopyReport::Copied => Finding::new(
                kind,
                Truth::True,
                "Copied",
                "The last copy to the secondary store succeeded",
            ),
            CopyReport::Failed(why) => failed(
                "CopyFailed",
                why,
                "Check the bucket and the Secret of spec.backup.secondaryStore, and the primary store with druid verify",
            ),
            CopyReport::CollectionFailed(why) => {
                let why = excerpt(why, CopyReport::MAX_CHARS);
                let message = format!(
                    "The copy succeeded, but garbage collection in the secondary store failed: {why}. The store grows \
                     until druid can delete expired snapshots"
                );
                Finding::new(kind, Truth::False, "GarbageCollectionFailed", message)
            }
            CopyReport::Refused(why) => failed(
                "CopyRefused",
                why,
                "To start a new copy, set an unused spec.backup.secondaryStore.prefix",
            ),
        },
    ])
}

fn consistency(etcd: &str, reports: &Reports) -> Finding {
    let kind = Kind::MemberDataConsistent;
    let Some(minority) = reports.minority() else {
        let message = "The last hash comparison found no difference between the current members";
        return Finding::new(kind, Truth::True, "NoMismatch", message);
    };
    let Some(first) = minority.first() else {
        let message = "The members' data differs, and no majority agrees; determine which member has the correct data, \
                       or restore a backup";
        return Finding::new(kind, Truth::False, "NoMajority", message);
    };
    let message = format!(
        "Members whose data differs from the majority: {}; replace each with a replaceMember task: \
         `kubectl druid replace {etcd} {first}`",
        minority.join(", ")
    );
    Finding::new(kind, Truth::False, "HashMismatch", message)
}

fn integrity(etcd: &str, reports: &Reports) -> Finding {
    let kind = Kind::MemberDataIntact;
    let Some(corruption) = reports.describe_corruption() else {
        let message = "No member reports a corrupt database";
        return Finding::new(kind, Truth::True, "NoCorruptionFound", message);
    };

    let message = format!(
        "A scan found that {corruption}. Restart no member; `kubectl druid doctor {etcd} -n {}` prints the remedy",
        reports.namespace
    );
    Finding::new(kind, Truth::False, "DatabaseCorrupt", message)
}

/// Returns the pods whose data differs from the majority. The condition `MemberDataConsistent` is the fallback if the
/// `reports` show no difference, as for a user who may not list Leases.
pub fn diverged_pods<'a>(reports: &'a Reports, status: &'a EtcdStatus) -> Vec<&'a str> {
    if let Some(minority) = reports.minority() {
        return minority;
    }
    find(status, Kind::MemberDataConsistent)
        .and_then(|condition| released_messages::diverged_pods(&condition.message))
        .unwrap_or_default()
}
