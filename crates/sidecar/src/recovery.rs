//! Executes the operator's orders during a recovery from quorum loss or a restore task, before etcd starts. The
//! protocol is defined in [`druid_sidecar_core::recovery`]. The member that creates the new cluster is the *seed*.
//!
//! **Invariant:** a member that may have created a new cluster never answers a revocation with a hold, provided that it
//! keeps its volume. The operator would otherwise restart the previous cluster next to the new one.
//!
//! The invariant holds because of the order of these steps, between any two of which the sidecar may crash:
//! 1. The volume records an order that creates a cluster as started. From then on, a revocation does not stop the order.
//! 2. The order replaces or converts the data. After a crash, this step is repeated.
//! 3. The volume records the order as complete, so that a restart does not replace the data again.
//! 4. The hold is released, and the member Lease receives the report.
//!
//! Replaced data is moved aside. Only [`rewind`], the order of a restore task, may then delete it.

mod reports;
mod rewind;

use std::sync::Arc;

use druid_backup_core::point::Target;
use druid_backup_core::restorable::{DataLoss, LossId};
use druid_backup_core::timeline::Reason;
use druid_etcd_format::Revision;
use druid_sidecar_core::backup_report::RestoreReport;
use druid_sidecar_core::data_loss::{ACCEPT_LOSS, annotate_command};
use druid_sidecar_core::initialize::{Action, LeaseInstruction, Probe};
use druid_sidecar_core::recovery::{Instruction, Order, OrderProgress, OrderRecord, SeedOutcome};
use jiff::Timestamp;

use super::api::Api;
use super::data::DataError;
use super::initialization::{InitError, Initializer, RestoreFailure};
use super::mounted_config::MemberConfig;
use super::peer_urls::{stop_etcd, wrapper_port};
use super::restorer::{RestoreRequest, RestoredMember};
use super::seed::SeedError;
use super::seed::held_data::HeldData;
use super::seed::journal::{Journal, JournalError};
use super::seed::wal_replay::ReplayOn;

/// How far an order got in one initialization.
enum Executed {
    Completely,
    /// etcd must first apply the WAL. The order continues with the next initialization.
    UntilReplay,
}

impl Initializer {
    /// Records the hold on the volume, then reports the state of the data. The record keeps the hold in effect if the
    /// pod restarts while the Lease is unreadable.
    pub(super) async fn hold(
        &self,
        task: &str,
        lease: &LeaseInstruction,
        held_data: &mut HeldData,
        config: &MemberConfig,
    ) -> Result<(), DataError> {
        self.data.record_hold().await?;

        let data = held_data.for_task(task, &self.data).await?;
        self.report_order(lease, OrderProgress::Holds { data }, config)
            .await;
        Ok(())
    }

    /// Ends the hold, if there is one, after `action` has prepared the data.
    pub(super) async fn release_hold(&self, action: Action) -> Result<(), DataError> {
        // This reads the record of the hold, so it comes first.
        self.seed.end_hold(action).await;
        self.data.discard_prepared_restore(Timestamp::MAX).await;
        self.data.clear_hold().await
    }

    /// Executes an order and reports the outcome. `order` differs from the order in the Lease if it was interrupted
    /// and has since been revoked.
    pub(super) async fn execute_order(
        &self,
        lease: &LeaseInstruction,
        order: Order,
        action: Action,
        held_data: HeldData,
        config: &MemberConfig,
    ) -> Result<(), InitError> {
        let LeaseInstruction::Order(instruction) = lease else {
            return Ok(());
        };

        tracing::warn!(?order, "executing recovery order");
        self.seed.meter.start("checking the data", None);
        let execution = self.execute_and_record(instruction, order, action, held_data, config);
        let result = tokio::select! {
            result = Box::pin(execution) => result,
            never = self.report_stages(instruction, config), if order.creates_cluster() => match never {},
        };

        let progress = match &result {
            // The initialization succeeds, so that the isolated etcd starts.
            Ok(Executed::UntilReplay) => {
                self.seed.meter.start("applying the WAL", None);
                self.report_stage(instruction, config).await;
                return Ok(());
            }
            Ok(Executed::Completely) => OrderProgress::Done,
            Err(error) => OrderProgress::Failed {
                why: error.to_string(),
            },
        };

        self.seed.replay.discard();
        self.report_order(lease, progress, config).await;
        result.map(drop)
    }

    async fn execute_and_record(
        &self,
        instruction: &Instruction,
        order: Order,
        action: Action,
        held_data: HeldData,
        config: &MemberConfig,
    ) -> Result<Executed, InitError> {
        // This check precedes the record, so that its failure leaves the order revocable.
        if instruction.order == Order::Restore
            && let Some(plan) = instruction.plan
        {
            self.seed
                .blocking(move |seed, runtime| seed.require_tested_revision(runtime, plan))
                .await
                .map_err(RestoreFailure::TestedRevision)?;
        }

        let record = instruction.begin(order);
        if is_irrevocable_from_start(order) {
            self.data.record_order(record.clone()).await?;
        }

        // A seed has no cluster that could list its members. The action of a join sets this again.
        self.members.expect_list(false);
        let executed = match order {
            Order::Rewind => self.rewind(instruction, held_data, config).await?,
            Order::Fork => self.fork(instruction, config).await?,
            Order::Restore => self.restore_backup(instruction, config).await?,
            Order::Hold | Order::Alone | Order::Join => {
                self.execute_action(action, None, config).await?;
                Executed::Completely
            }
        };

        if let Executed::Completely = executed {
            self.data.record_order(record.done()).await?;
            self.release_hold(action).await?;
        }
        Ok(executed)
    }

    /// Replaces the local data with the backup. The local data is moved aside, and is not backed up.
    async fn restore_backup(
        &self,
        instruction: &Instruction,
        config: &MemberConfig,
    ) -> Result<Executed, InitError> {
        let request = restore_request(instruction, Reason::Restore);
        let report = self.restore(request, None, config).await?;

        let journal = self.seed.journal(&instruction.task).await?;
        self.record_outcome(journal, &report).await?;
        Ok(Executed::Completely)
    }

    /// Continues with the local data at a bumped revision. Without the bump, clients can see the revisions of lost writes
    /// again, and their watches miss changes. A failed bump is therefore retried, unless the user accepts that.
    async fn fork(
        &self,
        instruction: &Instruction,
        config: &MemberConfig,
    ) -> Result<Executed, InitError> {
        let journal = self.seed.journal(&instruction.task).await?;

        // A restart during the replay means that the isolated etcd has crashed.
        if self.seed.replay.is_unfinished() {
            self.require_startable_data().await?;
        }

        let request = restore_request(instruction, Reason::Recovery);
        let unbumped = DataLoss {
            id: LossId::Revision(request.seen),
            description: "watches can miss changes".to_owned(),
        };
        let may_omit_bump = request.accepted.accepts(&unbumped)
            || self.accepted_loss(config).await.accepts(&unbumped);

        // A replay that never ends cannot fail, so the end of the task counts as a failure too.
        let bumped = if may_omit_bump && instruction.revokes.is_some() {
            Err(SeedError::TaskEnded)
        } else {
            self.apply_wal_and_bump(request.seen, config).await
        };

        match bumped {
            Ok(None) => return Ok(Executed::UntilReplay),
            Ok(Some(report)) => self.record_outcome(journal, &report).await?,
            Err(error) => {
                self.require_startable_data().await?;
                if !may_omit_bump {
                    let etcd = self.writer.as_deref().unwrap_or("NAME");
                    return Err(InitError::RevisionBump {
                        command: annotate_command(etcd, ACCEPT_LOSS, unbumped.id),
                        loss: unbumped,
                        source: Box::new(error),
                    });
                }
                tracing::error!(
                    why = error.to_string(),
                    "revision bump failed; continuing without it"
                );
                self.execute_action(Action::Alone, None, config).await?;
            }
        }
        Ok(Executed::Completely)
    }

    /// Fails if the data has become corrupt since the hold, and makes the order revocable.
    ///
    /// The cleanup of the task would otherwise wait forever for a seed that cannot start. The invariant holds, because
    /// only an isolated etcd has run since the order began, and no etcd will serve this data.
    async fn require_startable_data(&self) -> Result<(), InitError> {
        let data = self.data.inspect(&[Probe::Deep]).await?;
        let Some(why) = data.corruption() else {
            return Ok(());
        };

        // The next recovery must not select this data again, also if the scan alone cannot predict the failure.
        self.data.record_failed_start().await?;
        self.data.record_order(OrderRecord::none()).await?;
        Err(InitError::CorruptSeed(why.to_owned()))
    }

    /// Returns `None` if etcd must apply the WAL first.
    async fn apply_wal_and_bump(
        &self,
        seen: Revision,
        config: &MemberConfig,
    ) -> Result<Option<RestoreReport>, SeedError> {
        let Some(applied) = self.seed.apply_wal(ReplayOn::Survivor).await? else {
            return Ok(None);
        };

        let member = RestoredMember::from(config);
        let staged = self
            .seed
            .blocking(move |seed, runtime| {
                seed.stage_revision_bump(runtime, &applied, &member, seen)
            })
            .await?;
        Ok(Some(self.swap_in_restore(staged, None, config).await?))
    }

    /// Stores the outcome on the volume, so that a restarted sidecar can still report it.
    async fn record_outcome(
        &self,
        mut journal: Journal,
        report: &RestoreReport,
    ) -> Result<(), JournalError> {
        journal.outcome = Some(SeedOutcome {
            source: report.point.revision,
            bumped_to: report.bumped_to,
            timeline: report.timeline,
            previous: journal.undo_point,
        });
        self.seed.write_journal(journal).await
    }
}

/// An order that creates a cluster must be completed after a crash, even if it is revoked in the meantime. A restore task
/// stays revocable until it has backed up the data, so [`rewind`] writes the record itself.
fn is_irrevocable_from_start(order: Order) -> bool {
    order.creates_cluster() && order != Order::Rewind
}

fn restore_request(instruction: &Instruction, reason: Reason) -> RestoreRequest {
    match instruction.plan {
        Some(plan) => RestoreRequest {
            timeline: plan.timeline,
            target: plan.revision.map_or(Target::Latest, Target::Revision),
            reason,
            task: plan.task,
            seen: plan.seen,
            reported: None,
            accepted: plan.loss,
            restores_users: plan.restores_users,
        },
        // An older operator sends no plan.
        None => RestoreRequest {
            reason,
            ..RestoreRequest::latest()
        },
    }
}

/// Stops each etcd that has applied the WAL for an order, so that its container restarts and the order continues.
pub(super) async fn supervise_replay(api: Arc<Api>) {
    let initializer = api.initialization.initializer();
    loop {
        initializer.seed.replay.finished(&api.clients).await;

        // The poll of the local member does not reach an isolated etcd, so it has not reset the status.
        api.initialization.on_etcd_started();

        let port = wrapper_port(&initializer.leases, &api.source).await;
        if let Err(error) = stop_etcd(&api.clients, port).await {
            initializer.report_failed_stop(&error).await;
        }
    }
}
