//! Builds the inputs of [`druid_operator_core::etcds::scale_in`] and of its request to the arbiter.

use std::collections::BTreeSet;

use druid_api::{self as api, MAX_MEMBERS};
use druid_common::clock::now;
use druid_operator_core::arbiter::{Activity, Claim};
use druid_operator_core::etcds::departed::departed_members;
use druid_operator_core::etcds::{Placement, ready};
use druid_operator_core::render::Spec;
use druid_operator_core::status::{ScaleIn, is_scale_out_reason};
use druid_sidecar_core::recovery::{Instruction, Order};
use druid_upgrade::etcd::cluster::{Answer, Answered, Observation};
use druid_upgrade::etcd::member::MemberName;
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;

use super::scale_out::scaling_reason;
use crate::etcds::observe::view::EtcdView;

/// Returns the scale-in to work on. That includes a scale-in that was reverted after it had begun, whose Leases must
/// be unmarked.
pub(crate) fn requested_scale_in(
    view: &EtcdView<'_>,
    has_leaving_members: bool,
) -> Option<ScaleIn> {
    let reduced = view.desired.after_scale_in.as_deref();
    let spec = view.desired.final_spec();

    let has_begun = has_leaving_members
        || scaling_reason(view.etcd).is_some_and(|reason| !is_scale_out_reason(reason));
    let removes_source_members = spec.replicas > 0 && !spec.source.dropped.is_empty();
    let has_departed_members = !departed_member_names(view).is_empty();
    if reduced.is_none() && !has_begun && !removes_source_members && !has_departed_members {
        return None;
    }

    let is_approved = reduced.map_or(view.desired.applies, |reduced| reduced.applies);
    let hibernates = spec.replicas == 0 && spec.source.kept.is_empty();
    // A missing StatefulSet must be recreated first.
    if !is_approved || hibernates || !spec.runtime_components || view.stateful_set().is_none() {
        return None;
    }

    Some(ScaleIn {
        members: spec.replicas,
        of_source: removes_source_members,
        waits: None,
    })
}

/// Returns the externally managed members whose addresses have left the spec.
fn departed_member_names(view: &EtcdView<'_>) -> Vec<MemberName> {
    let leases = departed_members(view.spec(), &view.observed.objects.leases);
    let names = leases.iter().map(|lease| MemberName(lease.name_any()));
    names.collect()
}

/// Returns the operations that compete with a scale-in, but have neither a stored grant nor a task of this Etcd.
pub(crate) fn implied_claims(view: &EtcdView<'_>, member_leases: &[Lease]) -> Vec<Claim> {
    let mut claims = Vec::new();
    if view.is_update_unfinished() {
        claims.push(running_claim(Activity::StoppedUpdate, None));
    }

    // A recovery of a source in another namespace shows only in the Leases. The order to join does not count,
    // because a lost member keeps it after the recovery.
    if !view.spec().source.is_empty() {
        let recovery = member_leases
            .iter()
            .filter_map(|lease| Instruction::in_annotations(Some(lease.annotations())).ok()?)
            .find(|instruction| instruction.order != Order::Join);
        if let Some(instruction) = recovery {
            let task = format!("with UID {}", instruction.task);
            claims.push(running_claim(Activity::Recovery, Some(task)));
        }
    }
    claims
}

fn running_claim(activity: Activity, task: Option<String>) -> Claim {
    Claim {
        task,
        is_running: true,
        ..Claim::request(activity, now())
    }
}

/// A scale-in is urgent if a surplus member is down, because other operations would wait for that member.
pub(crate) fn is_urgent(view: &EtcdView<'_>, member_leases: &[Lease]) -> bool {
    let mut surplus = view.desired.final_spec().replicas..view.spec().replicas;

    // Between two versions, a surplus member that has run may be the one that keeps the cluster version low.
    if is_between_versions(view) {
        let placement = placement(view, member_leases);
        return surplus.any(|ordinal| !placement.has_run(ordinal));
    }
    surplus.any(|ordinal| !view.pod(ordinal).is_some_and(ready))
}

fn is_between_versions(view: &EtcdView<'_>) -> bool {
    let Ok(record) = view.current_record() else {
        return true;
    };
    view.is_update_unfinished()
        && (record.mixed.is_some() || record.from.version != record.to.version)
}

pub(crate) fn placement<'a>(view: &'a EtcdView<'_>, leases: &'a [Lease]) -> Placement<'a> {
    Placement {
        spec: view.spec(),
        pods: &view.observed.objects.pods,
        leases,
    }
}

/// Returns whether the removal completes a move or rolls it back.
pub(crate) fn ends_move(view: &EtcdView<'_>) -> bool {
    let leaves_shared_cluster = view.desired.final_spec().replicas == 0;
    let removes_only_source_members =
        view.desired.after_scale_in.is_none() && !view.spec().source.dropped.is_empty();
    leaves_shared_cluster || removes_only_source_members
}

/// Returns whether the client Service sends connections to a member, and keeps other members afterwards. The end of a move
/// removes all members of a Service, whose clients have switched by then.
pub(crate) fn leaves_used_service(view: &EtcdView<'_>, member: &MemberName) -> bool {
    view.desired.final_spec().replicas > 0 && view.pod_of(member).is_some_and(ready)
}

/// In a shared cluster the leader's sidecar, which takes snapshots, may belong to the source.
pub(crate) fn requires_snapshot(view: &EtcdView<'_>) -> bool {
    let reduced = view.desired.after_scale_in.as_deref();
    reduced.is_some_and(|reduced| reduced.spec.takes_snapshot_first())
        && view.spec().source.is_empty()
}

pub(crate) fn snapshot_name(view: &EtcdView<'_>) -> String {
    format!(
        "scale-in-{}",
        view.etcd.metadata.generation.unwrap_or_default()
    )
}

/// The members that stay and the members that leave. Both sets can name members that do not exist.
pub(crate) struct MemberPartition {
    pub(crate) stay: BTreeSet<MemberName>,
    pub(crate) leave: BTreeSet<MemberName>,
}

pub(crate) fn partition_members(view: &EtcdView<'_>) -> MemberPartition {
    let Spec {
        replicas, source, ..
    } = view.desired.final_spec();
    let own_member = |ordinal| MemberName(view.spec().member(ordinal));
    let source_member = |member: &api::JoinedMember| MemberName(member.name.clone());
    let surplus = (*replicas..MAX_MEMBERS).map(own_member);

    // An Etcd that scales to 0 leaves the cluster to the source's members.
    if *replicas == 0 {
        return MemberPartition {
            stay: source.kept.iter().map(source_member).collect(),
            leave: surplus.collect(),
        };
    }
    MemberPartition {
        stay: (0..*replicas).map(own_member).collect(),
        leave: surplus
            .chain(source.dropped.iter().map(source_member))
            .chain(departed_member_names(view))
            .collect(),
    }
}

/// Identifies members by their peer URLs if they have never started, because etcd lists those without a name.
pub(crate) fn with_unstarted_members_named(
    view: &EtcdView<'_>,
    mut seen: Observation,
) -> Observation {
    let Answered::Known(membership) = &mut seen.etcd.membership else {
        return seen;
    };

    for member in &view.observed.survey.listed {
        if member.name.0.is_empty()
            && let Some(name) = member_at(view, &member.peer_urls)
            && let Some(entry) = membership.iter_mut().find(|entry| entry.id == member.id)
        {
            entry.name = MemberName(name);
        }
    }
    seen
}

/// Returns the member of the source, or else of this Etcd, that has one of these peer URLs.
fn member_at(view: &EtcdView<'_>, urls: &[String]) -> Option<String> {
    let spec = view.spec();
    if !spec.addresses.is_empty() {
        let is_host = |address| {
            urls.iter()
                .any(|url| url.contains(&format!("//{address}:")))
        };
        let departed = departed_member_names(view).into_iter().map(|name| name.0);
        let mut members = spec.members().chain(departed);
        return members.find(|member| {
            spec.address_of(member)
                .map(str::to_owned)
                .is_some_and(is_host)
        });
    }

    let mut source_members = spec.source.members();
    if let Some(member) =
        source_members.find(|member| member.peer_urls.iter().any(|url| urls.contains(url)))
    {
        return Some(member.name.clone());
    }

    let ordinal = (0..MAX_MEMBERS).find(|ordinal| spec.has_peer_url(*ordinal, urls))?;
    Some(spec.member(ordinal))
}

/// Returns whether the member has responded with an ID that is in the member list. A removed member can still respond.
pub(crate) fn is_listed(seen: &Observation, name: &MemberName) -> bool {
    let Answered::Known(listed) = &seen.etcd.membership else {
        return false;
    };
    let status = seen.etcd.members.get(name).and_then(Answer::status);
    status.is_some_and(|status| listed.iter().any(|member| member.id == status.id))
}
