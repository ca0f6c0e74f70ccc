//! Copies the Etcd's annotations `accept-loss` and `adopt-backups` to the member Leases, where a sidecar reads them before a
//! restore.

use druid_api::{annotation, names};
use druid_backup_core::restorable::LossId;
use druid_sidecar_core::adoption::ADOPT_BACKUPS;
use druid_sidecar_core::data_loss::ACCEPT_LOSS;
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;
use kube::api::ApiResource;
use serde_json::json;

use crate::etcds::apis::Apis;
use crate::etcds::observe::view::EtcdView;
use crate::request::ApiError;

pub(crate) async fn publish_consent(
    apis: &Apis,
    view: &EtcdView<'_>,
    leases: &[Lease],
) -> Result<(), ApiError> {
    let accepted = annotation(&view.etcd.metadata, names::ACCEPT_LOSS)
        .and_then(|value| value.parse::<LossId>().ok())
        .map(String::from);
    let adopted = annotation(&view.etcd.metadata, names::ADOPT_BACKUPS);

    let annotations = json!({ ACCEPT_LOSS: accepted, ADOPT_BACKUPS: adopted });
    let patch = json!({ "metadata": { "annotations": annotations } });
    let kind = ApiResource::erase::<Lease>(&());

    for lease in leases {
        let name = lease.name_any();
        let is_outdated = lease.annotations().get(ACCEPT_LOSS) != accepted.as_ref()
            || lease.annotations().get(ADOPT_BACKUPS) != adopted;
        if is_outdated && view.spec().members().any(|member| member == name) {
            apis.change(&view.key.namespace, &kind, &name, &patch)
                .await?;
        }
    }
    Ok(())
}
