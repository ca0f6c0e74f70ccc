//! Brings the data in order before etcd starts: finds out what `druid_core::sidecar::initialize` needs
//! to know, and does what it decides.
//!
//! The result stays until it is asked for again, or until etcd has been seen running: then it has been
//! used, and the next start of etcd needs one of its own.

use std::sync::Arc;
use std::time::{Duration, Instant};

use druid_core::backup::history::History;
use druid_core::etcd::Revision;
use druid_core::etcd::member::{MemberId, MemberName};
use druid_core::etcd::member_files::MemberFiles;
use druid_core::sidecar::handshake::Status;
use druid_core::sidecar::history::{self, PeerHistory, others};
use druid_core::sidecar::initialize::{
    Action, Cluster, Data, Decision, LeaseInstruction, Mode, OnDemand, Probe, Refusal, StartInputs,
    Store, Wait, decide,
};
use druid_core::sidecar::membership::{Listed, PeerState, standing};
use druid_core::sidecar::metrics::{Restore, Work};
use thiserror::Error;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::clients::Clients;
use super::delegate::Delegate;
use super::leases::Leases;
use super::members::{Members, Retries, listed};
use super::metrics::SharedMetrics;
use super::mounted::{MemberConfig, MountedError, Source};
use super::parts::{Backups, DataDir, Target};
use crate::etcd;
use crate::etcd::data_dir::inspect::MembershipHistory;

/// For one change of the member list.
const CHANGE: Duration = Duration::from_secs(10);
/// What people are told of a member that was rebuilt.
const REBUILT: &str = "its log was damaged: it goes on with its database and what of the log can be read, and \
                       what was written last may be lost; the damaged data is beside the data directory";
/// For a sign of life of one that has our name.
const LIFE: Duration = Duration::from_millis(700);
/// Between two tries to become a learner: another may be one, and etcd wants its members to have been
/// connected for 5 s.
const JOIN_PAUSES: [Duration; 6] = [
    Duration::from_secs(1),
    Duration::from_secs(2),
    Duration::from_secs(3),
    Duration::from_secs(5),
    Duration::from_secs(5),
    Duration::from_secs(5),
];

/// Why etcd may not start.
#[derive(Debug, Error)]
pub(crate) enum InitError {
    #[error(transparent)]
    Mounted(#[from] MountedError),
    #[error("{0}")]
    Data(String),
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error("the old data cannot be moved aside: {0}")]
    Aside(String),
    #[error("the log cannot be made anew: {0}; the old data was left as it is")]
    Rebuild(String),
    #[error("the restore failed: {0}; the old data was left as it is")]
    Restore(String),
    #[error("this member cannot be made part of its cluster: {0}")]
    Join(etcd::Error),
    #[error("no answer of the cluster while its member list was to be changed; it is tried again")]
    Silent,
}

/// What it works with.
#[derive(Debug)]
pub(crate) struct Parts {
    pub(crate) source: Source,
    pub(crate) clients: Arc<Clients>,
    pub(crate) members: Arc<Members>,
    pub(crate) leases: Arc<Leases>,
    pub(crate) delegate: Arc<Delegate>,
    pub(crate) metrics: SharedMetrics,
    pub(crate) data: Arc<dyn DataDir>,
    pub(crate) backups: Option<Arc<dyn Backups>>,
    pub(crate) accept_empty_store: bool,
}

/// At most one run at a time.
#[derive(Debug)]
pub(crate) struct Initialization {
    parts: Arc<Parts>,
    status: watch::Sender<Status>,
}

impl Initialization {
    pub(crate) fn new(parts: Parts) -> Self {
        Self {
            parts: Arc::new(parts),
            status: watch::Sender::new(Status::New),
        }
    }

    /// How it stands. Reading changes nothing.
    pub(crate) fn status(&self) -> Status {
        *self.status.borrow()
    }

    /// Whether this member ever ran, for the others.
    pub(crate) async fn history(&self) -> Result<history::History, InitError> {
        self.parts.history().await
    }

    /// What etcd 3.6 would find in the data directory.
    pub(crate) async fn member_files(&self) -> Result<MemberFiles, String> {
        self.parts.data.member_files().await
    }

    /// Begins a run, unless one is under way.
    pub(crate) fn start(&self, mode: Mode) {
        let begun = self.status.send_if_modified(|status| {
            let idle = *status != Status::Progress;
            *status = Status::Progress;
            idle
        });
        if !begun {
            return;
        }
        let (parts, status) = (Arc::clone(&self.parts), self.status.clone());
        let run = Arc::clone(&parts);
        tokio::spawn(async move {
            // A run that panics has failed; nobody waits for ever.
            let run = tokio::spawn(async move { run.run(mode).await }).await;
            let result = match run {
                Ok(Ok(())) => Status::Successful,
                Ok(Err(error)) => {
                    tracing::error!(%error, "etcd may not start");
                    parts.report_start(&error.to_string()).await;
                    Status::Failed
                }
                Err(error) => {
                    tracing::error!(%error, "the initialisation ended early");
                    Status::Failed
                }
            };
            status.send_replace(result);
        });
    }

    /// etcd runs: the result has been used.
    pub(crate) fn etcd_runs(&self) {
        self.status.send_if_modified(|status| {
            let used = *status == Status::Successful;
            if used {
                *status = Status::New;
            }
            used
        });
    }
}

impl Parts {
    async fn run(&self, mode: Mode) -> Result<(), InitError> {
        let began = Instant::now();
        let mut message = None;
        loop {
            // It may name other members by now.
            let ours = self.source.ours()?;
            let (inputs, decision) = self.decide(&ours, mode).await?;
            if let Some(course) = inputs.course(&decision) {
                self.report(&inputs.instruction, course, &ours).await;
            }
            let wait = match decision {
                Decision::Do(action) => {
                    if let LeaseInstruction::Unknown(why)
                    | LeaseInstruction::Malformed { why, .. } = &inputs.instruction
                    {
                        tracing::warn!(
                            why,
                            "it is not known whether the cluster is being recovered"
                        );
                    }
                    self.act(action, &ours).await?;
                    return self.data.hold(false).await.map_err(InitError::Data);
                }
                Decision::Obey(order, action) => {
                    return self.obey(&inputs.instruction, order, action, &ours).await;
                }
                Decision::Ask(refusal) => return Err(refusal.into()),
                Decision::Wait(wait) => wait,
            };
            if let Wait::Held { .. } = wait {
                self.hold(&inputs.instruction, &ours).await?;
            }
            let pause = wait.pause(began.elapsed());
            if message.as_ref() != Some(&wait) {
                tracing::warn!(%wait, "etcd may not start yet");
                self.report_start(&wait.to_string()).await;
                message = Some(wait);
            }
            tokio::time::sleep(pause).await;
        }
    }

    async fn report_start(&self, says: &str) {
        if let Ok(ours) = self.source.ours() {
            self.leases.report_start(&ours.name, says).await;
        }
    }

    /// Finds out what the decision needs to know.
    async fn decide(
        &self,
        ours: &MemberConfig,
        mode: Mode,
    ) -> Result<(StartInputs, Decision), InitError> {
        let looks = Instant::now();
        let mut inputs = self.start_inputs(ours, mode).await?;
        let mut probes = Vec::new();
        let decision = loop {
            match decide(&inputs) {
                Ok(decision) => break decision,
                Err(probe) => probes.push(probe),
            }
            let data = InitError::Data;
            match probes.last() {
                Some(Probe::Log | Probe::Deep) => {
                    inputs.data = self.data.inspect(&probes).await.map_err(data)?;
                }
                Some(Probe::Rebuilt) => inputs.rebuilt = self.data.rebuilt().await.map_err(data)?,
                Some(Probe::Store) => inputs.store = self.store().await,
                Some(Probe::History) => inputs.continued = self.continued(&inputs.data).await?,
                Some(Probe::Cluster) => {
                    (inputs.cluster, inputs.unknown_member) =
                        self.cluster(ours, &inputs.data).await?;
                    // Whoever removes a member has told it before.
                    inputs.instruction = self.leases.read(&ours.name).await.1;
                }
                Some(Probe::Others) => inputs.others = self.others(ours).await?,
                None => {}
            }
        };
        let took = looks.elapsed();
        let work = |ok| self.metrics.with(|it| it.took(Work::Validation, ok, took));
        match &decision {
            Decision::Wait(_) => {}
            Decision::Ask(_) => work(false),
            Decision::Do(action) | Decision::Obey(_, action) => {
                work(true);
                tracing::info!(?action, ?took, cluster = ?inputs.cluster, "decided what to start with");
            }
        }
        Ok((inputs, decision))
    }

    async fn start_inputs(
        &self,
        ours: &MemberConfig,
        mode: Mode,
    ) -> Result<StartInputs, InitError> {
        let volume = self.data.volume().await.map_err(InitError::Data)?;
        let (ran, instruction) = self.leases.read(&ours.name).await;
        Ok(StartInputs {
            volume,
            data: self.data.inspect(&[]).await.map_err(InitError::Data)?,
            rebuilt: OnDemand::NotYet,
            memory: self.data.recovered().await.map_err(InitError::Data)?,
            held: self.data.held().await.map_err(InitError::Data)?,
            ran,
            instruction,
            store: self.backups.as_ref().map_or(Store::None, |_| Store::NotYet),
            continued: OnDemand::NotYet,
            cluster: Cluster::NotYet,
            others: PeerHistory::NotYet,
            several: ours.file.several(),
            origin: ours.file.origin(),
            unknown_member: None,
            mode,
            accept_empty_store: self.accept_empty_store,
        })
    }

    async fn store(&self) -> Store {
        match &self.backups {
            Some(backups) => backups.newest().await,
            None => Store::None,
        }
    }

    /// Whether the store has the history of the data. Before the first write all have the same.
    async fn continued(&self, data: &Data) -> Result<OnDemand<History>, InitError> {
        let written = |it: &Data| {
            !matches!(
                it,
                Data::Readable {
                    database: Revision::FIRST,
                    ..
                }
            )
        };
        let last = self.data.last().await.map_err(InitError::Data)?;
        let found = match (last, &self.backups) {
            (Some(last), Some(backups)) => backups.has(last).await,
            (None, Some(_)) if written(data) => Ok(History::Unknown),
            (None, _) | (_, None) => Ok(History::Same),
        };
        if found == Ok(History::Other) {
            tracing::warn!(
                "the store has newer backups, which are of another history: they are not restored"
            );
        }
        Ok(found.map_or_else(OnDemand::Broken, OnDemand::Found))
    }

    async fn cluster(
        &self,
        ours: &MemberConfig,
        data: &Data,
    ) -> Result<(Cluster, Option<MemberName>), InitError> {
        let retries = match data {
            Data::Readable { .. } | Data::Locked => Retries::Never,
            Data::Absent | Data::Incomplete | Data::Broken(_) => Retries::Several,
        };
        let seen = self.members.ask(&self.clients.service(), retries).await;
        let taken = self.taken(&seen, &ours.name).await;
        let member = self.data.member().await.map_err(InitError::Data)?;
        let peer_urls = &ours.peer_urls;
        Ok((
            standing(&seen, &ours.name, peer_urls, taken, member),
            ours.file.unknown_member(&seen),
        ))
    }

    /// Whether a member with the name of this one answers, which does not run.
    async fn taken(&self, seen: &PeerState, name: &MemberName) -> bool {
        let PeerState::List(members) = seen else {
            return false;
        };
        let own = members.iter().filter(|it| it.name == *name);
        let urls = own.flat_map(|it| it.client_urls.iter().map(|url| (it.id, url.clone())));
        let urls: Vec<_> = urls.collect();
        for (id, url) in urls {
            if let Ok(client) = self.clients.at(&url)
                && let Ok(status) = client.status(LIFE).await
                && status.id == id
            {
                return true;
            }
        }
        false
    }

    async fn others(&self, ours: &MemberConfig) -> Result<PeerHistory, InitError> {
        let founded = self.source.founded(&ours.file)?;
        let mut all = JoinSet::new();
        for (name, url) in ours.file.others(&ours.name, ours.pods.as_ref()) {
            let (delegate, leases) = (Arc::clone(&self.delegate), Arc::clone(&self.leases));
            all.spawn(async move {
                let (answered, (ran, _)) = tokio::join!(delegate.history(&url), leases.read(&name));
                (name, (answered, ran))
            });
        }
        let answered = all.join_all().await.into_iter().collect();
        Ok(others(&answered, founded))
    }

    /// What this member says when another one asks that.
    async fn history(&self) -> Result<history::History, InitError> {
        let ours = self.source.ours()?;
        let founded = self.source.founded(&ours.file)?;
        let (cluster, ran) = match self.data.past().await.map_err(InitError::Data)? {
            MembershipHistory::Nothing => (founded, false),
            MembershipHistory::Begun(cluster) => (cluster, false),
            MembershipHistory::Ran => (founded, true),
        };
        Ok(history::History {
            member: ours.name,
            cluster: cluster.to_string(),
            ran,
        })
    }

    pub(super) async fn act(&self, action: Action, ours: &MemberConfig) -> Result<(), InitError> {
        let joins = match action {
            Action::Follow | Action::Join | Action::Rejoin => true,
            Action::Keep | Action::Alone | Action::Rebuild | Action::Begin | Action::Restore => {
                false
            }
        };
        self.members.expect_list(joins);
        match action {
            Action::Keep => {
                self.clear_removal_marks().await;
                Ok(())
            }
            Action::Alone => {
                let removed = self.data.make_alone().await.map_err(InitError::Data)?;
                tracing::warn!(?removed, "this member is a cluster of its own now");
                Ok(())
            }
            Action::Rebuild => {
                let aside = self.data.rebuild().await.map_err(InitError::Rebuild)?;
                tracing::warn!(at = ?aside, "the database has a new log; the old data was moved aside");
                self.report_start(REBUILT).await;
                Ok(())
            }
            Action::Begin | Action::Follow => self.aside().await,
            Action::Restore => self.restore(ours).await,
            Action::Join => self.join(ours, None).await,
            Action::Rejoin => {
                let began = Instant::now();
                let own = self.own(ours).await?.map(|it| it.id);
                let done = self.join(ours, own).await;
                let work = Work::Restoration(Restore::SingleMember);
                self.metrics
                    .with(|it| it.took(work, done.is_ok(), began.elapsed()));
                done
            }
        }
    }

    /// A failure does not keep etcd from starting: 3.5 ignores the marks, and the preflight for 3.6 finds them.
    async fn clear_removal_marks(&self) {
        match self.data.clear_removal_marks().await {
            Ok(members) => {
                for member in members {
                    tracing::warn!(%member, "cleared the removal mark of a live member");
                }
            }
            Err(error) => tracing::warn!(error, "clearing false removal marks failed"),
        }
    }

    async fn aside(&self) -> Result<(), InitError> {
        if let Some(now_at) = self.data.move_aside().await.map_err(InitError::Aside)? {
            tracing::warn!(at = %now_at.display(), "the old data was moved aside");
        }
        Ok(())
    }

    async fn restore(&self, ours: &MemberConfig) -> Result<(), InitError> {
        let Some(backups) = &self.backups else {
            return Err(InitError::Restore("no store is configured".to_owned()));
        };
        let began = Instant::now();
        let target = Target {
            name: ours.name.clone(),
            peer_urls: ours.peer_urls.clone(),
        };
        let done = backups.restore(target).await;
        let work = Work::Restoration(Restore::SingleNode);
        self.metrics
            .with(|it| it.took(work, done.is_ok(), began.elapsed()));
        done.map_err(InitError::Restore)
    }

    /// This member, as the cluster lists it.
    async fn own(&self, ours: &MemberConfig) -> Result<Option<Listed>, InitError> {
        let mut failed = None;
        for client in self.clients.service() {
            match client.member_list(CHANGE).await {
                Ok(members) => {
                    let mut members = members.into_iter().map(listed);
                    return Ok(members.find(|it| it.is(&ours.name, &ours.peer_urls)));
                }
                Err(error) => failed = Some(error),
            }
        }
        Err(failed.map_or(InitError::Silent, InitError::Join))
    }

    /// Becomes a learner, after it was removed if it was a member. The cluster is changed first: if
    /// that fails, the data is as it was.
    async fn join(&self, ours: &MemberConfig, remove: Option<MemberId>) -> Result<(), InitError> {
        if let Some(id) = remove {
            let began = Instant::now();
            let done = self.change(&Change::Remove(id)).await;
            self.metrics
                .with(|it| it.took(Work::RemoveMember, done.is_ok(), began.elapsed()));
            done?;
            tracing::warn!(member = %id, "this member was removed, to join again without data");
        }
        self.aside().await?;
        let began = Instant::now();
        let mut pauses = JOIN_PAUSES.iter();
        let done = loop {
            let added = self.change(&Change::Add(&ours.peer_urls)).await;
            match (added, pauses.next()) {
                (Err(error), Some(pause)) => {
                    tracing::warn!(%error, ?pause, "cannot join yet");
                    tokio::time::sleep(*pause).await;
                    // An answer that was lost may have done it.
                    if self.own(ours).await.is_ok_and(|own| own.is_some()) {
                        break Ok(());
                    }
                }
                (added, _) => break added,
            }
        };
        self.members.forget();
        self.metrics
            .with(|it| it.took(Work::AddLearner, done.is_ok(), began.elapsed()));
        done
    }

    /// Through the first member that answers.
    async fn change(&self, change: &Change<'_>) -> Result<(), InitError> {
        let mut failed = None;
        for client in self.clients.service() {
            let done = match *change {
                Change::Remove(id) => client.member_remove(id, CHANGE).await,
                Change::Add(peer_urls) => client
                    .member_add_learner(peer_urls, CHANGE)
                    .await
                    .map(|id| tracing::info!(member = %id, "joined as a learner")),
            };
            match done {
                Ok(()) => return Ok(()),
                Err(error) => {
                    let elsewhere = error.is_retryable() && !error.is_ambiguous();
                    failed = Some(error);
                    if !elsewhere {
                        break;
                    }
                }
            }
        }
        Err(failed.map_or(InitError::Silent, InitError::Join))
    }
}

/// A change of the member list.
#[derive(Clone, Copy, Debug)]
enum Change<'a> {
    Remove(MemberId),
    /// A learner at these addresses.
    Add(&'a [String]),
}
