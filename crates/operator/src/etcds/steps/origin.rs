//! Applies and stores the decisions of [`druid_operator_core::etcds::origin`].

use druid_api::Etcd;
use druid_operator_core::etcds::origin::{
    Origin, applied_spec, config_map_name, lacks_tls_setting, managed_tls_patch,
};
use druid_operator_core::render::{Spec, SpecErrors};

use crate::etcds::Context;
use crate::etcds::apis::Apis;
use crate::etcds::state::StateStore;
use crate::object_key::ObjectKey;
use crate::request::ApiError;

/// Writes the default for TLS into the spec, before the effective spec is derived from it. Returns why a new Etcd is refused,
/// if it is. An Etcd that is already running causes no read.
pub(crate) async fn settle_origin(
    context: &Context,
    etcd: &mut Etcd,
    store: &mut StateStore,
) -> Result<Option<SpecErrors>, ApiError> {
    let apis = &context.apis;
    let has_secure_defaults = context.settings.config.secure_defaults;
    let needs_default = has_secure_defaults && lacks_tls_setting(etcd);

    if let Some(applied) = applied_spec(etcd) {
        // `kubectl replace` removes a field that the manifest does not have.
        if needs_default && applied["tls"]["managed"] == true && !store.pruning.is_active {
            enable_managed_tls(apis, etcd, store).await?;
        }
        return Ok(None);
    }

    if !has_secure_defaults && etcd.spec.bootstrap.is_none() {
        return Ok(None);
    }
    // An invalid spec creates nothing, and the caller reports it.
    let Ok(spec) = Spec::parse(etcd) else {
        return Ok(None);
    };

    let key = ObjectKey::of(&etcd.metadata);
    let origin = read_origin(apis, &key).await?;
    let inherits_volumes = has_volumes(apis, &key, &spec).await?;
    if needs_default && origin.defaults_to_managed_tls(inherits_volumes) {
        enable_managed_tls(apis, etcd, store).await?;
    }

    match origin.for_new_etcd(etcd, inherits_volumes) {
        Ok(updated) => write_origin(apis, &key, &origin, &updated).await?,
        Err(problem) => return Ok(Some(SpecErrors(vec![problem]))),
    }
    Ok(None)
}

/// Records the source of a clone whose first member has started.
pub(super) async fn record_clone(apis: &Apis, etcd: &Etcd) -> Result<(), ApiError> {
    let key = ObjectKey::of(&etcd.metadata);
    let origin = read_origin(apis, &key).await?;
    write_origin(apis, &key, &origin, &origin.with_clone(etcd)).await
}

async fn enable_managed_tls(
    apis: &Apis,
    etcd: &mut Etcd,
    store: &mut StateStore,
) -> Result<(), ApiError> {
    *etcd = apis.patch_etcd(etcd, &managed_tls_patch(etcd)).await?;
    store.fill(etcd);
    Ok(())
}

/// A StatefulSet counts too, because it is about to create its PVCs.
async fn has_volumes(apis: &Apis, key: &ObjectKey, spec: &Spec) -> Result<bool, ApiError> {
    if apis.stateful_set(key).await?.is_some() {
        return Ok(true);
    }
    for name in (0..spec.replicas.max(1)).filter_map(|ordinal| spec.pvc(ordinal)) {
        if apis.pvc(&key.namespace, &name).await?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn read_origin(apis: &Apis, key: &ObjectKey) -> Result<Origin, ApiError> {
    let name = config_map_name(&key.name);
    let config_map = apis.config_map(&key.namespace, &name).await?;
    Ok(Origin::from_config_map(config_map.as_ref()))
}

async fn write_origin(
    apis: &Apis,
    key: &ObjectKey,
    stored: &Origin,
    updated: &Origin,
) -> Result<(), ApiError> {
    if updated == stored {
        return Ok(());
    }
    apis.put_config_map(&key.namespace, &updated.to_config_map(&key.name))
        .await
}
