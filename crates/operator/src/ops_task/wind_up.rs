//! Cleans up the instructions that a finished or deleted recovery has left in member Leases, one step per reconcile.

use druid_common::clock::now;
use druid_operator_core::ops_task::{
    MemberResources, QuorumProbe, Task, TaskFailure, WindUp, wind_up,
};
use druid_sidecar_core::recovery::{Instruction, Order};
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;
use kube::api::{Api, ListParams, Patch, PatchParams};

use super::Object;
use super::api::Apis;
use super::recovery::scope::Scope;
use crate::request::{ApiError, with_timeout};

/// Executes one cleanup step. Returns whether the cleanup is complete.
///
/// # Errors
/// Fails if a request to the API server or the members fails. The caller retries.
pub(super) async fn step(apis: &Apis, object: &Object, task: &Task) -> Result<bool, TaskFailure> {
    let etcd = task.etcd.as_deref().unwrap_or_default();
    let result = task.result();
    let mut scope = Scope::recorded(apis, &task.namespace, etcd, &result);
    scope.read().await?;
    if !scope.is_instructed(&task.uid) {
        return finish_cleanup(apis, object, task, &scope).await;
    }

    let observed = scope.observe(&task.uid, QuorumProbe::Repeated).await;
    let observed = observed.cluster(&task.uid, &result);
    let next = wind_up(&observed, apis.pvc_removal(&task.namespace).await);
    tracing::info!(name = task.name, etcd, "recovery cleanup: {next}");

    match next {
        WindUp::Instruct(instructions) => scope.instruct(&instructions).await?,
        WindUp::Delete(deletion) => scope.delete(&deletion, observed.joined).await?,
        WindUp::Record(result) => {
            let status = task.recorded(*result);
            apis.write_status(object, &status)
                .await
                .map_err(|error| failed(&error))?;
        }
        WindUp::Wait(awaited) => report_cleanup(apis, object, task, Some(&awaited)).await?,
        WindUp::Done => return finish_cleanup(apis, object, task, &scope).await,
    }
    Ok(false)
}

async fn report_cleanup(
    apis: &Apis,
    object: &Object,
    task: &Task,
    awaited: Option<&str>,
) -> Result<(), TaskFailure> {
    match task.winding_up(awaited, now()) {
        Some(status) => apis
            .write_status(object, &status)
            .await
            .map_err(|error| failed(&error)),
        None => Ok(()),
    }
}

/// Cleans up the Leases that [`wind_up`] does not see, because their members are no longer in the spec. Returns whether
/// the cleanup is complete.
async fn finish_cleanup(
    apis: &Apis,
    object: &Object,
    task: &Task,
    scope: &Scope,
) -> Result<bool, TaskFailure> {
    for namespace in scope.namespaces() {
        let api: Api<Lease> = Api::namespaced(apis.client.clone(), namespace);
        for lease in blocking_leases(&api, task).await? {
            // Only the seed's next pod can report whether a new cluster exists.
            if scope.is_hibernated() {
                report_cleanup(
                    apis,
                    object,
                    task,
                    Some("the Etcd to resume from hibernation"),
                )
                .await?;
                return Ok(false);
            }

            // The instruction of a former member would take effect after a later scale-out.
            remove_instruction(&api, &lease).await?;
        }
    }

    report_cleanup(apis, object, task, None).await?;
    Ok(true)
}

async fn remove_instruction(api: &Api<Lease>, lease: &Lease) -> Result<(), TaskFailure> {
    let name = lease.name_any();
    let params = PatchParams::default();
    let version = lease.metadata.resource_version.as_deref();
    let removal = Patch::Merge(Instruction::patch(None, version));

    with_timeout("change a Lease", api.patch(&name, &params, &removal))
        .await
        .map_err(|error| failed(&error))?;
    Ok(())
}

/// Returns the Leases that have a hold or seed instruction of the task.
async fn blocking_leases(api: &Api<Lease>, task: &Task) -> Result<Vec<Lease>, TaskFailure> {
    let leases = with_timeout("list the Leases", api.list(&ListParams::default())).await;
    let mut leases = leases.map_err(|error| failed(&error))?.items;
    leases.retain(|lease| {
        let member = MemberResources::from_objects(None, None, Some(lease));
        member.instruction_of(&task.uid).is_some_and(|instruction| {
            instruction.order == Order::Hold || instruction.order.creates_cluster()
        })
    });
    Ok(leases)
}

fn failed(error: &ApiError) -> TaskFailure {
    TaskFailure::Members(error.to_string())
}
