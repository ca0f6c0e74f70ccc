//! Supervises one member, like a kubelet. A process that exits is restarted on the same version, with backoff. The
//! template's version applies only on a requested restart.
//!
//! One task does all the work and callers only send it requests, so a canceled caller leaves no partial state.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, io};

use druid_etcd::shim::Shim;
use druid_etcd::shutdown::IdleConnection;
use druid_upgrade::etcd::cluster;
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::member_template::MemberTemplate;
use druid_upgrade::etcd::version::Version;
use druid_util::backoff::Backoff;
use nix::sys::signal::Signal;
use thiserror::Error;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

use super::config::Config;
use super::events::{Cause, EventKind, Events};
use super::process::{Launch, Process, Processes, describe};
use super::{corruption, lock, sockets};
use crate::service::Service;

/// The time between SIGTERM and SIGKILL. It exceeds the 7 s that etcd waits for client streams. Under load, 3.5.27 can
/// hang indefinitely after that, because `embed.Etcd.Close` waits for a serving goroutine. Killing it then is as safe
/// as a crash.
pub(crate) const GRACE: Duration = Duration::from_secs(8);
/// A process that stays up for this long has recovered.
pub(crate) const SETTLED: Duration = Duration::from_secs(5);
const BACKOFF: Backoff = Backoff::from_millis(200, 2_000);

/// A member template and the binary for its version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Image {
    /// Only the version affects the process.
    pub(crate) member_template: MemberTemplate,
    pub(crate) program: PathBuf,
}

/// How a member is stopped for a requested restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StopMode {
    /// As in an Etcd's pod: the member leaves the Service, and finishes its requests.
    Graceful,
    /// Only SIGTERM, on which etcd aborts the requests in flight.
    Plain,
}

/// The configuration of a supervised member.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) name: MemberName,
    pub(crate) shim: Shim,
    /// The version that exits on startup.
    pub(crate) broken: Option<Version>,
    pub(crate) stop_mode: StopMode,
    pub(crate) lab_dir: PathBuf,
    pub(crate) client_socket: PathBuf,
    /// Written to `config_file` at each start, because the keys depend on the version.
    pub(crate) config: Arc<Mutex<Config>>,
    pub(crate) config_file: PathBuf,
    pub(crate) log: PathBuf,
    pub(crate) data: PathBuf,
}

/// State shared by all supervisors.
#[derive(Clone, Debug)]
pub(crate) struct Shared {
    /// The template for the next requested restart.
    pub(crate) template: Arc<Mutex<Image>>,
    pub(crate) processes: Arc<Processes>,
    pub(crate) events: Events,
    pub(crate) service: Service,
}

#[derive(Debug, Error)]
pub(crate) enum MemberError {
    /// The member has restarted since the caller observed it.
    #[error(
        "{member} is now incarnation {actual}, not {expected}; observe the cluster again before acting"
    )]
    Conflict {
        member: MemberName,
        expected: u64,
        actual: u64,
    },
    /// The member is held down or not running.
    #[error("{member} is not running; release it or wait for it first")]
    NotRunning { member: MemberName },
    /// The member's database could not be modified.
    #[error("{member}: {source}")]
    Flip {
        member: MemberName,
        source: corruption::FlipError,
    },
    /// The supervisor has stopped because the lab is shutting down.
    #[error("{member} is being torn down with the lab; start a new rehearsal")]
    Gone { member: MemberName },
}

type Reply = oneshot::Sender<Result<(), MemberError>>;

enum SupervisorCommand {
    Restart { expected: u64, reply: Reply },
    Signal(Signal),
    Hold(Reply),
    Release(Reply),
    Flip(Reply),
    End(Reply),
}

/// The handle to a member's supervisor. Dropping it stops the supervisor, but not the process.
#[derive(Debug)]
pub(crate) struct Supervisor {
    name: MemberName,
    commands: mpsc::UnboundedSender<SupervisorCommand>,
    seen: watch::Receiver<ProcessStatus>,
    task: JoinHandle<()>,
    #[cfg(test)]
    pub(super) config: Arc<Mutex<Config>>,
}

#[derive(Clone, Debug)]
struct ProcessStatus {
    process: cluster::Process,
    pid: Option<u32>,
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Supervisor {
    /// Starts the member's first process.
    pub(crate) fn start(plan: Plan, image: Image, shared: Shared) -> Self {
        let name = plan.name.clone();
        #[cfg(test)]
        let config = Arc::clone(&plan.config);
        let (commands, inbox) = mpsc::unbounded_channel();
        let mut member = Member {
            plan,
            image,
            shared,
            incarnation: 1,
            exits: 0,
            last_words: String::new(),
            phase: Phase::Held,
            answers: Vec::new(),
        };
        member.begin(Cause::Created);
        let (publish, seen) = watch::channel(member.seen());
        let task = tokio::spawn(member.run(inbox, publish));
        Self {
            name,
            commands,
            seen,
            task,
            #[cfg(test)]
            config,
        }
    }

    pub(crate) fn process(&self) -> cluster::Process {
        self.seen.borrow().process.clone()
    }

    pub(crate) fn pid(&self) -> Option<u32> {
        self.seen.borrow().pid
    }

    /// Restarts the member on the template's version, with SIGTERM and then SIGKILL after the grace period. Returns
    /// once the restart is in progress. Until it completes, calls for the same incarnation are idempotent.
    pub(crate) async fn restart(&self, expected: u64) -> Result<(), MemberError> {
        self.request(|reply| SupervisorCommand::Restart { expected, reply })
            .await
    }

    /// Sends a signal to the member's process, if any.
    pub(crate) fn signal(&self, signal: Signal) {
        let _ = self.commands.send(SupervisorCommand::Signal(signal));
    }

    /// Stops the member and keeps it stopped. Returns once it is down.
    pub(crate) async fn hold_down(&self) -> Result<(), MemberError> {
        self.request(SupervisorCommand::Hold).await
    }

    /// Ends [`Supervisor::hold_down`] and starts the same version.
    pub(crate) async fn release(&self) -> Result<(), MemberError> {
        self.request(SupervisorCommand::Release).await
    }

    /// Stops the member, changes one byte of one value in its database, and restarts it. Returns once the new process
    /// has started.
    pub(crate) async fn flip_byte(&self) -> Result<(), MemberError> {
        self.request(SupervisorCommand::Flip).await
    }

    /// Starts the final shutdown. The receiver resolves once the member is down.
    pub(crate) fn begin_end(&self) -> oneshot::Receiver<Result<(), MemberError>> {
        self.ask(SupervisorCommand::End)
    }

    fn ask(
        &self,
        request: impl FnOnce(Reply) -> SupervisorCommand,
    ) -> oneshot::Receiver<Result<(), MemberError>> {
        let (reply, answer) = oneshot::channel();
        // If the task has exited, the reply channel is dropped, which the receiver detects.
        let _ = self.commands.send(request(reply));
        answer
    }

    async fn request(
        &self,
        request: impl FnOnce(Reply) -> SupervisorCommand,
    ) -> Result<(), MemberError> {
        let answer = self.ask(request).await;
        answer.unwrap_or_else(|_| {
            Err(MemberError::Gone {
                member: self.name.clone(),
            })
        })
    }
}

struct Member {
    plan: Plan,
    image: Image,
    shared: Shared,
    incarnation: u64,
    /// Unexpected exits since the member last settled.
    exits: u32,
    last_words: String,
    phase: Phase,
    /// Replies that are deferred until the corresponding state is published.
    answers: Vec<(Reply, Result<(), MemberError>)>,
}

enum Phase {
    Up {
        process: Arc<Process>,
        settled: Instant,
    },
    Stopping {
        process: Arc<Process>,
        kill_at: Option<Instant>,
        then: AfterExit,
    },
    /// The process exited on its own and restarts at this time.
    Waiting { until: Instant },
    /// The member stays down until it is released.
    Held,
    /// Permanently stopped.
    Over,
}

enum AfterExit {
    Restart,
    Hold(Vec<Reply>),
    Flip(Reply),
    End(Reply),
}

impl Member {
    async fn run(
        mut self,
        mut inbox: mpsc::UnboundedReceiver<SupervisorCommand>,
        seen: watch::Sender<ProcessStatus>,
    ) {
        loop {
            seen.send_replace(self.seen());
            for (reply, answer) in self.answers.drain(..) {
                // The caller may have dropped the receiver.
                let _ = reply.send(answer);
            }
            if matches!(self.phase, Phase::Over) {
                return;
            }
            let process = self.process();
            let alarm = self.alarm();
            tokio::select! {
                request = inbox.recv() => match request {
                    Some(request) => self.on_request(request),
                    None => return,
                },
                status = ended(process) => self.on_end(&describe(status)),
                () = ring(alarm) => self.on_alarm(),
            }
        }
    }

    fn process(&self) -> Option<Arc<Process>> {
        match &self.phase {
            Phase::Up { process, .. } | Phase::Stopping { process, .. } => {
                Some(Arc::clone(process))
            }
            Phase::Waiting { .. } | Phase::Held | Phase::Over => None,
        }
    }

    fn alarm(&self) -> Option<Instant> {
        match &self.phase {
            Phase::Up { settled, .. } => (self.exits > 0).then_some(*settled),
            Phase::Stopping { kill_at, .. } => *kill_at,
            Phase::Waiting { until } => Some(*until),
            Phase::Held | Phase::Over => None,
        }
    }

    fn seen(&self) -> ProcessStatus {
        let (incarnation, member_template) = (self.incarnation, self.image.member_template.clone());
        let process = match &self.phase {
            Phase::Held | Phase::Over => cluster::Process::Absent,
            Phase::Up { .. } | Phase::Stopping { .. } if self.exits == 0 => {
                cluster::Process::Running {
                    incarnation,
                    member_template,
                }
            }
            Phase::Up { .. } | Phase::Stopping { .. } | Phase::Waiting { .. } => {
                cluster::Process::Failing {
                    incarnation,
                    member_template,
                    exits: self.exits,
                    last_words: self.last_words.clone(),
                }
            }
        };
        let pid = self.process().map(|process| process.pid);
        ProcessStatus { process, pid }
    }

    fn start_process(&self) -> io::Result<Arc<Process>> {
        let version = self.image.member_template.version;
        let config = lock(&self.plan.config).render(version.minor);
        fs::write(&self.plan.config_file, config)?;
        sockets::remove_stale(&self.plan.client_socket)?;

        let launch = Launch {
            shim: self.plan.shim.clone(),
            program: self.image.program.clone(),
            broken: self.plan.broken == Some(version),
            config: self.plan.config_file.clone(),
            working_dir: self.plan.lab_dir.clone(),
            log: self.plan.log.clone(),
        };
        self.shared.processes.start(&launch)
    }

    /// Starts a process with the current image.
    fn begin(&mut self, cause: Cause) {
        match self.start_process() {
            Ok(process) => {
                // The load itself waits until the member serves requests.
                self.shared.service.add(&self.plan.name);
                self.shared.events.push(EventKind::Started {
                    member: self.plan.name.clone(),
                    version: self.image.member_template.version,
                    incarnation: self.incarnation,
                    pid: process.pid,
                    cause,
                });
                let settled = Instant::now() + SETTLED;
                self.phase = Phase::Up { process, settled };
            }
            Err(error) => self.failed("not started", format!("cannot be started: {error}")),
        }
    }

    /// Handles an unexpected exit or a failed start.
    fn failed(&mut self, how: &str, last_words: String) {
        self.shared.events.push(EventKind::Exited {
            member: self.plan.name.clone(),
            version: self.image.member_template.version,
            how: how.to_owned(),
            last_words: last_words.clone(),
        });
        self.exits += 1;
        self.last_words = last_words;
        let until = Instant::now() + BACKOFF.delay(self.exits);
        self.phase = Phase::Waiting { until };
    }

    fn on_alarm(&mut self) {
        match &mut self.phase {
            Phase::Up { .. } => self.exits = 0,
            Phase::Stopping {
                process, kill_at, ..
            } => {
                process.signal(Signal::SIGKILL);
                *kill_at = None;
            }
            Phase::Waiting { .. } => self.begin(Cause::Recovery),
            Phase::Held | Phase::Over => {}
        }
    }

    fn on_end(&mut self, how: &str) {
        match std::mem::replace(&mut self.phase, Phase::Held) {
            Phase::Up { process, .. } => self.failed(how, process.last_words()),
            Phase::Stopping { then, .. } => {
                self.shared.events.push(EventKind::Stopped {
                    member: self.plan.name.clone(),
                    version: self.image.member_template.version,
                    how: how.to_owned(),
                });
                self.carry_on(then);
            }
            other @ (Phase::Waiting { .. } | Phase::Held | Phase::Over) => self.phase = other,
        }
    }

    /// Continues after a requested stop.
    fn carry_on(&mut self, then: AfterExit) {
        match then {
            AfterExit::Restart => {
                self.image = lock(&self.shared.template).clone();
                self.incarnation += 1;
                self.exits = 0;
                self.last_words.clear();
                self.begin(Cause::Demanded);
            }
            AfterExit::Hold(replies) => {
                self.phase = Phase::Held;
                self.answers
                    .extend(replies.into_iter().map(|reply| (reply, Ok(()))));
            }
            AfterExit::Flip(reply) => {
                let flipped = corruption::flip_one_value(&self.plan.data);
                self.begin(Cause::Fault);
                let member = self.plan.name.clone();
                let answer = flipped.map_err(|source| MemberError::Flip { member, source });
                self.answers.push((reply, answer));
            }
            AfterExit::End(reply) => {
                self.phase = Phase::Over;
                self.answers.push((reply, Ok(())));
            }
        }
    }

    fn on_request(&mut self, request: SupervisorCommand) {
        match request {
            SupervisorCommand::Restart { expected, reply } => {
                let answer = self.restart(expected);
                self.answers.push((reply, answer));
            }
            SupervisorCommand::Signal(signal) => {
                if let Some(process) = self.process() {
                    process.signal(signal);
                }
            }
            SupervisorCommand::Hold(reply) => match &mut self.phase {
                Phase::Stopping {
                    then: AfterExit::Hold(replies),
                    ..
                } => replies.push(reply),
                Phase::Up { .. }
                | Phase::Stopping { .. }
                | Phase::Waiting { .. }
                | Phase::Held
                | Phase::Over => self.stop(AfterExit::Hold(vec![reply])),
            },
            SupervisorCommand::Release(reply) => match self.phase {
                Phase::Held => {
                    self.begin(Cause::Fault);
                    self.answers.push((reply, Ok(())));
                }
                Phase::Up { .. } | Phase::Stopping { .. } | Phase::Waiting { .. } | Phase::Over => {
                    self.not_running(reply);
                }
            },
            SupervisorCommand::Flip(reply) => match self.phase {
                Phase::Up { .. } => self.stop(AfterExit::Flip(reply)),
                Phase::Stopping { .. } | Phase::Waiting { .. } | Phase::Held | Phase::Over => {
                    self.not_running(reply);
                }
            },
            SupervisorCommand::End(reply) => self.stop(AfterExit::End(reply)),
        }
    }

    fn not_running(&mut self, reply: Reply) {
        let member = self.plan.name.clone();
        self.answers
            .push((reply, Err(MemberError::NotRunning { member })));
    }

    fn restart(&mut self, expected: u64) -> Result<(), MemberError> {
        let member = self.plan.name.clone();
        if expected != self.incarnation {
            return Err(MemberError::Conflict {
                member,
                expected,
                actual: self.incarnation,
            });
        }
        match &self.phase {
            Phase::Up { .. } | Phase::Waiting { .. } => self.stop(AfterExit::Restart),
            Phase::Stopping {
                then: AfterExit::Restart,
                ..
            } => {}
            Phase::Stopping { .. } | Phase::Held | Phase::Over => {
                return Err(MemberError::NotRunning { member });
            }
        }
        Ok(())
    }

    /// Sends SIGTERM, and SIGKILL after the grace period. If the process is already stopping, only updates the action
    /// that follows its exit.
    fn stop(&mut self, then: AfterExit) {
        match std::mem::replace(&mut self.phase, Phase::Held) {
            Phase::Up { process, .. } => {
                let is_restart = matches!(then, AfterExit::Restart);
                if is_restart && self.plan.stop_mode == StopMode::Graceful {
                    self.shared.service.remove(&self.plan.name);
                    tokio::spawn(terminate_gracefully(
                        Arc::clone(&process),
                        self.plan.client_socket.clone(),
                    ));
                } else {
                    terminate(&process);
                }
                self.phase = Phase::Stopping {
                    process,
                    kill_at: Some(Instant::now() + GRACE),
                    then,
                };
            }
            Phase::Stopping {
                process, kill_at, ..
            } => {
                self.phase = Phase::Stopping {
                    process,
                    kill_at,
                    then,
                };
            }
            Phase::Waiting { .. } | Phase::Held | Phase::Over => self.carry_on(then),
        }
    }
}

fn terminate(process: &Process) {
    process.signal(Signal::SIGTERM);
    // A paused process must resume before it can exit.
    process.signal(Signal::SIGCONT);
}

async fn terminate_gracefully(process: Arc<Process>, client_socket: PathBuf) {
    let hold = IdleConnection::open_socket(&client_socket).await;
    terminate(&process);

    // A member that accepts no connection has no requests to finish.
    if let Ok(hold) = hold {
        hold.release_when_drained().await;
    }
}

async fn ended(process: Option<Arc<Process>>) -> std::process::ExitStatus {
    match process {
        Some(process) => process.ended().await,
        None => std::future::pending().await,
    }
}

async fn ring(alarm: Option<Instant>) {
    match alarm {
        Some(at) => sleep_until(at).await,
        None => std::future::pending().await,
    }
}
