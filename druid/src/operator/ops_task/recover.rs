//! Recovery from the loss of quorum: looks at all members, lets `druid_core::operator::ops_task` decide on one step,
//! does it, and looks again.

use std::collections::BTreeMap;
use std::time::Duration;

use druid_core::etcd::call::Call;
use druid_core::etcd::cluster::Hashes;
use druid_core::etcd::member::MemberName;
use druid_core::operator::ops_task::{
    Attempt, Backup, NotRestorable, Phase, Progress, Recover, Recovering, Recovery,
    RecoveryCluster, TRIAL, TaskFailure, TaskOutput, restorable,
};
use druid_core::sidecar::relay::SidecarRequest;
use futures_util::future::join_all;
use jiff::Timestamp;
use tokio::time::sleep;

use super::api::Apis;
use super::running_tasks::ProgressReporter;
use crate::clock::now;
use crate::etcd::observe::{self, Members};
use crate::etcd::transport::{Probe, Transport, call};
use crate::etcd::{Error, Kind};
use crate::operator::etcds::{Cluster, Survivors};
use crate::operator::leading::{self, Sidecars};

/// For a read that needs a quorum, the first time: etcd gives up on one after 7 s, and a leader may just
/// be elected.
const QUORUM: Duration = Duration::from_secs(8);
/// For the same, later on.
const ANSWER: Duration = Duration::from_secs(2);
/// Between two looks.
const PAUSE: Duration = Duration::from_millis(500);
/// So many looks in a row may fail.
const FAILURES: u32 = 20;
/// For the data of one member to be hashed.
const HASH: Duration = Duration::from_secs(30);

/// One attempt. It goes on from where the leases of the members say that it is.
pub(super) async fn attempt(
    apis: &Apis,
    sidecars: &Sidecars,
    attempt: &Attempt,
    wanted: &Recovery,
    reporter: &ProgressReporter,
) -> Result<TaskOutput, TaskFailure> {
    let mut work = Work {
        apis,
        sidecars,
        attempt,
        wanted,
        reporter,
        cluster: Cluster::new(apis.client.clone(), &attempt.sidecar),
        backup: None,
        phase: None,
        timeout: QUORUM,
        hashes: None,
    };
    let mut failures = 0;
    loop {
        match Box::pin(work.step()).await {
            Ok(Some(done)) => return Ok(done),
            Ok(None) => failures = 0,
            Err(problem) if problem.may_pass() && failures < FAILURES => {
                tracing::warn!(trouble = %problem, "the recovery is looked at again");
                failures += 1;
                sleep(PAUSE).await;
            }
            Err(problem) => return Err(problem),
        }
    }
}

struct Work<'a> {
    apis: &'a Apis,
    sidecars: &'a Sidecars,
    attempt: &'a Attempt,
    wanted: &'a Recovery,
    reporter: &'a ProgressReporter,
    cluster: Cluster,
    backup: Option<Backup>,
    phase: Option<(Phase, Timestamp)>,
    timeout: Duration,
    hashes: Option<Hashes>,
}

impl Work<'_> {
    /// Observes, decides, acts.
    async fn step(&mut self) -> Result<Option<TaskOutput>, TaskFailure> {
        let owner = &self.attempt.owner;
        let result = self.cluster.result(owner).await?;
        let result = result.ok_or_else(|| TaskFailure::Object {
            what: format!("reading EtcdOpsTask {}", owner.name),
            why: "it is gone".to_owned(),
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
        self.timeout = ANSWER;
        let there = RecoveryCluster {
            task: &owner.uid,
            result: &result,
            resources: &found.resources,
            etcd: &found.etcd,
            serving: &serving,
        };
        let backup = self.backup.take();
        let backup = backup.unwrap_or_else(|| Backup::at_first(self.attempt.store, &there));
        let hashes = self.hashes.take();
        let next = self.wanted.next(&Recovering {
            there,
            since: self.since(there.phase()),
            now: now(),
            backup: &backup,
            hashes: hashes.as_ref(),
        })?;
        self.backup = Some(backup);
        let mut progress = Progress {
            step: next.to_string(),
            result: result.clone(),
        };
        if let Recover::Record(result) = &next {
            progress.result = result.as_ref().clone();
        }
        self.reporter.progress(progress);
        if next == Recover::Finished {
            return Ok(Some(TaskOutput::Recovered(Box::new(result))));
        }
        if !matches!(next, Recover::Wait(_)) {
            tracing::info!(etcd = self.attempt.sidecar.etcd, "{next}");
        }
        self.act(next, &found).await?;
        Ok(None)
    }

    /// Since when it is in this phase, as far as this process knows.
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

    async fn act(&mut self, next: Recover, found: &Survivors) -> Result<(), TaskFailure> {
        match next {
            Recover::VerifyBackup => {
                let before = self.backup.take().unwrap_or(Backup::NotAsked);
                if matches!(before, Backup::Later { .. } | Backup::Unverified(_)) {
                    sleep(PAUSE).await;
                }
                self.backup = Some(self.verified(&before).await);
            }
            Recover::Instruct(all) => self.cluster.instruct(found, &all).await?,
            Recover::Delete(all) => {
                for what in &all {
                    self.cluster.delete(what).await?;
                }
            }
            Recover::Compare => {
                let hashes = observe::hashes(&found.members, &found.etcd, HASH).await;
                self.hashes = Some(hashes);
            }
            // It is done once the status says so.
            Recover::Record(_) | Recover::Wait(_) => sleep(PAUSE).await,
            Recover::Finished => {}
        }
        Ok(())
    }

    /// Lets the first sidecar that answers restore the backup on trial.
    async fn verified(&self, before: &Backup) -> Backup {
        let all = leading::all(&self.apis.client, self.sidecars, &self.attempt.sidecar).await;
        let all = match all {
            Ok(all) => all,
            Err(problem) => return before.later(problem.to_string()),
        };
        let mut later = "no container backup-restore runs that could be asked".to_owned();
        let (mut refused, mut damaged) = (None, None);
        for (pod, sidecar) in all.into_iter().filter_map(|(pod, it)| Some((pod, it?))) {
            let answer = sidecar.request(SidecarRequest::Restorable, TRIAL.unsigned_abs());
            let answer = match answer.await {
                Ok(answer) => answer,
                Err(error) => {
                    later = format!("{pod}: {error}");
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
                Err(NotRestorable::Busy(why)) => later = format!("{pod}: {why}"),
                Err(NotRestorable::Damaged(why)) => damaged = Some(format!("{pod}: {why}")),
                Err(NotRestorable::Unknown(why)) => refused = Some(format!("{pod}: {why}")),
            }
        }
        match (damaged, refused) {
            (Some(why), _) => Backup::Damaged(why),
            (None, Some(why)) => Backup::Unverified(why),
            (None, None) => before.later(later),
        }
    }
}

/// Who answers a read that needs a quorum, and at which revision.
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
