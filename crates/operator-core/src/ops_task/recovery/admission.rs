//! The first phase of a recovery: the checks that must pass before any member is stopped.
//!
//! Every decision in this phase repeats all checks, so a quorum that returns during the test restore rejects the task.

use druid_api::TaskResult;

use super::{
    Decision, Joined, MemberResources, Recovery, RecoveryBlocker, RecoveryCluster, RecoveryInputs,
    RecoveryStep,
};

impl Recovery {
    /// Confirms the quorum loss and verifies the backup, and then puts the members on hold.
    pub(super) fn admit(&self, inputs: &RecoveryInputs<'_>) -> Decision {
        let cluster = &inputs.cluster;

        if let Some(member) = cluster.any_serving_member() {
            return Err(RecoveryBlocker::QuorumNotLost(member.clone()));
        }
        self.require_whole_cluster(cluster.joined)?;
        require_no_rival_task(cluster.joined)?;
        require_remountable_volumes(cluster)?;

        if let Some(step) = record_joined_etcd(cluster) {
            return Ok(step);
        }
        if let Some(step) = self.verify_backups(inputs)? {
            return Ok(step);
        }

        // A ready pod suggests that the cluster has quorum, and that the operator merely cannot reach it. Readiness lags
        // behind a real quorum loss, so the pod gets time to become unready. No option overrides this check.
        if let Some(ready) = cluster.names_where(MemberResources::is_pod_ready) {
            let awaited = format!("the ready pods of {ready} to respond or become unready");
            return inputs.wait_or_fail(
                self.stop_timeout,
                awaited,
                RecoveryBlocker::Unreached(ready),
            );
        }

        Ok(RecoveryStep::Instruct(self.hold_instructions(inputs)))
    }
}

/// Fails if the joined Etcd is being recovered too, because each task would start a seed of its own.
///
/// The two tasks may start at the same moment. Each is marked as in progress before it runs this check, so at least one of
/// them sees the other, and at most one passes.
fn require_no_rival_task(joined: &Joined) -> Result<(), RecoveryBlocker> {
    match &joined.rival {
        Some(task) => Err(RecoveryBlocker::RivalTask(task.clone())),
        None => Ok(()),
    }
}

/// Fails if a member runs on a volume that no new pod could mount. Replacing its pod would lose its data.
pub(super) fn require_remountable_volumes(
    cluster: &RecoveryCluster<'_>,
) -> Result<(), RecoveryBlocker> {
    for (name, member) in cluster.resources {
        if member.is_volume_lost() && cluster.responds(name) {
            return Err(RecoveryBlocker::RunsOnLostPvc(name.clone()));
        }
    }
    Ok(())
}

/// Records the joined Etcd, because the cleanup must find its Leases whatever happens to the specs.
fn record_joined_etcd(cluster: &RecoveryCluster<'_>) -> Option<RecoveryStep> {
    let joined_etcd = cluster.joined.etcd.as_ref()?;
    if cluster.result.joined_etcd.as_ref() == Some(joined_etcd) {
        return None;
    }

    Some(RecoveryStep::Record(Box::new(TaskResult {
        joined_etcd: Some(joined_etcd.clone()),
        ..cluster.result.clone()
    })))
}
