//! The engine's process: `druid __rehearse-engine STATE-FILE`, started by the lab.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use druid_common::clock;
use druid_common::files::atomic::{self, Readers};
use druid_etcd as etcd;
use druid_etcd::Client;
use druid_etcd::data_dir::{DataDir, DataDirError};
use druid_etcd::observe;
use druid_upgrade::etcd::cluster::{
    Answer, Answered, ClusterState, DeepReads, ForcedSnapshots, ImageCheck, Observation,
};
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::member_files::MemberFiles;
use druid_upgrade::member_files::{self, Repair};
use druid_upgrade::{Act, Decision, Needs, Record, Step};
use druid_upgrade_engine::checks::{Checks, MemberReads, Subject};
use druid_upgrade_engine::downgrade_job::set_downgrade_job;
use druid_upgrade_engine::engine::{Platform, round};
use druid_upgrade_engine::repair::repair;
use thiserror::Error;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines, Stdin, Stdout};

use super::wire::{DecisionSummary, Kind, Plan, Reply, Request, View};

/// The hidden first argument under which `main` runs the engine.
pub const NAME: &str = "__rehearse-engine";

/// The timeout for one request to a member.
const DEADLINE: Duration = Duration::from_secs(2);
/// The interval between observations.
const PAUSE: Duration = Duration::from_millis(40);
/// The delay after a failed action.
const AFTER_FAILURE: Duration = Duration::from_millis(250);

#[derive(Debug, Error)]
pub enum WorkerError {
    #[error("the rehearsal process does not respond")]
    LabGone,
    #[error("unexpected reply from the rehearsal process: `{0}`")]
    Unexpected(String),
    #[error("a message could not be written or read: {0}")]
    Json(#[from] serde_json::Error),
    #[error("state file {path}: {source}")]
    State {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("{0}")]
    Address(String),
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// An action failed; the engine decides again.
    #[error("{0}")]
    Act(String),
}

/// Runs the engine until the lab has no more work.
pub async fn run(state: &Path) -> Result<(), WorkerError> {
    let mut lab = Lab::connect();
    let Reply::Plan(plan) = lab.ask(&Request::Plan).await? else {
        return Err(WorkerError::Unexpected(
            "something other than a plan".to_owned(),
        ));
    };
    let mut record = load(state)?.unwrap_or_else(|| Record::new(plan.runs.clone(), clock::now()));
    let want = plan.want.clone();
    let mut processes = Processes {
        lab,
        state: state.to_owned(),
        clients: clients(&plan)?,
        data_dirs: if member_files::are_required(plan.runs.version, want.target.version) {
            plan.data_dirs
        } else {
            BTreeMap::new()
        },
        checks: Checks::default(),
        forced_snapshots: ForcedSnapshots::default(),
    };
    let mut needs = Needs::Nothing;
    loop {
        match round(&mut processes, &want, &mut record, &needs).await {
            Ok(step) if Kind::from(&step).is_final() => return Ok(()),
            Ok(Step::Observe(more)) => needs = more,
            Ok(Step::Act(_)) => needs = Needs::Nothing,
            Ok(Step::Done | Step::Wait(_) | Step::Refuse(_) | Step::Halt(_)) => {
                needs = Needs::Nothing;
                tokio::time::sleep(PAUSE).await;
            }
            Err(WorkerError::Act(why)) => {
                tracing::info!(why, "upgrade action failed");
                needs = Needs::Nothing;
                tokio::time::sleep(AFTER_FAILURE).await;
            }
            Err(error) => return Err(error),
        }
    }
}

fn clients(plan: &Plan) -> Result<Vec<(MemberName, Client)>, WorkerError> {
    let client = |(name, url): (&MemberName, &String)| {
        let endpoint = etcd::Endpoint::url_or_socket(url)
            .map_err(|error| WorkerError::Address(format!("{error}")))?;
        let client =
            Client::new(endpoint, None).map_err(|error| WorkerError::Address(error.to_string()))?;
        Ok((
            name.clone(),
            client.with_data_dir(DataDir::new(&plan.data_dirs[name])?),
        ))
    };
    plan.members.iter().map(client).collect()
}

fn load(path: &Path) -> Result<Option<Record>, WorkerError> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(Some(serde_json::from_slice(&bytes)?)),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(WorkerError::State {
            path: path.to_owned(),
            source,
        }),
    }
}

/// Replaces the state file atomically and durably.
fn store(path: &Path, record: &Record) -> Result<(), WorkerError> {
    let bytes = serde_json::to_vec_pretty(record)?;
    atomic::replace(path, &bytes, Readers::Owner).map_err(|source| WorkerError::State {
        path: path.to_owned(),
        source,
    })
}

/// The line-based connection to the lab.
struct Lab {
    answers: Lines<BufReader<Stdin>>,
    questions: Stdout,
}

impl Lab {
    fn connect() -> Self {
        Self {
            answers: BufReader::new(tokio::io::stdin()).lines(),
            questions: tokio::io::stdout(),
        }
    }

    async fn ask(&mut self, request: &Request) -> Result<Reply, WorkerError> {
        let mut line = serde_json::to_vec(request)?;
        line.push(b'\n');
        self.questions
            .write_all(&line)
            .await
            .map_err(|_| WorkerError::LabGone)?;
        self.questions
            .flush()
            .await
            .map_err(|_| WorkerError::LabGone)?;
        let answer = self
            .answers
            .next_line()
            .await
            .map_err(|_| WorkerError::LabGone)?;
        Ok(serde_json::from_str(&answer.ok_or(WorkerError::LabGone)?)?)
    }

    async fn send_event(&mut self, request: &Request) -> Result<(), WorkerError> {
        match self.ask(request).await? {
            Reply::Done => Ok(()),
            Reply::Failed(why) => Err(WorkerError::Act(why)),
            other @ (Reply::Plan(_) | Reply::Platform(_)) => {
                Err(WorkerError::Unexpected(format!("{other:?}")))
            }
        }
    }
}

/// The platform that a rehearsal runs on: processes on this machine.
struct Processes {
    lab: Lab,
    state: PathBuf,
    clients: Vec<(MemberName, Client)>,
    /// The data directories that the preflight reads; none if the step does not depend on them.
    data_dirs: BTreeMap<MemberName, PathBuf>,
    checks: Checks,
    forced_snapshots: ForcedSnapshots,
}

impl Platform for Processes {
    type Error = WorkerError;

    async fn observe(&mut self, snapshot: &str, needs: &Needs) -> Result<Observation, WorkerError> {
        let request = Request::Platform {
            snapshot: snapshot.to_owned(),
        };
        let Reply::Platform(View {
            template,
            processes,
            snapshot: work,
        }) = self.lab.ask(&request).await?
        else {
            return Err(WorkerError::Unexpected(
                "something other than a view".to_owned(),
            ));
        };
        let clients = &self.clients;
        let survey = observe::survey(clients, DEADLINE).await;
        let reads = MemberReads {
            members: clients,
            survey: &survey,
            deadline: DEADLINE,
        };
        // An engine process makes only one attempt.
        let subject = Subject::new(0, 0, &processes);
        let mut deep_reads = self.checks.read(needs, subject, &reads).await;
        if let DeepReads::Preflight(deep) = &mut deep_reads {
            deep.files = self.member_files();
            deep.forced_snapshots = self.forced_snapshots;
        }
        let etcd = survey.etcd;
        Ok(Observation {
            preparing: None,
            images: ImageCheck::NoObjection,
            template,
            processes,
            etcd,
            snapshot_name: snapshot.to_owned(),
            snapshot: work,
            deep_reads,
            diverged: BTreeSet::new(),
        })
    }

    async fn record(&mut self, record: &Record) -> Result<(), WorkerError> {
        let member = record
            .current
            .as_ref()
            .map_or("nobody", |current| &current.member.0);
        let label = format!("{:?}, replacing {member}: before recording", record.phase);
        self.lab.send_event(&Request::Boundary(label)).await?;
        store(&self.state, record)
    }

    async fn report(&mut self, decision: &Decision, _: &Observation) -> Result<(), WorkerError> {
        let summary = DecisionSummary {
            record: decision.record.clone(),
            step: decision.step.to_string(),
            kind: Kind::from(&decision.step),
        };
        self.lab.send_event(&Request::Said(Box::new(summary))).await
    }

    async fn write_probe(&mut self, etcd: &ClusterState) -> Answered<()> {
        observe::write_probe(&self.clients, etcd, DEADLINE).await
    }

    async fn act(&mut self, act: &Act) -> Result<(), WorkerError> {
        self.lab
            .send_event(&Request::Boundary(format!("{act}: before")))
            .await?;
        match act {
            Act::MoveLeader { from, to } => self.move_leader(from, to).await?,
            Act::StartDowngradeJob(to) => set_downgrade_job(&self.clients, Some(*to)).await,
            Act::CancelDowngradeJob => set_downgrade_job(&self.clients, None).await,
            Act::ForceRaftSnapshot => {
                let saved = repair(&Repair::RaftSnapshot, &self.clients).await;
                self.forced_snapshots.count(saved.is_ok());
                saved.map_err(|error| WorkerError::Act(error.to_string()))?;
            }
            Act::TakeSnapshot(_)
            | Act::VerifySnapshot(_)
            | Act::SetTemplate(_)
            | Act::Restart { .. } => self.lab.send_event(&Request::Act(act.clone())).await?,
        }
        self.lab
            .send_event(&Request::Boundary(format!("{act}: after")))
            .await
    }
}

impl Processes {
    fn member_files(&self) -> BTreeMap<MemberName, Answered<MemberFiles>> {
        let read = |(name, path): (&MemberName, &PathBuf)| {
            let dir = DataDir::new(path).map_err(|it| it.to_string());
            let files = dir.and_then(|dir| dir.member_files().map_err(|error| error.to_string()));
            (
                name.clone(),
                files.map_or_else(Answered::Unknown, Answered::Known),
            )
        };
        self.data_dirs.iter().map(read).collect()
    }

    async fn move_leader(&self, from: &MemberName, to: &MemberName) -> Result<(), WorkerError> {
        let client = |name: &MemberName| {
            let found = self.clients.iter().find(|(known, _)| known == name);
            found
                .map(|(_, client)| client)
                .ok_or_else(|| WorkerError::Act(format!("no {name}")))
        };
        let seen = observe::etcd(&[(to.clone(), client(to)?.clone())], DEADLINE).await;
        let Some(Answer::Status(successor)) = seen.members.get(to) else {
            return Err(WorkerError::Act(format!("{to} does not respond")));
        };
        let moved = client(from)?.move_leader(successor.id, DEADLINE).await;
        moved.map_err(|error| WorkerError::Act(error.to_string()))
    }
}
