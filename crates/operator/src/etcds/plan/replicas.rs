//! Determines the replica count that a reconcile applies. The count stays unchanged while its change has to wait.

use druid_common::clock::now;
use druid_operator_core::arbiter::Claim;
use druid_operator_core::etcds::state::State;
use druid_operator_core::etcds::{EffectiveSpec, RevisionHistory};

use super::progress::{Progress, WaitingFor};
use super::verdicts::task_claims;
use super::{bootstrap, hibernation, scale_out};
use crate::etcds::Context;
use crate::etcds::observe::objects::ClusterObjects;
use crate::etcds::state::StateError;
use crate::object_key::ObjectKey;

pub(crate) struct ReplicaInputs<'a> {
    pub(crate) context: &'a Context,
    pub(crate) key: &'a ObjectKey,
    pub(crate) objects: &'a ClusterObjects,
    pub(crate) revisions: &'a RevisionHistory,
    pub(crate) state: &'a State,
}

impl ReplicaInputs<'_> {
    /// Returns the spec to apply, and why its replica count differs from the requested count.
    pub(crate) async fn plan(
        &self,
        mut desired: EffectiveSpec,
    ) -> Result<(EffectiveSpec, Progress), StateError> {
        let Self {
            context,
            key,
            objects,
            revisions,
            state,
        } = *self;
        let (apis, in_set) = (&context.apis, objects.replicas());
        let mut progress = Progress::default();

        let mut blocker = desired.limit_for_move(in_set).map(String::from);
        let mut desired = desired.with_all_members(in_set);
        Box::pin(bootstrap::limit_to_first_member(apis, key, &mut desired)).await?;
        if scale_out::adds_members(&desired, objects) {
            let template = revisions.template_hash(&state.tls.template_spec(&desired.etcd))?;
            progress.deferred_scale_out = Box::pin(scale_out::deferred(
                apis, key, &desired, objects, revisions, &template,
            ))
            .await?;
        }
        if let Some(deferred) = progress.deferred_scale_out {
            (desired.spec.replicas, desired.newest) = (deferred.replicas, false);
        } else if blocker.is_none()
            && let Some(why) = Box::pin(self.request_change(&desired, &mut progress)).await?
        {
            (desired.spec.replicas, desired.newest, blocker) = (in_set, false, Some(why));
        }
        progress.waiting_for = blocker.map(WaitingFor::Others);
        Ok((desired, progress))
    }

    /// Requests the grant for a hibernation or a scale-out. Returns why the change has to wait.
    async fn request_change(
        &self,
        desired: &EffectiveSpec,
        progress: &mut Progress,
    ) -> Result<Option<String>, StateError> {
        let change = desired.replica_change(self.objects.replicas());
        let Some(activity) = change.filter(|_| desired.applies && !desired.spec.suspended) else {
            return Ok(None);
        };
        let tasks = task_claims(&self.context.apis, self.key).await?;
        let verdict = progress
            .verdicts
            .request(activity, false, &self.state.grants, tasks);
        let snapshot =
            hibernation::await_snapshot(self.context, desired, self.objects, verdict.is_ok())
                .await?;
        Ok(match (verdict, snapshot) {
            (Ok(grant), None) => {
                progress.replica_grant = Some(grant);
                None
            }
            (Ok(_), Some(snapshot)) => Some(snapshot.message),
            // The hibernation could not proceed after an interruption, and the task may be fixing the cause.
            (Err(_), Some(snapshot)) if snapshot.has_failed => {
                progress.verdicts.interrupting = None;
                Some(snapshot.message)
            }
            (Err(blocker), _) => Some(format!(
                "{} waits for {blocker}",
                Claim::request(activity, now())
            )),
        })
    }
}
