//! Builds the observation for the decisions about a rolling update or a scale-in.

use std::collections::{BTreeMap, BTreeSet};

use druid_api::TaskSnapshot;
use druid_etcd::observe::{Members, Survey};
use druid_operator_core::arbiter::Grant;
use druid_operator_core::etcds::{etcd_restarts, ready, snapshot_work, task_name};
use druid_operator_core::leases::is_diverged;
use druid_operator_core::ops_task::Cluster;
use druid_operator_core::render::Identity;
use druid_operator_core::upgrade_summary::SnapshotTask;
use druid_sidecar_core::lease::START;
use druid_upgrade::Needs;
use druid_upgrade::etcd::cluster::{DeepReads, ImageCheck, Observation, Process, SnapshotWork};
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade_engine::checks::{Checks, Subject};
use kube::ResourceExt as _;
use tokio::sync::OnceCell;

use super::view::EtcdView;
use crate::etcds::Context;
use crate::etcds::apis::Apis;
use crate::etcds::cache::ReadCache;
use crate::etcds::members::hash_routes::HashRoutes;
use crate::etcds::members::network::PodReads;
use crate::relay::MemberClient;
use crate::request::ApiError;

/// The snapshot that precedes an upgrade or a scale-in.
pub(crate) struct ObservedSnapshot {
    name: String,
    work: SnapshotWork,
    pub(crate) task: SnapshotTask,
    /// The snapshot that the task has taken.
    pub(crate) taken: Option<TaskSnapshot>,
}

/// Returns the observation without any read of the members' data.
pub(crate) async fn observation(
    apis: &Apis,
    view: &EtcdView<'_>,
    snapshot: &ObservedSnapshot,
) -> Result<Observation, ApiError> {
    let leases = view.observed.objects.leases.iter();
    let diverged = leases
        .filter(|lease| is_diverged(lease))
        .map(|lease| MemberName(lease.name_any()));

    let observation = Observation {
        template: view.template.clone(),
        processes: processes_with_refusals(apis, view).await?,
        etcd: view.observed.survey.etcd.clone(),
        snapshot_name: snapshot.name.clone(),
        snapshot: snapshot.work.clone(),
        preparing: None,
        images: ImageCheck::NoObjection,
        deep_reads: DeepReads::Nothing,
        diverged: BTreeSet::new(),
    };
    Ok(observation.with_diverged(diverged.collect()))
}

/// A pod whose sidecar refuses to start etcd looks like a hung member, which might vote. It counts as not started
/// if its spec is outdated, so that it gets the corrected spec. An updated pod keeps its start timeout.
pub(crate) async fn processes_with_refusals(
    apis: &Apis,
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
            let leases = leases.get_or_try_init(|| apis.leases(view.key)).await?;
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

/// Reads the members' data. That loads the members, so it requires a grant.
pub(crate) async fn deep_reads(
    context: &Context,
    view: &EtcdView<'_>,
    checks: &mut Checks,
    needs: &Needs,
    members: &Members<MemberClient>,
    survey: &Survey,
    _: &Grant,
) -> DeepReads {
    let sidecar = Cluster::of(view.etcd).sidecar;
    let reads = PodReads {
        network: &*context.network,
        members,
        survey,
        routes: HashRoutes::new(&context.apis.client, sidecar, &view.desired.spec),
    };
    let restarts = view.pods().filter_map(etcd_restarts);
    let subject = Subject::new(view.attempt(), restarts.sum(), &view.processes());
    checks.read(needs, subject, &reads).await
}

/// Reads the task of the named snapshot, and the progress of its verification.
pub(crate) async fn observe_snapshot(
    apis: &Apis,
    etcd: &Identity,
    cache: &mut ReadCache,
    name: &str,
) -> Result<ObservedSnapshot, ApiError> {
    let task = task_name(&etcd.name, name);
    let (mut work, taken) = match &cache.taken {
        Some((cached, snapshot)) if cached == name => (SnapshotWork::Taken, Some(snapshot.clone())),
        Some(_) | None => {
            let found = apis.task(&etcd.namespace, &task).await?;
            snapshot_work(found.as_ref(), &etcd.uid)
        }
    };

    cache.taken = None;
    if work == SnapshotWork::Taken {
        cache.taken = taken.clone().map(|snapshot| (name.to_owned(), snapshot));
        if let Some((verified, progress)) = &cache.verified
            && verified == name
        {
            work = progress.borrow().clone();
        }
    }

    Ok(ObservedSnapshot {
        name: name.to_owned(),
        work,
        task: SnapshotTask {
            name: task,
            object: taken.as_ref().map(|snapshot| snapshot.name.clone()),
        },
        taken,
    })
}
