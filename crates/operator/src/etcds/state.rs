//! Reads and writes an Etcd together with its state ConfigMap. [`druid_operator_core::etcds::state`] has the format.
//!
//! The writes of the ConfigMap and of the status are both conditional on the resource version.

use druid_api::upgrade_settings::UPGRADE_ANNOTATION;
use druid_api::{Etcd, EtcdStatus};
use druid_common::clock::now;
use druid_operator_core::arbiter::Grant;
use druid_operator_core::etcds::pruning::Pruning;
use druid_operator_core::etcds::state::{InvalidState, State, config_map_name};
use druid_operator_core::render::{Identity, NotOwned, check_ownership};
use k8s_openapi::api::core::v1::Pod;
use kube::api::ObjectMeta;
use serde_json::json;
use thiserror::Error;

use super::apis::Apis;
use crate::object_key::ObjectKey;
use crate::request::ApiError;

/// Why the state of an Etcd cannot be used.
#[derive(Debug, Error)]
pub(crate) enum StateError {
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Invalid(#[from] InvalidState),
    #[error("the operator cannot store its state in ConfigMap {0}: {1}")]
    NotOwned(String, NotOwned),
    /// The next reconcile reads both objects again.
    #[error("the Etcd or its state ConfigMap has changed since it was read")]
    Outdated,
}

/// Proof that the ConfigMap holds a grant. Restarting or removing a member requires it.
pub(super) struct StoredGrant(());

impl StoredGrant {
    /// Deletes the pod of a member. Returns whether the pod existed.
    pub(super) async fn delete_pod(&self, apis: &Apis, pod: &Pod) -> Result<bool, ApiError> {
        apis.delete_pod_unchecked(pod).await
    }
}

/// The state of one Etcd during a reconcile.
#[derive(Debug)]
pub(super) struct StateStore {
    /// The state to continue from. The reconcile updates the fields that have no mirror in the status.
    pub(super) current: State,
    /// What the ConfigMap holds.
    stored: State,
    /// The ConfigMap's metadata, if the ConfigMap exists.
    config_map: Option<ObjectMeta>,
    /// The status as the API server has it, without the fields that the CRD prunes.
    stored_status: Option<EtcdStatus>,
    pub(super) pruning: Pruning,
}

impl StateStore {
    /// Reads the state of `etcd`, and fills in the fields that its CRD has pruned.
    pub(super) async fn load(apis: &Apis, etcd: &mut Etcd) -> Result<Self, StateError> {
        let key = ObjectKey::of(&etcd.metadata);
        let config_map = apis.state_config_map(&key).await?;
        let loaded = State::load(etcd, config_map.as_ref())?;
        if loaded.needs_confirmation {
            // An operator that was suspended between the two reads has an old Etcd and its successor's ConfigMap.
            let again = apis.etcd(&key).await?.and_then(|it| it.0.ok());
            if again.and_then(|it| it.metadata.resource_version) != etcd.metadata.resource_version {
                return Err(StateError::Outdated);
            }
        }
        if let Some(settings) = loaded.current.pruned_upgrade_settings(etcd) {
            let metadata = json!({ "annotations": { UPGRADE_ANNOTATION: settings } });
            *etcd = apis.write_metadata(etcd, metadata).await?;
        }
        let mut store = Self {
            current: loaded.current,
            stored: loaded.stored,
            config_map: config_map.map(|it| it.metadata),
            stored_status: None,
            pruning: Pruning::default(),
        };
        store.fill(etcd);
        Ok(store)
    }

    /// Takes note of an Etcd that the API server has returned, and fills in its pruned fields.
    pub(super) fn fill(&mut self, etcd: &mut Etcd) {
        self.stored_status.clone_from(&etcd.status);
        self.pruning = self.current.fill(etcd);
    }

    /// Fails if another writer, such as a task that stores its grant, has changed the ConfigMap since it was read.
    pub(super) async fn require_current(
        &self,
        apis: &Apis,
        etcd: &ObjectKey,
    ) -> Result<(), StateError> {
        let known = self
            .config_map
            .as_ref()
            .and_then(|metadata| metadata.resource_version.clone());
        let stored = apis.state_config_map(etcd).await?;
        if stored.and_then(|config_map| config_map.metadata.resource_version) == known {
            Ok(())
        } else {
            Err(StateError::Outdated)
        }
    }

    /// Returns whether the ConfigMap holds the state that goes with `status`.
    pub(super) fn is_stored(&self, etcd: &Etcd, status: &EtcdStatus) -> bool {
        self.current.updated(etcd, Some(status)) == self.stored
    }

    /// Returns whether the API server has all of `status`, including the mirror of the state.
    pub(super) fn is_mirrored(&self, status: &EtcdStatus) -> bool {
        self.stored_status.as_ref() == Some(status)
    }

    /// Returns whether readers of the status see nothing of the stored state, as with etcd-druid's CRDs. Unlike
    /// [`Pruning::is_active`], this also holds before a spec was applied, and not for a CRD that keeps `status.upgrade`.
    pub(super) fn is_hidden_from_status(&self) -> bool {
        let status = self.stored_status.as_ref();
        self.config_map.is_some()
            && status.is_none_or(|it| it.upgrade.is_none() && it.observed_spec.is_none())
    }

    /// Writes the ConfigMap, if the state has changed, and then the status. Each write fails with a conflict if its
    /// object has changed since it was read. Returns the Etcd as the API server has it.
    pub(super) async fn write(
        &mut self,
        apis: &Apis,
        identity: &Identity,
        etcd: &Etcd,
        status: &EtcdStatus,
    ) -> Result<Etcd, StateError> {
        let as_stored = self.write_state(apis, identity, etcd, Some(status)).await?;
        Ok(apis.write_status(&as_stored, status).await?)
    }

    /// Stores a grant, unless it was stored recently. The write fails with a conflict if the ConfigMap has changed since the arbiter read it.
    pub(super) async fn store_grant(
        &mut self,
        apis: &Apis,
        etcd: &Etcd,
        grant: &Grant,
    ) -> Result<StoredGrant, StateError> {
        self.current.grants.hold(grant, now());
        if self.current.grants != self.stored.grants {
            let ObjectKey { namespace, name } = ObjectKey::of(&etcd.metadata);
            let identity = Identity {
                name,
                namespace,
                uid: etcd.metadata.uid.clone().unwrap_or_default(),
            };
            self.write_state(apis, &identity, etcd, etcd.status.as_ref())
                .await?;
        }
        Ok(StoredGrant(()))
    }

    /// Returns `etcd` with the status that the API server has.
    async fn write_state(
        &mut self,
        apis: &Apis,
        identity: &Identity,
        etcd: &Etcd,
        status: Option<&EtcdStatus>,
    ) -> Result<Etcd, StateError> {
        let state = self.current.updated(etcd, status);
        let as_stored = Etcd {
            status: self.stored_status.clone(),
            ..etcd.clone()
        };
        if state != self.stored {
            let mut config_map = state.config_map(identity, &as_stored)?;
            if let Some(existing) = &self.config_map {
                check_ownership(existing, identity)
                    .map_err(|why| StateError::NotOwned(config_map_name(&identity.name), why))?;
                let version = &mut config_map.metadata.resource_version;
                version.clone_from(&existing.resource_version);
            }
            self.config_map = Some(apis.write_config_map(&config_map).await?.metadata);
            self.stored = state.clone();
        }
        self.current = state;
        Ok(as_stored)
    }
}
