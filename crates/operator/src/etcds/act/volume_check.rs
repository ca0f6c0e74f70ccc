//! Reads the existing PVCs of an Etcd without state, before its StatefulSet is created.

use std::ops::ControlFlow::{self, Break, Continue};

use druid_api::names::SKIP_VOLUME_CHECK;
use druid_common::clock::now;
use druid_etcd_format::data_dir::summary::DataSummary;
use druid_operator_core::etcds::in_place::template_of;
use druid_operator_core::etcds::ready;
use druid_operator_core::etcds::volume_check::{VolumeCheck, may_have_data};
use druid_operator_core::render::{SpecError, service_account, volume_check_job};
use druid_operator_core::status::operation::{Component, Failure};
use druid_upgrade::problem::Diagnostic as _;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;

use super::children::{child, owner, sync_one};
use crate::etcds::error::ReconcileError;
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::progress::Progress;
use crate::etcds::plan::render::rendered;
use crate::etcds::plan::version::target_version;
use crate::etcds::report::status::write_status;
use crate::request::ApiError;

/// A PVC, with the ordinal of its member.
type MemberClaim = (u16, PersistentVolumeClaim);

/// Stores the result in the state. Breaks until a reconcile has selected the version with that result.
pub(crate) async fn check_volumes(
    view: &mut EtcdView<'_>,
    progress: &mut Progress,
) -> Result<ControlFlow<()>, ReconcileError> {
    if view.pods().any(ready) {
        view.state.current.predecessor = None;
    }
    if view.stateful_set().is_some() || !view.revisions.is_empty() || !progress.failures.is_empty()
    {
        return Ok(Continue(()));
    }
    let claims = existing_claims(view).await?;
    let pods = if claims.is_empty() {
        Vec::new()
    } else {
        view.apis.pods(view.key).await?
    };
    if pods.iter().any(is_terminating) {
        progress.pending_check = Some("the pods of an earlier Etcd are terminating".to_owned());
        return Ok(Break(()));
    }
    let uids: Vec<_> = claims.iter().filter_map(|it| it.1.uid()).collect();
    let mut known = view.state.current.predecessor.clone().unwrap_or_default();
    if known.covers(&uids, view.catalog()) {
        return Ok(Continue(()));
    }
    let Some(jobs) = jobs(view, &claims, &pods) else {
        return Ok(Continue(()));
    };
    if !jobs.is_empty()
        && let Some(failure) = Box::pin(sync_service_account(view)).await?
    {
        progress.failures.push(failure);
        return Ok(Break(()));
    }
    let (result, claim) = read_claims(view, &claims, &jobs).await?;
    known.is_unchecked = result == VolumeCheck::Unsupported;
    let pending = "reading the etcd version and the members from the existing PVCs";
    known.data = match result {
        VolumeCheck::Data(data) => data,
        VolumeCheck::NoData | VolumeCheck::Unsupported => DataSummary::default(),
        VolumeCheck::Running => {
            progress.pending_check = Some(pending.to_owned());
            return Ok(Break(()));
        }
        VolumeCheck::Failed(why) => {
            progress.refuse(
                view.key,
                [SpecError::VolumeCheckFailed { claim, why }.with_remedy()],
            );
            return Ok(Break(()));
        }
    };
    if let Some(problem) = known.check_image(view.catalog()) {
        progress.refuse(view.key, [problem.with_remedy()]);
        return Ok(Break(()));
    }
    report_data(view, &claim, &known.data).await;
    known.record_check(uids, view.catalog());
    view.state.current.predecessor = Some(known);
    progress.pending_check = Some(pending.to_owned());
    write_status(view, progress).await?;
    // Even a finished pod keeps its PVC from being deleted.
    for job in &jobs {
        view.apis.delete_check(job, view.spec()).await?;
    }
    Ok(Break(()))
}

/// The Jobs run as the members' service account, before the Etcd's other objects are created.
async fn sync_service_account(view: &EtcdView<'_>) -> Result<Option<Failure>, ReconcileError> {
    let account = service_account(view.spec(), &view.context.render);
    let account = child(Component::ServiceAccount, &account)?;
    Ok(sync_one(view.apis, owner(view), &account).await?)
}

/// The StatefulSet controller fails to create a pod whose name is taken, and its backoff soon reaches minutes. A pod on a
/// lost node stays, so it counts only during its grace period.
fn is_terminating(pod: &Pod) -> bool {
    pod.metadata
        .deletion_timestamp
        .as_ref()
        .is_some_and(|it| it.0 > now())
}

async fn existing_claims(view: &EtcdView<'_>) -> Result<Vec<MemberClaim>, ApiError> {
    let (spec, mut claims) = (view.spec(), Vec::new());
    for ordinal in 0..spec.replicas.max(1) {
        if let Some(name) = spec.claim(ordinal).filter(|_| spec.has_pods()) {
            let claim = view.apis.claim(&view.key.namespace, &name).await?;
            claims.extend(claim.filter(may_have_data).map(|it| (ordinal, it)));
        }
    }
    Ok(claims)
}

/// Returns `None` if the StatefulSet cannot be rendered, which the sync reports.
fn jobs(view: &EtcdView<'_>, claims: &[MemberClaim], pods: &[Pod]) -> Option<Vec<Job>> {
    let node = |name: &str| {
        pods.iter()
            .find(|it| it.name_any() == name)?
            .spec
            .as_ref()?
            .node_name
            .clone()
    };
    let set = rendered(view, target_version(view))
        .ok()
        .and_then(|it| it.stateful_set.ok());
    let template = template_of(set.as_ref()?)?;
    let job = |(ordinal, claim): &MemberClaim| {
        volume_check_job(
            &view.spec().identity,
            claim,
            node(&view.spec().pod(*ordinal)),
            template,
        )
    };
    Some(claims.iter().map(job).collect())
}

/// Returns the deciding result, with the name of its PVC.
async fn read_claims(
    view: &EtcdView<'_>,
    claims: &[MemberClaim],
    jobs: &[Job],
) -> Result<(VolumeCheck, String), ApiError> {
    let is_skipped = view
        .desired
        .etcd
        .annotations()
        .contains_key(SKIP_VOLUME_CHECK);
    let (mut result, mut name) = (VolumeCheck::NoData, String::new());
    for ((ordinal, claim), job) in claims.iter().zip(jobs) {
        let check = if is_skipped {
            VolumeCheck::Unsupported
        } else {
            run(view, job).await?
        };
        if check.replaces(&result, *ordinal) {
            (result, name) = (check, claim.name_any());
        }
        if !result.needs_next_claim() {
            break;
        }
    }
    Ok((result, name))
}

async fn run(view: &EtcdView<'_>, job: &Job) -> Result<VolumeCheck, ApiError> {
    match view.apis.run_check(job, view.spec()).await {
        Ok(observed) => Ok(VolumeCheck::of(&observed, now())),
        Err(error) if error.is_rejection() => Ok(VolumeCheck::Failed(error.to_string())),
        Err(error) => Err(error),
    }
}

async fn report_data(view: &EtcdView<'_>, claim: &str, data: &DataSummary) {
    if let Some(version) = data.version {
        let members = data.members.join(", ");
        let note = format!("PVC {claim} has data of etcd {version}, with the members {members}");
        view.notify("Start", "ExistingDataFound", &note).await;
    }
}
