//! Runs the load generator, `druid load`, on the host. It resolves members through the cluster's DNS server.

use std::error::Error;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, TryRecvError, channel};
use std::time::Duration;

use druid_rehearse::logic::demo::{Account, LoadRequest, LoadResponse};
use jiff::Timestamp;

use super::environment::{Environment, MEMBERS};
use super::observed::{ETCD, NAMESPACE};

const START_TIMEOUT: Duration = Duration::from_mins(1);
/// The timeout for checking the recorded history.
const CHECK_TIMEOUT: Duration = Duration::from_mins(5);
/// Runs the load generator with a different DNS server.
const WITH_NAMES: &str = r#"mount --bind "$1" /etc/resolv.conf; shift; exec "$@""#;

/// The load generator process, stopped on drop.
pub(super) struct Load {
    child: Child,
    ask: ChildStdin,
    responses: Receiver<LoadResponse>,
}

impl Load {
    /// Starts the load generator against the initial members.
    pub(super) fn start(
        environment: &Environment,
        writes_per_second: u32,
        seed: u64,
        origin: Timestamp,
        directory: &Path,
    ) -> Result<Self, Box<dyn Error>> {
        let names = environment.node.address();
        let resolv = directory.join("resolv.conf");
        std::fs::write(&resolv, format!("nameserver {names}\noptions ndots:1\n"))?;
        let url = |it: u32| {
            format!(
                "{ETCD}-{it}=https://{ETCD}-{it}.{ETCD}-peer.{NAMESPACE}.svc.cluster.local:2379"
            )
        };
        let members: Vec<_> = (0..MEMBERS).map(url).collect();
        let mut child = Command::new("unshare")
            .args(["--mount", "--", "sh", "-ec", WITH_NAMES, "sh"])
            .arg(&resolv)
            .arg(&environment.druid)
            .args(["load", "--certificates"])
            .arg(environment.keys.path())
            .arg(format!("--members={}", members.join(",")))
            .arg(format!("--seed={seed}"))
            .arg(format!("--writes-per-second={writes_per_second}"))
            .arg(format!("--origin={origin}"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(std::fs::File::create(directory.join("load.log"))?)
            .spawn()?;
        let (Some(ask), Some(output)) = (child.stdin.take(), child.stdout.take()) else {
            return Err("the load generator has no pipes; please report this".into());
        };
        let (sender, responses) = channel();
        std::thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                let responses = serde_json::from_str(&line)
                    .unwrap_or_else(|error| LoadResponse::Failed(format!("{error}: {line}")));
                if sender.send(responses).is_err() {
                    return;
                }
            }
        });
        let mut load = Self {
            child,
            ask,
            responses,
        };
        match load.ask(&LoadRequest::Start, START_TIMEOUT)? {
            LoadResponse::Started => Ok(load),
            responses @ (LoadResponse::Passed(_)
            | LoadResponse::Ended(_)
            | LoadResponse::Reread(_)
            | LoadResponse::Failed(_)) => Err(other(&responses)),
        }
    }

    fn ask(&mut self, ask: &LoadRequest, within: Duration) -> Result<LoadResponse, Box<dyn Error>> {
        writeln!(self.ask, "{}", serde_json::to_string(ask)?)?;
        self.ask.flush()?;
        match self.responses.recv_timeout(within) {
            Ok(responses) => Ok(responses),
            Err(RecvTimeoutError::Timeout) => Err(format!(
                "the load generator did not respond within {} s",
                within.as_secs()
            )
            .into()),
            Err(RecvTimeoutError::Disconnected) => Err("the load generator exited".into()),
        }
    }

    /// Returns the reason if the load generator has failed.
    pub(super) fn failed(&self) -> Option<String> {
        match self.responses.try_recv() {
            Ok(LoadResponse::Failed(why)) => Some(why),
            Ok(
                responses @ (LoadResponse::Started
                | LoadResponse::Passed(_)
                | LoadResponse::Ended(_)
                | LoadResponse::Reread(_)),
            ) => Some(other(&responses).to_string()),
            Err(TryRecvError::Disconnected) => Some("the process exited".to_owned()),
            Err(TryRecvError::Empty) => None,
        }
    }

    /// Stops all clients and returns the results. A failure to obtain them is recorded as a violation.
    pub(super) fn stop(&mut self) -> Account {
        let account = match self.ask(&LoadRequest::Stop, CHECK_TIMEOUT) {
            Ok(LoadResponse::Ended(account)) => Ok(*account),
            Ok(
                responses @ (LoadResponse::Started
                | LoadResponse::Passed(_)
                | LoadResponse::Reread(_)
                | LoadResponse::Failed(_)),
            ) => Err(other(&responses)),
            Err(error) => Err(error),
        };
        account.unwrap_or_else(|why| silent(&why.to_string()))
    }

    /// Compares another etcd with the recorded writes and returns the differences. Call `stop` first.
    pub(super) fn reread(&mut self, url: &str) -> Result<Vec<String>, Box<dyn Error>> {
        let url = url.to_owned();
        match self.ask(&LoadRequest::Reread { url }, CHECK_TIMEOUT)? {
            LoadResponse::Reread(broken) => Ok(broken),
            responses @ (LoadResponse::Started
            | LoadResponse::Passed(_)
            | LoadResponse::Ended(_)
            | LoadResponse::Failed(_)) => Err(other(&responses)),
        }
    }
}

/// Returns the account for a run without results.
fn silent(why: &str) -> Account {
    Account {
        broken: vec![format!("write results are unavailable: {why}")],
        ..Account::default()
    }
}

fn other(responses: &LoadResponse) -> Box<dyn Error> {
    match responses {
        LoadResponse::Failed(why) => format!("load generator failed: {why}").into(),
        LoadResponse::Started
        | LoadResponse::Passed(_)
        | LoadResponse::Ended(_)
        | LoadResponse::Reread(_) => {
            "unexpected response from the load generator; please report this".into()
        }
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
