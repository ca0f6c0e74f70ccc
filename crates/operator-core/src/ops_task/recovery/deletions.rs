//! The pods and PVCs that the stored instructions require to be deleted.
//!
//! A recovery deletes an object only if an instruction in the member's Lease names its UID. The StatefulSet recreates the
//! object with the same name but another UID, so an operator that resumes the task cannot delete the successor.

use druid_upgrade::etcd::member::MemberName;

use super::{ClaimRemoval, Deletion, MemberResources, RecoveryCluster, RemovableObject};

/// Returns the [`next_deletion`] of each member, if the operator may execute it.
///
/// A member whose PVC needs manual deletion keeps its pod until then: a new pod would use the old PVC and block its
/// deletion.
pub(super) fn due_deletions(cluster: &RecoveryCluster<'_>, removal: ClaimRemoval) -> Vec<Deletion> {
    cluster
        .resources
        .iter()
        .filter_map(|(name, member)| next_deletion(cluster.task, name, member))
        .filter(|deletion| match deletion {
            Deletion::Pod(..) => true,
            Deletion::Claim(..) => removal == ClaimRemoval::Automatic,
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
    if let Some(claim) = claim_to_delete(task, member) {
        return Some(Deletion::Claim(name.clone(), claim.uid.clone()));
    }

    let pod = member.replaced_pod(task).filter(|pod| !pod.deleting)?;
    Some(Deletion::Pod(name.clone(), pod.uid.clone()))
}

fn claim_to_delete<'a>(task: &str, member: &'a MemberResources) -> Option<&'a RemovableObject> {
    member.replaced_claim(task).filter(|claim| !claim.deleting)
}

/// Describes the volume replacements that are not complete, with the remedy if they need manual intervention.
pub(super) fn awaited_replacement(
    cluster: &RecoveryCluster<'_>,
    removal: ClaimRemoval,
) -> Option<String> {
    let members = cluster.names_where(|member| member.is_being_replaced(cluster.task))?;
    let awaited = format!("the volumes of {members} to be replaced");

    let claims: Vec<&str> = cluster
        .resources
        .values()
        .filter_map(|member| claim_to_delete(cluster.task, member))
        .map(|claim| claim.name.as_str())
        .collect();
    if removal == ClaimRemoval::Automatic || claims.is_empty() {
        return Some(awaited);
    }

    Some(format!(
        "{awaited} (the operator lacks the RBAC permission to delete persistentvolumeclaims; disable the \
         protection with `kubectl druid component-protection remove`, then run `kubectl delete pvc {}` in this \
         namespace)",
        claims.join(" ")
    ))
}
