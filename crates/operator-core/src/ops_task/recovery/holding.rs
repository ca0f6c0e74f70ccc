//! The second phase of a recovery: stop every etcd, collect the members' data reports, and instruct the seed.
//!
//! A sidecar follows an instruction only before etcd starts. A hold instruction therefore names the member's current pod,
//! which the operator then deletes. The report of the new pod proves that the member's etcd is stopped.

use druid_sidecar_core::data_loss::{ACCEPT_LOSS, annotate_command};
use druid_sidecar_core::recovery::{Instruction, Order};

use super::source::select_seed;
use super::step::Instructions;
use super::stop_order::{loss_without_catch_up, members_to_keep};
use super::{
    Decision, MemberResources, Recovery, RecoveryBlocker, RecoveryCluster, RecoveryInputs,
    RecoveryStep,
};

impl Recovery {
    /// Stops all members, waits for their data reports, and then instructs the seed.
    pub(super) fn hold_members(&self, inputs: &RecoveryInputs<'_>) -> Decision {
        let cluster = &inputs.cluster;

        // Quorum can return between the admission and the end of the old pods. Only a restore task is meant to stop a
        // cluster that serves.
        if self.restore.is_none()
            && let Some(member) = cluster.any_serving_member()
        {
            return Err(RecoveryBlocker::QuorumRegained(member.clone()));
        }

        let holds = self.hold_instructions(inputs);
        if !holds.is_empty() {
            return Ok(RecoveryStep::Instruct(holds));
        }

        // A pod that stays terminating may still run etcd on an unreachable node. No option overrides this check.
        if let Some(stopping) = cluster.stopping_members() {
            let awaited = format!("the pods of {stopping} to stop");
            return inputs.wait_or_fail(
                self.stop_timeout,
                awaited,
                RecoveryBlocker::NotStopped(stopping),
            );
        }

        // Only the stop order leaves a member without a hold.
        let has_hold = |member: &MemberResources| member.instruction_of(cluster.task).is_some();
        if !cluster.resources.values().all(has_hold) {
            return Ok(RecoveryStep::Wait(self.describe_stop_order(inputs)));
        }

        if let Some(unreported) =
            cluster.names_where(|member| is_report_missing(member, cluster.task))
        {
            if inputs.within(self.report_timeout()) {
                return Ok(RecoveryStep::Wait(format!(
                    "{unreported} to report their data"
                )));
            }
            require_stopped_members_restarted(cluster)?;
            if !self.may_skip_unreported_members(cluster) {
                return Err(RecoveryBlocker::NoDataReport(unreported));
            }
        }

        match &self.restore {
            Some(restore) => self.instruct_restore_seed(restore, inputs),
            None => self.instruct_seed(inputs),
        }
    }

    /// Describes what the members without a hold are waiting for.
    fn describe_stop_order(&self, inputs: &RecoveryInputs<'_>) -> String {
        let cluster = &inputs.cluster;
        if cluster.resources.values().all(|member| member.is_corrupt) {
            return "the followers to stop".to_owned();
        }

        let awaited = "a member with intact data to catch up";
        match (&self.restore, loss_without_catch_up(cluster)) {
            (Some(restore), Some(loss)) if !inputs.within(self.stop_timeout) => format!(
                "{awaited}; to continue although {loss}, run {}",
                annotate_command(&restore.etcd, ACCEPT_LOSS, loss.id)
            ),
            _ => awaited.to_owned(),
        }
    }

    /// Returns the hold instructions that are due.
    pub(super) fn hold_instructions(&self, inputs: &RecoveryInputs<'_>) -> Instructions {
        let cluster = &inputs.cluster;
        let is_overdue = !inputs.within(self.stop_timeout);

        let kept = match self.restore {
            Some(_) => members_to_keep(cluster, is_overdue, self.accepted_loss()),
            None => Vec::new(),
        };

        let mut holds = Instructions::new();
        for (name, member) in cluster.resources {
            let pod_to_delete = match member.instruction_of(cluster.task) {
                None if kept.contains(&name) => continue,
                // A terminating pod needs no deletion, and its successor may have started since the observation.
                None if member.is_pod_terminating() => None,
                None => member.pod_uid(),
                // The second hold names the pod, so there is never a third. It restarts the timeouts.
                Some(_) if is_overdue && member.may_have_missed_hold(cluster.task) => {
                    member.pod_uid()
                }
                Some(_) => continue,
            };

            let hold = Instruction {
                pod: pod_to_delete,
                was_running: inputs.ran.contains(name) || cluster.is_running(name),
                ..Instruction::new(cluster.task, Order::Hold)
            };
            holds.insert(name.clone(), Some(hold));
        }
        holds
    }

    /// A member without a report may have the latest writes, so skipping it needs `allowDataLoss`. Even that option does
    /// not skip a member whose etcd may be running, which could cause a split brain.
    fn may_skip_unreported_members(&self, cluster: &RecoveryCluster<'_>) -> bool {
        let any_may_run_etcd = cluster
            .resources
            .values()
            .any(|member| !member.has_reported_data(cluster.task) && member.may_run_etcd());
        self.allow_data_loss && !any_may_run_etcd
    }

    fn instruct_seed(&self, inputs: &RecoveryInputs<'_>) -> Decision {
        // The other Etcd may have been deleted or hibernated since the admission.
        self.require_whole_cluster(inputs.cluster.joined)?;

        // An operator that has taken over may lack the results of the test restores.
        if let Some(step) = self.verify_backups(inputs)? {
            return Ok(step);
        }

        let seed = select_seed(inputs, self.accepted_loss())?;
        Ok(RecoveryStep::instruct(seed.member, seed.instruction))
    }
}

/// Every member must report, unless its volume is lost and its pod has not started: it then has neither data nor an etcd.
fn is_report_missing(member: &MemberResources, task: &str) -> bool {
    let is_exempt = member.is_volume_lost() && !member.may_run_etcd();
    !member.has_reported_data(task) && !is_exempt
}

/// Fails if a member ran during this task, but its new pod has not started. Even `allowDataLoss` never skips such a
/// member, because the task itself may have made its data unavailable.
fn require_stopped_members_restarted(cluster: &RecoveryCluster<'_>) -> Result<(), RecoveryBlocker> {
    let not_restarted = cluster.names_where(|member| {
        member.was_stopped_by(cluster.task)
            && !member.may_run_etcd()
            && !member.has_reported_data(cluster.task)
    });
    match not_restarted {
        Some(names) => Err(RecoveryBlocker::NotRestarted(names)),
        None => Ok(()),
    }
}
