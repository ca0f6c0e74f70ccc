//! Reports the progress of an order to the operator, through the member Lease.

use std::convert::Infallible;
use std::time::Duration;

use druid_sidecar_core::initialize::{LeaseInstruction, LocalData, VolumeOwner};
use druid_sidecar_core::recovery::{
    Instruction, InstructionAction, MemberData, OrderProgress, OrderStage,
};

use crate::initialization::Initializer;
use crate::mounted_config::MemberConfig;
use crate::peer_urls::StopError;

/// Each stage costs a write to the Lease and one to the task, so the delay between two stages grows.
const FIRST_STAGE_DELAY: Duration = Duration::from_secs(1);
const MAX_STAGE_DELAY: Duration = Duration::from_secs(10);

/// A volume that cannot be read or written.
struct DiskFault {
    message: String,
    /// The data may be intact if only writes fail.
    data: MemberData,
}

impl Initializer {
    /// Reports progress if the Lease contains an order.
    pub(crate) async fn report_order(
        &self,
        lease: &LeaseInstruction,
        progress: OrderProgress,
        config: &MemberConfig,
    ) {
        let LeaseInstruction::Order(instruction) = lease else {
            return;
        };

        let mut report = instruction.report(progress);
        match &report.progress {
            // The operator chooses between this data and the backup. After a revocation, there is nothing to choose.
            OrderProgress::Holds {
                data: MemberData::Data { revision, .. },
            } if instruction.revokes.is_none() => {
                report.lineage = Some(self.seed.lineage(&instruction.task, *revision).await);
            }
            OrderProgress::Done => {
                if let Ok(journal) = self.seed.journal(&instruction.task).await {
                    report.outcome = journal.outcome;
                }
            }
            OrderProgress::Holds { .. } | OrderProgress::Failed { .. } => {}
        }

        self.leases.report(&config.name, report).await;
    }

    /// Reports the stage of the running order, until the future is dropped.
    pub(super) async fn report_stages(
        &self,
        instruction: &Instruction,
        config: &MemberConfig,
    ) -> Infallible {
        let mut delay = FIRST_STAGE_DELAY;
        loop {
            tokio::time::sleep(delay).await;
            self.report_stage(instruction, config).await;
            delay = MAX_STAGE_DELAY.min(delay + delay / 4);
        }
    }

    pub(super) async fn report_stage(&self, instruction: &Instruction, config: &MemberConfig) {
        let (activity, percent) = self.seed.meter.current_stage();
        let stage = OrderStage {
            activity: activity.to_owned(),
            percent,
        };
        self.leases
            .report_stage(&config.name, instruction, &stage)
            .await;
    }

    /// After a failed initialization, reports a volume that cannot be read or written, with as much of its content as
    /// is readable. A recovery would otherwise wait for this member until it times out.
    pub(crate) async fn report_disk_fault(&self) {
        let Ok(config) = self.source.member_config() else {
            return;
        };
        let lease = self.leases.member(&config.name).await;
        let LeaseInstruction::Order(instruction) = lease.instruction else {
            return;
        };

        let record = self.data.order_record().await.unwrap_or_default();
        let action = instruction.follow(record.as_ref());
        if action == InstructionAction::Done {
            return;
        }
        let Some(fault) = self.find_disk_fault().await else {
            return;
        };

        // A hold in response to a revocation asserts that no cluster was started, which a broken disk cannot show.
        let progress = if action == InstructionAction::Hold && instruction.revokes.is_none() {
            OrderProgress::Holds { data: fault.data }
        } else {
            OrderProgress::Failed {
                why: fault.message.clone(),
            }
        };

        let mut report = instruction.report(progress);
        report.disk = Some(fault.message);
        self.leases.report(&config.name, report).await;
    }

    /// Tries to record a hold and to read the data. A running etcd and another namespace's volume are not faults.
    async fn find_disk_fault(&self) -> Option<DiskFault> {
        if let Ok(LocalData::Locked) = self.data.inspect(&[]).await {
            return None;
        }

        let written = match self.data.claim().await {
            Ok(VolumeOwner::Foreign(_)) => return None,
            Ok(VolumeOwner::Ours) => self.data.record_hold().await,
            Err(error) => Err(error),
        };

        match (self.data.member_data().await, written) {
            (Ok(_), Ok(())) => None,
            (Ok(data), Err(write_error)) => Some(DiskFault {
                message: write_error.to_string(),
                data,
            }),
            (Err(read_error), _) => Some(DiskFault {
                message: read_error.to_string(),
                data: MemberData::Broken {
                    why: read_error.to_string(),
                },
            }),
        }
    }

    /// Reports that the order cannot continue, because the isolated etcd still runs.
    pub(super) async fn report_failed_stop(&self, error: &StopError) {
        let Ok(config) = self.source.member_config() else {
            return;
        };
        tracing::error!(why = error.to_string(), "stopping etcd failed");

        let why = format!(
            "cannot stop etcd after it has applied the WAL ({error}); restart the etcd container"
        );
        let lease = self.leases.member(&config.name).await;
        self.report_order(&lease.instruction, OrderProgress::Failed { why }, &config)
            .await;
    }
}
