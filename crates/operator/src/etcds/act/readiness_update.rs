//! Carries out the rolling update of members that can be reached neither directly nor through their sidecars.
//! [`druid_operator_core::etcds::readiness_step`] decides.

use druid_common::clock::now;
use druid_operator_core::etcds::{MemberObjects, ReadinessStep, ReadinessUpdate, readiness_step};
use kube::ResourceExt as _;

use super::disruption::begin_disruption;
use crate::etcds::error::ReconcileError;
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::grants::request_update;
use crate::etcds::plan::progress::{Progress, WaitingFor};
use crate::etcds::report::status::write_status;

const SUMMARY: &str =
    "the members are unreachable, so they are updated on pod readiness and member Leases";

/// Takes the next step of the update, if it applies.
pub(crate) async fn update_on_readiness(
    view: &mut EtcdView<'_>,
    progress: &mut Progress,
) -> Result<ReadinessUpdate, ReconcileError> {
    if !view.observed.is_unreachable() || view.is_update_unfinished() {
        return Ok(ReadinessUpdate::NotApplicable);
    }
    let leases = view.leases().await?;
    let members = view
        .processes()
        .into_iter()
        .map(|(member, process)| MemberObjects {
            lease: leases.iter().find(|lease| lease.name_any() == member.0),
            pod: view.pod_of(&member),
            name: member.0,
            process,
        });
    let members: Vec<_> = members.collect();
    let lease_age = view.context.config.thresholds.unknown;
    let wait = |why: &str| Some(WaitingFor::Others(format!("{SUMMARY}; {why}")));
    match readiness_step(&members, &view.template, lease_age, now()) {
        None => return Ok(ReadinessUpdate::NotApplicable),
        Some(ReadinessStep::Done) => return Ok(ReadinessUpdate::Done),
        Some(ReadinessStep::Wait(why)) => {
            request_update(view, progress).await?;
            progress.waiting_for = wait(&why);
        }
        Some(ReadinessStep::Restart(_)) if view.is_paused(view.template.version) => {
            progress.waiting_for = wait("the update is paused");
        }
        Some(ReadinessStep::Restart(pod)) => {
            let Some(grant) = request_update(view, progress).await? else {
                return Ok(ReadinessUpdate::InProgress);
            };
            let (pod, action) = (pod.clone(), format!("replacing pod {}", pod.name_any()));
            progress.waiting_for = wait(&action);
            // The write fails if another operator has taken over since the observation.
            write_status(view, progress).await?;
            let grant = begin_disruption(view, &grant).await?;
            if grant.delete_pod(view.apis, &pod).await? {
                let message = format!("{SUMMARY}; {action}");
                let (namespace, name) = (&view.key.namespace, &view.key.name);
                tracing::info!(namespace, name, "{message}");
                view.notify("Update", "UpdatingOnReadiness", &message).await;
            }
        }
    }
    Ok(ReadinessUpdate::InProgress)
}
