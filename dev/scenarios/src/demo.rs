//! `cargo xtask demo upgrade`: the operator upgrades a cluster under load from etcd 3.4.34 to 3.5.27 and rolls it back.
//!
//! This module drives the demo. `setup` creates and removes resources, `witnesses` collects events from the API server
//! and the load generator, `audit` counts the operator's writes, and `wording` formats the output.
//! `druid_rehearse::logic::demo` decides the verdict.
#![expect(clippy::print_stdout, reason = "output of a developer command")]

mod audit;
pub(crate) mod setup;
mod witnesses;
mod wording;

use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use druid_rehearse::logic::demo::{
    Account, ClientObservations, DemoObservations, LoadRequest, LoadResponse, ObservedPass, report,
};
use druid_rehearse::logic::report::{Mark, Pass, Report, Snapshot, Step, StepResult};
use jiff::Timestamp;
use serde_json::Value;
use testbed::install::Installer;
use testbed::target;
use thiserror::Error;

use setup::Setup;
use witnesses::{Load, Witnesses};

/// The cluster size in `deploy/example.yaml`.
const MEMBERS: usize = 3;
/// The timeout for an upgrade or rollback, counted from the feature gate change.
const PASS_TIMEOUT: Duration = Duration::from_mins(4);
/// The timeout for the members to become ready.
const CREATE_TIMEOUT: Duration = Duration::from_mins(2);
/// The timeout for a response from the load generator.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(90);
/// How long the load runs before, between and after the passes to establish a baseline.
const REST: Duration = Duration::from_secs(2);

/// The available demos.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Demo {
    /// Upgrade a three-member cluster under load from etcd 3.4.34 to 3.5.27, then roll back
    ///
    /// Uses the local cluster (`cargo xtask cluster up`) or your own (--kubeconfig). Builds the images and installs the
    /// operator if necessary, and removes what it created even after a failure. Exits with code 0 if no acknowledged
    /// write was lost, all members have the same data, and each direction took one restart per member and one leader
    /// change. Exits with code 2 if one of these checks fails, 1 if the demo could not run, and 130 if it was
    /// interrupted.
    Upgrade(Upgrade),
}

/// Options of `cargo xtask demo upgrade`.
#[derive(Debug, clap::Args)]
pub(crate) struct Upgrade {
    /// Write report.json to this directory, in the format of `druid rehearse`
    #[arg(long, value_name = "DIRECTORY")]
    report: Option<PathBuf>,
    #[command(flatten)]
    cluster: target::Options,
    /// Use this Etcd manifest instead of deploy/example.yaml
    ///
    /// Use this to configure an object store, which a multi-node cluster requires. The Etcd must have three members, a
    /// backup store and no TLS. The file may contain its Secrets as additional documents.
    #[arg(long, value_name = "FILE")]
    etcd: Option<PathBuf>,
    /// Use the Helm chart in charts/druid if the operator must be installed
    #[arg(long)]
    chart: bool,
    #[command(flatten)]
    images: testbed::install::Images,
}

#[derive(Debug, Error)]
enum DemoError {
    #[error("interrupted")]
    Interrupted,
    #[error("{what} after {}: {last}", seconds(*within))]
    Late {
        what: &'static str,
        within: Duration,
        last: String,
    },
    #[error("{direction}: {phase}: {message}")]
    Stopped {
        direction: Pass,
        phase: String,
        message: String,
    },
    #[error("load generator failed: {0}")]
    Load(String),
    #[error(
        "lost the connection to {0}; check that the cluster is running with `cargo xtask cluster status`"
    )]
    Silent(&'static str),
}

fn seconds(duration: Duration) -> String {
    format!("{} s", duration.as_secs())
}

pub(crate) fn run(demo: &Demo) -> Result<ExitCode, Box<dyn Error>> {
    let Demo::Upgrade(options) = demo;
    let mut witnesses = Witnesses::new(now())?;
    let mut setup = Setup::new(options.cluster.target(), Installer::chart(options.chart))?;
    let outcome = execute(options, &mut setup, &mut witnesses);
    println!("cleaning up");
    let removed = setup.remove();
    let report = match outcome {
        Ok(report) => report,
        Err(error) => {
            if let Err(error) = removed {
                eprintln!("xtask: {error}");
            }
            if matches!(error.downcast_ref(), Some(DemoError::Interrupted)) {
                eprintln!("xtask: interrupted");
                return Ok(ExitCode::from(130));
            }
            return Err(error);
        }
    };
    println!("\n{}", wording::summary(&report));
    if let Some(directory) = &options.report {
        std::fs::create_dir_all(directory)?;
        let path = directory.join("report.json");
        std::fs::write(&path, serde_json::to_string_pretty(&report)? + "\n")?;
        println!("\n  report    {}", path.display());
    }
    removed?;
    Ok(ExitCode::from(report.outcome.exit_code()))
}

fn say(line: &str) {
    println!("{line}");
}

#[expect(clippy::disallowed_methods, reason = "the clock of developer commands")]
pub(crate) fn now() -> Timestamp {
    Timestamp::now()
}

/// The completed steps.
struct DemoProgress {
    started: Timestamp,
    steps: Vec<Step>,
    marks: Vec<Mark>,
}

impl DemoProgress {
    /// Records and prints a successful step.
    fn passed(&mut self, name: &str, began: Timestamp, detail: String) {
        self.checked(name, began, detail, &[]);
    }

    /// Records and prints a step, which has failed if there are violations.
    fn checked(&mut self, name: &str, began: Timestamp, detail: String, violations: &[String]) {
        let at_ms = since(self.started, began);
        let line = wording::line(since(self.started, now()), name);
        println!("{line}: {detail}");
        let label = name.to_owned();
        self.marks.push(Mark { at_ms, label });
        self.steps.push(Step {
            name: name.to_owned(),
            result: StepResult::of_check(violations),
            started: began,
            ended: now(),
            detail,
        });
    }
}

fn since(from: Timestamp, to: Timestamp) -> u64 {
    u64::try_from(to.as_millisecond() - from.as_millisecond()).unwrap_or(0)
}

/// Runs all steps and builds the report.
fn execute(
    options: &Upgrade,
    setup: &mut Setup,
    witnesses: &mut Witnesses,
) -> Result<Report, Box<dyn Error>> {
    let mut progress = DemoProgress {
        started: witnesses.started,
        steps: Vec::new(),
        marks: Vec::new(),
    };
    let began = now();
    setup.install(&options.images)?;
    setup.create_namespace()?;
    let detail = "UpgradeEtcdVersion is disabled".to_owned();
    progress.passed("operator", began, detail);

    witnesses.watch(setup)?;
    let began = now();
    setup.create_etcd(options.etcd.as_deref(), |_| {}, progress.started)?;
    let create_ms = witnesses.until_ready(began, MEMBERS, CREATE_TIMEOUT)?;
    let detail = format!(
        "{MEMBERS} members ready after {}",
        wording::seconds(create_ms)
    );
    progress.passed("create", began, detail);

    let began = now();
    let mut load = Load::start(setup, witnesses)?;
    witnesses.rest(REST)?;
    let detail = "rehearsal workload running in a pod".to_owned();
    progress.passed("load", began, detail);

    let mut passes = Vec::new();
    let mut snapshot = None;
    for (pass, gate) in [(Pass::Upgrade, true), (Pass::Rollback, false)] {
        let began = now();
        let done = one_pass(pass, gate, setup, witnesses, &mut load)?;
        let took = wording::seconds(since(done.switched, done.done));
        let detail = format!("{} -> {} in {took}", done.from, done.to);
        progress.checked(&pass.to_string(), began, detail, &done.violations());
        snapshot = snapshot.or_else(|| snapshot_of(witnesses.etcd()));
        passes.push(done);
        witnesses.rest(REST)?;
    }
    let began = now();
    let account = end(&mut load, witnesses)?;
    let writes = account.writes.acknowledged;
    progress.checked("check", began, format!("{writes} writes"), &account.broken);
    let ends = passes.iter().skip(1).map(|it| it.switched).chain([now()]);
    let windows: Vec<_> = passes.iter().map(|it| it.switched).zip(ends).collect();
    let writes = setup.audited(&windows)?;
    for (passed, writes) in passes.iter_mut().zip(writes.into_iter().flatten()) {
        passed.operator_writes = Some(writes);
    }
    Ok(report(DemoObservations {
        druid: env!("CARGO_PKG_VERSION").to_owned(),
        command: "cargo xtask demo upgrade".to_owned(),
        started: progress.started,
        ended: now(),
        create_ms,
        passes,
        snapshot,
        account,
        steps: progress.steps,
        marks: progress.marks,
        log: witnesses.log().to_vec(),
    }))
}

/// Sets the feature gate and waits until the operator reports completion.
fn one_pass(
    pass: Pass,
    gate: bool,
    setup: &Setup,
    witnesses: &mut Witnesses,
    load: &mut Load,
) -> Result<ObservedPass, Box<dyn Error>> {
    let restarts_before = witnesses.restarts();
    let snapshots_before = witnesses.snapshots();
    let [old, new] = setup::releases()?;
    let (from, to) = if gate { (old, new) } else { (new, old) };
    println!(
        "{}",
        wording::line(
            since(witnesses.started, now()),
            &format!(
                "{} the feature gate UpgradeEtcdVersion",
                if gate { "enabling" } else { "disabling" }
            )
        )
    );
    let switched = now();
    setup.switch(gate)?;
    let done = witnesses.until_upgraded(pass, to, PASS_TIMEOUT)?;
    let ask = LoadRequest::Pass {
        from: switched,
        to: done,
        runs: to,
    };
    let seen = match load.ask(&ask, witnesses, RESPONSE_TIMEOUT)? {
        LoadResponse::Passed(seen) => *seen,
        output @ (LoadResponse::Started
        | LoadResponse::Ended(_)
        | LoadResponse::Reread(_)
        | LoadResponse::Failed(_)) => {
            return Err(unexpected(&output).into());
        }
    };
    announce(&seen, pass);
    let restarts = witnesses.restarts();
    let more = |(name, now): (&String, &u64)| {
        let before = restarts_before.get(name).copied().unwrap_or(0);
        (name.clone(), now.saturating_sub(before))
    };
    Ok(ObservedPass {
        pass,
        from,
        to,
        switched,
        done,
        seen,
        restarts: restarts.iter().map(more).collect(),
        operator_writes: None,
        snapshots: witnesses.snapshots() - snapshots_before,
    })
}

fn announce(seen: &ClientObservations, pass: Pass) {
    for fault in &seen.broken {
        println!("  {pass}: {fault}");
    }
}

fn end(load: &mut Load, witnesses: &mut Witnesses) -> Result<Account, DemoError> {
    match load.ask(&LoadRequest::End, witnesses, RESPONSE_TIMEOUT)? {
        LoadResponse::Ended(account) => Ok(*account),
        output @ (LoadResponse::Started
        | LoadResponse::Passed(_)
        | LoadResponse::Reread(_)
        | LoadResponse::Failed(_)) => Err(unexpected(&output)),
    }
}

fn unexpected(output: &LoadResponse) -> DemoError {
    DemoError::Load(match output {
        LoadResponse::Failed(why) => why.clone(),
        LoadResponse::Started
        | LoadResponse::Passed(_)
        | LoadResponse::Ended(_)
        | LoadResponse::Reread(_) => "unexpected response; please report this".to_owned(),
    })
}

/// Returns the pre-upgrade snapshot recorded in the status.
fn snapshot_of(etcd: &Value) -> Option<Snapshot> {
    let it = &etcd["status"]["upgrade"]["snapshot"];
    Some(Snapshot {
        revision: it["revision"].as_i64()?,
        bytes: it["size"].as_u64()?,
        sha256: it["sha256"].as_str()?.to_owned(),
    })
}
