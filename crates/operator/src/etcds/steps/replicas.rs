//! Selects the replica count that a reconcile applies. The count stays unchanged while its change has to wait.

use druid_common::clock::now;
use druid_operator_core::arbiter::Claim;
use druid_operator_core::etcds::state::State;
use druid_operator_core::etcds::{
    DeferredScaleOut, EffectiveSpec, Placement, RevisionHistory, snapshot_task, snapshot_timeout,
    snapshot_work, task_name,
};
use druid_operator_core::ops_task::replaced_member;
use druid_upgrade::etcd::cluster::SnapshotWork;
use druid_upgrade::etcd::size::{ASSUMED_BYTES, read_allowance};

use crate::etcds::Context;
use crate::etcds::observe::bootstrap::has_run;
use crate::etcds::observe::objects::ClusterObjects;
use crate::etcds::observe::tasks::task_claims;
use crate::etcds::plan::hibernation::{LastSnapshot, required_snapshot};
use crate::etcds::plan::progress::{ReplicaChange, WaitingFor};
use crate::etcds::plan::scale_out::{adds_members, deferred_for_update};
use crate::etcds::state::StateError;
use crate::object_key::ObjectKey;
use crate::request::ApiError;

pub(super) struct ReplicaStep<'a> {
    pub(super) context: &'a Context,
    pub(super) key: &'a ObjectKey,
    pub(super) objects: &'a ClusterObjects,
    pub(super) revisions: &'a RevisionHistory,
    pub(super) state: &'a State,
}

impl ReplicaStep<'_> {
    /// Returns the spec to apply, and why its replica count differs from the requested count.
    pub(super) async fn run(
        &self,
        mut spec: Box<EffectiveSpec>,
    ) -> Result<(Box<EffectiveSpec>, ReplicaChange), StateError> {
        let current_replicas = self.objects.replicas();
        let move_blocker = spec.limit_for_move(current_replicas);
        *spec = spec.with_all_members(current_replicas);

        // Only the first member restores a source store.
        if spec.spec.bootstrap.is_some() {
            self.require_unfinished_bootstrap(&spec).await?;
            if spec.spec.replicas > 1 {
                hold_replicas(&mut spec, 1);
            }
        }

        let deferred_scale_out = self.deferred_scale_out(&spec).await?;
        if let Some(deferred) = deferred_scale_out {
            hold_replicas(&mut spec, deferred.replicas);
        }
        if deferred_scale_out.is_some() || move_blocker.is_some() {
            let change = ReplicaChange {
                deferred_scale_out,
                waiting_for: move_blocker.map(|why| WaitingFor::Others(why.to_owned())),
                ..ReplicaChange::default()
            };
            return Ok((spec, change));
        }

        let change = self.request_change(&spec).await?;
        if change.waiting_for.is_some() {
            hold_replicas(&mut spec, current_replicas);
        }
        Ok((spec, change))
    }

    /// The bootstrap phase was decided before the StatefulSet was read. An operator that was suspended in between must
    /// not scale in the cluster that its successor has completed.
    async fn require_unfinished_bootstrap(
        &self,
        desired: &EffectiveSpec,
    ) -> Result<(), StateError> {
        if has_run(&self.context.apis, self.key, &desired.spec).await? {
            return Err(StateError::Outdated);
        }
        Ok(())
    }

    /// New members wait until the existing members are updated and have nodes.
    async fn deferred_scale_out(
        &self,
        desired: &EffectiveSpec,
    ) -> Result<Option<DeferredScaleOut>, StateError> {
        if !adds_members(desired, self.objects) {
            return Ok(None);
        }

        let template = self
            .revisions
            .template_hash(&self.state.tls.template_spec(&desired.etcd))?;
        let leases = &self.context.apis.leases(self.key).await?;
        if let Some(deferred) =
            deferred_for_update(desired, self.objects, self.revisions, &template, leases)
        {
            return Ok(Some(deferred));
        }

        let tasks = self.context.apis.tasks(&self.key.namespace).await?;
        let placement = Placement {
            spec: &desired.spec,
            pods: &self.objects.pods,
            leases,
        };
        let replaced = replaced_member(&self.key.name, &tasks);
        Ok(placement.withhold_new_pods(self.objects.replicas(), replaced, now()))
    }

    /// Requests the grant for a hibernation or a scale-out.
    async fn request_change(&self, desired: &EffectiveSpec) -> Result<ReplicaChange, ApiError> {
        let mut change = ReplicaChange::default();
        if !desired.applies || desired.spec.suspended {
            return Ok(change);
        }
        let Some(activity) = desired.replica_change(self.objects.replicas()) else {
            return Ok(change);
        };

        let tasks = task_claims(&self.context.apis, self.key).await?;
        let verdict = change
            .verdicts
            .request(activity, false, &self.state.grants, tasks);
        let snapshot = self
            .snapshot_before_hibernation(desired, verdict.is_ok())
            .await?;

        let blocker = match (verdict, snapshot) {
            (Ok(_), LastSnapshot::InProgress) => {
                "the snapshot before hibernation is in progress".to_owned()
            }
            (Ok(grant), finished) => {
                if let LastSnapshot::Failed { why } = finished {
                    self.warn_of_failed_snapshot(desired, &why).await;
                }
                change.grant = Some(grant);
                return Ok(change);
            }
            (Err(blocker), _) => format!("{} waits for {blocker}", Claim::request(activity, now())),
        };
        change.waiting_for = Some(WaitingFor::Others(blocker));
        Ok(change)
    }

    /// Follows the snapshot that a hibernation requires. Its task is created only if the hibernation is granted.
    async fn snapshot_before_hibernation(
        &self,
        desired: &EffectiveSpec,
        is_granted: bool,
    ) -> Result<LastSnapshot, ApiError> {
        let Some(snapshot) =
            required_snapshot(&self.context.settings.config, desired, self.objects)
        else {
            return Ok(LastSnapshot::Settled);
        };

        let apis = &self.context.apis;
        let identity = &desired.spec.identity;
        let task = task_name(&identity.name, &snapshot);
        let found = apis.task(&identity.namespace, &task).await?;
        let (work, _) = snapshot_work(found.as_ref(), &identity.uid);

        if work == SnapshotWork::Absent && is_granted {
            let timeout = snapshot_timeout(&desired.spec) + read_allowance(ASSUMED_BYTES);
            apis.create_task(&snapshot_task(identity, &snapshot, timeout))
                .await?;
        }
        Ok(work.into())
    }

    async fn warn_of_failed_snapshot(&self, desired: &EffectiveSpec, why: &str) {
        let note = format!(
            "Hibernating without a full snapshot, so writes may be missing from the backup; keep the PVCs. The \
             snapshot failed: {why}"
        );
        let apis = &self.context.apis;
        apis.warn(&desired.etcd, "Scale", "HibernationSnapshotFailed", &note)
            .await;
    }
}

/// A spec with another replica count is not the latest spec, so it is never reported as applied.
fn hold_replicas(desired: &mut EffectiveSpec, replicas: u16) {
    desired.spec.replicas = replicas;
    desired.newest = false;
}
