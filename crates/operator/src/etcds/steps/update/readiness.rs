//! Carries out the rolling update of members that can be reached neither directly nor through their sidecars.
//! [`druid_operator_core::etcds::readiness_step`] decides.

use druid_common::clock::now;
use druid_operator_core::etcds::{
    LeaseAges, MemberObjects, ReadinessStep, ReadinessUpdate, readiness_step,
};
use kube::ResourceExt as _;

use super::UpdateStep;
use super::grant::request_update;
use crate::etcds::error::ReconcileError;
use crate::etcds::observe::observer::Observer;
use crate::etcds::plan::progress::{UpdateResult, WaitingFor};
use crate::etcds::writer::StateWriter;

const SUMMARY: &str =
    "the members are unreachable, so they are updated on pod readiness and member Leases";

/// Takes the next step of the update, if it applies.
pub(super) async fn update_on_readiness(
    step: UpdateStep<'_>,
    observer: &Observer<'_>,
    writer: &mut StateWriter<'_>,
    result: &mut UpdateResult,
) -> Result<ReadinessUpdate, ReconcileError> {
    let apis = &step.context.apis;
    let view = writer.view(step.desired, observer);
    if !view.observed.is_unreachable() || view.is_update_unfinished() {
        return Ok(ReadinessUpdate::NotApplicable);
    }

    let leases = apis.leases(view.key).await?;
    let members: Vec<_> = view
        .processes()
        .into_iter()
        .map(|(member, process)| MemberObjects {
            lease: leases.iter().find(|lease| lease.name_any() == member.0),
            pod: view.pod_of(&member),
            name: member.0,
            process,
        })
        .collect();

    let ages = LeaseAges {
        clocks: writer.lease_clocks(),
        thresholds: view.settings.config.thresholds,
    };
    match readiness_step(&members, view.template, ages, now()) {
        None => return Ok(ReadinessUpdate::NotApplicable),
        Some(ReadinessStep::Done) => return Ok(ReadinessUpdate::Done),
        Some(ReadinessStep::Wait(why)) => {
            request_update(apis, &view, result).await?;
            result.waiting_for = Some(WaitingFor::Others(format!("{SUMMARY}; {why}")));
        }
        Some(ReadinessStep::Restart(_)) if view.is_paused(view.template.version) => {
            result.waiting_for = Some(WaitingFor::Others(format!(
                "{SUMMARY}; the update is paused"
            )));
        }
        Some(ReadinessStep::Restart(pod)) => {
            let Some(grant) = request_update(apis, &view, result).await? else {
                return Ok(ReadinessUpdate::InProgress);
            };
            let pod = pod.clone();
            let message = format!("{SUMMARY}; replacing pod {}", pod.name_any());
            result.waiting_for = Some(WaitingFor::Others(message.clone()));

            // The write fails if another operator has taken over since the observation.
            writer
                .write_status(step.desired, observer, step.earlier.with_update(result))
                .await?;
            let grant = writer.begin_disruption(observer, &grant).await?;

            if grant.delete_pod(apis, &pod).await? {
                let view = writer.view(step.desired, observer);
                tracing::info!(
                    namespace = view.key.namespace,
                    name = view.key.name,
                    "{message}"
                );
                apis.notify(view.etcd, "Update", "UpdatingOnReadiness", &message)
                    .await;
            }
        }
    }
    Ok(ReadinessUpdate::InProgress)
}
