//! The restore task: a recovery whose source the user has chosen, and whose cluster may still serve.
//!
//! Admission resolves the target to a point and records it, so that every retry restores the same state. Clients write
//! until the members stop, so only the seed can complete the backup that an undo needs ([`Order::Rewind`]).
//!
//! Admission also takes a delta snapshot, test-restores the target, and lets the members build it while they still serve. A
//! failed restore leaves the seed's data unchanged, and can be revoked. A member whose data was current at the hold records
//! that on its volume, so it restarts despite the snapshots that the seed has stored since.

use std::collections::BTreeSet;

use druid_api::{RestoreConfig, RestoreResult, TaskResult, names};
use druid_backup_core::point::{Point, Target};
use druid_backup_core::restorable::Loss;
use druid_backup_core::timeline::TaskFingerprint;
use druid_etcd_format::Revision;
use druid_sidecar_core::recovery::test_restore::{RestoreTarget, Tested};
use druid_sidecar_core::recovery::{Instruction, Order, SeedOutcome, SeedPlan};
use druid_util::lines::excerpt;

use super::admission::require_remountable_volumes;
use super::source::{revision_bump_plan, select_restore_seed, unused_by_restore};
use super::{
    Backup, Decision, MIN_TEST_RESTORES, MemberResources, Recovery, RecoveryBlocker,
    RecoveryCluster, RecoveryInputs, RecoveryStep,
};
use crate::arbiter::Activity;
use crate::ops_task::policy::{Policy, Requirement, Timed};
use crate::ops_task::unsupported::Unsupported;

pub(in crate::ops_task) const POLICY: Policy = Policy {
    activity: Activity::Restore,
    requires: &[Requirement::Store, Requirement::Pods, Requirement::NoMove],
};

pub(in crate::ops_task) fn parse(
    config: &RestoreConfig,
    etcd: &str,
    confirms: impl Fn(&str) -> bool,
    annotated_loss: Loss,
) -> Result<Timed<Recovery>, Unsupported> {
    let recovery = Recovery {
        annotated_loss,
        ..Recovery::from_restore_config(config, etcd)?
    };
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
    /// Identifies the task in the backup store, so that a recreated task does not restore again. The executor sets it.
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
            last_write_late: point.before_is_late.then_some(true),
            next_write_late: point.after_is_late.then_some(true),
            warning: warning.map(|it| excerpt(it, MAX_WARNING_CHARS)),
            ..RestoreResult::default()
        }
    }

    /// Returns the plan for the point in the task's status, or `None` if the status has no valid point.
    fn plan(&self, cluster: &RecoveryCluster<'_>, loss: Loss) -> Option<SeedPlan> {
        let recorded = cluster.result.restore.as_ref()?;
        let timeline = recorded.timeline.parse().ok()?;
        let revision = Revision::new(recorded.revision)?;

        // The end of a timeline moves while the cluster writes to it. Restoring the recorded revision would roll back the
        // writes since the admission.
        let is_latest = matches!(self.target.target(), Target::Latest);
        Some(SeedPlan {
            task: self.task,
            timeline: Some(timeline),
            revision: if is_latest { None } else { Some(revision) },
            loss,
            restores_users: self.target.restores_users,
            ..revision_bump_plan(cluster)
        })
    }
}

impl Recovery {
    pub(super) fn from_restore_config(
        config: &RestoreConfig,
        etcd: &str,
    ) -> Result<Self, Unsupported> {
        let restore = Restore {
            etcd: etcd.to_owned(),
            target: parse_target(config)?,
            task: None,
        };
        let invalid_timeout = |field, text: &str| invalid_field(field, text, "90s or 5m");

        Ok(Self {
            restore: Some(Box::new(restore)),
            ..Self::with_timeouts(&config.timeouts, invalid_timeout)?
        })
    }

    /// Returns the state of the backup after a test restore has reached the target of a restore task.
    pub fn tested_backup(&self, tested: Tested) -> Backup {
        match tested.loss {
            Some(loss) if !self.accepted_loss().accepts(&loss) => Backup::Corrupt(format!(
                "the backup is incomplete; to restore it with a data loss, repeat kubectl druid restore with --accept-loss \
                 {id}, or create a task with the annotation {}={id}; the loss: {loss}",
                names::ACCEPT_LOSS,
                id = loss.id,
            )),
            Some(_) | None => Backup::Tested(tested.point, tested.warning),
        }
    }

    /// Tests the restore and records its point, and then puts the members on hold.
    pub(super) fn admit_restore(&self, restore: &Restore, inputs: &RecoveryInputs<'_>) -> Decision {
        let cluster = &inputs.cluster;

        self.require_whole_cluster(cluster.joined)?;
        require_remountable_volumes(cluster)?;
        require_one_minor_version(cluster)?;

        // An operator that cannot reach ready members could stop them, but would never see the seed serve.
        if cluster.serving.is_empty()
            && let Some(ready) = cluster.names_where(MemberResources::is_pod_ready)
        {
            let awaited = format!("the ready pods of {ready} to respond or become unready");
            let refusal = RecoveryBlocker::RestoreRefused(format!(
                "the pods of {ready} are ready, but no member responds to the operator; check its connection to \
                 the members (NetworkPolicies, certificates)"
            ));
            return inputs.wait_or_fail(self.stop_timeout, awaited, refusal);
        }

        let Some(tested) = self.tested_point(restore, inputs)? else {
            return Ok(RecoveryStep::VerifyBackup);
        };

        let result = TaskResult {
            restore: Some(Box::new(tested)),
            ..TaskResult::default()
        };
        if !is_recorded(cluster, &result) {
            return Ok(RecoveryStep::Record(Box::new(result)));
        }

        Ok(RecoveryStep::Instruct(self.hold_instructions(inputs)))
    }

    /// Returns the point that has passed the test restore, or `None` if a test is due. A test is retried only if no
    /// sidecar was available for it.
    fn tested_point(
        &self,
        restore: &Restore,
        inputs: &RecoveryInputs<'_>,
    ) -> Result<Option<RestoreResult>, RecoveryBlocker> {
        match inputs.backup {
            Backup::Tested(point, warning) => Ok(Some(restore.result(point, warning.as_deref()))),
            // `Restorable` is the result for the latest backup, not for the target.
            Backup::NotChecked | Backup::Restorable { .. } => Ok(None),
            Backup::Deferred { tries, .. }
                if *tries < MIN_TEST_RESTORES || inputs.within(self.pod_timeout) =>
            {
                Ok(None)
            }
            Backup::Deferred { why, .. }
            | Backup::Unverified(why)
            | Backup::Empty(why)
            | Backup::Corrupt(why)
            | Backup::Partial { why, .. } => Err(RecoveryBlocker::RestoreRefused(why.clone())),
            Backup::None => Err(RecoveryBlocker::NoBackup),
        }
    }

    /// Instructs the seed, after all members have reported their data.
    pub(super) fn instruct_restore_seed(
        &self,
        restore: &Restore,
        inputs: &RecoveryInputs<'_>,
    ) -> Decision {
        let cluster = &inputs.cluster;

        // A member that still serves could acknowledge writes that the seed's backup for the undo would lack.
        if let Some(member) = cluster.any_serving_member() {
            let awaited = format!("{member} to stop serving");
            let on_timeout = RecoveryBlocker::NotStopped(member.0.clone());
            return inputs.wait_or_fail(self.report_timeout(), awaited, on_timeout);
        }

        let member = select_restore_seed(cluster)?;
        let Some(plan) = restore.plan(cluster, self.accepted_loss()) else {
            let why = "status.result.restore no longer names the tested revision".to_owned();
            return Err(RecoveryBlocker::RestoreFailed { member, why });
        };

        let instruction = Instruction {
            plan: Some(plan),
            unused: unused_by_restore(cluster, &member).map(Box::new),
            ..Instruction::new(cluster.task, Order::Rewind)
        };
        Ok(RecoveryStep::instruct(member, instruction))
    }
}

fn parse_target(config: &RestoreConfig) -> Result<RestoreTarget, Unsupported> {
    let mut target = RestoreTarget::default();
    if let Some(text) = &config.timeline {
        let invalid = |_| invalid_field("timeline", text, "1 or 2-9f3c01ab");
        target.timeline = Some(text.parse().map_err(invalid)?);
    }
    if let Some(number) = config.revision {
        let invalid = || invalid_field("revision", &number.to_string(), "4711");
        target.revision = Some(Revision::new(number).ok_or_else(invalid)?);
    }
    if let Some(text) = &config.time {
        let invalid = |_| invalid_field("time", text, "2026-01-02T15:04:05Z");
        target.time = Some(text.parse().map_err(invalid)?);
    }

    let is_empty = target == RestoreTarget::default();
    let is_ambiguous = target.revision.is_some() && target.time.is_some();
    if is_empty || is_ambiguous {
        return Err(Unsupported::RestoreTarget);
    }

    target.restores_users = config.restore_users.unwrap_or(false);
    Ok(target)
}

fn invalid_field(field: &'static str, text: &str, example: &'static str) -> Unsupported {
    Unsupported::RestoreField {
        field,
        text: text.to_owned(),
        example,
    }
}

/// Returns whether the task's status has `result`, apart from the fields that an older CRD prunes.
fn is_recorded(cluster: &RecoveryCluster<'_>, result: &TaskResult) -> bool {
    without_newer_fields(cluster.result) == without_newer_fields(result)
}

fn without_newer_fields(result: &TaskResult) -> TaskResult {
    let mut pruned = result.clone();
    if let Some(restore) = &mut pruned.restore {
        restore.warning = None;
        restore.last_write_late = None;
        restore.next_write_late = None;
    }
    pruned
}

/// A seed on the later version would raise the cluster version, and the other members could not join it.
fn require_one_minor_version(cluster: &RecoveryCluster<'_>) -> Result<(), RecoveryBlocker> {
    let minors: BTreeSet<_> = cluster
        .etcd
        .answers()
        .map(|(_, status)| status.version.minor)
        .collect();
    if minors.len() > 1 {
        let why = "the members run different minor versions of etcd; complete or roll back the upgrade first";
        return Err(RecoveryBlocker::RestoreRefused(why.to_owned()));
    }
    Ok(())
}

/// Adds the revision that the seed has restored, and the command that undoes the restore.
pub(super) fn record_seed_outcome(
    result: &mut RestoreResult,
    plan: Option<SeedPlan>,
    outcome: Option<&SeedOutcome>,
) {
    let Some(outcome) = outcome else { return };

    // The end of the timeline may have moved since the admission.
    if result.revision != outcome.source.get() {
        result.revision = outcome.source.get();
        result.last_write = None;
        result.last_write_late = None;
    }

    if let Some(Point {
        timeline, revision, ..
    }) = &outcome.previous
    {
        result.previous_timeline = Some(timeline.to_string());
        result.previous_revision = Some(revision.get());

        // The restored users are now the newest ones, which an undo would keep.
        let has_restored_users = plan.is_some_and(|plan| plan.restores_users);
        let users_flag = if has_restored_users {
            " --restore-users"
        } else {
            ""
        };
        result.undo = Some(format!(
            "kubectl druid restore {} --timeline {timeline} --to-revision {revision}{users_flag} --confirm --wait",
            result.etcd
        ));
    }
}
