//! Performs the reads that a decision requests. The hash comparison runs in the background, so that the engine keeps
//! observing and reporting, and reacts to a rollback at once.

use std::collections::BTreeMap;
use std::time::Duration;

use druid_common::clock::now;
use druid_etcd::compare;
use druid_etcd::observe::{self, Members, Survey};
use druid_etcd::transport::Transport;
use druid_upgrade::Needs;
use druid_upgrade::etcd::cluster::{
    AlarmKind, Answered, ClusterState, DeepReads, Hashes, PreflightReads, Process,
};
use druid_upgrade::etcd::hashkv::{MAX_AGE, reuse_period};
use druid_upgrade::etcd::member::{MemberId, MemberName};
use jiff::Timestamp;
use tokio::sync::watch;
use tracing::Instrument as _;

/// A small database is compared within this time, and the engine then never sees the comparison running.
const FOREGROUND_WAIT: Duration = Duration::from_secs(1);

/// The individual reads of one observation.
pub trait Reads {
    fn seen(&self) -> &ClusterState;

    async fn preflight(&self, hashes: Hashes) -> PreflightReads;

    async fn write_through(&self, member: &MemberName) -> Answered<()>;

    /// Returns the work of [`compare::hashes`], which outlives the observation.
    fn compare(
        &self,
        restarted: Option<MemberName>,
        progress: impl Fn(String) + Send + Sync + 'static,
    ) -> impl Future<Output = Hashes> + Send + 'static;
}

/// Reads from members that need no further routing.
pub struct MemberReads<'a, T> {
    pub members: &'a Members<T>,
    pub survey: &'a Survey,
    pub deadline: Duration,
}

impl<T: Transport> Reads for MemberReads<'_, T> {
    fn seen(&self) -> &ClusterState {
        &self.survey.etcd
    }

    async fn preflight(&self, hashes: Hashes) -> PreflightReads {
        observe::deep(self.members, self.survey, hashes, self.deadline, false).await
    }

    async fn write_through(&self, member: &MemberName) -> Answered<()> {
        observe::write_through(member, self.members, self.seen(), self.deadline).await
    }

    fn compare(
        &self,
        restarted: Option<MemberName>,
        progress: impl Fn(String) + Send + Sync + 'static,
    ) -> impl Future<Output = Hashes> + Send + 'static {
        let (members, seen) = (self.members.to_vec(), self.seen().clone());
        async move { compare::hashes(&members, &seen, restarted.as_ref(), &progress).await }
    }
}

/// Identifies the processes that a comparison is about. Its result is void for any others.
#[derive(Debug, PartialEq, Eq)]
pub struct Subject {
    attempt: u32,
    /// A container keeps its incarnation after a crash.
    container_restarts: i32,
    incarnations: BTreeMap<MemberName, u64>,
}

impl Subject {
    pub fn new(
        attempt: u32,
        container_restarts: i32,
        processes: &BTreeMap<MemberName, Process>,
    ) -> Self {
        let running = processes
            .iter()
            .filter_map(|(name, process)| match process {
                Process::Running { incarnation, .. } => Some((name.clone(), *incarnation)),
                Process::Absent | Process::NotStarted { .. } | Process::Failing { .. } => None,
            });
        Self {
            attempt,
            container_restarts,
            incarnations: running.collect(),
        }
    }
}

/// Holds the latest comparison of a cluster. Dropping it cancels the comparison.
#[derive(Debug, Default)]
pub struct Checks(Option<Box<Comparison>>);

#[derive(Debug)]
struct Comparison {
    subject: Subject,
    /// The restarted member, and the members that responded. A replaced member has a new ID.
    scope: (Option<MemberName>, Vec<MemberId>),
    started: Timestamp,
    stage: watch::Receiver<Stage>,
    is_delivered: bool,
}

#[derive(Clone, Debug)]
enum Stage {
    Running(String),
    Ended(Hashes, Timestamp),
}

/// The comparison has no result yet.
struct StillComparing {
    progress: String,
}

impl Checks {
    /// Returns the requested reads. While a comparison is running, returns its progress instead.
    pub async fn read(&mut self, needs: &Needs, subject: Subject, reads: &impl Reads) -> DeepReads {
        self.0
            .take_if(|it| it.subject != subject || it.is_expired());
        if let Some(Stage::Running(progress)) = self.0.as_ref().map(|it| it.stage()) {
            return DeepReads::Comparing(progress);
        }
        let found = self.read_or_start(needs, subject, reads).await;
        found.unwrap_or_else(|running| DeepReads::Comparing(running.progress))
    }

    async fn read_or_start(
        &mut self,
        needs: &Needs,
        subject: Subject,
        reads: &impl Reads,
    ) -> Result<DeepReads, StillComparing> {
        Ok(match needs {
            Needs::Nothing => DeepReads::Nothing,
            Needs::Data => DeepReads::Data(self.hashes(None, subject, reads).await?),
            Needs::Preflight => {
                let hashes = self.hashes(None, subject, reads).await?;
                DeepReads::Preflight(reads.preflight(hashes).await)
            }
            // The write comes first, so that the hash covers an entry that the new process has applied.
            Needs::Member(name) => {
                let write = reads.write_through(name).await;
                let hashes = match &write {
                    Answered::Unknown(why) if !reads.seen().has_alarm(AlarmKind::NoSpace) => {
                        Hashes::Unknown(why.clone())
                    }
                    Answered::Unknown(_) | Answered::Known(()) => {
                        self.hashes(Some(name), subject, reads).await?
                    }
                };
                let name = name.clone();
                DeepReads::Member {
                    name,
                    write,
                    hashes,
                }
            }
        })
    }

    /// Returns the result of the comparison, or its progress.
    async fn hashes(
        &mut self,
        restarted: Option<&MemberName>,
        subject: Subject,
        reads: &impl Reads,
    ) -> Result<Hashes, StillComparing> {
        let responding = reads.seen().answers().map(|(_, status)| status.id);
        let scope = (restarted.cloned(), responding.collect());
        self.0.take_if(|it| it.scope != scope);
        let comparison = self.0.get_or_insert_with(|| {
            Box::new(Comparison {
                subject,
                scope,
                started: now(),
                stage: spawn(reads, restarted.cloned()),
                is_delivered: false,
            })
        });
        let ended = comparison
            .stage
            .wait_for(|it| matches!(it, Stage::Ended(..)));
        drop(tokio::time::timeout(FOREGROUND_WAIT, ended).await);
        match comparison.stage() {
            Stage::Running(progress) => Err(StillComparing { progress }),
            Stage::Ended(hashes, _) => {
                comparison.is_delivered = true;
                Ok(hashes)
            }
        }
    }
}

impl Comparison {
    fn stage(&self) -> Stage {
        self.stage.borrow().clone()
    }

    fn is_expired(&self) -> bool {
        let has_exited = self.stage.has_changed().is_err();
        let Stage::Ended(hashes, at) = self.stage() else {
            return has_exited;
        };
        let took = at.duration_since(self.started).unsigned_abs();
        let limit = if self.is_delivered {
            reuse_period(&hashes, took)
        } else {
            MAX_AGE
        };
        now().duration_since(at).unsigned_abs() >= limit
    }
}

fn spawn(reads: &impl Reads, restarted: Option<MemberName>) -> watch::Receiver<Stage> {
    let (stage, receiver) = watch::channel(Stage::Running("starting".to_owned()));
    let progress = stage.clone();
    let work = reads.compare(restarted, move |text| {
        drop(progress.send_replace(Stage::Running(text)));
    });
    let task = async move {
        tokio::select! {
            hashes = work => drop(stage.send_replace(Stage::Ended(hashes, now()))),
            () = stage.closed() => {}
        }
    };
    tokio::spawn(task.in_current_span());
    receiver
}
