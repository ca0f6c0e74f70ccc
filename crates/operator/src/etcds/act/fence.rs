//! Deletes pods whose etcd runs on data that a recovery has replaced.
//!
//! A sidecar stops such an etcd itself, unless it is too old or cannot read its Lease. The deletion also takes the pod
//! out of the client Service.

use druid_sidecar_core::fence::unfollowed_order;
use druid_sidecar_core::recovery::{INSTRUCTION, Order};
use druid_upgrade::etcd::cluster::Answer;
use druid_upgrade::etcd::member::MemberName;
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;

use crate::etcds::apis::Apis;
use crate::etcds::error::ReconcileError;
use crate::etcds::observe::view::EtcdView;
use crate::relay::is_serving;

/// `leases` must be newer than the observation of the members. A member that has just joined would otherwise lack
/// its report.
pub(crate) async fn fence_replaced_members(
    apis: &Apis,
    view: &EtcdView<'_>,
    leases: &[Lease],
) -> Result<(), ReconcileError> {
    let spec = view.spec();
    for ordinal in 0..spec.replicas {
        let member = MemberName(spec.member(ordinal));
        let lease = leases
            .iter()
            .find(|it| it.annotations().contains_key(INSTRUCTION) && it.name_any() == member.0);
        let Some((lease, pod)) = lease.zip(view.pod(ordinal)) else {
            continue;
        };
        let responds = matches!(
            view.observed.survey.etcd.members.get(&member),
            Some(Answer::Status(_))
        );
        if (responds || is_serving(pod))
            && pod.metadata.deletion_timestamp.is_none()
            && unfollowed_order(&serde_json::to_value(lease)?) == Some(Order::Join)
            && apis.delete_pod_unchecked(pod).await?
        {
            let note = format!(
                "Deleted the pod of {member}, which ran on data that a recovery has replaced"
            );
            apis.warn(view.etcd, "Fence", "MemberFenced", &note).await;
        }
    }
    Ok(())
}
