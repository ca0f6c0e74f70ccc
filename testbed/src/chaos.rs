//! `cargo xtask chaos`: runs faults, upgrades and tasks concurrently on a real node.
//!
//! This module drives the run. `environment` sets up the system under test, `faults` and `requests` act on it,
//! `observed` reads its state, `load` generates client traffic, and `restored` checks the final backups.
//!
//! A [`Plan`] depends only on its seed, so a failing plan can be rerun. It fixes the order, durations and pauses in
//! each of three lanes, but not the timing. Each pause starts when the previous step finishes, so the lanes interleave
//! differently in every run, and a step may be late or impossible. Member numbers are taken modulo the current cluster
//! size, so they may select different members.
//!
//! `may` postpones faults that exceed etcd's durability guarantees. `verdict` checks the final invariants, including
//! that the planned faults occurred.
#![expect(clippy::print_stdout, reason = "output of a developer command")]

mod environment;
mod faults;
mod load;
mod may;
mod observed;
mod plan;
mod requests;
mod restored;
mod store;
mod verdict;

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use druid_core::rehearse::demo::Account;
use serde::Serialize;
use thiserror::Error;

use crate::demo::now;
use crate::interrupts;
use environment::{Environment, MEMBERS};
use faults::Faults;
use load::Load;
use observed::{ObservedObjects, is_over};
use plan::{Plan, Roll, Task};
use requests::{Rolls, Tasks};
use restored::Restored;
use verdict::{FaultResult, Finding, RunResult, judge};
use xtask::root;

/// How often the lanes are advanced.
const TICK: Duration = Duration::from_millis(100);
/// How often objects are listed from the API server.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time allowed for recovery after the last fault. It covers a rolling update of five members, one of which must be
/// restored.
const RECOVERY_TIMEOUT: Duration = Duration::from_mins(8);
const SNAPSHOT_TIMEOUT: Duration = Duration::from_mins(2);

/// Options of `cargo xtask chaos`.
#[derive(Debug, clap::Args)]
pub(crate) struct Chaos {
    /// Seed of the plan. Reuse a seed to repeat a failed run
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Duration of the run, excluding setup and final checks
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=600))]
    minutes: u32,
    /// Print the plan without running it
    #[arg(long)]
    plan: bool,
    /// Directory for the report and logs [default: target/chaos/seed-SEED]
    #[arg(long, value_name = "DIRECTORY")]
    report: Option<PathBuf>,
    /// Build druid without optimization
    #[arg(long)]
    debug: bool,
    /// Use this druid binary instead of building one
    #[arg(long, value_name = "FILE", hide = true)]
    druid: Option<PathBuf>,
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
        let line = format!("[{at:>7.1} s] {what}");
        println!("{line}");
        self.lines.push(line);
    }
}

/// The contents of `chaos.json`.
#[derive(Serialize)]
struct RunReport<'a> {
    plan: &'a Plan,
    /// The error that aborted the run, as opposed to a finding.
    ended_by: Option<String>,
    #[serde(rename = "told")]
    log: &'a [String],
    faults: &'a [FaultResult],
    rolls: &'a [Roll],
    account: &'a Account,
    findings: &'a [Finding],
}

pub(crate) fn run(options: &Chaos) -> Result<ExitCode, Box<dyn Error>> {
    let plan = Plan::new(options.seed, options.minutes);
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
    let directory = options.report.clone();
    let directory =
        directory.unwrap_or_else(|| root().join(format!("target/chaos/seed-{}", options.seed)));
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
        ended_by: outcome.as_ref().err().map(ToString::to_string),
        log: &log.lines,
        faults: &result.faults,
        rolls: &result.rolls,
        account: &result.account,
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
    log.say("creating a node, the operator, an object store and an Etcd");
    let mut environment = Environment::start(options.druid.as_deref(), options.debug)?;
    let check = || {
        if interrupted.load(Ordering::Relaxed) {
            return Err(Box::<dyn Error>::from(Interrupted));
        }
        Ok(())
    };
    let outcome = run_plan(plan, &mut environment, directory, &check, log, result);
    environment.collect(directory);
    outcome
}

/// The three lanes and the latest observation.
struct Lanes {
    faults: Faults,
    rolls: Rolls,
    tasks: Tasks,
    seen: ObservedObjects,
    observed_at: Instant,
    /// Every task observed so far, including deleted tasks.
    ever: verdict::Tasks,
}

impl Lanes {
    fn new(plan: &Plan, environment: &Environment) -> Result<Self, Box<dyn Error>> {
        Ok(Self {
            faults: Faults::new(plan),
            rolls: Rolls::new(plan),
            tasks: Tasks::new(plan),
            seen: environment.observe()?,
            observed_at: Instant::now(),
            ever: verdict::Tasks::default(),
        })
    }

    /// Advances each lane once. New steps start only if `more` is true.
    fn go_on(
        &mut self,
        more: bool,
        environment: &mut Environment,
        log: &mut RunLog,
    ) -> Result<(), Box<dyn Error>> {
        let Self {
            faults,
            rolls,
            tasks,
            seen,
            observed_at,
            ever,
        } = self;
        if more {
            faults.go_on(environment, seen, log)?;
        }
        if faults.hides_api_server() || observed_at.elapsed() < POLL_INTERVAL {
            std::thread::sleep(TICK);
            return Ok(());
        }
        *observed_at = Instant::now();
        // The API server may still be starting after a fault.
        if let Ok(now) = environment.observe() {
            *seen = now;
            ever.observe(seen.tasks());
            rolls.go_on(more, environment, seen, log);
            tasks.go_on(more, environment, seen, log);
        }
        Ok(())
    }

    /// Returns why the cluster has not settled yet.
    fn missing(&self) -> Option<String> {
        let running = || {
            let mut tasks = self.seen.tasks().into_iter();
            let task = tasks.find(|it| !is_over(&it.state))?;
            Some(format!("the task {} is `{}`", task.name, task.state))
        };
        self.seen
            .missing()
            .or_else(|| self.rolls.missing(&self.seen))
            .or_else(running)
    }
}

/// Fails if the user has interrupted the run.
type Check<'a> = &'a dyn Fn() -> Result<(), Box<dyn Error>>;

/// Runs the plan and the final checks. `result` keeps partial results on failure.
fn run_plan(
    plan: &Plan,
    environment: &mut Environment,
    directory: &Path,
    check: Check<'_>,
    log: &mut RunLog,
    result: &mut RunResult,
) -> Result<(), Box<dyn Error>> {
    environment.create()?;
    let names = environment.node.address();
    let mut load = Load::start(
        &environment.druid,
        MEMBERS,
        plan.seed,
        now(),
        names,
        directory,
    )?;
    log.say("load generator started");
    let mut lanes = Lanes::new(plan, environment)?;
    let lasted = inject_faults(plan, environment, &mut lanes, &load, check, log);
    let lasted = lasted.and_then(|()| settle(environment, &mut lanes, check, log, result));
    // After an interrupt, skip the slow evaluation of the history.
    if check().is_ok() {
        result.account = load.stop();
    }
    let snapshot = match &lasted {
        Ok(()) => last_snapshot(&mut lanes, environment, log),
        Err(_) => Ok(()),
    };
    result.faults.clone_from(&lanes.faults.seen);
    result.rolls.clone_from(&lanes.rolls.done);
    result.tasks = lanes.ever.all();
    lasted?;
    let backups = snapshot.and_then(|()| environment.verify().map_err(|it| it.to_string()));
    result.backups = backups.err();
    log.say("restoring the backups");
    let restored = Restored::start(environment, directory);
    let reread = restored.and_then(|it| load.reread(&it.url()));
    result.restored = reread.unwrap_or_else(|why| vec![why.to_string()]);
    Ok(())
}

/// Runs all lanes until the planned time has passed or the load generator fails.
fn inject_faults(
    plan: &Plan,
    environment: &mut Environment,
    lanes: &mut Lanes,
    load: &Load,
    check: Check<'_>,
    log: &mut RunLog,
) -> Result<(), Box<dyn Error>> {
    let until = Instant::now() + Duration::from_secs(u64::from(plan.minutes) * 60);
    while Instant::now() < until {
        check()?;
        if let Some(why) = load.failed() {
            log.say(&format!("load generator failed: {why}"));
            break;
        }
        lanes.go_on(true, environment, log)?;
    }
    lanes.faults.end(environment, log)
}

/// Waits for the cluster to recover, and records a finding on timeout.
fn settle(
    environment: &mut Environment,
    lanes: &mut Lanes,
    check: Check<'_>,
    log: &mut RunLog,
    result: &mut RunResult,
) -> Result<(), Box<dyn Error>> {
    log.say("fault injection finished; waiting for recovery");
    let last = lanes.faults.last();
    loop {
        check()?;
        lanes.go_on(false, environment, log)?;
        let seconds = last.elapsed().as_secs();
        match lanes.missing() {
            None => {
                log.say(&format!("recovered {seconds} s after the last fault"));
                return Ok(());
            }
            Some(what) if last.elapsed() > RECOVERY_TIMEOUT => {
                result.not_whole = Some((seconds, what));
                return Ok(());
            }
            Some(_) => {}
        }
    }
}

/// Takes a final snapshot, which must succeed on the first attempt.
fn last_snapshot(
    lanes: &mut Lanes,
    environment: &mut Environment,
    log: &mut RunLog,
) -> Result<(), String> {
    const NAME: &str = "last";
    environment
        .apply(&[requests::object(Task::FullSnapshot, NAME)])
        .map_err(|it| it.to_string())?;
    let start = Instant::now();
    while start.elapsed() < SNAPSHOT_TIMEOUT {
        lanes
            .go_on(false, environment, log)
            .map_err(|it| it.to_string())?;
        match lanes.seen.state(NAME) {
            Some("Succeeded") => return Ok(()),
            Some(state) if is_over(state) => return Err(format!("the last snapshot is {state}")),
            Some(_) | None => {}
        }
    }
    Err(format!(
        "the last snapshot was not taken within {} s",
        SNAPSHOT_TIMEOUT.as_secs()
    ))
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
    let Chaos { seed, minutes, .. } = options;
    let word = if findings.is_empty() {
        "PASSED"
    } else {
        "FAILED"
    };
    println!("\n{word}: chaos test with seed {seed}, {minutes} min\n");
    for finding in findings {
        println!("  because   {finding}");
    }
    let account = &result.account;
    let writes = &account.writes;
    println!(
        "  writes    {} acknowledged, {} lost",
        writes.acknowledged, writes.lost
    );
    let (skipped, done): (Vec<_>, Vec<_>) =
        result.faults.iter().partition(|it| it.skipped.is_some());
    println!("  faults    {}, {} skipped", done.len(), skipped.len());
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
    if !findings.is_empty() {
        println!("  rerun     cargo xtask chaos --seed {seed} --minutes {minutes}");
    }
}
