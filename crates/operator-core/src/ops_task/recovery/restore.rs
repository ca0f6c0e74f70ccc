//! The restore task: a recovery whose source the user has chosen, and whose cluster may still serve.
//!
//! Admission resolves the target to a point and records it, so that every retry restores the same state. Clients write
//! until the members stop, so only the seed can complete the backup that an undo needs ([`Order::Rewind`]).
//!
//! Admission also takes a delta snapshot and test-restores the target. A failed restore leaves the seed's data
//! unchanged, and can be revoked. A member whose data was current at the hold records that on its volume, so it
//! restarts despite the snapshots that the seed has stored since.

use std::collections::{BTreeMap, BTreeSet};

use druid_api::{RestoreConfig, RestoreResult, TaskResult, names};
use druid_backup_core::point::{Point, Target};
use druid_backup_core::timeline::TaskFingerprint;
use druid_etcd_format::Revision;
use druid_sidecar_core::recovery::test_restore::RestoreTarget;
use druid_sidecar_core::recovery::{Instruction, Order, SeedOutcome, SeedPlan};
use druid_upgrade::etcd::cluster::Answer;
use druid_util::lines::excerpt;

use super::source::{highest_revision, select_restore_seed};
use super::{
    Backup, MIN_TEST_RESTORES, Recovery, RecoveryBlocker, RecoveryInputs, RecoveryStep, Unsupported,
};
use crate::arbiter::Activity;
use crate::ops_task::policy::{Policy, Requirement, Timed};

pub(in super::super) const POLICY: Policy = Policy {
    activity: Activity::Restore,
    requires: &[Requirement::Store, Requirement::Pods, Requirement::NoMove],
};

pub(in super::super) fn parse(
    config: &RestoreConfig,
    etcd: &str,
    confirms: impl Fn(&str) -> bool,
) -> Result<Timed<Recovery>, Unsupported> {
    let recovery = Recovery::of_restore(config, etcd)?;
    if !confirms(names::CONFIRM_RESTORE) {
        return Err(Unsupported::RestoreUnconfirmed);
    }
    let limit = recovery.limit();
    Ok((recovery, limit))
}

const MAX_WARNING_CHARS: usize = 1000;

/// What a restore task adds to a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restore {
    /// The Etcd, as `namespace/name`.
    pub etcd: String,
    pub target: RestoreTarget,
    /// The executor sets this field.
    pub task: Option<TaskFingerprint>,
}

impl Restore {
    fn result(&self, point: &Point, warning: Option<&str>) -> RestoreResult {
        RestoreResult {
            etcd: self.etcd.clone(),
            timeline: point.timeline.to_string(),
            revision: point.revision.get(),
            last_write: point.before.map(|it| it.to_string()),
            next_write: point.after.map(|it| it.to_string()),
            warning: warning.map(|it| excerpt(it, MAX_WARNING_CHARS)),
            ..RestoreResult::default()
        }
    }

    /// Returns the plan for the recorded point. The end of a timeline is not pinned: if the cluster is on that
    /// timeline, the writes since the admission would be rolled back.
    fn plan(&self, result: &TaskResult, seen: Revision) -> Option<SeedPlan> {
        let pinned = result.restore.as_ref()?;
        let is_latest = matches!(self.target.target(), Target::Latest);
        Some(SeedPlan {
            seen,
            tested: None,
            task: self.task,
            timeline: Some(pinned.timeline.parse().ok()?),
            revision: (!is_latest).then_some(Revision::new(pinned.revision)?),
        })
    }
}

impl Recovery {
    pub(in crate::ops_task) fn of_restore(
        config: &RestoreConfig,
        etcd: &str,
    ) -> Result<Self, Unsupported> {
        let invalid = |field, text: &str, example| Unsupported::RestoreField {
            field,
            text: text.to_owned(),
            example,
        };
        let timeline = |it: &str| {
            it.parse()
                .map_err(|_| invalid("timeline", it, "1 or 2-9f3c01ab"))
        };
        let revision =
            |it: i64| Revision::new(it).ok_or_else(|| invalid("revision", &it.to_string(), "4711"));
        let time = |it: &str| {
            it.parse()
                .map_err(|_| invalid("time", it, "2026-01-02T15:04:05Z"))
        };
        let target = RestoreTarget {
            timeline: config.timeline.as_deref().map(timeline).transpose()?,
            revision: config.revision.map(revision).transpose()?,
            time: config.time.as_deref().map(time).transpose()?,
        };
        if target == RestoreTarget::default()
            || (target.revision.is_some() && target.time.is_some())
        {
            return Err(Unsupported::RestoreTarget);
        }
        Ok(Self {
            restore: Some(Box::new(Restore {
                etcd: etcd.to_owned(),
                target,
                task: None,
            })),
            ..Self::with_timeouts(&config.timeouts, |field, text| {
                invalid(field, text, "90s or 5m")
            })?
        })
    }

    /// Tests the restore and records its point before any member stops.
    pub(super) fn admit_restore(
        &self,
        restore: &Restore,
        inputs: &RecoveryInputs<'_>,
    ) -> Result<RecoveryStep, RecoveryBlocker> {
        self.require_whole_cluster(inputs.cluster.joined)?;
        inputs.require_remountable_volumes()?;
        require_one_minor_version(inputs)?;
        // The operator could stop these members, but would never see the seed serve.
        let ready = inputs.names_where(|it| it.pod.as_ref().is_some_and(|it| it.ready));
        if inputs.cluster.serving.is_empty() && !ready.is_empty() {
            let awaited = format!("the ready pods of {ready} to respond or become unready");
            return inputs.wait(self.stop_timeout, awaited, || {
                RecoveryBlocker::RestoreRefused(format!(
                    "the pods of {ready} are ready, but no member responds to the operator; check its connection to \
                     the members (NetworkPolicies, certificates)"
                ))
            });
        }
        let result = match inputs.backup {
            Backup::Tested(point, warning) => restore.result(point, warning.as_deref()),
            Backup::NotChecked | Backup::Restorable { .. } => {
                return Ok(RecoveryStep::VerifyBackup);
            }
            Backup::Deferred { tries, .. }
                if *tries < MIN_TEST_RESTORES || inputs.within(self.pod_timeout) =>
            {
                return Ok(RecoveryStep::VerifyBackup);
            }
            Backup::Deferred { why, .. }
            | Backup::Unverified(why)
            | Backup::Empty(why)
            | Backup::Corrupt(why)
            | Backup::Partial { why, .. } => {
                return Err(RecoveryBlocker::RestoreRefused(why.clone()));
            }
            Backup::None => return Err(RecoveryBlocker::NoBackup),
        };
        let pinned = TaskResult {
            restore: Some(Box::new(result)),
            ..TaskResult::default()
        };
        // An older CRD prunes the warning.
        let mut pruned = pinned.clone();
        if let Some(restore) = &mut pruned.restore {
            restore.warning = None;
        }
        if [&pinned, &pruned].contains(&inputs.cluster.result) {
            Ok(RecoveryStep::Instruct(self.hold_instructions(inputs)))
        } else {
            Ok(RecoveryStep::Record(Box::new(pinned)))
        }
    }

    /// Instructs the seed, after all members have reported their data.
    pub(super) fn order_restore(
        &self,
        restore: &Restore,
        inputs: &RecoveryInputs<'_>,
    ) -> Result<RecoveryStep, RecoveryBlocker> {
        let cluster = &inputs.cluster;
        if let Some(member) = cluster.serving.keys().next() {
            let awaited = format!("{member} to stop serving");
            return inputs.wait(self.report_timeout(), awaited, || {
                RecoveryBlocker::NotStopped(member.0.clone())
            });
        }
        let member = select_restore_seed(cluster)?;
        let plan = restore.plan(cluster.result, highest_revision(cluster));
        if plan.is_none() {
            let why = "status.result.restore no longer names the tested revision".to_owned();
            return Err(RecoveryBlocker::RestoreFailed { member, why });
        }
        let instruction = Instruction {
            plan,
            ..Instruction::new(cluster.task, Order::Rewind)
        };
        Ok(RecoveryStep::Instruct(BTreeMap::from([(
            member,
            Some(instruction),
        )])))
    }
}

/// A seed on the later version would raise the cluster version, and the other members could not join it.
fn require_one_minor_version(inputs: &RecoveryInputs<'_>) -> Result<(), RecoveryBlocker> {
    let minors = inputs
        .cluster
        .etcd
        .members
        .values()
        .filter_map(|it| match it {
            Answer::Status(status) => Some(status.version.minor),
            Answer::Silent(_) => None,
        });
    if minors.collect::<BTreeSet<_>>().len() > 1 {
        let why = "the members run different minor versions of etcd; complete or roll back the upgrade first";
        return Err(RecoveryBlocker::RestoreRefused(why.to_owned()));
    }
    Ok(())
}

/// Adds what the seed has reported.
pub(super) fn record_seed_outcome(result: &mut RestoreResult, outcome: Option<&SeedOutcome>) {
    let Some(outcome) = outcome else { return };
    if result.revision != outcome.source.get() {
        // The end of the timeline has moved since the admission.
        (result.revision, result.last_write) = (outcome.source.get(), None);
    }
    if let Some(Point {
        timeline, revision, ..
    }) = &outcome.previous
    {
        result.previous_timeline = Some(timeline.to_string());
        result.previous_revision = Some(revision.get());
        result.undo = Some(format!(
            "kubectl druid restore {} --timeline {timeline} --to-revision {revision} --confirm --wait",
            result.etcd
        ));
    }
}
