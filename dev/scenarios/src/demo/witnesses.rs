//! Merges events from kubectl watches and from the load generator, a pod that exchanges JSON lines with the demo.
//! Events are handled sequentially, and every wait has a timeout.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use druid_api::UpgradeStatus;
use druid_rehearse::logic::demo::{LoadRequest, LoadResponse};
use druid_rehearse::logic::report::{LogLine, Pass};
use druid_upgrade::etcd::version::Version;
use jiff::Timestamp;
use serde_json::Value;

use super::setup::{ETCD, Setup};
use super::{DemoError, RESPONSE_TIMEOUT, now, since, wording};
use crate::interrupts;

/// What the watches and the load report.
enum WitnessEvent {
    /// An object changed.
    Object(WatchedKind, Value),
    /// The load generator responded.
    Load(LoadResponse),
    /// An event source exited.
    Silent(&'static str),
    /// The user interrupted the demo.
    Interrupted,
}

/// The result of waiting for an event.
enum Next {
    /// An object changed.
    Object,
    /// The load generator responded.
    Load(LoadResponse),
    /// The deadline passed.
    Late,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WatchedKind {
    Etcd,
    Pod,
    Task,
}

/// A child process that is killed on drop.
struct WatchProcess(Child);

impl Drop for WatchProcess {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The state observed so far.
pub(super) struct Witnesses {
    pub(super) started: Timestamp,
    sender: Sender<WitnessEvent>,
    receiver: Receiver<WitnessEvent>,
    processes: Vec<WatchProcess>,
    etcd: Value,
    /// The restart counts of each member's pods, by UID.
    pods: BTreeMap<String, BTreeMap<String, u64>>,
    /// Tasks that took a full snapshot.
    snapshots: BTreeSet<String>,
    reported: String,
    log: Vec<LogLine>,
}

impl Witnesses {
    /// Installs the interrupt handler. From then on, an interrupt is an event and does not terminate the process.
    pub(super) fn new(started: Timestamp) -> Result<Self, Box<dyn Error>> {
        let (sender, receiver) = channel();
        let interrupted = sender.clone();
        interrupts::on_interrupt(move || interrupted.send(WitnessEvent::Interrupted).is_ok())?;
        Ok(Self {
            started,
            sender,
            receiver,
            processes: Vec::new(),
            etcd: Value::Null,
            pods: BTreeMap::new(),
            snapshots: BTreeSet::new(),
            reported: "no status was reported".to_owned(),
            log: Vec::new(),
        })
    }

    /// Starts the watches.
    pub(super) fn watch(&mut self, setup: &Setup) -> Result<(), Box<dyn Error>> {
        for (what, kind) in [
            (WatchedKind::Etcd, "etcds"),
            (WatchedKind::Pod, "pods"),
            (WatchedKind::Task, "etcdopstasks"),
        ] {
            let mut kubectl = setup.kubectl()?;
            kubectl.args([
                "get",
                kind,
                "--watch",
                "--output-watch-events",
                "--output=json",
            ]);
            let mut child = spawn(&mut kubectl)?;
            let output = child.stdout.take();
            self.processes.push(WatchProcess(child));
            let sender = self.sender.clone();
            std::thread::spawn(move || {
                let events = output.map(|it| {
                    serde_json::Deserializer::from_reader(BufReader::new(it)).into_iter::<Value>()
                });
                for event in events.into_iter().flatten().map_while(Result::ok) {
                    if sender.send(WitnessEvent::Object(what, event)).is_err() {
                        return;
                    }
                }
                // The receiver may have been dropped.
                let _ = sender.send(WitnessEvent::Silent("the API server"));
            });
        }
        Ok(())
    }

    /// Returns the last observed Etcd.
    pub(super) fn etcd(&self) -> &Value {
        &self.etcd
    }

    pub(super) fn log(&self) -> &[LogLine] {
        &self.log
    }

    /// Counts pod replacements and container restarts per member.
    pub(super) fn restarts(&self) -> BTreeMap<String, u64> {
        let restarts = |pods: &BTreeMap<String, u64>| {
            let replaced = pods.len().saturating_sub(1) as u64;
            replaced + pods.values().sum::<u64>()
        };
        let each = self.pods.iter();
        each.map(|(name, pods)| (name.clone(), restarts(pods)))
            .collect()
    }

    /// How many full snapshots were taken.
    pub(super) fn snapshots(&self) -> u64 {
        self.snapshots.len() as u64
    }

    /// Handles events for the given duration.
    pub(super) fn rest(&mut self, time: Duration) -> Result<(), DemoError> {
        let until = Instant::now() + time;
        while !matches!(self.next(until)?, Next::Late) {}
        Ok(())
    }

    /// Waits until all members are ready. Returns the milliseconds since the Etcd was created.
    pub(super) fn until_ready(
        &mut self,
        began: Timestamp,
        members: usize,
        within: Duration,
    ) -> Result<u64, DemoError> {
        self.until("the members are not ready", within, |it, _| {
            let ready = it.etcd["status"]["readyReplicas"].as_u64();
            let all = ready == Some(members as u64) && it.etcd["status"]["ready"] == true;
            all.then(|| since(began, now()))
        })
    }

    /// Waits until the status reports that the pass has finished, and returns that time.
    pub(super) fn until_upgraded(
        &mut self,
        pass: Pass,
        to: Version,
        within: Duration,
    ) -> Result<Timestamp, DemoError> {
        let mut stopped = None;
        let to = to.to_string();
        let done = self.until("the operator is not done", within, |it, _| {
            let status = it.upgrade().filter(|it| it.to.as_deref() == Some(&to))?;
            match status.phase.as_deref() {
                Some("Succeeded") => Some(now()),
                Some(phase @ ("Blocked" | "RolledBack")) => {
                    stopped = Some((phase.to_owned(), status.message.unwrap_or_default()));
                    Some(now())
                }
                Some(_) | None => None,
            }
        })?;
        match stopped {
            None => Ok(done),
            Some((phase, message)) => Err(DemoError::Stopped {
                direction: pass,
                phase,
                message,
            }),
        }
    }

    /// Waits for a condition, checking it immediately and after every event.
    fn until<T>(
        &mut self,
        what: &'static str,
        within: Duration,
        mut done: impl FnMut(&Self, Option<&LoadResponse>) -> Option<T>,
    ) -> Result<T, DemoError> {
        let until = Instant::now() + within;
        let mut text = None;
        loop {
            if let Some(done) = done(self, text.as_ref()) {
                return Ok(done);
            }
            text = match self.next(until)? {
                Next::Object => None,
                Next::Load(text) => Some(text),
                Next::Late => {
                    let last = self.reported.clone();
                    return Err(DemoError::Late { what, within, last });
                }
            };
        }
    }

    /// Waits for the next event or the deadline.
    fn next(&mut self, until: Instant) -> Result<Next, DemoError> {
        let time = until.saturating_duration_since(Instant::now());
        match self.receiver.recv_timeout(time) {
            Ok(WitnessEvent::Object(what, event)) => {
                self.note(what, &event);
                Ok(Next::Object)
            }
            Ok(WitnessEvent::Load(LoadResponse::Failed(why))) => Err(DemoError::Load(why)),
            Ok(WitnessEvent::Load(text)) => Ok(Next::Load(text)),
            Ok(WitnessEvent::Silent(who)) => Err(DemoError::Silent(who)),
            Ok(WitnessEvent::Interrupted) => Err(DemoError::Interrupted),
            Err(RecvTimeoutError::Timeout) => Ok(Next::Late),
            Err(RecvTimeoutError::Disconnected) => Err(DemoError::Silent("everybody")),
        }
    }

    fn note(&mut self, what: WatchedKind, event: &Value) {
        let object = &event["object"];
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let (name, uid) = (
            text(&object["metadata"]["name"]),
            text(&object["metadata"]["uid"]),
        );
        match what {
            WatchedKind::Etcd if name == ETCD => {
                self.etcd = object.clone();
                self.show();
            }
            WatchedKind::Etcd => {}
            WatchedKind::Pod => {
                if member(&name).is_none() {
                    return;
                }
                let containers = object["status"]["containerStatuses"].as_array();
                let restarts = containers.into_iter().flatten();
                let restarts = restarts
                    .filter_map(|it| it["restartCount"].as_u64())
                    .max()
                    .unwrap_or(0);
                let known = self.pods.entry(name).or_default().entry(uid).or_default();
                *known = (*known).max(restarts);
            }
            WatchedKind::Task => {
                let full = object["spec"]["config"]["onDemandSnapshot"]["type"] == "full";
                if full && object["status"]["state"] == "Succeeded" {
                    self.snapshots.insert(uid);
                }
            }
        }
    }

    fn upgrade(&self) -> Option<UpgradeStatus> {
        serde_json::from_value(self.etcd["status"]["upgrade"].clone()).ok()
    }

    /// Prints the progress if it has changed.
    fn show(&mut self) {
        let Some(text) = wording::upgrade(&self.etcd) else {
            return;
        };
        if text == self.reported {
            return;
        }
        let at_ms = since(self.started, now());
        super::say(&wording::line(at_ms, &text));
        self.log.push(LogLine {
            at_ms,
            text: text.clone(),
        });
        self.reported = text;
    }
}

/// Parses a member's ordinal from its pod name.
fn member(pod: &str) -> Option<u32> {
    pod.strip_prefix(ETCD)?.strip_prefix('-')?.parse().ok()
}

fn spawn(kubectl: &mut Command) -> std::io::Result<Child> {
    kubectl
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .stdin(Stdio::null())
        .spawn()
}

/// The load generator in its pod. It stops on request or on drop.
pub(super) struct Load {
    ask: ChildStdin,
    _talker: WatchProcess,
}

impl Load {
    pub(super) fn start(
        setup: &mut Setup,
        witnesses: &mut Witnesses,
    ) -> Result<Self, Box<dyn Error>> {
        let mut attach = setup.create_load(witnesses.started)?;
        let mut child = attach
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()?;
        let (input, output) = (child.stdin.take(), child.stdout.take());
        let talker = WatchProcess(child);
        let Some((ask, output)) = input.zip(output) else {
            return Err(DemoError::Silent("the load generator").into());
        };
        let sender = witnesses.sender.clone();
        std::thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                let text = match serde_json::from_str::<LoadResponse>(&line) {
                    Ok(text) => text,
                    Err(_) if line.trim().is_empty() => continue,
                    Err(error) => LoadResponse::Failed(format!("{error}: {line}")),
                };
                let last = matches!(text, LoadResponse::Ended(_));
                if sender.send(WitnessEvent::Load(text)).is_err() || last {
                    return;
                }
            }
            // The receiver may have been dropped.
            let _ = sender.send(WitnessEvent::Silent("the load generator"));
        });
        let mut load = Self {
            ask,
            _talker: talker,
        };
        match load.ask(&LoadRequest::Start, witnesses, RESPONSE_TIMEOUT)? {
            LoadResponse::Started => Ok(load),
            text @ (LoadResponse::Passed(_)
            | LoadResponse::Ended(_)
            | LoadResponse::Reread(_)
            | LoadResponse::Failed(_)) => Err(super::unexpected(&text).into()),
        }
    }

    /// Sends a request and waits for the response.
    pub(super) fn ask(
        &mut self,
        ask: &LoadRequest,
        witnesses: &mut Witnesses,
        within: Duration,
    ) -> Result<LoadResponse, DemoError> {
        let line = serde_json::to_string(ask).map_err(|it| DemoError::Load(it.to_string()))?;
        writeln!(self.ask, "{line}")
            .and_then(|()| self.ask.flush())
            .map_err(|error| DemoError::Load(error.to_string()))?;
        witnesses.until("the load generator did not respond", within, |_, text| {
            text.cloned()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_that_is_replaced_or_started_again_was_restarted() {
        let mut witnesses = Witnesses::new(now()).unwrap();
        let mut pod = |name: &str, uid: &str, restarts: u64| {
            let event = serde_json::json!({ "type": "MODIFIED", "object": {
                "metadata": { "name": name, "uid": uid },
                "status": { "containerStatuses": [{ "restartCount": restarts }, { "restartCount": 0 }] },
            } });
            witnesses.note(WatchedKind::Pod, &event);
            witnesses.restarts()
        };
        assert_eq!(pod("load", "l", 0), BTreeMap::new());
        assert_eq!(pod("main-0", "a", 0)["main-0"], 0);
        assert_eq!(pod("main-0", "b", 0)["main-0"], 1);
        assert_eq!(pod("main-0", "a", 0)["main-0"], 1);
        assert_eq!(pod("main-0", "b", 2)["main-0"], 3);
    }
}
