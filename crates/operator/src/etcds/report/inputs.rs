//! Converts the observed objects into the inputs of the status.

use std::collections::BTreeMap;

use druid_api::EtcdStatus;
use druid_api::conditions::remove_default;
use druid_common::clock::now;
use druid_common::schedule::CronSchedule;
use druid_operator_core::assessment::{Backup, RunningTask};
use druid_operator_core::etcds::{Process, process};
use druid_operator_core::leases::{LeaseClocks, MemberLease};
use druid_operator_core::pods::PodFacts;
use druid_operator_core::render::has_source_store;
use druid_operator_core::status::{Lookup, StatefulSet, StatusInputs};
use druid_upgrade::etcd::cluster::Answered;
use k8s_openapi::api::coordination::v1::Lease;

use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::progress::Progress;
use crate::etcds::plan::version::is_changing_version;

pub(crate) fn status_inputs(
    view: &EtcdView<'_>,
    leases: &[Lease],
    clocks: &LeaseClocks,
    progress: Progress<'_>,
) -> StatusInputs {
    let (spec, replicas) = (&view.desired.spec, remaining_members(view));
    let parse_schedule = |text: &str| CronSchedule::parse(text, now()).ok();
    let holder = view.state.grants.holder();

    // A Lease outlives its pod by a minute, so Leases alone decide only for members that the operator does not
    // query.
    let objects = &view.observed.objects;
    let is_surveyed = !objects.pods.is_empty() || spec.has_pods() && !objects.has_orphans;
    StatusInputs {
        namespace: view.key.namespace.clone(),
        name: view.key.name.clone(),
        generation: view.etcd.metadata.generation.unwrap_or_default(),
        replicas,
        scale_in: progress.scale_in.status.clone(),
        member_prefix: spec.member_prefix.clone(),
        addresses: spec.addresses.clone(),
        source: spec.source.kept.clone(),
        held: start_blocker(view, progress),
        bootstrap_pending: progress.deferred_scale_out().is_some()
            || objects.pods.values().any(has_source_store),
        version_change_pending: is_changing_version(view),
        requires_authentication: spec.auth.as_ref().is_some_and(|it| it.is_enabled),
        runtime_components: spec.runtime_components,
        backup: Backup::from_leases(spec, leases, clocks, parse_schedule),
        leases: MemberLease::parse_all(spec, replicas, leases, clocks),
        stateful_set: stateful_set_inputs(view),
        pods: pod_inputs(view),
        pod_blockers: view.observed.pod_blockers.clone(),
        pvcs: view.observed.pvcs.clone(),
        live: is_surveyed.then(|| view.observed.survey.etcd.clone()),
        thresholds: view.settings.config.thresholds,
        running_tasks: Vec::from_iter(holder.and_then(RunningTask::from_claim)),
        restore_bump: view.state.restore_bump,
        previous: previous_status(view),
    }
}

fn previous_status(view: &EtcdView<'_>) -> EtcdStatus {
    let mut status = view.status().cloned().unwrap_or_default();
    remove_default(&mut status);
    status
}

/// Returns the number of members, excluding those that a scale-in has already removed.
fn remaining_members(view: &EtcdView<'_>) -> u16 {
    let all = view.spec().replicas;
    let membership = &view.observed.survey.etcd.membership;
    let (Some(newest), Answered::Known(listed)) = (&view.desired.after_scale_in, membership) else {
        return all;
    };
    let stays = newest.spec.replicas;
    let is_listed = |it: &u16| listed.iter().any(|at| at.name.0 == view.spec().member(*it));
    (stays..all)
        .rev()
        .find(is_listed)
        .map_or(stays, |it| it + 1)
}

/// Returns what blocks the members from joining the source cluster, or from restoring the source store.
fn start_blocker(view: &EtcdView<'_>, progress: Progress<'_>) -> Option<String> {
    let remedy = if view.spec().source.is_empty() {
        "check its log"
    } else {
        "check that the peers on both sides can reach and trust each other"
    };
    let failure_of = |(name, pod)| match process(Some(pod), view.template.clone(), 1) {
        Process::Failing { last_words, .. } => {
            Some(format!("{name} is failing ({last_words}); {remedy}"))
        }
        Process::Absent | Process::NotStarted { .. } | Process::Running { .. } => None,
    };
    let refused = progress.failures().next().map(|it| it.cause.clone());
    refused.or_else(|| view.observed.objects.pods.iter().find_map(failure_of))
}

fn stateful_set_inputs(view: &EtcdView<'_>) -> Lookup<StatefulSet> {
    let Some(set) = &view.observed.objects.set else {
        return Lookup::Missing;
    };
    let status = set.status.clone().unwrap_or_default();
    let count = |it: Option<i32>| u16::try_from(it.unwrap_or_default()).unwrap_or_default();
    let same = |(name, member_template): (
        &String,
        &druid_upgrade::etcd::member_template::MemberTemplate,
    )| { (member_template == view.template).then(|| name.clone()) };
    Lookup::Found(StatefulSet {
        generation: set.metadata.generation.unwrap_or_default(),
        observed_generation: status.observed_generation.unwrap_or_default(),
        wanted: view.observed.objects.replicas(),
        existing: count(Some(status.replicas)),
        ready: count(status.ready_replicas),
        update_revision: status.update_revision.unwrap_or_default(),
        good_revisions: view.revisions.0.iter().filter_map(same).collect(),
    })
}

fn pod_inputs(view: &EtcdView<'_>) -> BTreeMap<String, PodFacts> {
    let pods = view.observed.objects.pods.iter();
    pods.map(|(name, pod)| (name.clone(), PodFacts::from_pod(pod, now())))
        .collect()
}
