//! Runs automatic maintenance. With default settings and no reports, it makes no request.

use druid_api::EtcdOpsTask;
use druid_api::conditions::{Kind, find};
use druid_common::clock::now;
use druid_operator_core::etcds::is_progressing;
use druid_operator_core::maintenance::{
    Assessment, Blocker, DataCheck, History, Plan, Reports, Settings, is_scheduled_task,
    scheduled_task,
};
use druid_operator_core::ops_task::Task;
use druid_operator_core::render::SpecError;
use druid_sidecar_core::maintenance::trigger::DataCheckRequest;
use druid_sidecar_core::maintenance::{DefragmentRequest, LeaseAnnotation, SpaceReport};
use druid_sidecar_core::shared::Shared;
use druid_upgrade::Step;
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;
use kube::api::ApiResource;

use crate::etcds::apis::Apis;
use crate::etcds::observe::tasks::task_claims;
use crate::etcds::observe::view::EtcdView;
use crate::request::ApiError;

/// The history to record, and what to report.
pub(crate) struct Maintained {
    pub(crate) history: History,
    pub(crate) assessment: Assessment,
    pub(crate) spec_error: Option<SpecError>,
}

/// Follows the last automatic task, and creates the next. A failed request is retried later, because it must not
/// keep the status from being written.
pub(crate) async fn maintain(
    apis: &Apis,
    view: &EtcdView<'_>,
    leases: &mut [Lease],
    update: Option<&Step>,
) -> Maintained {
    let mut history = view.state.maintenance.clone();
    if view.spec().replicas == 0 || !view.spec().runtime_components {
        return Maintained {
            history,
            assessment: Assessment::default(),
            spec_error: None,
        };
    }

    let (settings, spec_error) = match Settings::of(view.etcd) {
        Ok(settings) => (settings, None),
        Err(cause) => (
            Settings::disabled(),
            Some(SpecError::InvalidMaintenance {
                cause: cause.to_string(),
            }),
        ),
    };

    let mut result = follow_maintenance_task(apis, view, &mut history, leases).await;
    let reports = Reports::of(&view.desired.spec, leases);
    // A stopped upgrade leaves different versions, which allow a defragmentation only under NOSPACE.
    let awaits_update = view.is_update_unfinished() && !reports.has_nospace_alarm();
    let blocker = maintenance_blocker(view, leases, &reports, update)
        .or(awaits_update.then_some(Blocker::Updating));
    let scheduled = accept_defragment_request(apis, view, leases).await;

    history.observe(&reports);
    let mut plan = history.plan(&settings, &reports, blocker, now());
    if let Plan::CreateTask { compacts } = plan {
        result = create_owned_task(apis, history.next_task(&view.spec().identity, compacts)).await;
        if result.is_ok() {
            history.created(&reports);
            plan = Plan::AwaitTask;
        }
    }

    let configured =
        annotate_members(apis, view, leases, history.monitor_settings(&settings)).await;
    let requested = request_data_check(apis, view, leases, update).await;
    let verdict = reports.verdict(view.state.grants.holder().is_none());
    let judged = annotate_members(apis, view, leases, verdict).await;
    let mut assessment = Assessment::new(&view.key.name, &history, &reports, plan, now());
    if let Err(error) = result
        .and(configured)
        .and(scheduled)
        .and(requested)
        .and(judged)
    {
        tracing::warn!(%error, "automatic maintenance failed; retrying");
        assessment.retry(now());
    }
    Maintained {
        history,
        assessment,
        spec_error,
    }
}

/// A task cannot reach externally managed members, so their sidecar keeps its schedule. During a move, a task would
/// check the health of only some members, so the run is skipped.
async fn accept_defragment_request(
    apis: &Apis,
    view: &EtcdView<'_>,
    leases: &[Lease],
) -> Result<(), ApiError> {
    let spec = view.spec();
    let (namespace, name) = (&view.key.namespace, &view.key.name);
    let found = leases
        .iter()
        .find_map(|it| Some((it, DefragmentRequest::read(it.annotations())?)));
    let Some((lease, request)) = found.filter(|_| spec.has_pods()) else {
        return Ok(());
    };
    let mut tasks = task_claims(apis, view.key)
        .await?
        .into_iter()
        .filter_map(|it| it.task);
    // The removal comes first, because the sidecar may be withdrawing the request. A failure then costs one run.
    let removal = DefragmentRequest::removal(lease.metadata.resource_version.as_deref());
    apis.change(
        namespace,
        &ApiResource::erase::<Lease>(&()),
        &lease.name_any(),
        &removal,
    )
    .await?;
    if view.role().is_shared() || tasks.any(|it| is_scheduled_task(name, &it)) {
        tracing::info!(
            namespace,
            name,
            "scheduled defragmentation skipped during a move or the previous run"
        );
        return Ok(());
    }
    create_owned_task(apis, scheduled_task(spec, request)).await
}

async fn request_data_check(
    apis: &Apis,
    view: &EtcdView<'_>,
    leases: &mut [Lease],
    update: Option<&Step>,
) -> Result<(), ApiError> {
    let request = match DataCheck::after(update) {
        DataCheck::Request => Some(DataCheckRequest {
            attempt: view.attempt(),
        }),
        DataCheck::Keep => return Ok(()),
        DataCheck::Withdraw => None,
    };
    annotate_members(apis, view, leases, request).await
}

async fn follow_maintenance_task(
    apis: &Apis,
    view: &EtcdView<'_>,
    history: &mut History,
    leases: &mut [Lease],
) -> Result<(), ApiError> {
    if !history.is_running() {
        return Ok(());
    }
    let object = apis
        .task(&view.key.namespace, &history.last_task(&view.key.name))
        .await?;
    let task = object.as_ref().map(Task::of);
    if history.follow(task.as_ref(), now()) {
        return annotate_members::<SpaceReport>(apis, view, leases, None).await;
    }
    Ok(())
}

pub(crate) fn maintenance_blocker(
    view: &EtcdView<'_>,
    leases: &[Lease],
    reports: &Reports,
    update: Option<&Step>,
) -> Option<Blocker> {
    let (etcd, spec) = (view.etcd, &view.desired.spec);
    let is_updating = update.is_some_and(|it| is_progressing(it, false));
    let all_ready = etcd
        .status
        .as_ref()
        .and_then(|it| find(it, Kind::AllMembersReady));
    let is_shared = leases
        .iter()
        .any(|it| Shared::of(it.annotations()).is_some());
    let blockers = [
        (!spec.has_pods(), Blocker::ExternalMembers),
        (spec.suspended, Blocker::Suspended),
        (!spec.source.is_empty() || is_shared, Blocker::Moving),
        (view.state.grants.is_held_by_controller(), Blocker::Updating),
        // An upgrade waits for the end of a NOSPACE alarm, so the cure must not wait for the upgrade.
        (
            is_updating && !reports.has_nospace_alarm(),
            Blocker::Updating,
        ),
        (
            all_ready.is_none_or(|it| !it.is_true()),
            Blocker::MembersNotReady,
        ),
    ];
    blockers
        .into_iter()
        .find_map(|(applies, blocker)| applies.then_some(blocker))
}

pub(crate) async fn create_owned_task(apis: &Apis, task: EtcdOpsTask) -> Result<(), ApiError> {
    match apis.create_task(&task).await {
        // etcd-druid's CRD prunes the operation, and the API server rejects the empty config.
        Err(error) if error.status() == Some(422) => {
            apis.create_task(&task.with_config_in_annotation()).await
        }
        created => created,
    }
}

/// Stores `value` in each member Lease that has another value, and drops the outdated value from `leases`.
async fn annotate_members<A: LeaseAnnotation + PartialEq>(
    apis: &Apis,
    view: &EtcdView<'_>,
    leases: &mut [Lease],
    value: Option<A>,
) -> Result<(), ApiError> {
    let kind = ApiResource::erase::<Lease>(&());
    for lease in leases {
        let name = lease.name_any();
        if A::read(lease.annotations()) != value && view.spec().members().any(|it| it == name) {
            let patch = A::patch(value.as_ref());
            apis.change(&view.key.namespace, &kind, &name, &patch)
                .await?;
            lease.annotations_mut().remove(A::NAME);
        }
    }
    Ok(())
}
