//! The scale-in step of a reconcile. A member is first removed from etcd. Then its pod is deleted, then its PVC if the
//! retention policy says so, and finally its Lease. [`druid_operator_core::etcds::scale_in`] decides.

use std::collections::{BTreeMap, BTreeSet};

use druid_api::{self as api, MAX_MEMBERS};
use druid_common::clock::now;
use druid_etcd::observe::{Members, Survey};
use druid_operator_core::arbiter::{Activity, Claim, Grant};
use druid_operator_core::etcds::scale_in::{
    RequiredHealth, ScaleInBlocker, ScaleInInputs, Step, decide,
};
use druid_operator_core::etcds::{Pace, Placement, ready, snapshot_task};
use druid_operator_core::render::Spec;
use druid_operator_core::status::{ScaleIn, is_scale_out_reason};
use druid_sidecar_core::lease::Membership;
use druid_sidecar_core::recovery::{Instruction, Order};
use druid_upgrade::Needs;
use druid_upgrade::etcd::cluster::{Answer, Answered, Listed, Observation};
use druid_upgrade::etcd::member::{MemberId, MemberName};
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;
use kube::api::ApiResource;

use super::disruption::begin_disruption;
use super::platform::move_leader;
use super::source::with_source;
use super::volumes::delete_claim;
use crate::etcds::error::ReconcileError;
use crate::etcds::observe::engine_inputs::{deep_reads, observation};
use crate::etcds::observe::objects::is_leaving;
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::progress::Progress;
use crate::etcds::plan::scale_out::scaling_reason;
use crate::etcds::plan::verdicts::task_claims;
use crate::etcds::plan::version::current_template;
use crate::etcds::report::status::write_status;
use crate::etcds::state::StoredGrant;
use crate::relay::MemberClient;

/// Takes one step of a scale-in. Returns when to continue, or `None` if the rest of the reconcile may run.
pub(crate) async fn advance_scale_in(
    view: &mut EtcdView<'_>,
    progress: &mut Progress,
) -> Result<Option<Pace>, ReconcileError> {
    let has_started = view.cache.has_leaving_members
        || scaling_reason(&view.desired.etcd).is_some_and(|it| !is_scale_out_reason(it));
    let newest = view.desired.after_scale_in.as_deref();
    let (members, applies) = newest.map_or((view.spec().replicas, view.desired.applies), |it| {
        (it.spec.replicas, it.applies)
    });
    let source = &newest.map_or(&view.desired.spec, |it| &it.spec).source;
    let hibernates = members == 0 && source.kept.is_empty();
    let of_source = members > 0 && !source.dropped.is_empty();
    let is_requested =
        (newest.is_some() || has_started || of_source) && applies && view.spec().has_pods();
    // A missing StatefulSet must be recreated first.
    if !is_requested || hibernates || view.observed.objects.set.is_none() {
        return Ok(None);
    }
    let verdict = request_scale_in(view, members, progress).await?;
    let (step, clients) = match decide_scale_in(view, members, &verdict).await {
        Err(error @ ReconcileError::Unobserved(_)) => {
            let unknown = ScaleInBlocker::MembersUnknown(error.to_string());
            (Step::Wait(unknown), Vec::new())
        }
        result => result?,
    };
    let waits = |waits| {
        Some(ScaleIn {
            members,
            of_source,
            waits,
        })
    };
    progress.scale_in = waits(None);
    match step {
        Step::Done => return finish_scale_in(view, members, progress).await,
        Step::Wait(why) => progress.scale_in = waits(Some(why)),
        Step::TakeSnapshot => {
            let name = snapshot_name(view);
            let task = snapshot_task(&view.spec().identity, &name, view.snapshot_timeout());
            view.apis.create_task(&task).await?;
            progress.scale_in = waits(Some(ScaleInBlocker::SnapshotTaking(name)));
        }
        // Write the condition first, which makes the API server reject a scale-out. Then decide again.
        Step::Compare | Step::MoveLeader { .. } | Step::Remove(_)
            if scaling_reason(&view.desired.etcd)
                != progress.scale_in.as_ref().map(ScaleIn::reason) =>
        {
            write_status(view, progress).await?;
            return Ok(Some(Pace::Soon));
        }
        Step::Compare | Step::MoveLeader { .. } | Step::Remove(_) => {
            if let Ok(grant) = &verdict {
                match disrupt(view, step, &clients, grant).await {
                    Err(ReconcileError::Evicted(pod)) => {
                        progress.scale_in = waits(Some(ScaleInBlocker::Eviction(pod)));
                    }
                    result => return result,
                }
            }
        }
    }
    Ok(None)
}

async fn disrupt(
    view: &mut EtcdView<'_>,
    step: Step,
    clients: &Members<MemberClient>,
    grant: &Grant,
) -> Result<Option<Pace>, ReconcileError> {
    let grant = begin_disruption(view, grant).await?;
    match step {
        Step::Remove(member) => return remove_member(view, &member, clients, &grant).await,
        Step::MoveLeader { from, to } => move_leader(view, clients, &from, &to).await,
        Step::Done | Step::Wait(_) | Step::TakeSnapshot | Step::Compare => {}
    }
    Ok(Some(Pace::Soon))
}

fn snapshot_name(view: &EtcdView<'_>) -> String {
    format!(
        "scale-in-{}",
        view.desired.etcd.metadata.generation.unwrap_or_default()
    )
}

/// Returns the members that stay and the members that leave. An Etcd that scales to 0 leaves the cluster to the
/// source's members.
fn partition_members(
    view: &EtcdView<'_>,
    members: u16,
) -> (BTreeSet<MemberName>, BTreeSet<MemberName>) {
    let source = &view
        .desired
        .after_scale_in
        .as_deref()
        .map_or(&view.desired.spec, |it| &it.spec)
        .source;
    let own = |all: std::ops::Range<u16>| all.map(|it| MemberName(view.spec().member(it)));
    let name = |it: &api::JoinedMember| MemberName(it.name.clone());
    if members == 0 {
        return (
            source.kept.iter().map(name).collect(),
            own(0..MAX_MEMBERS).collect(),
        );
    }
    (
        own(0..members).collect(),
        own(members..MAX_MEMBERS)
            .chain(source.dropped.iter().map(name))
            .collect(),
    )
}

/// Observes the cluster and decides the next step. Also returns the clients, with the remaining members first.
async fn decide_scale_in(
    view: &mut EtcdView<'_>,
    members: u16,
    verdict: &Result<Grant, Claim>,
) -> Result<(Step, Vec<(MemberName, MemberClient)>), ReconcileError> {
    let name = snapshot_name(view);
    let mut seen = observation(view, &name).await?;
    let mut clients = Box::pin(with_source(view, &mut seen)).await;
    name_unstarted_members(view, &mut seen);
    let (stay, leave) = partition_members(view, members);
    clients.sort_by_key(|(name, _)| (!stay.contains(name), seen.problem(name).is_some()));
    let newest = view.desired.after_scale_in.as_deref().map(|it| &it.spec);
    // In a shared cluster the leader's sidecar, which takes snapshots, may belong to the source.
    let snapshot = newest.is_some_and(Spec::takes_snapshot_first) && view.spec().source.is_empty();
    let suspended = newest.unwrap_or(&view.desired.spec).suspended;
    let ends_move = members == 0 || newest.is_none() && !view.spec().source.dropped.is_empty();
    let healthy = if ends_move {
        RequiredHealth::Majority
    } else {
        let placement = Placement {
            spec: &view.desired.spec,
            pods: &view.observed.objects.pods,
            leases: &view.leases().await?,
        };
        placement.required_health(members)
    };
    let next = |seen: &Observation| {
        decide(&ScaleInInputs {
            seen,
            stay: &stay,
            leave: &leave,
            suspended,
            blocker: verdict.as_ref().err(),
            snapshot,
            healthy,
        })
    };
    let (Step::Compare, Ok(grant)) = (next(&seen), verdict) else {
        return Ok((next(&seen), clients));
    };
    let listed = member_ids(&seen);
    let is_listed = |name: &MemberName| {
        let status = seen.etcd.members.get(name).and_then(Answer::status);
        status.is_some_and(|it| listed.contains(&it.id))
    };
    clients.retain(|(name, _)| is_listed(name));
    let survey = Survey {
        etcd: seen.etcd.clone(),
        listed: Vec::new(),
    };
    seen.deep_reads = Box::pin(deep_reads(view, &Needs::Data, &clients, &survey, grant)).await;
    Ok((next(&seen), clients))
}

async fn request_scale_in(
    view: &EtcdView<'_>,
    members: u16,
    progress: &mut Progress,
) -> Result<Result<Grant, Claim>, ReconcileError> {
    let (spec, pods) = (&view.desired.spec, &view.observed.objects.pods);
    let leases: Vec<_> = member_leases(view).await?.into_values().collect();
    let running = |activity, task| Claim {
        task,
        is_running: true,
        ..Claim::request(activity, now())
    };
    let mut claims = task_claims(view.apis, view.key).await?;
    if view.is_update_unfinished() {
        claims.push(running(Activity::StoppedUpdate, None));
    }
    // A recovery of a source in another namespace shows only in the Leases. The order to join does not count,
    // because a lost member keeps it after the recovery.
    if !spec.source.is_empty() {
        let mut instructions = leases
            .iter()
            .filter_map(|it| Instruction::in_annotations(Some(it.annotations())).ok()?);
        let recovery = instructions.find(|it| it.order != Order::Join);
        claims.extend(
            recovery.map(|it| running(Activity::Recovery, Some(format!("with UID {}", it.task)))),
        );
    }
    // Between two versions, a surplus member may be the one that keeps the cluster version low.
    let is_mixed = view.is_update_unfinished()
        && view.current_record().map_or(true, |it| {
            it.mixed.is_some() || it.from.version != it.to.version
        });
    let placement = Placement {
        spec,
        pods,
        leases: &leases,
    };
    let is_urgent = (members..spec.replicas).any(|it| {
        if is_mixed {
            !placement.has_run(it)
        } else {
            !pods.get(&spec.pod(it)).is_some_and(ready)
        }
    });
    Ok(progress.verdicts.request(
        Activity::ScaleIn,
        is_urgent,
        &view.state.current.grants,
        claims,
    ))
}

/// Identifies members by their peer URLs if they have never started, because etcd lists those without a name.
fn name_unstarted_members(view: &EtcdView<'_>, seen: &mut Observation) {
    let Answered::Known(listed) = &mut seen.etcd.membership else {
        return;
    };
    for member in view
        .observed
        .survey
        .listed
        .iter()
        .filter(|it| it.name.0.is_empty())
    {
        let line = listed.iter_mut().find(|it| it.id == member.id);
        if let (Some(name), Some(line)) = (member_at(view, &member.peer_urls), line) {
            line.name = MemberName(name);
        }
    }
}

/// Returns the member of this Etcd or of its source that has one of these peer URLs.
fn member_at(view: &EtcdView<'_>, urls: &[String]) -> Option<String> {
    let spec = &view.desired.spec;
    let own = (0..MAX_MEMBERS)
        .find(|it| spec.has_peer_url(*it, urls))
        .map(|it| spec.member(it));
    let of_source = spec
        .source
        .members()
        .find(|it| it.peer_urls.iter().any(|url| urls.contains(url)));
    of_source.map(|it| it.name.clone()).or(own)
}

/// Removes a member from etcd, after marking its Lease so that its sidecar does not rejoin.
async fn remove_member(
    view: &EtcdView<'_>,
    member: &Listed,
    clients: &Members<MemberClient>,
    grant: &StoredGrant,
) -> Result<Option<Pace>, ReconcileError> {
    let leases = member_leases(view).await?;
    match leases.values().find(|it| it.name_any() == member.name.0) {
        Some(lease) if is_leaving(lease) => {}
        Some(lease) => mark(view, lease, Membership::Leaves).await?,
        // The Lease was deleted. The sync must recreate it before it can be marked.
        None if view.desired.after_scale_in.is_some()
            && view.spec().members().any(|it| it == member.name.0) =>
        {
            return Ok(None);
        }
        None => {}
    }
    let Some((through, client)) = clients.first() else {
        return Ok(Some(Pace::Often));
    };
    tracing::info!(
        namespace = view.key.namespace,
        name = view.key.name,
        member = member.name.0,
        id = %member.id,
        %through,
        "removing member"
    );
    // The next reconcile observes the result. etcd rejects a removal shortly after members have connected.
    let removed = view.context.network.remove(client, member.id, grant).await;
    Ok(Some(match removed {
        Ok(()) => Pace::Soon,
        Err(error) => {
            tracing::warn!(%error, "member removal failed");
            Pace::Often
        }
    }))
}

async fn mark(
    view: &EtcdView<'_>,
    lease: &Lease,
    membership: Membership,
) -> Result<(), ReconcileError> {
    let patch = membership.patch(lease.metadata.resource_version.as_deref());
    let (kind, name) = (ApiResource::erase::<Lease>(&()), lease.name_any());
    let apis = view.apis;
    Ok(apis
        .change(&view.key.namespace, &kind, &name, &patch)
        .await?)
}

/// Finishes a scale-in after all surplus members have left etcd. Switches to the new spec, which deletes their
/// pods, and cleans up after those pods in later reconciles.
async fn finish_scale_in(
    view: &mut EtcdView<'_>,
    members: u16,
    progress: &mut Progress,
) -> Result<Option<Pace>, ReconcileError> {
    progress.has_removed_members = view.desired.after_scale_in.is_none();
    let leases = member_leases(view).await?;
    let gone = leases.range(members..).map(|(_, it)| it);
    // If the scale-in was briefly reverted, a member with an unmarked Lease may be about to rejoin.
    let unmarked: Vec<_> = gone.clone().filter(|it| !is_leaving(it)).collect();
    if view.desired.after_scale_in.is_some() && !unmarked.is_empty() {
        for lease in unmarked {
            mark(view, lease, Membership::Leaves).await?;
        }
        return Ok(Some(Pace::Soon));
    }
    if let Some(newest) = view.desired.after_scale_in.take() {
        // A cluster without pods is counted by its Leases, so they must record the removal before the pods are
        // deleted.
        for lease in gone.filter(|it| Membership::of(it.annotations()) != Membership::Left) {
            mark(view, lease, Membership::Left).await?;
        }
        let written = std::mem::replace(&mut view.desired, *newest).etcd;
        view.refresh_etcd(written);
        view.observe_again().await?;
        view.template = current_template(view)?;
        return Ok(None);
    }
    let leaving: Vec<_> = leases.iter().filter(|(_, it)| is_leaving(it)).collect();
    if leaving.is_empty() {
        progress.scale_in = None;
    }
    for (ordinal, lease) in leaving {
        if *ordinal < members {
            mark(view, lease, Membership::Stays).await?;
        } else if *ordinal >= view.observed.objects.replicas() {
            clean_up_member(view, lease, &view.spec().pod(*ordinal)).await?;
        }
    }
    Ok(None)
}

/// Returns the member Leases by ordinal.
async fn member_leases(view: &EtcdView<'_>) -> Result<BTreeMap<u16, Lease>, ReconcileError> {
    let mut all = BTreeMap::new();
    for lease in view.leases().await? {
        let name = lease.name_any();
        let ordinal = (0..MAX_MEMBERS).find(|it| view.spec().member(*it) == name);
        all.extend(ordinal.map(|it| (it, lease)));
    }
    Ok(all)
}

/// Deletes a removed member's Lease, and its PVC if the retention policy says so, once its pod is gone.
async fn clean_up_member(
    view: &EtcdView<'_>,
    lease: &Lease,
    pod: &str,
) -> Result<(), ReconcileError> {
    if view.observed.objects.pods.contains_key(pod) {
        return Ok(());
    }
    let (apis, namespace) = (view.apis, &view.key.namespace);
    if let Some(name) = view
        .observed
        .objects
        .claim_of(pod)
        .filter(|_| view.spec().deletes_volumes)
        && let Some(claim) = apis.claim(namespace, &name).await?
    {
        delete_claim(view, &claim, lease).await?;
    }
    Ok(apis.delete(lease).await?)
}

fn member_ids(seen: &Observation) -> BTreeSet<MemberId> {
    match &seen.etcd.membership {
        Answered::Known(listed) => listed.iter().map(|it| it.id).collect(),
        Answered::Unknown(_) => BTreeSet::new(),
    }
}
