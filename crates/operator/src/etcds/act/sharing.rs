//! Keeps both Etcds of a move informed: a target announces itself on the Leases of a local source, and every Etcd
//! assesses its own role. [`druid_core::operator::etcds::sharing`] decides.

use druid_core::api::conditions::{Kind, find};
use druid_core::api::{Etcd, MAX_MEMBERS, names};
use druid_core::etcd::cluster::Answered;
use druid_core::operator::etcds::join::{Refusal, may_announce};
use druid_core::operator::etcds::sharing::marks::{self, Marks};
use druid_core::operator::etcds::sharing::{OwnMembers, Role, SharingInputs, TargetState};
use druid_core::operator::etcds::{effective_spec, ready};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt as _;
use kube::api::{ApiResource, ListParams};
use kube::core::DeserializeGuard;
use serde_json::Value;

use crate::etcds::progress::Progress;
use crate::etcds::reconcile::{Reconcile, ReconcileError};
use crate::object_key::ObjectKey;
use crate::request::{ApiError, with_timeout};
use crate::store::api;

impl Reconcile<'_> {
    pub(crate) fn role(&self) -> Role {
        Role::of(&self.desired.etcd)
    }

    /// Assesses the Etcd's role, and updates its Leases. Returns whether the role has changed.
    pub(crate) async fn assess_sharing(
        &mut self,
        leases: &[Lease],
        progress: &mut Progress,
    ) -> Result<bool, ReconcileError> {
        let (spec, survey) = (&self.desired.spec, &self.observed.survey.etcd);
        if !spec.has_pods() {
            return Ok(false);
        }
        let (before, marks) = (self.role(), Marks::of(spec, leases));
        let listed = match &survey.membership {
            Answered::Known(listed) => {
                let voters = listed
                    .iter()
                    .filter(|it| !it.learner)
                    .map(|it| it.name.0.clone());
                Some(
                    voters
                        .filter(|name| {
                            !name.is_empty() && (0..MAX_MEMBERS).all(|it| spec.member(it) != *name)
                        })
                        .collect(),
                )
            }
            Answered::Unknown(_) => None,
        };
        let own = if listed.is_some() || self.observed.objects.pods.values().any(ready) {
            OwnMembers::Serving
        } else if survey.answers().next().is_some() {
            OwnMembers::WithoutQuorum
        } else {
            OwnMembers::Stopped
        };
        let inputs = SharingInputs {
            before,
            source: &spec.source,
            own,
            listed,
            reported: marks.reported(),
            announced: marks.announced(),
            target: self.target_state(&marks).await?,
            is_marked_retired: marks.is_retired() || marks::is_retired(&self.desired.etcd.metadata),
        };
        let sharing = inputs.assess();
        let has_changed = sharing.role != before;
        self.patch_leases(&self.key.namespace, marks.patches_for(sharing.role))
            .await?;
        progress.sharing = Some(sharing);
        if has_changed {
            self.write_status(progress).await?;
        }
        Ok(has_changed)
    }

    async fn target_state(&self, marks: &Marks<'_>) -> Result<TargetState, ApiError> {
        let watched = self.context.namespaces.watched();
        let is_watched =
            |namespace: &str| watched.iter().any(|it| it.is_none_or(|it| it == namespace));
        let Some(target) = marks.target().filter(|it| is_watched(&it.namespace)) else {
            return Ok(TargetState::Absent);
        };
        let key = ObjectKey {
            namespace: target.namespace,
            name: target.name,
        };
        let found = self.context.apis.etcd(&key).await?;
        Ok(match found.as_ref().map(|it| &it.0) {
            None => TargetState::Absent,
            Some(Ok(etcd)) => TargetState::of(etcd, &target.uid),
            Some(Err(_)) => TargetState::Joining,
        })
    }

    /// Returns the Etcd whose cluster this Etcd joins, if this operator manages it.
    pub(crate) async fn local_source(&self) -> Result<Option<Etcd>, ApiError> {
        let mut namespaces = vec![Some(self.key.namespace.as_str())];
        if self
            .desired
            .etcd
            .annotations()
            .contains_key(names::MOVED_FROM)
        {
            namespaces.extend(self.context.namespaces.watched());
        }
        for namespace in namespaces {
            let etcds = api::<DeserializeGuard<Etcd>>(&self.context.apis.client, namespace);
            let listed = with_timeout("list the Etcds", etcds.list(&ListParams::default())).await?;
            let found = listed
                .items
                .into_iter()
                .filter_map(|it| it.0.ok())
                .find(|it| may_announce(&self.desired.etcd, it));
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// Marks the source's Leases. Refuses the join until the source's own reconcile has protected its objects.
    pub(crate) async fn announce(
        &mut self,
        source: &Etcd,
        progress: &Progress,
    ) -> Result<Result<(), Refusal>, ReconcileError> {
        let (key, role) = (ObjectKey::of(&source.metadata), Role::of(source));
        let of_source = effective_spec(source, false).ok().map(|it| it.spec);
        let Some(spec) = of_source.filter(|it| it.has_pods() && role != Role::Retired) else {
            return Ok(Ok(()));
        };
        // Without this condition, removing the source from the spec would look like a finished move.
        if self
            .desired
            .etcd
            .status
            .as_ref()
            .is_none_or(|it| find(it, Kind::BootstrappedWithExistingCluster).is_none())
        {
            self.write_status(progress).await?;
        }
        let refusal = Refusal::NotPrepared(format!("{}/{}", key.namespace, key.name));
        let leases = self.context.apis.leases(&key).await?;
        let Some(patches) = Marks::of(&spec, &leases).announcement(&self.desired.spec) else {
            return Ok(Err(refusal));
        };
        self.patch_leases(&key.namespace, patches).await?;
        // The budget is the last object that the source applies.
        let kind = ApiResource::erase::<PodDisruptionBudget>(&());
        let budget = self
            .context
            .apis
            .child(&key.namespace, &kind, &key.name)
            .await?;
        let is_applied = spec.suspended
            || budget.is_some_and(|it| it.annotations().contains_key(names::OWNER_UID));
        Ok((role == Role::Source && is_applied)
            .then_some(())
            .ok_or(refusal))
    }

    /// Deletes the Leases that a retired Etcd of the same name has left behind, so that a cluster can move back.
    pub(crate) async fn delete_retired_leases(&self) -> Result<(), ApiError> {
        for lease in self.context.apis.leases(self.key).await? {
            if marks::is_retired(&lease.metadata) {
                self.context.apis.delete(&lease).await?;
            }
        }
        Ok(())
    }

    async fn patch_leases(
        &self,
        namespace: &str,
        patches: Vec<(&Lease, Value)>,
    ) -> Result<(), ApiError> {
        let kind = ApiResource::erase::<Lease>(&());
        for (lease, patch) in patches {
            self.context
                .apis
                .change(namespace, &kind, &lease.name_any(), &patch)
                .await?;
        }
        Ok(())
    }
}
