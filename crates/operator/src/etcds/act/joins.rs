//! Removes the instructions to join that members have followed after their recovery had ended.
//!
//! A task leaves such an instruction behind, because a member needs it whenever it starts. Once the member has joined, the
//! instruction would only make a later empty volume wait for a cluster, instead of restoring the backup.

use druid_operator_core::etcds::sharing::Role;
use druid_operator_core::ops_task::{MemberResources, Stage, Task};
use druid_sidecar_core::recovery::Instruction;
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;
use kube::api::ApiResource;

use crate::etcds::apis::Apis;
use crate::etcds::observe::view::EtcdView;
use crate::request::ApiError;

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
    for (lease, task) in followed {
        if !is_running(&tasks, &task) {
            remove_instruction(apis, view, lease).await?;
        }
    }
    Ok(())
}

/// Returns the Lease and the UID of the task, if the member has followed that task's instruction to join.
fn followed_join(lease: &Lease) -> Option<(&Lease, String)> {
    let member = MemberResources::from_objects(None, None, Some(lease));
    Some((lease, member.joined_for()?.to_owned()))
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
        Err(error) if error.is_conflict() => Ok(()),
        result => result,
    }
}
