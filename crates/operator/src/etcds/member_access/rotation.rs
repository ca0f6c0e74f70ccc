//! The objects that a CA rotation observes.

use std::collections::BTreeMap;

use druid_api::Condition;
use druid_api::conditions::{Kind, find};
use druid_operator_core::etcds::sharing::Role;
use druid_operator_core::ops_task::TaskFailure;
use druid_operator_core::render::Spec;
use k8s_openapi::api::core::v1::Pod;

use super::Cluster;

impl Cluster {
    /// Returns the effective spec and, unless a rolling update is pending, the pods by name.
    pub(crate) async fn updated_pods(
        &self,
    ) -> Result<(Spec, Option<BTreeMap<String, Pod>>), TaskFailure> {
        let etcd = self.etcd().await?;
        if Role::of(&etcd).is_shared() {
            let why = "the other Etcd of the move would not trust the new CAs; finish or roll back the move first";
            return Err(TaskFailure::CaRotationRefused(why.to_owned()));
        }

        let (spec, objects) = self.objects(&etcd).await?;
        let grants = self
            .apis
            .grants(&etcd)
            .await
            .map_err(|it| super::failed(&it))?;
        let updated = etcd
            .status
            .as_ref()
            .and_then(|it| find(it, Kind::AllMembersUpdated));
        let is_updated = updated.is_some_and(Condition::is_true) && !grants.is_held_by_controller();
        Ok((spec, is_updated.then_some(objects.pods)))
    }
}
