//! `druid load`: the standalone load generator, for environments that can reach the members but cannot run a rehearsal.
//! It reads requests from stdin and replies on stdout, one JSON value per line (see [`crate::logic::demo`]). It
//! exits on request or when stdin closes.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::str::FromStr;
use std::time::{Duration, Instant};

use druid_common::clock;
use druid_etcd::{self as etcd, Client, Endpoint};
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::version::Version;
use jiff::Timestamp;
use thiserror::Error;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::signal::unix::{SignalKind, signal};

use super::{Load, LoadSpec, Rate, evidence};
use crate::logic::demo::{Account, ClientObservations, LoadRequest, LoadResponse};
use crate::logic::oracle::findings::{Evidence, Findings};
use crate::logic::oracle::gaps::Window;
use crate::logic::oracle::linearizability;
use crate::logic::report::{self, WriteBucket};
use crate::service::Service;
use crate::witness::check::check;
use crate::witness::timeline::{MemberPoller, MemberTimeline};

/// Generate load on a cluster and report the results; used by `cargo xtask demo`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Name and client URL of each member: `main-0=http://main-0.main-peer.default.svc:2379`
    #[arg(long, value_delimiter = ',', required = true)]
    members: Vec<NamedEndpoint>,
    /// Seed for the clients' random choices
    #[arg(long)]
    seed: u64,
    /// Timestamp that reported times are relative to
    #[arg(long)]
    origin: Timestamp,
    /// Directory with `ca.crt`, `tls.crt` and `tls.key`, for members that use TLS
    #[arg(long)]
    certificates: Option<PathBuf>,
    #[command(flatten)]
    rate: Rate,
}

/// How long a member's DNS name may still resolve to its previous pod.
const NAMES: Duration = Duration::from_secs(15);

#[derive(Clone, Debug)]
struct NamedEndpoint {
    name: MemberName,
    endpoint: Endpoint,
}

#[derive(Debug, Error)]
enum ParseNamedError {
    #[error("`{0}` has no name; write NAME=URL")]
    NoName(String),
    #[error(transparent)]
    Endpoint(#[from] etcd::ParseEndpointError),
}

impl FromStr for NamedEndpoint {
    type Err = ParseNamedError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (name, url) = text
            .split_once('=')
            .filter(|(name, _)| !name.is_empty())
            .ok_or_else(|| ParseNamedError::NoName(text.to_owned()))?;
        Ok(Self {
            name: name.into(),
            endpoint: url.parse()?,
        })
    }
}

#[derive(Debug, Error)]
pub(super) enum LoadError {
    #[error(transparent)]
    Load(#[from] super::Error),
    #[error(transparent)]
    Client(#[from] etcd::Error),
    #[error(transparent)]
    Tls(#[from] etcd::TlsError),
    #[error("invalid request on stdin: {0}")]
    Question(#[from] serde_json::Error),
    #[error("request out of order: start or stop is missing or was repeated")]
    Order,
    #[error("{url}: {why}")]
    Url {
        url: String,
        why: etcd::ParseEndpointError,
    },
    #[error("the time origin is out of range: {0}")]
    Origin(Timestamp),
    #[error("cannot check the recorded history: {0}")]
    Judge(#[from] tokio::task::JoinError),
    #[error("cannot install signal handlers: {0}")]
    Signals(std::io::Error),
}

/// The running load and the member sampler.
struct Running {
    load: Load,
    poller: MemberPoller,
    members: Vec<(MemberName, Client)>,
    origin: Timestamp,
    seed: u64,
}

pub(super) struct Stopped {
    pub(super) evidence: Evidence,
    /// Violations found earlier.
    pub(super) broken: Vec<String>,
    pub(super) value_size: usize,
}

enum State {
    Before,
    Runs(Box<Running>),
    Stopped(Box<Stopped>),
}

pub async fn run(args: Args) -> ExitCode {
    match answer(args).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            say(&LoadResponse::Failed(error.to_string()));
            ExitCode::FAILURE
        }
    }
}

fn say(message: &LoadResponse) {
    // A write error means that the caller has exited and sends no more requests.
    let _ = serde_json::to_string(message).map(|line| writeln!(std::io::stdout(), "{line}"));
}

async fn answer(args: Args) -> Result<(), LoadError> {
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    let mut terminated = signal(SignalKind::terminate()).map_err(LoadError::Signals)?;
    let mut state = State::Before;
    loop {
        let line = tokio::select! {
            line = lines.next_line() => line.ok().flatten(),
            _ = terminated.recv() => None,
        };
        let ask = match line.as_deref() {
            Some(line) if line.trim().is_empty() => continue,
            Some(line) => serde_json::from_str(line)?,
            None => LoadRequest::End,
        };
        state = match (ask, state) {
            (LoadRequest::Start, State::Before) => {
                let started = Running::start(&args).await?;
                say(&LoadResponse::Started);
                State::Runs(Box::new(started))
            }
            (LoadRequest::Pass { from, to, runs }, State::Runs(running)) => {
                let seen = running.pass(from, to, runs).await?;
                say(&LoadResponse::Passed(Box::new(seen)));
                State::Runs(running)
            }
            (ask @ (LoadRequest::End | LoadRequest::Stop), State::Runs(running)) => {
                let (account, stopped) = running.end().await?;
                say(&LoadResponse::Ended(Box::new(account)));
                if ask == LoadRequest::End {
                    return Ok(());
                }
                State::Stopped(Box::new(stopped))
            }
            (LoadRequest::Reread { url }, State::Stopped(stopped)) => {
                let endpoint = url.parse().map_err(|why| LoadError::Url { url, why })?;
                let (broken, stopped) = stopped.reread(&Client::new(endpoint, None)?).await?;
                say(&LoadResponse::Reread(broken));
                State::Stopped(Box::new(stopped))
            }
            // The stop request arrived before the load started or after it stopped.
            (LoadRequest::End, State::Before | State::Stopped(_)) if line.is_none() => {
                return Ok(());
            }
            (LoadRequest::Start | LoadRequest::Reread { .. }, State::Runs(_))
            | (
                LoadRequest::Pass { .. }
                | LoadRequest::End
                | LoadRequest::Stop
                | LoadRequest::Reread { .. },
                State::Before,
            )
            | (
                LoadRequest::Start
                | LoadRequest::Pass { .. }
                | LoadRequest::End
                | LoadRequest::Stop,
                State::Stopped(_),
            ) => {
                return Err(LoadError::Order);
            }
        };
    }
}

impl Running {
    async fn start(args: &Args) -> Result<Self, LoadError> {
        let [ca, cert, key] = ["ca.crt", "tls.crt", "tls.key"]
            .map(|name| Some(args.certificates.as_ref()?.join(name)));
        let tls = etcd::Tls { ca, cert, key }.read()?;
        let client = |it: &NamedEndpoint| -> Result<_, etcd::Error> {
            Ok((
                it.name.clone(),
                Client::new(it.endpoint.clone(), tls.as_ref())?,
            ))
        };
        let members: Vec<_> = args.members.iter().map(client).collect::<Result<_, _>>()?;
        let age = clock::now().duration_since(args.origin);
        let origin = Duration::try_from(age)
            .ok()
            .and_then(|age| Instant::now().checked_sub(age))
            .ok_or(LoadError::Origin(args.origin))?;
        let poller = MemberPoller::start(members.clone(), MemberTimeline::note_all);
        let spec = LoadSpec::with_seed(args.seed).at(args.rate);
        let load = Load::start(members.clone(), Service::default(), spec, origin).await?;
        Ok(Self {
            load,
            poller,
            members,
            origin: args.origin,
            seed: args.seed,
        })
    }

    async fn pass(
        &self,
        from: Timestamp,
        to: Timestamp,
        runs: Version,
    ) -> Result<ClientObservations, LoadError> {
        let checked = check(&self.members, Some(runs), NAMES).await;
        let evidence = self.load.checkpoint().await?;
        let window = Window::since(self.origin, from..to);
        let gaps = evidence.record.gaps(window);
        let leader_changes = self.poller.seen().leader_change_windows(self.origin);
        let client_impact = evidence.record.clients.measure(window, &leader_changes);
        let (findings, _) = judge(evidence).await?;
        let mut broken = checked.broken;
        broken.extend(findings.faults());
        Ok(ClientObservations {
            gaps,
            client_impact,
            leader_changes: self.poller.seen().leader_changes(from, to),
            hash_kv: checked.hash_kv,
            broken,
        })
    }

    async fn end(self) -> Result<(Account, Stopped), LoadError> {
        let evidence = self.load.stop().await?;
        let ended = clock::now();
        let checked = check(&self.members, None, NAMES).await;
        let (findings, evidence) = judge(evidence).await?;
        let seen = self.poller.seen();
        let since = |moment: Timestamp| {
            let since = moment.as_millisecond() - self.origin.as_millisecond();
            u64::try_from(since).unwrap_or(0)
        };
        let mut broken = findings.faults();
        let unread = findings.members_unread.iter();
        broken.extend(unread.map(|(member, why)| format!("{member} could not be read: {why}")));
        broken.extend(checked.broken);
        let gaps = &findings.writes.gaps;
        let account = Account {
            seed: self.seed,
            writes: report::Writes {
                acknowledged: findings.writes.acknowledged,
                lost: findings.writes.lost,
                longest_gap_ms: (evidence.record.writers > 0).then_some(gaps.longest_gap_ms),
                gaps_over_100ms: gaps.gaps_over_100ms,
            },
            watch: (&findings).into(),
            linearizable: report::linearizable(&findings.linearizable),
            load: report::load(evidence.record.writers, &findings),
            hash_kv: checked.hash_kv,
            members: seen.lanes(&since, ended),
            leaders: seen.leaders(&since),
            series: findings
                .series
                .iter()
                .filter(|bucket| bucket.acknowledged > 0)
                .map(WriteBucket::from)
                .collect(),
            broken: broken.clone(),
        };
        let stopped = Stopped {
            evidence,
            broken,
            value_size: LoadSpec::with_seed(self.seed).value_size,
        };
        Ok((account, stopped))
    }
}

impl Stopped {
    /// Returns the violations that another etcd has at the same revision and the members did not have.
    pub(super) async fn reread(self, other: &Client) -> Result<(Vec<String>, Self), LoadError> {
        let evidence = evidence::reread(self.evidence, other, self.value_size).await;
        let (findings, evidence) = judge(evidence).await?;
        let mut broken = findings.faults();
        let unread = findings.members_unread.values();
        broken.extend(unread.map(|why| format!("the restored etcd could not be read: {why}")));
        broken.retain(|it| !self.broken.contains(it));
        Ok((broken, Self { evidence, ..self }))
    }
}

/// Takes about a second of CPU time.
async fn judge(evidence: Evidence) -> Result<(Findings, Evidence), LoadError> {
    let judged = tokio::task::spawn_blocking(move || {
        let findings = evidence.judge(linearizability::BOUND);
        (findings, evidence)
    });
    Ok(judged.await?)
}
