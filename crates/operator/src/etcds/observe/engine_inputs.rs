//! Builds the observation for the decisions about a rolling update or a scale-in.

use std::collections::BTreeMap;

use druid_etcd::observe::{Members, Survey};
use druid_operator_core::arbiter::Grant;
use druid_operator_core::etcds::{etcd_restarts, ready, snapshot_work, task_name};
use druid_operator_core::ops_task::Cluster;
use druid_operator_core::upgrade_summary::SnapshotTask;
use druid_sidecar_core::lease::START;
use druid_upgrade::Needs;
use druid_upgrade::etcd::cluster::{DeepReads, ImageCheck, Observation, Process, SnapshotWork};
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade_engine::checks::Subject;
use kube::ResourceExt as _;
use tokio::sync::OnceCell;

use super::view::EtcdView;
use crate::etcds::error::ReconcileError;
use crate::etcds::members::hash_routes::HashRoutes;
use crate::etcds::members::network::PodReads;
use crate::relay::MemberClient;
use crate::request::ApiError;

/// Observes the members without reading their data. Each observation is used for only one decision.
pub(crate) async fn observation(
    view: &mut EtcdView<'_>,
    snapshot: &str,
) -> Result<Observation, ReconcileError> {
    if !view.observed.fresh {
        view.observe_again().await?;
    }
    view.observed.fresh = false;
    if view.observed.objects.update_revision().is_none() {
        return Err(ReconcileError::Behind);
    }
    let (spec, cache) = (&view.desired.spec, &mut *view.cache);
    Box::pin(view.observed.fall_back_to_relay(view.context, spec, cache)).await?;
    require_complete_observation(view)?;
    view.note_revision();
    let work = observe_snapshot(view, snapshot).await?;
    Ok(Observation {
        template: view.template.clone(),
        processes: processes_with_refusals(view).await?,
        etcd: view.observed.survey.etcd.clone(),
        snapshot_name: snapshot.to_owned(),
        snapshot: work,
        preparing: None,
        images: ImageCheck::NoObjection,
        deep_reads: DeepReads::Nothing,
    })
}

/// A pod whose sidecar refuses to start etcd looks like a hung member, which might vote. It counts as not started
/// if its spec is outdated, so that it gets the corrected spec. An updated pod keeps its start timeout.
pub(crate) async fn processes_with_refusals(
    view: &EtcdView<'_>,
) -> Result<BTreeMap<MemberName, Process>, ApiError> {
    let (mut all, leases) = (view.processes(), OnceCell::new());
    let is_silent = |name: &MemberName| {
        view.observed.survey.etcd.answers().all(|it| it.0 != name)
            && view
                .pod_of(name)
                .is_some_and(|it| !ready(it) && it.metadata.deletion_timestamp.is_none())
    };
    for (name, process) in &mut all {
        if let Process::Running {
            incarnation,
            member_template,
        } = process
            && member_template.template != view.template.template
            && is_silent(name)
        {
            let leases = leases.get_or_try_init(|| view.leases()).await?;
            let lease = leases.iter().find(|it| it.name_any() == name.0);
            if let Some(why) = lease.and_then(|it| it.annotations().get(START)) {
                *process = Process::NotStarted {
                    incarnation: *incarnation,
                    member_template: member_template.clone(),
                    why: why.clone(),
                };
            }
        }
    }
    Ok(all)
}

/// The engine and a scale-in share one comparison, so they never hash at the same time.
pub(crate) async fn deep_reads(
    view: &mut EtcdView<'_>,
    needs: &Needs,
    members: &Members<MemberClient>,
    survey: &Survey,
    _: &Grant,
) -> DeepReads {
    let sidecar = Cluster::of(&view.desired.etcd).sidecar;
    let reads = PodReads {
        network: &*view.context.network,
        members,
        survey,
        routes: HashRoutes::new(&view.apis.client, sidecar, &view.desired.spec),
    };
    let restarts = view.pods().filter_map(etcd_restarts);
    let subject = Subject::new(view.attempt(), restarts.sum(), &view.processes());
    view.cache.checks.read(needs, subject, &reads).await
}

/// A lost call makes a healthy member look silent, and the engine would restart or revert that member. The next
/// observation tries the direct route again.
pub(crate) fn require_complete_observation(view: &mut EtcdView<'_>) -> Result<(), ReconcileError> {
    let relay = view.cache.clients.relay.as_ref();
    let Some(why) = relay.and_then(|it| it.failure()).map(str::to_owned) else {
        return Ok(());
    };
    view.cache.clients.relay = None;
    let (namespace, name) = (&view.key.namespace, &view.key.name);
    tracing::warn!(
        namespace,
        name,
        why,
        "relayed call failed; discarding the observation"
    );
    Err(ReconcileError::Unobserved(why))
}

async fn observe_snapshot(
    view: &mut EtcdView<'_>,
    name: &str,
) -> Result<SnapshotWork, ReconcileError> {
    let task = task_name(&view.spec().identity.name, name);
    let (work, snapshot) = match &view.cache.taken {
        Some((of, snapshot)) if of == name => (SnapshotWork::Taken, Some(snapshot.clone())),
        Some(_) | None => {
            let found = view.apis.task(&view.key.namespace, &task).await?;
            snapshot_work(found.as_ref(), &view.spec().identity.uid)
        }
    };
    let taken = snapshot.clone().filter(|_| work == SnapshotWork::Taken);
    view.cache.taken = taken.map(|it| (name.to_owned(), it));
    view.observed.snapshot_task = Some(SnapshotTask {
        name: task,
        object: snapshot.as_ref().map(|it| it.name.clone()),
    });
    view.observed.snapshot = snapshot;
    Ok(match (&work, &view.cache.verified) {
        (SnapshotWork::Taken, Some((of, receiver))) if of == name => receiver.borrow().clone(),
        _ => work,
    })
}
