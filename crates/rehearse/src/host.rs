//! The lab's side of a pass: starts the engine process, serves its requests, and kills and restarts it for the
//! `kill-engine` fault.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use druid_etcd::data_dir::DataDir;
use druid_etcd::{Client, observe};
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::member_template::MemberTemplate;
use druid_upgrade::etcd::version::Version;
use druid_upgrade::{Act, DesiredState};
use thiserror::Error;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use super::wire::{DecisionSummary, Plan, Reply, Request, View};
use super::worker;
use crate::lab::cluster::{Lab, LabError};
use crate::lab::snapshot::SnapshotSource;

/// Far longer than the sum of the engine's own timeouts.
const PASS_TIMEOUT: Duration = Duration::from_mins(20);
/// How often the hashes, the snapshot and the restarts of one pass read a database.
const READS_PER_PASS: u32 = 20;

#[derive(Debug, Error)]
pub(crate) enum HostError {
    #[error("cannot start the engine's process: {0}")]
    Spawn(std::io::Error),
    #[error("cannot communicate with the engine process: {0}")]
    Pipe(std::io::Error),
    #[error("the engine process exited unexpectedly ({status}); see its log: {log}")]
    EngineEnded { status: String, log: PathBuf },
    #[error("invalid message from the engine: {0}")]
    Json(#[from] serde_json::Error),
    #[error("the rolling update timed out after {} s; last status: {last}", limit.as_secs())]
    NoEnd { last: String, limit: Duration },
    #[error("{0}")]
    Lab(#[from] LabError),
}

pub(super) struct Host {
    pub(super) lab: Arc<Lab>,
    pub(super) clients: Vec<(MemberName, Client)>,
    pub(super) program: PathBuf,
    /// Set for `--fault kill-engine`.
    pub(super) kill_engine: bool,
}

/// An event that the engine reports during a rolling update.
#[derive(Clone, Copy)]
pub(super) enum EngineEvent<'a> {
    Said(&'a DecisionSummary),
    /// The engine was killed at this boundary.
    Killed(&'a str),
}

/// How one engine process ended.
enum EngineExit {
    Final(Box<DecisionSummary>),
    Killed,
}

impl Host {
    /// Runs the engine until it finishes, refuses, halts or waits for manual intervention.
    pub(super) async fn roll(
        &self,
        want: DesiredState,
        runs: Version,
        on_event: &mut (dyn FnMut(EngineEvent) + Send),
    ) -> Result<DecisionSummary, HostError> {
        let seen = observe::etcd(&self.clients, Duration::from_secs(1)).await;
        let limit = PASS_TIMEOUT + READS_PER_PASS * seen.read_allowance();
        let plan = Plan {
            want,
            runs: MemberTemplate::plain(runs),
            members: self.lab.client_urls(),
            data_dirs: self.lab.data_dirs(),
        };
        let mut crossed = BTreeSet::new();
        let mut last = "nothing".to_owned();
        let lives = async {
            loop {
                let mut on_event = |what: EngineEvent| {
                    if let EngineEvent::Said(message) = &what {
                        last.clone_from(&message.step);
                    }
                    on_event(what);
                };
                match self.life(&plan, &mut crossed, &mut on_event).await? {
                    EngineExit::Final(message) => return Ok(*message),
                    EngineExit::Killed => {}
                }
            }
        };
        match tokio::time::timeout(limit, lives).await {
            Ok(end) => end,
            Err(_) => Err(HostError::NoEnd { last, limit }),
        }
    }

    async fn life(
        &self,
        plan: &Plan,
        crossed: &mut BTreeSet<String>,
        on_event: &mut (dyn FnMut(EngineEvent) + Send),
    ) -> Result<EngineExit, HostError> {
        let (mut child, mut answers, mut questions) = self.spawn()?;
        while let Some(line) = questions.next_line().await.map_err(HostError::Pipe)? {
            let reply = match serde_json::from_str(&line)? {
                Request::Plan => Reply::Plan(plan.clone()),
                Request::Platform { snapshot } => Reply::Platform(self.view(&snapshot)),
                Request::Act(act) => self.act(&act).await,
                Request::Said(message) => {
                    on_event(EngineEvent::Said(&message));
                    if message.kind.is_final() {
                        let _ = child.kill().await;
                        return Ok(EngineExit::Final(message));
                    }
                    Reply::Done
                }
                Request::Boundary(label) => {
                    if self.kill_engine && crossed.insert(label.clone()) {
                        on_event(EngineEvent::Killed(&label));
                        child.kill().await.map_err(HostError::Pipe)?;
                        return Ok(EngineExit::Killed);
                    }
                    Reply::Done
                }
            };
            let mut line = serde_json::to_vec(&reply)?;
            line.push(b'\n');
            // If the engine has exited, the next read detects that.
            let _ = answers.write_all(&line).await;
        }
        let status = child.wait().await.map_err(HostError::Pipe)?;
        Err(HostError::EngineEnded {
            status: status.to_string(),
            log: self.log(),
        })
    }

    fn log(&self) -> PathBuf {
        self.lab.dir().join("engine.log")
    }

    fn spawn(&self) -> Result<(Child, ChildStdin, Lines<BufReader<ChildStdout>>), HostError> {
        let log = std::fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(self.log());
        let mut child = Command::new(&self.program)
            .arg(worker::NAME)
            .arg(self.lab.dir().join("upgrade.json"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log.map_err(HostError::Spawn)?)
            .kill_on_drop(true)
            .spawn()
            .map_err(HostError::Spawn)?;
        let missing = || HostError::Spawn(std::io::Error::other("its pipes are missing"));
        let answers = child.stdin.take().ok_or_else(missing)?;
        let questions = child.stdout.take().ok_or_else(missing)?;
        Ok((child, answers, BufReader::new(questions).lines()))
    }

    fn view(&self, snapshot: &str) -> View {
        View {
            template: self.lab.template(),
            processes: self.lab.processes(),
            snapshot: self.lab.snapshots().work(snapshot),
        }
    }

    async fn act(&self, act: &Act) -> Reply {
        let done = match act {
            Act::TakeSnapshot(name) => {
                let clients = self.clients.clone();
                let lab = Arc::clone(&self.lab);
                // Take the snapshot from the current leader, as its sidecar would.
                self.lab.snapshots().take(name, async move {
                    let (member, client) =
                        leader(&clients).await.ok_or("the cluster has no leader")?;
                    Ok(SnapshotSource {
                        client: client.clone(),
                        data_dir: Some(DataDir::new(&lab.data_dir(member))?),
                    })
                });
                Ok(())
            }
            Act::VerifySnapshot(name) => {
                self.lab.snapshots().verify(name);
                Ok(())
            }
            Act::SetTemplate(version) => self.lab.set_template(*version).await,
            Act::Restart {
                member,
                incarnation,
            } => self.lab.restart(member, *incarnation).await,
            Act::MoveLeader { .. }
            | Act::StartDowngradeJob(_)
            | Act::CancelDowngradeJob
            | Act::ForceRaftSnapshot => {
                return Reply::Failed(
                    "the engine must send this request to etcd directly".to_owned(),
                );
            }
        };
        match done {
            Ok(()) => Reply::Done,
            Err(error) => Reply::Failed(error.to_string()),
        }
    }
}

/// Returns the member that reports itself as leader.
pub(super) async fn leader(clients: &[(MemberName, Client)]) -> Option<&(MemberName, Client)> {
    for member in clients {
        let status = member.1.status(Duration::from_secs(1)).await;
        if status.is_ok_and(|status| status.leader == status.id) {
            return Some(member);
        }
    }
    None
}
