//! Executes maintenance in a loop: observe all members, get the next step from `druid_operator_core::ops_task`, and
//! execute it.

use std::collections::BTreeMap;
use std::time::Duration;

use druid_api::TaskResult;
use druid_common::clock::now;
use druid_etcd::defragment::{DefragmentError, defragment};
use druid_etcd::transport::call;
use druid_etcd::{Compactions, Kind};
use druid_etcd_format::call::Call;
use druid_operator_core::ops_task::{
    Backups, Covered, Maintenance, Next, Progress, SnapshotRequest, TaskFailure, TaskOutput,
    begin_compaction, covered, maintenance_summary, record_cleared_no_space, record_compaction,
    record_defragmentation, restore_check,
};
use druid_sidecar_core::recovery::test_restore::Capacity;
use druid_sidecar_core::relay::SidecarRequest;
use druid_upgrade::etcd::cluster::{Answer, ClusterState};
use druid_upgrade::etcd::member::MemberName;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::runner::{Operation, Outcome, TaskContext, run};
use crate::etcds::Cluster;
use crate::relay::{Channel, MemberClient};
use crate::sidecar_client::SidecarClient;

/// The timeout of inexpensive etcd requests.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long one attempt waits for unhealthy members before each step.
const HEALTH_TIMEOUT: Duration = Duration::from_mins(1);
/// An upload can take minutes, and each relayed call writes a Lease.
const OPEN_READ_DELAY: Duration = Duration::from_secs(15);
const DELTA_TIMEOUT: Duration = Duration::from_mins(1);
/// How long the members may take to free the compacted revisions.
const COMPACTION_TIMEOUT: Duration = Duration::from_mins(5);

/// Observes the members before every step.
pub(super) trait MemberSource {
    /// Returns a client for each member, and the current cluster state.
    async fn observe(
        &mut self,
    ) -> Result<(Vec<(MemberName, MemberClient)>, ClusterState), TaskFailure>;

    /// Returns the relay to a member's sidecar, if it has one.
    async fn sidecar_relay(&self, member: &MemberName) -> Result<Option<Channel>, TaskFailure>;
}

impl MemberSource for Cluster {
    async fn observe(
        &mut self,
    ) -> Result<(Vec<(MemberName, MemberClient)>, ClusterState), TaskFailure> {
        self.ask().await
    }

    async fn sidecar_relay(&self, member: &MemberName) -> Result<Option<Channel>, TaskFailure> {
        Box::pin(self.relay_to(member)).await
    }
}

/// Runs one attempt.
pub(super) async fn attempt(
    task: &TaskContext,
    wanted: &Maintenance,
) -> Result<TaskOutput, TaskFailure> {
    let compacts = wanted.compact.is_some() && task.attempt.result.compacted_revision.is_none();
    let mut cluster = task.cluster();
    let (backups, shortfall) = if task.attempt.store && compacts {
        let (_, before) = Box::pin(cluster.ask()).await?;
        let backups = Box::pin(backups(task, wanted, &mut cluster, &before)).await?;
        let shortfall = wanted.shortfall(&before, &backups);
        (backups, shortfall)
    } else {
        (Backups::None, None)
    };
    let mut work = Work {
        cluster,
        free: Box::pin(free_space(task)).await,
        wanted,
        backups,
        result: task.attempt.result.clone(),
        deadline: task.deadline,
        timeout: HEALTH_TIMEOUT,
        postponed: None,
        reporter: |progress| task.reporter.progress(progress),
    };
    let mut output = run(&mut work).await?;
    if let TaskOutput::Done(summary, _) = &mut output
        && let Some(shortfall) = shortfall
    {
        *summary = format!("{summary}; {shortfall}");
    }
    Ok(output)
}

/// Lists the latest snapshots, after an attempt to back up the cluster. A delta snapshot usually suffices, but not if deltas
/// are disabled, or the chain has a gap or is too long for the relay. Only a shortage of space justifies a full snapshot.
async fn backups(
    task: &TaskContext,
    wanted: &Maintenance,
    cluster: &mut Cluster,
    before: &ClusterState,
) -> Result<Backups, TaskFailure> {
    let leader = task.leading_sidecar().await?;
    let Some(revision) = wanted.revision_to_back_up(before) else {
        let mut listed = list(&leader).await?;
        if wanted.needs_delta(before, &listed) {
            listed = take_delta_and_list(task, &leader).await?;
        }
        return Ok(Backups::Covering(listed));
    };

    let mut listed = take_delta_and_list(task, &leader).await;
    if listed.iter().flatten().all(|it| it.revision < revision) {
        let full = SnapshotRequest::Full { is_final: false };
        // A slow store gets time to save the history. One that cannot even be listed must not prolong the outage.
        let mut timeout = task.request_timeout() / 2;
        if listed.is_err() {
            timeout = timeout.min(before.read_allowance() + DELTA_TIMEOUT);
        }
        listed = take_and_list(&leader, full, timeout).await;
    }
    Backups::after_snapshots(listed, before, &cluster.ask().await?.1)
}

async fn take_delta_and_list(
    task: &TaskContext,
    leader: &SidecarClient,
) -> Result<Vec<Covered>, TaskFailure> {
    task.report(
        "Taking a snapshot before the compaction",
        &task.attempt.result,
    );
    take_and_list(leader, SnapshotRequest::Delta, DELTA_TIMEOUT).await
}

/// A failed snapshot is no error, because compacting what is already backed up may free enough.
async fn take_and_list(
    leader: &SidecarClient,
    take: SnapshotRequest,
    timeout: Duration,
) -> Result<Vec<Covered>, TaskFailure> {
    if let Err(error) = leader.take(take, timeout).await {
        tracing::warn!(%error, "snapshot before the compaction failed");
    }
    list(leader).await
}

async fn list(leader: &SidecarClient) -> Result<Vec<Covered>, TaskFailure> {
    let answer = leader.latest().await?;
    covered(answer.status.as_u16(), &answer.body)
}

/// Returns the free bytes on the volume of each pod. Older sidecars do not report them.
async fn free_space(task: &TaskContext) -> Vec<(String, u64)> {
    let all = task
        .sidecars_of(&task.attempt.sidecar)
        .await
        .unwrap_or_default();
    let requests = all.into_iter().map(|(pod, sidecar)| async move {
        let answer = sidecar?
            .request(SidecarRequest::Capacity, REQUEST_TIMEOUT)
            .await
            .ok()?;
        let capacity: Capacity = restore_check(answer.status.as_u16(), &answer.body).ok()?;
        Some((pod, capacity.free))
    });
    join_all(requests).await.into_iter().flatten().collect()
}

/// The state of a maintenance attempt.
pub(super) struct Work<'a, P, T> {
    pub(super) cluster: P,
    pub(super) wanted: &'a Maintenance,
    pub(super) backups: Backups,
    /// The free bytes on the volume of each pod.
    pub(super) free: Vec<(String, u64)>,
    /// The result of the completed steps.
    pub(super) result: TaskResult,
    pub(super) deadline: Instant,
    /// How long to wait for unhealthy members.
    pub(super) timeout: Duration,
    /// The step that waits for a snapshot or a hash to end.
    pub(super) postponed: Option<Next>,
    /// Called before and after each step.
    pub(super) reporter: T,
}

impl<P: MemberSource, T: Fn(Progress)> Operation for Work<'_, P, T> {
    const POLL_INTERVAL: Duration = Duration::from_secs(1);

    async fn step(&mut self) -> Result<Outcome, TaskFailure> {
        let (mut members, state) = self.cluster.observe().await?;
        let next = self
            .wanted
            .next(&self.result, &state, &self.backups, now())?;
        if next == Next::Finished {
            let result = Box::new(self.result.clone());
            let output = TaskOutput::Done(maintenance_summary(&result), result);
            return Ok(Outcome::Finished(output));
        }
        if let Next::Compact(revision) = next {
            begin_compaction(&mut self.result, revision, &self.backups);
        }
        // The member's own sidecar takes it out of the client Service, and exports the defragmentation metrics.
        if let Next::Defragment(member) = &next
            && let Some((_, client)) = members.iter_mut().find(|(name, _)| name == member)
            && client.relay.is_none()
        {
            client.relay = self.cluster.sidecar_relay(member).await?;
        }
        if self.postponed.take().as_ref() != Some(&next) {
            tracing::info!(possible_loss = self.result.possible_loss, "{next}");
            self.report(&next);
        }
        match self.execute(&next, &members, &state).await {
            Ok(()) => {
                self.report(&next);
                Ok(Outcome::Acted)
            }
            Err(why @ DefragmentError::OpenRead) => {
                self.report(format_args!("{next}: waiting, because {why}"));
                self.postponed = Some(next);
                Ok(Outcome::Postponed(OPEN_READ_DELAY))
            }
            Err(error) => Err(TaskFailure::Step {
                step: next.to_string(),
                why: error.to_string(),
            }),
        }
    }

    fn on_failure(&mut self, failure: &TaskFailure) -> Duration {
        let TaskFailure::Unhealthy(why) = failure else {
            return Duration::ZERO;
        };
        self.report(format_args!("Waiting for healthy members: {why}"));
        self.timeout
    }
}

impl<P: MemberSource, T: Fn(Progress)> Work<'_, P, T> {
    fn report(&self, step: impl std::fmt::Display) {
        (self.reporter)(Progress {
            step: step.to_string(),
            result: self.result.clone(),
        });
    }

    async fn execute(
        &mut self,
        next: &Next,
        members: &[(MemberName, MemberClient)],
        state: &ClusterState,
    ) -> Result<(), DefragmentError> {
        let lookup = |wanted: &MemberName| {
            let client = members.iter().find(|(name, _)| name == wanted);
            let status = state.members.get(wanted).and_then(|it| it.status());
            Some((&client?.1, status?))
        };
        let leader = state.leader().and_then(lookup);
        match next {
            Next::Compact(revision) => {
                let Some((client, _)) = leader else {
                    return Ok(());
                };
                let before = compactions(members).await;
                match call(
                    client,
                    Call::Compact(*revision),
                    self.remaining().min(COMPACTION_TIMEOUT),
                )
                .await
                {
                    Ok(()) => self.await_compaction(members, &before).await,
                    // The history is already compacted to this revision or beyond.
                    Err(error) if matches!(error.kind, Kind::Compacted(_)) => {}
                    Err(error) => return Err(error.into()),
                }
                record_compaction(&mut self.result, *revision);
            }
            Next::HandOver { from, to } => {
                if let (Some((client, _)), Some((_, successor))) = (lookup(from), lookup(to)) {
                    call::<()>(client, Call::MoveLeader(successor.id), REQUEST_TIMEOUT).await?;
                }
            }
            Next::Defragment(name) => {
                if let Some((client, status)) = lookup(name) {
                    // A member's name is the name of its pod, after an optional prefix.
                    let free = self
                        .free
                        .iter()
                        .find(|(pod, _)| name.0.ends_with(pod))
                        .map(|it| it.1);
                    defragment(client, status.db_size_in_use, free, self.remaining()).await?;
                    let after = match call(client, Call::Status, REQUEST_TIMEOUT).await? {
                        Answer::Status(after) => after,
                        Answer::Silent(why) => {
                            return Err(client
                                .direct
                                .error("Status", Kind::Unavailable(why))
                                .into());
                        }
                    };
                    record_defragmentation(&mut self.result, name, status.db_size, after.db_size);
                }
            }
            Next::ClearNoSpace(full) => {
                let Some((client, _)) = leader else {
                    return Ok(());
                };
                for member in full {
                    call::<()>(client, Call::Disarm(*member), REQUEST_TIMEOUT).await?;
                }
                record_cleared_no_space(&mut self.result);
            }
            Next::Finished => {}
        }
        Ok(())
    }

    /// Waits until every member has freed the compacted revisions. Each member does so asynchronously, and a
    /// defragmentation reclaims only the pages that are already free.
    async fn await_compaction(
        &self,
        members: &[(MemberName, MemberClient)],
        before: &CompactionCounts,
    ) {
        let began = Instant::now();
        loop {
            let now = compactions(members).await;
            let busy = before.iter().find(|(name, before)| {
                let now = now.get(*name);
                now.is_none_or(|now| !now.are_over_since(**before))
            });
            let Some((name, _)) = busy else {
                return;
            };
            if began.elapsed() > COMPACTION_TIMEOUT.min(self.remaining() / 2) {
                tracing::warn!(member = %name, "timed out waiting for the member to finish the compaction");
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn remaining(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }
}

/// The compaction counters of each member that reports them.
type CompactionCounts = BTreeMap<MemberName, Compactions>;

async fn compactions(members: &[(MemberName, MemberClient)]) -> CompactionCounts {
    let ask = async |(name, client): &(MemberName, MemberClient)| {
        let count = call::<Option<Compactions>>(client, Call::Compactions, REQUEST_TIMEOUT).await;
        let count = count.ok().flatten();
        count.map(|count| (name.clone(), count))
    };
    let all = join_all(members.iter().map(ask)).await;
    all.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests;
