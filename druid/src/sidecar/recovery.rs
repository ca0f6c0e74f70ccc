//! Follows the operator while it recovers the cluster from the loss of its quorum: before etcd starts,
//! this member's lease may have an instruction. `druid_core::sidecar::recovery` is what they agree on.

use druid_core::sidecar::initialize::{Action, LeaseInstruction};
use druid_core::sidecar::recovery::{Order, OrderProgress};

use super::initialization::{InitError, Parts};
use super::mounted::MemberConfig;

impl Parts {
    /// Waits, which the volume remembers, and says what it holds.
    pub(super) async fn hold(
        &self,
        instruction: &LeaseInstruction,
        ours: &MemberConfig,
    ) -> Result<(), InitError> {
        self.data.hold(true).await.map_err(InitError::Data)?;
        let data = self.data.holding().await.map_err(InitError::Data)?;
        self.report(instruction, OrderProgress::Holds { data }, ours)
            .await;
        Ok(())
    }

    /// Carries out an order, and says how that went.
    pub(super) async fn obey(
        &self,
        instruction: &LeaseInstruction,
        order: Order,
        action: Action,
        ours: &MemberConfig,
    ) -> Result<(), InitError> {
        tracing::warn!(?order, "the cluster is being recovered");
        let done = self.carry_out(instruction, order, action, ours).await;
        let course = match &done {
            Ok(()) => OrderProgress::Done,
            Err(error) => OrderProgress::Failed {
                why: error.to_string(),
            },
        };
        self.report(instruction, course, ours).await;
        done
    }

    async fn carry_out(
        &self,
        instruction: &LeaseInstruction,
        order: Order,
        action: Action,
        ours: &MemberConfig,
    ) -> Result<(), InitError> {
        let LeaseInstruction::Order(instruction) = instruction else {
            return Ok(());
        };
        let memory = instruction.begin(order);
        let remember = |memory| async { self.data.remember(memory).await.map_err(InitError::Data) };
        if order.founds() {
            remember(memory.clone()).await?;
        }
        self.act(action, ours).await?;
        remember(memory.done()).await?;
        self.data.hold(false).await.map_err(InitError::Data)
    }

    /// Says how it goes, if there is an order.
    pub(super) async fn report(
        &self,
        instruction: &LeaseInstruction,
        course: OrderProgress,
        ours: &MemberConfig,
    ) {
        if let LeaseInstruction::Order(instruction) = instruction {
            let report = instruction.report(course);
            self.leases.report(&ours.name, report).await;
        }
    }
}
