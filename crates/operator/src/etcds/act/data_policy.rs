//! Publishes in the member Lease whether the member may start empty. [`druid_operator_core::etcds::data_policy`] decides.

use druid_operator_core::etcds::data_policy::{PolicyDecision, PolicyInputs};
use druid_sidecar_core::data_loss::{DISPOSABLE, DataPolicy};
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;
use kube::api::ApiResource;

use crate::etcds::observe::view::EtcdView;
use crate::request::ApiError;

/// Protects the data before a spec with a store or more members is applied. The first member's mounted configuration lags
/// behind a scale-out, so that member could otherwise start a second cluster.
pub(crate) async fn protect_data_before_sync(view: &mut EtcdView<'_>) -> Result<(), ApiError> {
    let may_be_disposable = match view.state.current.data_policy {
        Some(recorded) => recorded == DataPolicy::Disposable,
        None => view.stateful_set().is_some(),
    };
    if may_be_disposable && decide(view, &[]).await?.policy == DataPolicy::Protected {
        let leases = view.leases().await?;
        publish_data_policy(view, &leases).await?;
    }
    Ok(())
}

/// Updates the Lease before the state, so that an interrupted revocation is repeated.
pub(crate) async fn publish_data_policy(
    view: &mut EtcdView<'_>,
    leases: &[Lease],
) -> Result<(), ApiError> {
    let PolicyDecision {
        policy,
        is_overridden,
    } = decide(view, leases).await?;
    let member = view.spec().member(0);

    if let Some(lease) = leases.iter().find(|lease| lease.name_any() == member) {
        let published = lease.annotations().get(DISPOSABLE).map(String::as_str);
        if DataPolicy::from_annotation(published) != policy {
            let kind = ApiResource::erase::<Lease>(&());
            view.apis
                .change(&view.key.namespace, &kind, &member, &policy.patch())
                .await?;
        }
    }

    view.state.current.data_policy = Some(policy);
    view.state.current.is_data_policy_overridden = is_overridden;
    Ok(())
}

async fn decide(view: &EtcdView<'_>, leases: &[Lease]) -> Result<PolicyDecision, ApiError> {
    let claim = match (view.state.current.data_policy, view.spec().claim(0)) {
        (None, Some(name)) => view.apis.claim(&view.key.namespace, &name).await?,
        (Some(_), _) | (None, None) => None,
    };

    let inputs = PolicyInputs {
        etcd: &view.desired.etcd,
        spec: view.spec(),
        state: &view.state.current,
        set: view.stateful_set(),
        leases,
        claim: claim.as_ref(),
    };
    Ok(inputs.decide())
}
