//! Stops an etcd whose cluster a recovery has replaced.
//!
//! A member with data starts even if its Lease is unreadable, so it can miss the order to join. The recovered cluster
//! has another ID and cannot notify the member of its removal. A majority of such members would be a second cluster.

use std::sync::Arc;

use druid_sidecar_core::initialize::{LeaseInstruction, LocalData};
use tokio::sync::watch;

use super::data::DataError;
use super::initialization::{Initialization, Initializer};
use super::peer_urls::{stop_etcd, wrapper_port};

/// Checks each instruction that the heartbeat reads. The next initialization executes the order.
pub(super) async fn run(
    initialization: Arc<Initialization>,
    mut instructions: watch::Receiver<LeaseInstruction>,
) {
    while instructions.changed().await.is_ok() {
        let instruction = instructions.borrow_and_update().clone();
        if instruction.is_pending_join(None)
            && let Err(why) = stop_unless_joined(initialization.initializer(), &instruction).await
        {
            tracing::error!(
                why = why.to_string(),
                "stopping the etcd of a replaced cluster failed; delete this pod"
            );
        }
    }
}

async fn stop_unless_joined(
    initializer: &Initializer,
    instruction: &LeaseInstruction,
) -> Result<(), DataError> {
    // A join is recorded before etcd starts, so reading in this order never stops an etcd that has joined.
    let is_running = initializer.data.inspect(&[]).await? == LocalData::Locked;
    if !is_running || !instruction.is_pending_join(initializer.data.order_record().await?.as_ref())
    {
        return Ok(());
    }

    tracing::warn!("a recovery has replaced this member's cluster; stopping etcd in order to join");
    // The hold keeps etcd stopped if the Lease becomes unreadable again.
    let held = initializer.data.record_hold().await;

    let port = wrapper_port(&initializer.leases, &initializer.source).await;
    if let Err(why) = stop_etcd(&initializer.clients, port).await {
        tracing::warn!(
            why = why.to_string(),
            "the stop request failed; requesting the stop through the volume"
        );
        initializer.data.fence().await?;
    }
    held
}
