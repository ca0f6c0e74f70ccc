//! Executes the operator's orders during a recovery from quorum loss, before etcd starts. The protocol is defined in
//! `druid_core::sidecar::recovery`.

use druid_core::sidecar::initialize::{Action, LeaseInstruction};
use druid_core::sidecar::recovery::{Order, OrderProgress};

use super::initialization::{InitError, Parts};
use super::mounted::MemberConfig;

impl Parts {
    /// Records the hold on the volume, then reports the state of the data. The record keeps the hold in effect if the
    /// pod restarts while the Lease is unreadable.
    pub(super) async fn hold(
        &self,
        instruction: &LeaseInstruction,
        config: &MemberConfig,
    ) -> Result<(), InitError> {
        self.data.hold(true).await.map_err(InitError::Data)?;
        let data = self.data.member_data().await.map_err(InitError::Data)?;
        self.report(instruction, OrderProgress::Holds { data }, config)
            .await;
        Ok(())
    }

    /// Executes an order and reports the outcome.
    pub(super) async fn execute_order(
        &self,
        instruction: &LeaseInstruction,
        order: Order,
        action: Action,
        config: &MemberConfig,
    ) -> Result<(), InitError> {
        tracing::warn!(?order, "executing recovery order");
        let done = self
            .execute_and_record(instruction, order, action, config)
            .await;
        let progress = match &done {
            Ok(()) => OrderProgress::Done,
            Err(error) => OrderProgress::Failed {
                why: error.to_string(),
            },
        };
        self.report(instruction, progress, config).await;
        done
    }

    async fn execute_and_record(
        &self,
        instruction: &LeaseInstruction,
        order: Order,
        action: Action,
        config: &MemberConfig,
    ) -> Result<(), InitError> {
        let LeaseInstruction::Order(instruction) = instruction else {
            return Ok(());
        };
        let memory = instruction.begin(order);
        let remember = |memory| async { self.data.remember(memory).await.map_err(InitError::Data) };
        // An order that creates a cluster must be completed after a crash, even if it is revoked in the meantime.
        if order.creates_cluster() {
            remember(memory.clone()).await?;
        }
        self.act(action, config).await?;
        remember(memory.done()).await?;
        self.data.hold(false).await.map_err(InitError::Data)
    }

    /// Reports progress if the Lease contains an order.
    pub(super) async fn report(
        &self,
        instruction: &LeaseInstruction,
        progress: OrderProgress,
        config: &MemberConfig,
    ) {
        if let LeaseInstruction::Order(instruction) = instruction {
            let report = instruction.report(progress);
            self.leases.report(&config.name, report).await;
        }
    }
}
