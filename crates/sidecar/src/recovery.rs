//! Executes the operator's orders during a recovery from quorum loss or a restore task, before etcd starts. The
//! protocol is defined in `druid_sidecar_core::recovery`.

use std::sync::Arc;

use druid_backup_core::point::Target;
use druid_backup_core::timeline::Reason;
use druid_etcd_format::Revision;
use druid_sidecar_core::backup_report::RestoreReport;
use druid_sidecar_core::initialize::{Action, Data, LeaseInstruction, Volume};
use druid_sidecar_core::recovery::{
    Instruction, InstructionAction, MemberData, Memory, Order, OrderProgress, SeedOutcome,
};

use super::api::Api;
use super::initialization::{InitError, Parts};
use super::mounted_config::MemberConfig;
use super::peer_urls::{stop_etcd, wrapper_port};
use super::restorer::{self, RestoreRequest};
use super::seed::wal_replay::ReplayOn;
use super::seed::{Journal, final_backup};

/// How far an order got in one initialization.
enum Executed {
    Completely,
    /// etcd must first apply the WAL. The order continues with the next initialization.
    UntilReplay,
}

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

    /// After a failed initialization, reports a volume that cannot be read or written, with as much of its content as
    /// is readable. A recovery would otherwise wait for this member until it times out.
    pub(super) async fn report_disk_fault(&self) {
        let Ok(config) = self.source.member_config() else {
            return;
        };
        let LeaseInstruction::Order(instruction) = self.leases.read(&config.name).await.1 else {
            return;
        };
        let action = instruction.follow(self.data.recovered().await.unwrap_or_default().as_ref());
        if action == InstructionAction::Done || self.data.inspect(&[]).await == Ok(Data::Locked) {
            return;
        }
        let written = match self.data.volume().await {
            Ok(Volume::Foreign(_)) => return,
            Ok(Volume::Ours) => self.data.hold(true).await,
            Err(why) => Err(why),
        };
        let data = self.data.member_data().await;
        let Some(why) = data.clone().and(written).err() else {
            return;
        };
        // The answer to a revocation asserts that no cluster was started, which a broken disk cannot show.
        let mut report = instruction.report(
            if action == InstructionAction::Hold && instruction.revokes.is_none() {
                OrderProgress::Holds {
                    data: data.unwrap_or_else(|why| MemberData::Broken { why }),
                }
            } else {
                OrderProgress::Failed { why: why.clone() }
            },
        );
        report.disk = Some(why);
        self.leases.report(&config.name, report).await;
    }

    /// Executes an order and reports the outcome.
    pub(super) async fn execute_order(
        &self,
        lease: &LeaseInstruction,
        order: Order,
        action: Action,
        config: &MemberConfig,
    ) -> Result<(), InitError> {
        let LeaseInstruction::Order(instruction) = lease else {
            return Ok(());
        };
        tracing::warn!(?order, "executing recovery order");
        let done = Box::pin(self.execute_and_record(instruction, order, action, config)).await;
        let progress = match &done {
            Ok(Executed::UntilReplay) => return Ok(()),
            Ok(Executed::Completely) => OrderProgress::Done,
            Err(error) => OrderProgress::Failed {
                why: error.to_string(),
            },
        };
        self.seed.replay.discard();
        self.report(lease, progress, config).await;
        done.map(drop)
    }

    async fn execute_and_record(
        &self,
        instruction: &Instruction,
        order: Order,
        action: Action,
        config: &MemberConfig,
    ) -> Result<Executed, InitError> {
        if let Some(plan) = instruction
            .plan
            .filter(|_| instruction.order == Order::Restore)
        {
            let checked = self
                .seed
                .blocking(move |it, runtime| it.require_tested_revision(runtime, plan));
            checked.await.map_err(InitError::Restore)?;
        }
        let memory = instruction.begin(order);
        // An order that creates a cluster must be completed after a crash, even if it is revoked in the meantime. A
        // restore task stays revocable until it has backed up the data.
        if order.creates_cluster() && order != Order::Rewind {
            self.remember(memory.clone()).await?;
        }
        self.members.expect_list(false);
        let executed = match order {
            Order::Rewind => self.rewind(instruction, config).await?,
            Order::Fork => self.fork(instruction, config).await?,
            Order::Restore => {
                let report = self
                    .restore(config, request(instruction, Reason::Restore))
                    .await?;
                self.record_outcome(self.journal(instruction).await?, &report)
                    .await?
            }
            Order::Hold | Order::Alone | Order::Join => {
                self.act(action, config).await?;
                Executed::Completely
            }
        };
        if let Executed::Completely = executed {
            self.remember(memory.done()).await?;
            self.seed.end_hold(action).await;
            self.data.hold(false).await.map_err(InitError::Data)?;
        }
        Ok(executed)
    }

    /// Backs up the data and restores the planned point. After a failure that left the data unchanged, the order counts
    /// as not started, so that the operator can revoke it and restart the previous cluster.
    async fn rewind(
        &self,
        instruction: &Instruction,
        config: &MemberConfig,
    ) -> Result<Executed, InitError> {
        let mut journal = self.journal(instruction).await?;
        let data = self.data.member_data().await.map_err(InitError::Data)?;
        let mut earlier_old_data = None;
        // After a crash, the restored data may already be in place. It must not be taken for the previous state.
        if self.is_unchanged(&journal).await? {
            self.remember(journal.earlier.clone()).await?;
            if let MemberData::Data { .. } = data {
                let on = if config.file.several() {
                    ReplayOn::Copy
                } else {
                    ReplayOn::SingleMember
                };
                let applied = self
                    .seed
                    .blocking(move |it, _| it.replay.applied(&it.dir, on))
                    .await;
                let Some(applied) = applied.map_err(InitError::Restore)? else {
                    return Ok(Executed::UntilReplay);
                };
                let stored = self
                    .seed
                    .blocking(move |it, runtime| final_backup::store(it, runtime, &applied));
                let failed =
                    |why| InitError::Restore(format!("cannot back up the current data: {why}"));
                journal.previous = stored.await.map_err(failed)?;
                self.seed.replay.discard();
                earlier_old_data = self
                    .seed
                    .blocking(|it, _| Ok(it.dir.moved_aside()?))
                    .await
                    .ok();
            }
        }
        self.write_journal(journal.clone()).await?;
        self.remember(instruction.begin(Order::Rewind)).await?;
        match self
            .restore(config, request(instruction, Reason::PointInTime))
            .await
        {
            Ok(report) => {
                if let Some(kept) = earlier_old_data.filter(|_| journal.previous.is_some()) {
                    let config = config.clone();
                    let freed = self
                        .seed
                        .blocking(move |it, _| it.free_space_for_undo(&config, &kept));
                    if let Err(error) = freed.await {
                        tracing::warn!(error, "deleting the old data failed");
                    }
                }
                self.record_outcome(journal, &report).await
            }
            Err(error) => {
                if self.is_unchanged(&journal).await? {
                    self.remember(journal.earlier).await?;
                }
                Err(error)
            }
        }
    }

    /// Continues with the local data at a bumped revision. The cluster is down, so it starts without the bump rather
    /// than not at all.
    async fn fork(
        &self,
        instruction: &Instruction,
        config: &MemberConfig,
    ) -> Result<Executed, InitError> {
        let journal = self.journal(instruction).await?;
        let seen = request(instruction, Reason::Recovery).seen;
        let member = restorer::Target {
            name: config.name.clone(),
            peer_urls: config.peer_urls.clone(),
        };
        let bumped = if instruction.revokes.is_some() {
            Err("the task has ended".to_owned())
        } else {
            let bumped = self.seed.blocking(move |it, runtime| {
                let applied = it.replay.applied(&it.dir, ReplayOn::Survivor)?;
                applied
                    .map(|applied| it.bump(runtime, &applied, &member, seen))
                    .transpose()
            });
            bumped.await
        };
        match bumped {
            Ok(None) => Ok(Executed::UntilReplay),
            Ok(Some(report)) => {
                self.publish_restore(config, report.clone()).await;
                self.record_outcome(journal, &report).await
            }
            Err(why) => {
                tracing::error!(why, "revision bump failed; continuing without it");
                self.act(Action::Alone, config).await?;
                Ok(Executed::Completely)
            }
        }
    }

    async fn remember(&self, memory: Memory) -> Result<(), InitError> {
        self.data.remember(memory).await.map_err(InitError::Data)
    }

    async fn journal(&self, instruction: &Instruction) -> Result<Journal, InitError> {
        let task = instruction.task.clone();
        self.seed
            .blocking(|it, _| it.journal(task))
            .await
            .map_err(InitError::Data)
    }

    async fn write_journal(&self, journal: Journal) -> Result<(), InitError> {
        self.seed
            .blocking(move |it, _| it.write_journal(&journal))
            .await
            .map_err(InitError::Data)
    }

    /// Every restore gives the data a new cluster ID.
    async fn is_unchanged(&self, journal: &Journal) -> Result<bool, InitError> {
        let cluster = self
            .seed
            .blocking(|it, _| it.cluster())
            .await
            .map_err(InitError::Data)?;
        Ok(cluster.map(|it| it.0) == journal.cluster)
    }

    async fn record_outcome(
        &self,
        mut journal: Journal,
        report: &RestoreReport,
    ) -> Result<Executed, InitError> {
        journal.outcome = Some(SeedOutcome {
            source: report.point.revision,
            bumped_to: report.bumped_to,
            timeline: report.timeline,
            previous: journal.previous,
        });
        self.write_journal(journal).await?;
        Ok(Executed::Completely)
    }

    /// Reports progress if the Lease contains an order.
    pub(super) async fn report(
        &self,
        instruction: &LeaseInstruction,
        progress: OrderProgress,
        config: &MemberConfig,
    ) {
        let LeaseInstruction::Order(instruction) = instruction else {
            return;
        };
        let mut report = instruction.report(progress);
        match &report.course {
            OrderProgress::Holds {
                data: MemberData::Data { .. },
            } if instruction.revokes.is_none() => {
                report.lineage = Some(self.seed.lineage(&instruction.task).await);
            }
            OrderProgress::Done => {
                report.outcome = self
                    .journal(instruction)
                    .await
                    .ok()
                    .and_then(|it| it.outcome);
            }
            OrderProgress::Holds { .. } | OrderProgress::Failed { .. } => {}
        }
        self.leases.report(&config.name, report).await;
    }
}

/// Stops each etcd that has applied the WAL for an order, so that its container restarts and the order continues.
pub(super) async fn supervise_replay(api: Arc<Api>) {
    let parts = api.initialization.parts();
    loop {
        parts.seed.replay.finished(&api.clients).await;
        api.initialization.etcd_runs();
        let port = wrapper_port(&parts.leases, &api.source).await;
        if let Err(why) = stop_etcd(&api.clients, port).await
            && let Ok(config) = api.source.member_config()
        {
            tracing::error!(why, "stopping etcd failed");
            let why = format!(
                "cannot stop etcd after it has applied the WAL ({why}); restart the etcd container"
            );
            let (_, instruction) = parts.leases.read(&config.name).await;
            parts
                .report(&instruction, OrderProgress::Failed { why }, &config)
                .await;
        }
    }
}

/// An older operator sends no plan.
fn request(instruction: &Instruction, reason: Reason) -> RestoreRequest {
    let plan = instruction.plan;
    RestoreRequest {
        timeline: plan.and_then(|it| it.timeline),
        target: plan
            .and_then(|it| it.revision)
            .map_or(Target::Latest, Target::Revision),
        reason,
        task: plan.and_then(|it| it.task),
        seen: plan.map_or(Revision::FIRST, |it| it.seen),
    }
}
