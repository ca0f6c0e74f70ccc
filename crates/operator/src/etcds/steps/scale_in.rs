//! The scale-in step. [`druid_operator_core::etcds::scale_in`] decides which member is removed, and when.
//!
//! This step deletes no pod or PVC while etcd still lists its member. That holds because the StatefulSet keeps the previous
//! spec until a decision finds no surplus member in the member list. The order for each member is:
//!
//! 1. Its Lease is marked as leaving, so that its sidecar takes it out of the client Service, and does not rejoin.
//! 2. Once its pod has left the Service, the member is removed from etcd.
//! 3. Once all surplus members are removed, their Leases record that, and the sync applies the reduced spec. The
//!    StatefulSet controller deletes the pods.
//! 4. Once the pod is gone, the PVC is deleted if the retention policy says so, and then the Lease.
//!
//! Externally managed members have no pods to keep, so their spec applies at once. Once a Lease records the removal, the sync
//! renders the objects without its member, and deletes it.

use druid_common::clock::now;
use druid_etcd::observe::Survey;
use druid_operator_core::arbiter::{Activity, Claim, Grant};
use druid_operator_core::etcds::departed::{has_cluster_formed, remaining_addresses};
use druid_operator_core::etcds::scale_in::{
    RequiredHealth, ScaleInBlocker, ScaleInInputs, ScaleInStep, ServiceExit, decide,
};
use druid_operator_core::etcds::{Pace, snapshot_task};
use druid_upgrade::Needs;
use druid_upgrade::etcd::cluster::{Listed, Observation};

use crate::etcds::Context;
use crate::etcds::act::members::move_leader;
use crate::etcds::act::scale_in::{
    LeaveMark, Removal, clean_up_marked_members, mark_as_leaving, mark_departed_members,
    mark_removed_members, member_leases, remove_member,
};
use crate::etcds::apis::Apis;
use crate::etcds::cache::{ReadCache, StepCaches};
use crate::etcds::desired::DesiredEtcd;
use crate::etcds::error::{PodEvicted, ReconcileError};
use crate::etcds::members::clients::MemberClients;
use crate::etcds::observe::engine_inputs::{deep_reads, observation, observe_snapshot};
use crate::etcds::observe::observer::Observer;
use crate::etcds::observe::tasks::task_claims;
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::progress::{Progress, ScaleInResult};
use crate::etcds::plan::scale_in::{
    ends_move, implied_claims, is_listed, is_urgent, leaves_used_service, partition_members,
    placement, requested_scale_in, requires_snapshot, snapshot_name, with_unstarted_members_named,
};
use crate::etcds::plan::scale_out::scaling_reason;
use crate::etcds::plan::verdicts::Verdicts;
use crate::etcds::plan::version::current_template;
use crate::etcds::state::StoredGrant;
use crate::etcds::writer::{StateChange, StateWriter};
use crate::request::ApiError;

/// How the reconcile proceeds after this step.
pub(crate) enum AfterScaleIn {
    Continue,
    /// All surplus members have left etcd. The reconcile continues after [`switch_to_reduced_spec`].
    ApplyReducedSpec,
    /// Nothing else changes while a member is being removed.
    Requeue(Pace),
}

#[derive(Clone, Copy)]
pub(crate) struct MemberRemovalStep<'a> {
    context: &'a Context,
    desired: &'a DesiredEtcd,
    earlier: Progress<'a>,
}

impl<'a> MemberRemovalStep<'a> {
    pub(crate) fn new(
        context: &'a Context,
        desired: &'a DesiredEtcd,
        earlier: Progress<'a>,
    ) -> Self {
        Self {
            context,
            desired,
            earlier,
        }
    }

    /// Takes one step of a scale-in.
    pub(crate) async fn run(
        self,
        observer: &mut Observer<'_>,
        writer: &mut StateWriter<'_>,
        caches: &mut StepCaches,
    ) -> Result<(ScaleInResult, AfterScaleIn), ReconcileError> {
        let Self {
            context,
            desired,
            earlier,
        } = self;
        let apis = &context.apis;
        let mut result = ScaleInResult::default();

        let view = writer.view(desired, observer);
        let Some(mut scale_in) = requested_scale_in(&view, writer.has_leaving_members()) else {
            caches.service_exit = None;
            return Ok((result, AfterScaleIn::Continue));
        };
        result.status = Some(scale_in.clone());

        if !desired.spec.has_pods() && !has_cluster_formed(&view.observed.objects.leases) {
            return Ok(finish(apis, &view, result).await?);
        }

        let verdict = request_grant(apis, &view, &mut result.verdicts).await?;
        let reads = &mut caches.update.reads;
        let (step, clients) = match self
            .observe_and_decide(observer, writer, reads, &verdict)
            .await
        {
            Err(error @ ReconcileError::Unobserved(_)) => {
                let unknown = ScaleInBlocker::MembersUnknown(error.to_string());
                (ScaleInStep::Wait(unknown), Vec::new())
            }
            decided => decided?,
        };

        let view = writer.view(desired, observer);
        let blocker = match step {
            ScaleInStep::Done => return Ok(finish(apis, &view, result).await?),
            ScaleInStep::Wait(blocker) => blocker,
            ScaleInStep::TakeSnapshot => {
                let name = snapshot_name(&view);
                let task = snapshot_task(&desired.spec.identity, &name, view.snapshot_timeout());
                apis.create_task(&task).await?;
                ScaleInBlocker::SnapshotTaking(name)
            }
            ScaleInStep::Compare | ScaleInStep::MoveLeader { .. } | ScaleInStep::Remove(_) => {
                // The condition makes the API server reject a scale-out. It is written first, and the next reconcile
                // decides again.
                if scaling_reason(view.etcd) != Some(scale_in.reason()) {
                    writer
                        .write_status(desired, observer, earlier.with_scale_in(&result))
                        .await?;
                    return Ok((result, AfterScaleIn::Requeue(Pace::Soon)));
                }
                let Ok(grant) = &verdict else {
                    return Ok((result, AfterScaleIn::Continue));
                };

                match writer.begin_disruption(observer, grant).await {
                    Ok(grant) => {
                        let view = writer.view(desired, observer);
                        let exit = &mut caches.service_exit;
                        let after = disrupt(context, &view, step, &clients, &grant, exit).await?;
                        return Ok((result, after));
                    }
                    Err(ReconcileError::Evicted(PodEvicted(pod))) => ScaleInBlocker::Eviction(pod),
                    Err(error) => return Err(error),
                }
            }
        };

        scale_in.waits = Some(blocker);
        result.status = Some(scale_in);
        Ok((result, AfterScaleIn::Continue))
    }

    /// Returns the next step, and the clients. The healthy members that stay come first.
    async fn observe_and_decide(
        self,
        observer: &mut Observer<'_>,
        writer: &mut StateWriter<'_>,
        reads: &mut ReadCache,
        verdict: &Result<Grant, Claim>,
    ) -> Result<(ScaleInStep, MemberClients), ReconcileError> {
        let Self {
            context, desired, ..
        } = self;
        let apis = &context.apis;
        observer.observe_for_decision(&desired.spec).await?;
        writer.stage_update_revision(desired, observer);

        let view = writer.view(desired, observer);
        let snapshot =
            observe_snapshot(apis, &desired.spec.identity, reads, &snapshot_name(&view)).await?;
        let own_members = observation(apis, &view, &snapshot).await?;
        let (seen, mut clients) = observer
            .observe_members_without_pods(&desired.spec, own_members)
            .await;

        let view = writer.view(desired, observer);
        let seen = with_unstarted_members_named(&view, seen);
        let members = partition_members(&view);
        clients
            .sort_by_key(|(name, _)| (!members.stay.contains(name), seen.problem(name).is_some()));

        let required_health = if ends_move(&view) || !desired.spec.has_pods() {
            RequiredHealth::Majority
        } else {
            let leases = apis.leases(view.key).await?;
            placement(&view, &leases).required_health(desired.final_spec().replicas)
        };
        let next_step = |seen: &Observation| {
            decide(&ScaleInInputs {
                observed: seen,
                stay: &members.stay,
                leave: &members.leave,
                suspended: desired.final_spec().suspended,
                blocker: verdict.as_ref().err(),
                requires_snapshot: requires_snapshot(&view),
                required_health,
            })
        };
        let step = next_step(&seen);
        let (ScaleInStep::Compare, Ok(grant)) = (&step, verdict) else {
            return Ok((step, clients));
        };

        // The members' data is read only after all other checks have passed.
        clients.retain(|(name, _)| is_listed(&seen, name));
        let survey = Survey {
            has_certificate_failure: false,
            etcd: seen.etcd.clone(),
            listed: Vec::new(),
        };
        let deep_reads = deep_reads(
            context,
            &view,
            &mut reads.checks,
            &Needs::Data,
            &clients,
            &survey,
            grant,
        )
        .await;
        Ok((next_step(&Observation { deep_reads, ..seen }), clients))
    }
}

/// Returns the grant, or the claim that the scale-in waits for.
async fn request_grant(
    apis: &Apis,
    view: &EtcdView<'_>,
    verdicts: &mut Verdicts,
) -> Result<Result<Grant, Claim>, ApiError> {
    let leases: Vec<_> = member_leases(apis, view).await?.into_values().collect();
    let mut claims = task_claims(apis, view.key).await?;
    claims.extend(implied_claims(view, &leases));

    Ok(verdicts.request(
        Activity::ScaleIn,
        is_urgent(view, &leases),
        &view.state.grants,
        claims,
    ))
}

async fn disrupt(
    context: &Context,
    view: &EtcdView<'_>,
    step: ScaleInStep,
    clients: &MemberClients,
    grant: &StoredGrant,
    service_exit: &mut Option<Box<ServiceExit>>,
) -> Result<AfterScaleIn, ApiError> {
    match step {
        ScaleInStep::Remove(member) => {
            match mark_as_leaving(&context.apis, view, &member).await? {
                // The cached wait can belong to a scale-in that was reverted.
                LeaveMark::New => *service_exit = None,
                LeaveMark::Unchanged => {}
                LeaveMark::LeaseMissing => return Ok(AfterScaleIn::Continue),
            }
            if !has_left_service(view, &member, service_exit) {
                return Ok(AfterScaleIn::Requeue(Pace::Often));
            }
            match remove_member(context, view, &member, clients, grant).await {
                Removal::Accepted => {}
                Removal::Failed => return Ok(AfterScaleIn::Requeue(Pace::Often)),
            }
        }
        ScaleInStep::MoveLeader { from, to } => {
            move_leader(
                &*context.network,
                &view.observed.survey,
                clients,
                &from,
                &to,
            )
            .await;
        }
        ScaleInStep::Done
        | ScaleInStep::Wait(_)
        | ScaleInStep::TakeSnapshot
        | ScaleInStep::Compare => {}
    }
    Ok(AfterScaleIn::Requeue(Pace::Soon))
}

/// Updates the cached wait, and returns whether it has ended.
fn has_left_service(
    view: &EtcdView<'_>,
    member: &Listed,
    cached: &mut Option<Box<ServiceExit>>,
) -> bool {
    let previous = cached.as_deref().copied();
    let is_in_service = leaves_used_service(view, &member.name);
    let exit = ServiceExit::observe(previous, member.id, is_in_service, now());

    *cached = exit.map(Box::new);
    exit.is_none_or(|exit| exit.is_complete(now()))
}

/// Runs once etcd lists no surplus member: first before the reduced spec is applied, and then until the cleanup ends.
async fn finish(
    apis: &Apis,
    view: &EtcdView<'_>,
    mut result: ScaleInResult,
) -> Result<(ScaleInResult, AfterScaleIn), ApiError> {
    if view.desired.after_scale_in.is_some() {
        let may_delete_pods = mark_removed_members(apis, view).await?;
        let after = if may_delete_pods {
            AfterScaleIn::ApplyReducedSpec
        } else {
            AfterScaleIn::Requeue(Pace::Soon)
        };
        return Ok((result, after));
    }

    if !remaining_addresses(view.spec(), &view.observed.objects.leases).is_empty() {
        // The next reconcile observes the marks, and renders the objects without these members.
        mark_departed_members(apis, view).await?;
        return Ok((result, AfterScaleIn::Requeue(Pace::Soon)));
    }

    result.has_removed_members = true;
    let had_marked_leases = clean_up_marked_members(apis, view).await?;
    if !had_marked_leases {
        result.status = None;
    }
    Ok((result, AfterScaleIn::Continue))
}

/// Returns the spec without the removed members, and observes the members that are left.
pub(crate) async fn switch_to_reduced_spec(
    previous: Box<DesiredEtcd>,
    observer: &mut Observer<'_>,
    writer: &mut StateWriter<'_>,
) -> Result<Box<DesiredEtcd>, ReconcileError> {
    let Some(reduced) = previous.after_scale_in else {
        return Ok(previous);
    };
    let (desired, etcd) = DesiredEtcd::split(*reduced, previous.host_paths, previous.evidence);
    writer.switch_spec(etcd);

    observer.observe_again(&desired.spec).await?;
    let view = writer.view(&desired, observer);
    let objects = &view.observed.objects;
    let template = current_template(
        view.etcd,
        objects,
        view.state,
        view.revisions,
        view.versions(),
    )?;
    writer.stage(StateChange::Template(template));
    Ok(desired)
}
