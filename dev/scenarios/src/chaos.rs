//! `cargo xtask chaos`: runs faults, upgrades and tasks concurrently on one or three real nodes.
//!
//! `run` drives a random `plan` or a scripted `scenario`. `environment` sets up the system under test, `faults` and
//! `requests` act on it, `observed` reads its state, `load` and `write_probe` generate client traffic, and `restored`
//! checks the final backups.
//!
//! A [`Plan`] depends only on its seed, so a failing plan can be rerun. It fixes the order, durations and pauses in
//! each of three lanes, but not the timing. Each pause starts when the previous step finishes, so the lanes interleave
//! differently in every run, and a step may be late or impossible. Member numbers are taken modulo the current cluster
//! size, so they may select different members.
//!
//! `fault_admission` postpones faults that exceed etcd's durability guarantees. `verdict` checks the final invariants, including
//! that the planned faults occurred.
#![expect(clippy::print_stdout, reason = "output of a developer command")]

mod api;
mod client_tls;
mod disk_markers;
mod environment;
mod fault_admission;
mod faults;
mod load;
mod observed;
mod plan;
mod pod_logs;
mod replacement;
mod requests;
mod restored;
mod run;
mod scenario;
mod verdict;
mod write_probe;

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use clap::ValueEnum;
use druid_rehearse::logic::demo::Account;
use serde::Serialize;
use thiserror::Error;

use crate::demo::now;
use crate::interrupts;
use environment::Environment;
use load::Load;
use plan::{Nodes, Plan, Roll};
use run::Run;
use scenario::Scenario;
use verdict::{FaultResult, Finding, RunResult, TimeToRecover, judge};
use xtask::root;

/// Options of `cargo xtask chaos`.
#[derive(Debug, clap::Args)]
pub(crate) struct Chaos {
    /// Seed of the plan. Reuse a seed to repeat a failed run
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Duration of the run, excluding setup and final checks
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=600))]
    minutes: u32,
    /// Number of nodes. Three nodes add node faults and reverted changes to the plan
    #[arg(long, default_value = "1")]
    nodes: Nodes,
    /// Run a scripted failure on three nodes instead of a random plan
    #[arg(long, value_name = "NAME", conflicts_with_all = ["minutes", "nodes", "plan"])]
    scenario: Option<Scenario>,
    /// Approximate write rate of all clients [default: 450 on one node, 60 on three]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=5000))]
    writes_per_second: Option<u32>,
    /// Print the plan without running it
    #[arg(long)]
    plan: bool,
    /// Directory for the report and logs [default: target/chaos/seed-SEED or target/chaos/SCENARIO]
    #[arg(long, value_name = "DIRECTORY")]
    report: Option<PathBuf>,
    /// Build druid without optimization
    #[arg(long)]
    debug: bool,
    /// Use this druid binary instead of building one
    #[arg(long, value_name = "FILE", hide = true)]
    druid: Option<PathBuf>,
}

impl Chaos {
    /// Returns the flags that select the scenario or the plan.
    fn flags(&self) -> String {
        let Self {
            seed,
            minutes,
            nodes,
            ..
        } = self;
        match &self.scenario {
            Some(scenario) => format!("--scenario {}", flag_value(scenario)),
            None => format!(
                "--nodes {} --seed {seed} --minutes {minutes}",
                flag_value(nodes)
            ),
        }
    }

    fn report_directory(&self) -> PathBuf {
        let name = self
            .scenario
            .as_ref()
            .map_or_else(|| format!("seed-{}", self.seed), flag_value);
        self.report
            .clone()
            .unwrap_or_else(|| root().join("target/chaos").join(name))
    }
}

fn flag_value(value: &impl ValueEnum) -> String {
    value
        .to_possible_value()
        .map_or_else(String::new, |it| it.get_name().to_owned())
}

#[derive(Debug, Error)]
#[error("interrupted")]
struct Interrupted;

/// The timestamped log of a run.
struct RunLog {
    started: Instant,
    lines: Vec<String>,
}

impl RunLog {
    fn say(&mut self, what: &str) {
        let at = self.started.elapsed().as_secs_f64();
        let line = format!("[{} {at:>7.1} s] {what}", now().strftime("%T"));
        println!("{line}");
        self.lines.push(line);
    }
}

/// The contents of `chaos.json`.
#[derive(Serialize)]
struct RunReport<'a> {
    plan: &'a Plan,
    scenario: Option<Scenario>,
    /// The error that aborted the run, as opposed to a finding.
    ended_by: Option<String>,
    #[serde(rename = "told")]
    log: &'a [String],
    faults: &'a [FaultResult],
    rolls: &'a [Roll],
    account: &'a Account,
    cluster_ids: Vec<String>,
    time_to_recover: Option<TimeToRecover>,
    findings: &'a [Finding],
}

pub(crate) fn run(options: &Chaos) -> Result<ExitCode, Box<dyn Error>> {
    let plan = match options.scenario {
        Some(_) => Plan::empty(options.seed),
        None => Plan::new(options.seed, options.minutes, options.nodes),
    };
    if options.plan {
        show(&plan);
        return Ok(ExitCode::SUCCESS);
    }
    let interrupted = Arc::new(AtomicBool::new(false));
    let answered = Arc::clone(&interrupted);
    interrupts::on_interrupt(move || {
        answered.store(true, Ordering::Relaxed);
        true
    })?;
    let directory = options.report_directory();
    std::fs::create_dir_all(&directory)?;
    let mut log = RunLog {
        started: Instant::now(),
        lines: Vec::new(),
    };
    let mut result = RunResult::default();
    let outcome = execute(
        options,
        &plan,
        &directory,
        &interrupted,
        &mut log,
        &mut result,
    );
    let findings = judge(&plan, &result);
    let written = RunReport {
        plan: &plan,
        scenario: options.scenario,
        ended_by: outcome.as_ref().err().map(ToString::to_string),
        log: &log.lines,
        faults: &result.faults,
        rolls: &result.rolls,
        account: &result.account,
        cluster_ids: cluster_ids(&result),
        time_to_recover: result.time_to_recover,
        findings: &findings,
    };
    let path = directory.join("chaos.json");
    std::fs::write(&path, serde_json::to_string_pretty(&written)?)?;
    match outcome {
        Err(error) if error.is::<Interrupted>() => {
            eprintln!("xtask: interrupted");
            return Ok(ExitCode::from(130));
        }
        outcome => outcome?,
    }
    summarize(options, &result, &findings);
    println!("  report    {}", path.display());
    Ok(if findings.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::from(2)
    })
}

/// Sets up the environment, runs the plan and collects diagnostics.
fn execute(
    options: &Chaos,
    plan: &Plan,
    directory: &Path,
    interrupted: &AtomicBool,
    log: &mut RunLog,
    result: &mut RunResult,
) -> Result<(), Box<dyn Error>> {
    log.say("creating Kubernetes, the operator, an object store and an Etcd");
    let mut environment = Environment::start(
        options.druid.as_deref(),
        options.debug,
        plan.nodes,
        directory,
    )?;
    let rate = options.writes_per_second.unwrap_or(match plan.nodes {
        Nodes::One => 450,
        Nodes::Three => 60,
    });
    let outcome = environment.create(plan).and_then(|()| {
        let load = Load::start(&environment, rate, plan.seed, now(), directory)?;
        let mut run = Run::new(plan, &mut environment, load, interrupted, log, result)?;
        let injected = match options.scenario {
            Some(scenario) => scenario.play(&mut run),
            None => run.follow_plan(plan),
        };
        if let Err(error) = injected.and_then(|()| run.settle()) {
            run.log.say(&format!("failed: {error}"));
            run.result.failed_step = Some(error.to_string());
        }
        // After an interrupt, skip the slow evaluation of the history.
        if !interrupted.load(Ordering::Relaxed) {
            run.check_data(directory);
        }
        run.finish();
        Ok(())
    });
    environment.collect(directory);
    if interrupted.load(Ordering::Relaxed) {
        return Err(Interrupted.into());
    }
    outcome
}

fn cluster_ids(result: &RunResult) -> Vec<String> {
    result.cluster_ids.iter().map(ToString::to_string).collect()
}

fn show(plan: &Plan) {
    println!("faults");
    for turn in &plan.faults {
        println!("  after {:>2} s  {}", turn.rest, turn.what);
    }
    println!("changes");
    for turn in &plan.rolls {
        println!("  after {:>2} s  {}", turn.rest, turn.what);
    }
    println!("tasks");
    for turn in &plan.tasks {
        println!("  after {:>2} s  {}", turn.rest, turn.what);
    }
}

fn summarize(options: &Chaos, result: &RunResult, findings: &[Finding]) {
    let word = if findings.is_empty() {
        "PASSED"
    } else {
        "FAILED"
    };
    println!("\n{word}: cargo xtask chaos {}\n", options.flags());
    for finding in findings {
        println!("  because   {finding}");
    }
    let account = &result.account;
    let writes = &account.writes;
    if let Some((gap, stall)) = writes.longest_gap_ms.zip(account.load.longest_stall_ms) {
        println!(
            "  writes    {} acknowledged, {} lost",
            writes.acknowledged, writes.lost
        );
        println!("  write gap {gap} ms at most");
        println!("  stall     {stall} ms at most, for one client");
    } else {
        println!("  writes    not measured");
    }
    println!("  cluster   {}", cluster_ids(result).join(", then "));
    if let Some(time) = result.time_to_recover {
        let (first, last) = (
            time.seconds_since_first_fault,
            time.seconds_since_last_fault,
        );
        println!(
            "  recovered {first} s after the first fault began, {last} s after the last fault ended"
        );
    }
    let (skipped, done): (Vec<_>, Vec<_>) =
        result.faults.iter().partition(|it| it.skipped.is_some());
    if options.scenario.is_none() {
        println!("  faults    {}, {} skipped", done.len(), skipped.len());
    }
    let rolls = |kind: &dyn Fn(&Roll) -> bool| result.rolls.iter().filter(|it| kind(it)).count();
    println!(
        "  changes   {} upgrades, {} rollbacks, {} scaling operations",
        rolls(&|it| *it == Roll::Upgrade),
        rolls(&|it| *it == Roll::Rollback),
        rolls(&|it| matches!(it, Roll::Scale(_)))
    );
    let ended = |state: &str| result.tasks.iter().filter(|it| it.state == state).count();
    println!(
        "  tasks     {} succeeded, {} failed, {} rejected, {} total",
        ended("Succeeded"),
        ended("Failed"),
        ended("Rejected"),
        result.tasks.len()
    );
    println!("  leaders   {} elections", account.leaders.len());
}
