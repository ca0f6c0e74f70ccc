//! Excludes other activities and evictions before the Etcd controller disrupts a member, and allows evictions again
//! afterwards.

use druid_operator_core::arbiter::Grant;
use druid_operator_core::etcds::evictions::{
    EvictionBlocker, blocking_patch, is_blocking, unblocking_patch,
};
use k8s_openapi::api::coordination::v1::Lease;

use crate::etcds::error::ReconcileError;
use crate::etcds::evictions::{block_evictions, read_budget};
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::budget::{desired_min_available, eviction_blocker};
use crate::etcds::state::StoredGrant;

/// Stores the grant, and blocks evictions. Fails if an eviction has made the last observation obsolete.
pub(crate) async fn begin_disruption(
    view: &mut EtcdView<'_>,
    grant: &Grant,
) -> Result<StoredGrant, ReconcileError> {
    let etcd = &view.desired.etcd;
    let stored = view.state.store_grant(view.apis, etcd, grant).await?;

    if let Some(blocker) = EvictionBlocker::for_activity(grant.claim()) {
        Box::pin(block_evictions(
            view.apis,
            etcd,
            &view.observed.objects,
            &blocker,
        ))
        .await?;
    }
    Ok(stored)
}

/// Keeps evictions blocked for as long as there is a blocker, and then restores the usual budget. This step also runs
/// while reconciliation is suspended, because tasks do.
pub(crate) async fn settle_budget(
    view: &EtcdView<'_>,
    leases: &[Lease],
) -> Result<(), ReconcileError> {
    let Some(budget) = read_budget(view.apis, &view.desired.etcd).await? else {
        return Ok(());
    };
    let objects = &view.observed.objects;

    if let Some(min_available) = objects.blocking_min_available()
        && let Some(blocker) = eviction_blocker(view, leases)
    {
        // A rejection is reported when a member is disrupted.
        if let Some(patch) = blocking_patch(&budget, &blocker, min_available)
            && let Err(error) = view.apis.merge(&budget, &patch, false).await
            && !error.is_rejection()
        {
            return Err(error.into());
        }
    } else if is_blocking(&budget) {
        view.state.require_current(view.apis, view.key).await?;

        // The replica count in the spec may not have been applied.
        let mut applied = view.spec().clone();
        applied.replicas = objects.replicas();
        let usual = desired_min_available(view, &applied).await?;
        view.apis
            .merge(&budget, &unblocking_patch(&budget, &applied, usual), false)
            .await?;
    }
    Ok(())
}
