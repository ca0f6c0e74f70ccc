//! Reads the existing PVCs of an Etcd without state, before its StatefulSet is created.

use druid_api::names::SKIP_VOLUME_CHECK;
use druid_common::clock::now;
use druid_etcd_format::data_dir::summary::DataSummary;
use druid_operator_core::etcds::Predecessor;
use druid_operator_core::etcds::in_place::template_of;
use druid_operator_core::etcds::volume_check::{VolumeCheck, may_have_data};
use druid_operator_core::render::{SpecError, service_account, volume_check_job};
use druid_operator_core::status::operation::{Component, Failure};
use druid_upgrade::problem::Diagnostic as _;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;

use super::children::{child, owner, sync_one};
use crate::etcds::apis::Apis;
use crate::etcds::error::ReconcileError;
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::progress::refusal;
use crate::etcds::plan::render::rendered;
use crate::request::ApiError;

/// A PVC, with the ordinal of its member.
type MemberPvc = (u16, PersistentVolumeClaim);

/// The state of the check. The StatefulSet may be created only after `NotNeeded`.
pub(crate) enum VolumeCheckResult {
    /// No PVC has data, or the state already has the result for these PVCs.
    NotNeeded,
    /// The pods of an earlier Etcd of the same name are terminating.
    PodsTerminating,
    Running,
    Failed(Failure),
    /// The Jobs may be deleted once the result is stored.
    Finished {
        predecessor: Box<Predecessor>,
        jobs: Vec<Job>,
    },
}

/// Starts or polls the Jobs that read the PVCs.
pub(crate) async fn check_volumes(
    apis: &Apis,
    view: &EtcdView<'_>,
) -> Result<VolumeCheckResult, ReconcileError> {
    let pvcs = existing_pvcs(apis, view).await?;
    let pods = if pvcs.is_empty() {
        Vec::new()
    } else {
        apis.pods(view.key).await?
    };
    if pods.iter().any(is_terminating) {
        return Ok(VolumeCheckResult::PodsTerminating);
    }

    let uids: Vec<_> = pvcs.iter().filter_map(|(_, pvc)| pvc.uid()).collect();
    let mut predecessor = view.state.predecessor.clone().unwrap_or_default();
    if predecessor.covers(&uids, view.catalog()) {
        return Ok(VolumeCheckResult::NotNeeded);
    }

    let Some(jobs) = jobs(view, &pvcs, &pods) else {
        return Ok(VolumeCheckResult::NotNeeded);
    };
    if !jobs.is_empty()
        && let Some(failure) = sync_service_account(apis, view).await?
    {
        return Ok(VolumeCheckResult::Failed(failure));
    }

    let failed =
        |problem: SpecError| VolumeCheckResult::Failed(refusal(view.key, problem.with_remedy()));
    let (result, pvc) = read_pvcs(apis, view, &pvcs, &jobs).await?;
    predecessor.is_unchecked = result == VolumeCheck::Unsupported;
    predecessor.data = match result {
        VolumeCheck::Data(data) => data,
        VolumeCheck::NoData | VolumeCheck::Unsupported => DataSummary::default(),
        VolumeCheck::Running => return Ok(VolumeCheckResult::Running),
        VolumeCheck::Failed(why) => return Ok(failed(SpecError::VolumeCheckFailed { pvc, why })),
    };
    if let Some(problem) = predecessor.check_image(view.catalog()) {
        return Ok(failed(problem));
    }

    report_data(apis, view, &pvc, &predecessor.data).await;
    predecessor.record_check(uids, view.catalog());
    Ok(VolumeCheckResult::Finished { predecessor, jobs })
}

/// The Jobs run as the members' service account, before the Etcd's other objects are created.
async fn sync_service_account(
    apis: &Apis,
    view: &EtcdView<'_>,
) -> Result<Option<Failure>, ReconcileError> {
    let account = service_account(view.spec(), &view.settings.render);
    let account = child(Component::ServiceAccount, &account)?;
    Ok(sync_one(apis, owner(view), &account).await?)
}

/// The StatefulSet controller fails to create a pod whose name is taken, and its backoff soon reaches minutes. A pod on a
/// lost node stays, so it counts only during its grace period.
fn is_terminating(pod: &Pod) -> bool {
    pod.metadata
        .deletion_timestamp
        .as_ref()
        .is_some_and(|it| it.0 > now())
}

async fn existing_pvcs(apis: &Apis, view: &EtcdView<'_>) -> Result<Vec<MemberPvc>, ApiError> {
    let (spec, mut pvcs) = (view.spec(), Vec::new());
    for ordinal in 0..spec.replicas.max(1) {
        if let Some(name) = spec.pvc(ordinal).filter(|_| spec.has_pods()) {
            let pvc = apis.pvc(&view.key.namespace, &name).await?;
            pvcs.extend(pvc.filter(may_have_data).map(|it| (ordinal, it)));
        }
    }
    Ok(pvcs)
}

/// Returns `None` if the StatefulSet cannot be rendered, which the sync reports.
fn jobs(view: &EtcdView<'_>, pvcs: &[MemberPvc], pods: &[Pod]) -> Option<Vec<Job>> {
    let node = |name: &str| {
        pods.iter()
            .find(|it| it.name_any() == name)?
            .spec
            .as_ref()?
            .node_name
            .clone()
    };
    let set = rendered(view, view.versions().target)
        .ok()
        .and_then(|it| it.stateful_set.ok());
    let template = template_of(set.as_ref()?)?;
    let job = |(ordinal, pvc): &MemberPvc| {
        volume_check_job(
            &view.spec().identity,
            pvc,
            node(&view.spec().pod(*ordinal)),
            template,
        )
    };
    Some(pvcs.iter().map(job).collect())
}

/// Returns the deciding result, with the name of its PVC.
async fn read_pvcs(
    apis: &Apis,
    view: &EtcdView<'_>,
    pvcs: &[MemberPvc],
    jobs: &[Job],
) -> Result<(VolumeCheck, String), ApiError> {
    let is_skipped = view.etcd.annotations().contains_key(SKIP_VOLUME_CHECK);
    let (mut result, mut name) = (VolumeCheck::NoData, String::new());
    for ((ordinal, pvc), job) in pvcs.iter().zip(jobs) {
        let check = if is_skipped {
            VolumeCheck::Unsupported
        } else {
            run(apis, view, job).await?
        };
        if check.replaces(&result, *ordinal) {
            (result, name) = (check, pvc.name_any());
        }
        if !result.needs_next_pvc() {
            break;
        }
    }
    Ok((result, name))
}

async fn run(apis: &Apis, view: &EtcdView<'_>, job: &Job) -> Result<VolumeCheck, ApiError> {
    match apis.run_check(job, view.spec()).await {
        Ok(observed) => Ok(VolumeCheck::of(&observed, now())),
        Err(error) if error.is_rejection() => Ok(VolumeCheck::Failed(error.to_string())),
        Err(error) => Err(error),
    }
}

async fn report_data(apis: &Apis, view: &EtcdView<'_>, pvc: &str, data: &DataSummary) {
    if let Some(version) = data.version {
        let members = data.members.join(", ");
        let note = format!("PVC {pvc} has data of etcd {version}, with the members {members}");
        apis.notify(view.etcd, "Start", "ExistingDataFound", &note)
            .await;
    }
}
