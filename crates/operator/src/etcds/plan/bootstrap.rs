//! Gathers the inputs of [`druid_operator_core::etcds::bootstrap`], and stores its decision.

use druid_api::{BootstrapStatus, Etcd};
use druid_common::clock::now;
use druid_operator_core::etcds::bootstrap::{Evidence, next_phase, undecided_spec};
use druid_operator_core::etcds::{EffectiveSpec, registered_members};
use druid_operator_core::render::{Spec, SpecErrors, check_ownership};

use crate::etcds::apis::Apis;
use crate::etcds::state::{StateError, StateStore};
use crate::object_key::ObjectKey;
use crate::request::ApiError;

/// Brings `status.bootstrap` up to date, before the effective spec is derived from it. Returns why the restore is
/// refused, if it is.
pub(crate) async fn advance(
    apis: &Apis,
    etcd: &mut Etcd,
    state: &mut StateStore,
    approved: bool,
) -> Result<Option<SpecErrors>, StateError> {
    let Some(spec) = undecided_spec(etcd, approved) else {
        return Ok(None);
    };
    let evidence = evidence(apis, &ObjectKey::of(&etcd.metadata), &spec).await?;
    let phase = match next_phase(etcd, &evidence, now()) {
        Ok(phase) => phase,
        Err(problems) => return Ok(Some(problems)),
    };
    if phase != etcd.bootstrap_phase() {
        let mut status = etcd.status.clone().unwrap_or_default();
        status.bootstrap = phase.map(|it| Box::new(BootstrapStatus::new(it)));
        let written = state.write(apis, &spec.identity, etcd, &status).await?;
        (etcd.metadata, etcd.status) = (written.metadata, written.status);
        state.fill(etcd);
    }
    Ok(None)
}

async fn evidence(apis: &Apis, key: &ObjectKey, spec: &Spec) -> Result<Evidence, ApiError> {
    let set = apis.stateful_set(key).await?;
    let has_stateful_set =
        set.is_some_and(|it| check_ownership(&it.metadata, &spec.identity).is_ok());
    let second_claim = match spec.claim(1).filter(|_| !has_stateful_set) {
        Some(name) => apis.claim(&key.namespace, &name).await?.map(|_| name),
        None => None,
    };
    Ok(Evidence {
        has_stateful_set,
        has_run: has_run(apis, key, spec).await?,
        second_claim,
    })
}

async fn has_run(apis: &Apis, key: &ObjectKey, spec: &Spec) -> Result<bool, ApiError> {
    let mut leases = apis.leases(key).await?;
    // The Leases of a deleted Etcd with the same name may still await garbage collection.
    leases.retain(|it| check_ownership(&it.metadata, &spec.identity).is_ok());
    Ok(registered_members(spec, &leases) > 0)
}

/// Limits a restoring Etcd to one member. Call this after reading the StatefulSet: an operator that was suspended since
/// [`advance`] must not scale in the cluster that its successor has completed.
pub(crate) async fn limit_to_first_member(
    apis: &Apis,
    key: &ObjectKey,
    desired: &mut EffectiveSpec,
) -> Result<(), StateError> {
    if desired.spec.bootstrap.is_none() {
        return Ok(());
    }
    if has_run(apis, key, &desired.spec).await? {
        return Err(StateError::Outdated);
    }
    if desired.spec.replicas > 1 {
        (desired.spec.replicas, desired.newest) = (1, false);
    }
    Ok(())
}
