//! The pods and PVCs that the stored instructions require to be deleted.
//!
//! A recovery deletes an object only if an instruction in the member's Lease names its UID. The StatefulSet recreates the
//! object with the same name but another UID, so an operator that resumes the task cannot delete the successor.

use druid_upgrade::etcd::member::MemberName;

use super::{Deletion, MemberResources, PvcRemoval, RecoveryCluster, RemovableObject};

/// Returns the [`next_deletion`] of each member, if the operator may execute it.
///
/// A member whose PVC needs manual deletion keeps its pod until then: a new pod would use the old PVC and block its
/// deletion.
pub(super) fn due_deletions(cluster: &RecoveryCluster<'_>, removal: PvcRemoval) -> Vec<Deletion> {
    cluster
        .resources
        .iter()
        .filter_map(|(name, member)| next_deletion(cluster.task, name, member))
        .filter(|deletion| match deletion {
            Deletion::Pod(..) => true,
            Deletion::Pvc(..) => removal == PvcRemoval::Automatic,
        })
        .collect()
}

/// Returns the next object that a member's instruction requires to be deleted.
///
/// The PVC comes first. Kubernetes removes a deleted PVC only when no pod uses it, and if the pod were deleted first, its
/// successor would use the PVC again.
pub(super) fn next_deletion(
    task: &str,
    name: &MemberName,
    member: &MemberResources,
) -> Option<Deletion> {
    if let Some(pvc) = pvc_to_delete(task, member) {
        return Some(Deletion::Pvc(name.clone(), pvc.uid.clone()));
    }

    let pod = member.replaced_pod(task).filter(|pod| !pod.deleting)?;
    Some(Deletion::Pod(name.clone(), pod.uid.clone()))
}

fn pvc_to_delete<'a>(task: &str, member: &'a MemberResources) -> Option<&'a RemovableObject> {
    member.replaced_pvc(task).filter(|pvc| !pvc.deleting)
}

/// Describes the volume replacements that are not complete, with the remedy if they need manual intervention.
pub(super) fn awaited_replacement(
    cluster: &RecoveryCluster<'_>,
    removal: PvcRemoval,
) -> Option<String> {
    let members = cluster.names_where(|member| member.is_being_replaced(cluster.task))?;
    let awaited = format!("the volumes of {members} to be replaced");

    let pvcs: Vec<&str> = cluster
        .resources
        .values()
        .filter_map(|member| pvc_to_delete(cluster.task, member))
        .map(|pvc| pvc.name.as_str())
        .collect();
    if removal == PvcRemoval::Automatic || pvcs.is_empty() {
        return Some(awaited);
    }

    Some(format!(
        "{awaited} (the operator lacks the RBAC permission to delete persistentvolumeclaims; disable the \
         protection with `kubectl druid component-protection remove`, then run `kubectl delete pvc {}` in this \
         namespace)",
        pvcs.join(" ")
    ))
}
