//! Publishes in the member Lease whether the member may start empty. [`druid_operator_core::etcds::data_policy`] decides.

use druid_operator_core::etcds::data_policy::{PolicyDecision, PolicyInputs};
use druid_sidecar_core::data_loss::{DISPOSABLE, DataPolicy};
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;
use kube::api::ApiResource;

use crate::etcds::apis::Apis;
use crate::etcds::observe::view::EtcdView;
use crate::request::ApiError;

/// Protects the data before a spec with a store or more members is applied. The first member's mounted configuration lags
/// behind a scale-out, so that member could otherwise start a second cluster.
pub(crate) async fn protect_data_before_sync(
    apis: &Apis,
    view: &EtcdView<'_>,
) -> Result<Option<PolicyDecision>, ApiError> {
    let may_be_disposable = match view.state.data_policy {
        Some(recorded) => recorded == DataPolicy::Disposable,
        None => view.stateful_set().is_some(),
    };
    if may_be_disposable && decide(apis, view, &[]).await?.policy == DataPolicy::Protected {
        let leases = &view.observed.objects.leases;
        return publish_data_policy(apis, view, leases).await.map(Some);
    }
    Ok(None)
}

/// Returns the decision to record. The Lease changes before the state, so that an interrupted revocation is repeated.
pub(crate) async fn publish_data_policy(
    apis: &Apis,
    view: &EtcdView<'_>,
    leases: &[Lease],
) -> Result<PolicyDecision, ApiError> {
    let decision = decide(apis, view, leases).await?;
    let member = view.spec().member(0);

    if let Some(lease) = leases.iter().find(|lease| lease.name_any() == member) {
        let published = lease.annotations().get(DISPOSABLE).map(String::as_str);
        if DataPolicy::from_annotation(published) != decision.policy {
            let kind = ApiResource::erase::<Lease>(&());
            apis.change(
                &view.key.namespace,
                &kind,
                &member,
                &decision.policy.patch(),
            )
            .await?;
        }
    }

    Ok(decision)
}

async fn decide(
    apis: &Apis,
    view: &EtcdView<'_>,
    leases: &[Lease],
) -> Result<PolicyDecision, ApiError> {
    let pvc = match (view.state.data_policy, view.spec().pvc(0)) {
        (None, Some(name)) => apis.pvc(&view.key.namespace, &name).await?,
        (Some(_), _) | (None, None) => None,
    };

    let inputs = PolicyInputs {
        etcd: view.etcd,
        spec: view.spec(),
        state: view.state,
        set: view.stateful_set(),
        leases,
        pvc: pvc.as_ref(),
        has_secure_defaults: view.settings.config.secure_defaults,
    };
    Ok(inputs.decide())
}
