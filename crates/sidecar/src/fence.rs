//! Stops an etcd whose cluster a recovery has replaced, or is about to replace.
//!
//! A member with data starts even if its Lease is unreadable, so it can miss the order to join. The recovered cluster
//! has another ID and cannot notify the member of its removal. A majority of such members would be a second cluster.

use std::sync::Arc;

use druid_sidecar_core::initialize::{LeaseInstruction, LocalData};
use druid_sidecar_core::recovery::Instruction;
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

/// Stops etcd at once if its pod is being deleted for a hold. All members stop then, so no client has another member to move
/// to, and a graceful shutdown would only prolong the outage. It is still correct, so a failure is only logged.
///
/// A single member still shuts down cleanly, which commits its last writes to the database. If that database turns out to be
/// corrupt, etcd cannot apply the WAL, and no other member has those writes.
pub(super) async fn stop_if_held(initializer: &Initializer) {
    let config = initializer.source.member_config();
    let has_peers = config.is_ok_and(|config| config.file.several());
    let is_held = initializer
        .leases
        .watched_instruction()
        .borrow()
        .as_ref()
        .is_some_and(Instruction::stops_all_members);

    if is_held
        && has_peers
        && let Err(error) = initializer.data.fence().await
    {
        tracing::debug!(%error, "requesting an immediate stop of etcd failed");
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
