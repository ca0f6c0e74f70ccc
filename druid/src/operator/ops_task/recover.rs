//! Executes a recovery from quorum loss or a restore in a loop: observe all members, get the next step from
//! `druid_core::operator::ops_task`, and execute it.

use std::collections::BTreeMap;
use std::time::Duration;

use druid_core::etcd::call::Call;
use druid_core::etcd::cluster::Hashes;
use druid_core::etcd::member::MemberName;
use druid_core::operator::ops_task::{
    Attempt, Backup, NotRestorable, Phase, Progress, Recovery, RecoveryCluster, RecoveryInputs,
    RecoveryStep, TEST_RESTORE_TIMEOUT, TaskFailure, TaskOutput, restorable,
};
use druid_core::sidecar::relay::SidecarRequest;
use futures_util::future::join_all;
use jiff::Timestamp;
use tokio::time::sleep;

use super::api::Apis;
use super::restore;
use super::running_tasks::ProgressReporter;
use crate::clock::now;
use crate::etcd::observe::{self, Members};
use crate::etcd::transport::{Probe, Transport, call};
use crate::etcd::{Error, Kind};
use crate::operator::etcds::{Cluster, Survivors};
use crate::operator::leading::{self, Sidecars};

/// The timeout of the first linearizable read. An election may be in progress, so it exceeds etcd's own 7 s timeout.
const FIRST_READ_TIMEOUT: Duration = Duration::from_secs(8);
/// The timeout of later linearizable reads.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const MAX_CONSECUTIVE_FAILURES: u32 = 20;
/// The timeout of HashKV on one member.
const HASH_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs one attempt, resuming from the state in the member Leases.
pub(super) async fn attempt(
    apis: &Apis,
    sidecars: &Sidecars,
    attempt: &Attempt,
    recovery: &Recovery,
    reporter: &ProgressReporter,
) -> Result<TaskOutput, TaskFailure> {
    let mut work = Work {
        apis,
        sidecars,
        attempt,
        recovery,
        reporter,
        cluster: Cluster::new(apis.client.clone(), &attempt.sidecar),
        backup: None,
        phase: None,
        timeout: FIRST_READ_TIMEOUT,
        hashes: None,
    };
    let mut failures = 0;
    loop {
        match Box::pin(work.step()).await {
            Ok(Some(done)) => return Ok(done),
            Ok(None) => failures = 0,
            Err(problem) if problem.is_transient() && failures < MAX_CONSECUTIVE_FAILURES => {
                tracing::warn!(trouble = %problem, "recovery step failed; retrying");
                failures += 1;
                sleep(POLL_INTERVAL).await;
            }
            Err(problem) => return Err(problem),
        }
    }
}

struct Work<'a> {
    apis: &'a Apis,
    sidecars: &'a Sidecars,
    attempt: &'a Attempt,
    recovery: &'a Recovery,
    reporter: &'a ProgressReporter,
    cluster: Cluster,
    backup: Option<Backup>,
    phase: Option<(Phase, Timestamp)>,
    timeout: Duration,
    hashes: Option<Hashes>,
}

impl Work<'_> {
    /// Observes, decides and acts once. Returns the output when the recovery has finished.
    async fn step(&mut self) -> Result<Option<TaskOutput>, TaskFailure> {
        let owner = &self.attempt.owner;
        let result = self.cluster.result(owner).await?;
        let result = result.ok_or_else(|| TaskFailure::Object {
            what: format!("reading EtcdOpsTask {}", owner.name),
            why: "the task no longer exists".to_owned(),
        })?;
        let mut found = Box::pin(self.cluster.survivors()).await?;
        let reads = quorum_reads(&found.members, self.timeout).await;
        for (member, read) in &reads {
            if let Err(Error {
                kind: Kind::NotRelayed(why),
                ..
            }) = read
            {
                found.note_unreachable(member, why);
            }
        }
        let serving = successful(reads);
        self.timeout = READ_TIMEOUT;
        let cluster = RecoveryCluster {
            task: &owner.uid,
            result: &result,
            resources: &found.resources,
            etcd: &found.etcd,
            serving: &serving,
        };
        let backup = self.backup.take();
        let backup = backup.unwrap_or_else(|| Backup::initial(self.attempt.store, &cluster));
        let hashes = self.hashes.take();
        let next = self.recovery.next(&RecoveryInputs {
            cluster,
            since: self.since(cluster.phase()),
            now: now(),
            backup: &backup,
            hashes: hashes.as_ref(),
        })?;
        self.backup = Some(backup);
        let mut progress = Progress {
            step: next.to_string(),
            result: result.clone(),
        };
        if let RecoveryStep::Record(result) = &next {
            progress.result = result.as_ref().clone();
        }
        self.reporter.progress(progress);
        if next == RecoveryStep::Finished {
            return Ok(Some(TaskOutput::Recovered(Box::new(result))));
        }
        if !matches!(next, RecoveryStep::Wait(_)) {
            tracing::info!(etcd = self.attempt.sidecar.etcd, "{next}");
        }
        self.act(next, &found, !serving.is_empty()).await?;
        Ok(None)
    }

    /// Returns the time at which this process first observed `phase`.
    fn since(&mut self, phase: Phase) -> Timestamp {
        match self.phase {
            Some((before, since)) if before == phase => since,
            Some(_) | None => {
                let now = now();
                self.phase = Some((phase, now));
                now
            }
        }
    }

    async fn act(
        &mut self,
        next: RecoveryStep,
        found: &Survivors,
        serves: bool,
    ) -> Result<(), TaskFailure> {
        match next {
            RecoveryStep::VerifyBackup => {
                let before = self.backup.take().unwrap_or(Backup::NotChecked);
                if matches!(before, Backup::Deferred { .. } | Backup::Unverified(_)) {
                    sleep(POLL_INTERVAL).await;
                }
                self.backup = Some(match &self.recovery.restore {
                    Some(wanted) => {
                        // A rolling update may have started together with the task.
                        Box::pin(self.cluster.ask()).await?;
                        let admission = restore::Admission {
                            client: &self.apis.client,
                            sidecars: self.sidecars,
                            sidecar: &self.attempt.sidecar,
                            found,
                            serves,
                        };
                        match Box::pin(admission.test(wanted.target)).await {
                            Ok(point) => Backup::Tested(point),
                            Err(NotRestorable::Busy(why)) => before.deferred(why),
                            Err(NotRestorable::Corrupt(why)) => Backup::Corrupt(why),
                            Err(NotRestorable::Unknown(why)) => Backup::Unverified(why),
                        }
                    }
                    None => self.test_restore(&before).await,
                });
            }
            RecoveryStep::Instruct(all) => self.cluster.instruct(found, &all).await?,
            RecoveryStep::Delete(all) => {
                for what in &all {
                    self.cluster.delete(what).await?;
                }
            }
            RecoveryStep::Compare => {
                let hashes = observe::hashes(&found.members, &found.etcd, HASH_TIMEOUT).await;
                self.hashes = Some(hashes);
            }
            // The reconcile loop writes the reported result to the status, where a later step reads it.
            RecoveryStep::Record(_) | RecoveryStep::Wait(_) => sleep(POLL_INTERVAL).await,
            RecoveryStep::Finished => {}
        }
        Ok(())
    }

    /// Requests a test restore from each sidecar in turn, until one succeeds.
    async fn test_restore(&self, before: &Backup) -> Backup {
        let all = leading::all(&self.apis.client, self.sidecars, &self.attempt.sidecar).await;
        let all = match all {
            Ok(all) => all,
            Err(problem) => return before.deferred(problem.to_string()),
        };
        let mut unavailable = "no backup-restore container is running".to_owned();
        let (mut inconclusive, mut damaged) = (None, None);
        for (pod, sidecar) in all.into_iter().filter_map(|(pod, it)| Some((pod, it?))) {
            let answer = sidecar.request(
                SidecarRequest::Restorable,
                TEST_RESTORE_TIMEOUT.unsigned_abs(),
            );
            let answer = match answer.await {
                Ok(answer) => answer,
                Err(error) => {
                    unavailable = format!("{pod}: {error}");
                    continue;
                }
            };
            match restorable(answer.status.as_u16(), &answer.body) {
                Ok(covered) => {
                    return Backup::Restorable {
                        revision: covered.revision,
                        written: Some(covered.at),
                    };
                }
                Err(NotRestorable::Busy(why)) => unavailable = format!("{pod}: {why}"),
                Err(NotRestorable::Corrupt(why)) => damaged = Some(format!("{pod}: {why}")),
                Err(NotRestorable::Unknown(why)) => inconclusive = Some(format!("{pod}: {why}")),
            }
        }
        match (damaged, inconclusive) {
            (Some(why), _) => Backup::Corrupt(why),
            (None, Some(why)) => Backup::Unverified(why),
            (None, None) => before.deferred(unavailable),
        }
    }
}

/// Returns the members that serve a linearizable read, with the revision of each read.
pub(super) async fn serving(
    members: &Members<impl Transport>,
    deadline: Duration,
) -> BTreeMap<MemberName, i64> {
    successful(quorum_reads(members, deadline).await)
}

type QuorumReads = Vec<(MemberName, Result<Probe, Error>)>;

async fn quorum_reads(members: &Members<impl Transport>, deadline: Duration) -> QuorumReads {
    let mut reads = Vec::new();
    for (name, client) in members {
        reads.push(async move { (name.clone(), call(client, Call::ReadProbe, deadline).await) });
    }
    join_all(reads).await
}

fn successful(reads: QuorumReads) -> BTreeMap<MemberName, i64> {
    let revision = |(name, read): (_, Result<Probe, Error>)| Some((name, read.ok()?.revision));
    reads.into_iter().filter_map(revision).collect()
}
