//! Removes the instructions to join that members have followed after their recovery had ended.
//!
//! A task leaves such an instruction behind, because a member needs it whenever it starts. Once the member has joined, the
//! instruction would only make a later empty volume wait for a cluster, instead of restoring the backup.

use druid_operator_core::etcds::sharing::Role;
use druid_operator_core::ops_task::{Stage, Task};
use druid_sidecar_core::fence::unfollowed_order;
use druid_sidecar_core::recovery::{Instruction, Order};
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;
use kube::api::ApiResource;

use crate::etcds::apis::Apis;
use crate::etcds::observe::view::EtcdView;
use crate::request::ApiError;

const CONFLICT: u16 = 409;

pub(crate) async fn remove_followed_joins(
    apis: &Apis,
    view: &EtcdView<'_>,
    leases: &[Lease],
) -> Result<(), ApiError> {
    let followed: Vec<_> = leases.iter().filter_map(followed_join).collect();
    // During a move, the task may run in the other Etcd's namespace.
    if followed.is_empty() || view.role() != Role::Alone {
        return Ok(());
    }

    // A running task would repeat its instruction.
    let tasks = apis.tasks(&view.key.namespace).await?;
    for (lease, instruction) in followed {
        if !is_running(&tasks, &instruction.task) {
            remove_instruction(apis, view, lease).await?;
        }
    }
    Ok(())
}

fn followed_join(lease: &Lease) -> Option<(&Lease, Instruction)> {
    let instruction = Instruction::in_annotations(Some(lease.annotations())).ok()??;
    let is_followed = unfollowed_order(&serde_json::to_value(lease).ok()?).is_none();

    (instruction.order == Order::Join && is_followed).then_some((lease, instruction))
}

fn is_running(tasks: &[Task], uid: &str) -> bool {
    tasks
        .iter()
        .any(|task| task.uid == uid && !matches!(task.stage, Stage::Finished { .. }))
}

/// The resource version protects the instruction of a later task. After a conflict, a later reconcile tries again.
async fn remove_instruction(
    apis: &Apis,
    view: &EtcdView<'_>,
    lease: &Lease,
) -> Result<(), ApiError> {
    let kind = ApiResource::erase::<Lease>(&());
    let removal = Instruction::patch(None, lease.metadata.resource_version.as_deref());

    let name = lease.name_any();
    match apis
        .change(&view.key.namespace, &kind, &name, &removal)
        .await
    {
        Err(error) if error.status() == Some(CONFLICT) => Ok(()),
        result => result,
    }
}
