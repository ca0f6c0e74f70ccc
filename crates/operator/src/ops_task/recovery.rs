//! Executes a recovery from quorum loss or a restore in a loop: observe all members, get the next step from
//! `druid_operator_core::ops_task`, and execute it.

pub(super) mod scope;

use std::collections::BTreeSet;
use std::time::Duration;

use druid_api::TaskResult;
use druid_common::clock::now;
use druid_etcd::compare;
use druid_operator_core::ops_task::{
    Backup, EtcdLookup, NotRestorable, Phase, Progress, QuorumProbe, Recovery, RecoveryCluster,
    RecoveryInputs, RecoveryStep, Sidecar, TEST_RESTORE_TIMEOUT, TaskFailure, TaskOutput,
    recovery_summary,
};
use druid_sidecar_core::relay::SidecarRequest;
use druid_upgrade::etcd::cluster::Hashes;
use druid_upgrade::etcd::member::MemberName;
use jiff::Timestamp;
use scope::{Scope, ScopeObservation};
use tokio::time::Instant;

use super::restore;
use super::runner::{Operation, Outcome, TaskContext, run};

/// How long the reconcile loop usually takes to write a reported result.
const STATUS_WRITE_TIME: Duration = Duration::from_millis(100);
/// How long one attempt retries transient failures.
const RETRY_PERIOD: Duration = Duration::from_mins(1);

/// Runs one attempt, resuming from the state in the member Leases.
pub(super) async fn attempt(
    task: &TaskContext,
    mut recovery: Recovery,
) -> Result<TaskOutput, TaskFailure> {
    let apis = &task.apis;
    let sidecar = &task.attempt.sidecar;

    recovery.pvc_removal = apis.pvc_removal(&sidecar.namespace).await;
    if let Some(restore) = &mut recovery.restore {
        restore.task = task.attempt.confirmation.as_ref().map(|it| it.fingerprint);
    }

    let mut operation = RecoveryAttempt {
        task,
        recovery,
        scope: Scope::recorded(
            apis,
            &sidecar.namespace,
            &sidecar.etcd,
            &task.attempt.result,
        ),
        backup: Backup::NotChecked,
        other_backup: Backup::None,
        ran: BTreeSet::new(),
        phase: None,
        hashes: None,
    };
    run(&mut operation).await
}

/// What one operator process keeps between the steps of a recovery. See [`RecoveryInputs`] for the fields.
struct RecoveryAttempt<'a> {
    task: &'a TaskContext,
    recovery: Recovery,
    scope: Scope,
    backup: Backup,
    other_backup: Backup,
    ran: BTreeSet<MemberName>,
    /// `None` until the first decision.
    phase: Option<PhaseStart>,
    hashes: Option<Hashes>,
}

/// When this process first observed a phase, or restarted its timeouts.
#[derive(Clone, Copy)]
struct PhaseStart {
    phase: Phase,
    since: Timestamp,
}

impl Operation for RecoveryAttempt<'_> {
    const POLL_INTERVAL: Duration = Duration::from_millis(500);

    async fn step(&mut self) -> Result<Outcome, TaskFailure> {
        let owner = &self.task.attempt.owner;
        let result = self.scope.own.cluster.result(owner).await?;
        let result = result.ok_or_else(|| TaskFailure::Object {
            what: format!("reading EtcdOpsTask {}", owner.name),
            why: "the task no longer exists".to_owned(),
        })?;

        let observed = Box::pin(self.observe(&result)).await?;
        let cluster = observed.cluster(&owner.uid, &result);
        if self.phase.is_none() {
            self.start(&cluster)?;
        }
        self.ran.extend(cluster.running().cloned());

        // A comparison serves one decision, so that an inconclusive one is repeated.
        let hashes = self.hashes.take();
        let since = self.since(cluster.phase());
        let next = self.recovery.next(&RecoveryInputs {
            cluster,
            since,
            now: now(),
            backup: &self.backup,
            other_backup: &self.other_backup,
            ran: &self.ran,
            hashes: hashes.as_ref(),
        })?;
        self.report(&next);

        if next == RecoveryStep::Finished {
            let output = TaskOutput::Done(recovery_summary(&result), Box::new(result));
            return Ok(Outcome::Finished(output));
        }

        let restarts_timeouts = next.restarts_timeouts(cluster.phase());
        let outcome = Box::pin(self.act(next, &cluster)).await?;
        if restarts_timeouts && let Some(phase) = &mut self.phase {
            phase.since = now();
        }
        Ok(outcome)
    }

    fn on_failure(&mut self, failure: &TaskFailure) -> Duration {
        if !failure.is_transient() {
            return Duration::ZERO;
        }
        tracing::warn!(trouble = %failure, "recovery step failed; retrying");
        RETRY_PERIOD
    }
}

impl RecoveryAttempt<'_> {
    /// Reports a step for the task's status. Waits and retries are not logged, because every poll repeats them.
    fn report(&self, next: &RecoveryStep) {
        let retry_cause = if *next == RecoveryStep::VerifyBackup {
            self.deferred_test()
        } else {
            None
        };
        let step = match retry_cause {
            Some(why) => format!("{next}; retrying, because {why}"),
            None => next.to_string(),
        };

        let result = if let RecoveryStep::Record(result) = next {
            result.as_ref().clone()
        } else {
            // An empty result keeps the stored one, which may be newer than the one that this step has read.
            TaskResult::default()
        };
        self.task.reporter.progress(Progress { step, result });

        let is_action = !matches!(next, RecoveryStep::Wait(_) | RecoveryStep::Finished);
        if is_action && retry_cause.is_none() {
            tracing::info!(etcd = self.task.attempt.sidecar.etcd, "{next}");
        }
    }

    /// Returns why the last test restore could not start.
    fn deferred_test(&self) -> Option<&str> {
        match (&self.backup, &self.other_backup) {
            (Backup::Deferred { why, .. }, _) | (_, Backup::Deferred { why, .. }) => Some(why),
            _ => None,
        }
    }

    async fn observe(&mut self, result: &TaskResult) -> Result<ScopeObservation, TaskFailure> {
        let task = &self.task.attempt.owner.uid;
        self.scope.read().await?;
        self.scope.own.existing()?;
        if self.scope.is_hibernated() {
            return Err(TaskFailure::Hibernated(
                self.task.attempt.sidecar.etcd.clone(),
            ));
        }

        let is_admission = result.recovered_from.is_none() && !self.scope.is_instructed(task);
        let probe = if self.phase.is_none() {
            self.scope.discover(&self.task.apis, is_admission).await?;
            QuorumProbe::First
        } else {
            QuorumProbe::Repeated
        };

        let mut observed = self.scope.observe(task, probe).await;
        if is_admission && let Some(other) = &self.scope.other {
            observed.joined.rival = other.cluster.recovery_other_than(task).await?;
        }
        Ok(observed)
    }

    /// Completes the preconditions and the initial state, which depend on whether the Etcd is joined with another.
    fn start(&mut self, cluster: &RecoveryCluster<'_>) -> Result<(), TaskFailure> {
        if self.recovery.is_needless(cluster) {
            return Err(TaskFailure::OneMember(
                self.task.attempt.sidecar.etcd.clone(),
            ));
        }

        self.backup = Backup::initial(self.task.attempt.store, cluster);
        self.other_backup = Backup::initial(self.scope.other.is_some(), cluster);
        Ok(())
    }

    /// Returns the time from which the timeouts of `phase` count.
    fn since(&mut self, phase: Phase) -> Timestamp {
        if let Some(start) = self.phase
            && start.phase == phase
        {
            return start.since;
        }

        let since = now();
        self.phase = Some(PhaseStart { phase, since });
        since
    }

    async fn act(
        &mut self,
        next: RecoveryStep,
        cluster: &RecoveryCluster<'_>,
    ) -> Result<Outcome, TaskFailure> {
        match next {
            RecoveryStep::VerifyBackup => {
                self.verify_backups(!cluster.serving.is_empty()).await?;
                if self.deferred_test().is_some() {
                    return Ok(Outcome::Waiting);
                }
            }
            RecoveryStep::Instruct(instructions) => self.scope.instruct(&instructions).await?,
            RecoveryStep::Delete(deletions) => {
                for deletion in &deletions {
                    self.scope.delete(deletion, cluster.joined).await?;
                }
            }
            RecoveryStep::Compare => self.hashes = Some(self.compare_hashes(cluster).await?),
            // The reconcile loop writes the reported result to the status, where a later step reads it.
            RecoveryStep::Record(_) => return Ok(Outcome::Postponed(STATUS_WRITE_TIME)),
            RecoveryStep::Wait(_) => return Ok(Outcome::Waiting),
            RecoveryStep::Finished => {}
        }
        Ok(Outcome::Acted)
    }

    /// Compares the data of the members of the recovered cluster.
    async fn compare_hashes(&self, cluster: &RecoveryCluster<'_>) -> Result<Hashes, TaskFailure> {
        let mut members = Vec::new();
        for handle in self.scope.handles() {
            let Some(found) = &handle.found else { continue };
            let mut clients = found.members.clone();
            handle
                .cluster
                .route_hashes(&mut clients, cluster.etcd)
                .await?;
            members.extend(clients);
        }
        members
            .retain(|(name, _)| cluster.resources.contains_key(name) && !cluster.cannot_join(name));

        let report_progress = |progress| {
            let step = format!("{}: {progress}", RecoveryStep::Compare);
            self.task.report(step, &TaskResult::default());
        };
        Ok(compare::hashes(&members, cluster.etcd, None, &report_progress).await)
    }

    /// Tests the latest backups of both Etcds or, for a restore task, its target.
    async fn verify_backups(&mut self, serves: bool) -> Result<(), TaskFailure> {
        let Some(wanted) = &self.recovery.restore else {
            let own = Box::pin(self.test_restore(&self.task.attempt.sidecar, &self.backup));
            let (own, other) = tokio::join!(own, Box::pin(self.test_other_backup()));
            self.backup = own;
            self.other_backup = other;
            return Ok(());
        };

        let admission = restore::Admission {
            task: self.task,
            found: self.scope.own.existing()?,
            serves,
        };
        let began = Instant::now();
        self.backup = match Box::pin(admission.test(wanted.target)).await {
            Ok(tested) if wanted.task.is_some_and(|it| tested.tasks.contains(&it)) => {
                return Err(TaskFailure::Repeated("the backup store".to_owned()));
            }
            Ok(tested) => {
                Box::pin(admission.prepare(wanted.target, &tested, began.elapsed())).await;
                self.recovery.tested_backup(tested)
            }
            Err(NotRestorable::Busy(why)) => self.backup.deferred(why),
            Err(NotRestorable::Corrupt(why)) => Backup::Corrupt(why),
            Err(NotRestorable::Unknown(why)) => Backup::Unverified(why),
        };
        Ok(())
    }

    async fn test_other_backup(&self) -> Backup {
        let before = &self.other_backup;
        let other = match &self.scope.other {
            Some(other) if before.is_pending() => &other.key,
            Some(_) | None => return before.clone(),
        };

        match self.task.apis.etcd(&other.namespace, &other.name).await {
            Ok(EtcdLookup::Found(etcd)) if etcd.store => {
                self.test_restore(&etcd.sidecar, before).await
            }
            Ok(EtcdLookup::Found(_) | EtcdLookup::Missing { .. }) => Backup::None,
            Ok(EtcdLookup::Forbidden(why) | EtcdLookup::Unreadable(why)) => Backup::Unverified(why),
            Err(error) => before.deferred(error.to_string()),
        }
    }

    /// Requests a test restore from each sidecar of an Etcd in turn, until one succeeds.
    async fn test_restore(&self, etcd: &Sidecar, before: &Backup) -> Backup {
        if !before.is_pending() {
            return before.clone();
        }

        let sidecars = match self.task.sidecars_of(etcd).await {
            Ok(sidecars) => sidecars,
            Err(problem) => return before.deferred(problem.to_string()),
        };

        let mut best = before.deferred(format!(
            "no backup-restore container of Etcd {} is running",
            etcd.etcd
        ));
        for (pod, sidecar) in sidecars {
            let Some(sidecar) = sidecar else { continue };
            let answer = sidecar.request(
                SidecarRequest::Restorable,
                TEST_RESTORE_TIMEOUT.unsigned_abs(),
            );
            best = best.or(match answer.await {
                Ok(answer) => before.after_response(
                    &pod,
                    answer.status.as_u16(),
                    answer.error_code.as_deref(),
                    &answer.body,
                ),
                Err(error) => before.deferred(format!("{pod}: {error}")),
            });
            if let Backup::Restorable { .. } = best {
                break;
            }
        }
        best
    }
}
