//! `cargo xtask chaos`: everything at once, on a real node.
//!
//! This page is the whole run. `environment` is what it is done to, `faults` and `wishes` do it, `observed` looks,
//! `load` writes and reads meanwhile, `restored` is what the backups give in the end.
//!
//! [`Plan`] follows from a seed and nothing else, so a seed that found something is tried again: it says
//! what happens in each of three lanes, in which order, for how long and after which pauses. It cannot say
//! when. A pause begins when the one before is over, which depends on how the cluster does, so lanes meet
//! otherwise in each run, and what was planned may come too late or be impossible. And a number of a member
//! is counted around the members that there are at that moment, so it may be another one's.
//!
//! `may` holds back what would destroy data that nobody promised to keep. `verdict` is what must be so when
//! it is over; that all of this took place is a part of it.
#![expect(clippy::print_stdout, reason = "what a developer command says")]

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

/// How often it is looked whether there is something to do.
const TICK: Duration = Duration::from_millis(100);
/// How often the API server is asked for everything.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long it may take to be whole again, after the last fault: a roll of five members may have begun, of
/// which one has to be restored.
const WHOLE: Duration = Duration::from_mins(8);
/// How long the last snapshot may take.
const SNAPSHOT: Duration = Duration::from_mins(2);

/// What to do.
#[derive(Debug, clap::Args)]
pub(crate) struct Chaos {
    /// What is planned follows from this number: a seed that found something is tried again with it
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// For how long, without what is made before and looked at after
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=600))]
    minutes: u32,
    /// Say what would be done, and do nothing
    #[arg(long)]
    plan: bool,
    /// Where to write what was done and seen [default: target/chaos/seed-SEED]
    #[arg(long, value_name = "DIRECTORY")]
    report: Option<PathBuf>,
    /// Build druid without optimisation
    #[arg(long)]
    debug: bool,
    /// This druid instead, wherever it was built
    #[arg(long, value_name = "FILE", hide = true)]
    druid: Option<PathBuf>,
}

/// A person wants it to end.
#[derive(Debug, Error)]
#[error("interrupted")]
struct Interrupted;

/// The log of a run, with times.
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

/// What is written down.
#[derive(Serialize)]
struct Written<'a> {
    plan: &'a Plan,
    /// What ended the run before its time, if it was no finding.
    ended_by: Option<String>,
    #[serde(rename = "told")]
    log: &'a [String],
    faults: &'a [FaultResult],
    rolls: &'a [Roll],
    account: &'a Account,
    findings: &'a [Finding],
}

/// Does it.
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
    let held = hold(
        options,
        &plan,
        &directory,
        &interrupted,
        &mut log,
        &mut result,
    );
    let findings = judge(&plan, &result);
    let written = Written {
        plan: &plan,
        ended_by: held.as_ref().err().map(ToString::to_string),
        log: &log.lines,
        faults: &result.faults,
        rolls: &result.rolls,
        account: &result.account,
        findings: &findings,
    };
    let path = directory.join("chaos.json");
    std::fs::write(&path, serde_json::to_string_pretty(&written)?)?;
    match held {
        Err(error) if error.is::<Interrupted>() => {
            eprintln!("xtask: interrupted");
            return Ok(ExitCode::from(130));
        }
        held => held?,
    }
    summarize(options, &result, &findings);
    println!("  report    {}", path.display());
    Ok(if findings.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::from(2)
    })
}

/// Everything, up to the verdict.
fn hold(
    options: &Chaos,
    plan: &Plan,
    directory: &Path,
    interrupted: &AtomicBool,
    log: &mut RunLog,
    result: &mut RunResult,
) -> Result<(), Box<dyn Error>> {
    log.say("making a node, the operator, an object store and an Etcd");
    let mut environment = Environment::start(options.druid.as_deref(), options.debug)?;
    let check = || {
        if interrupted.load(Ordering::Relaxed) {
            return Err(Box::<dyn Error>::from(Interrupted));
        }
        Ok(())
    };
    let held = live(plan, &mut environment, directory, &check, log, result);
    environment.collect(directory);
    held
}

/// The three lanes, and what was seen last.
struct Lanes {
    faults: Faults,
    rolls: Rolls,
    tasks: Tasks,
    seen: ObservedObjects,
    observed_at: Instant,
    /// All tasks that there ever were.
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

    /// One round of everything. `more`: there is to be something new.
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
        // Between two faults it may still be on its way up.
        if let Ok(now) = environment.observe() {
            *seen = now;
            ever.observe(seen.tasks());
            rolls.go_on(more, environment, seen, log);
            tasks.go_on(more, environment, seen, log);
        }
        Ok(())
    }

    /// What is not as it should be when all is over.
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

/// Whether to go on: an error if a person wants an end.
type Check<'a> = &'a dyn Fn() -> Result<(), Box<dyn Error>>;

/// All that is done. `result` has what is known of it, however it ends.
fn live(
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
    log.say("the load runs");
    let mut lanes = Lanes::new(plan, environment)?;
    let lasted = inject_faults(plan, environment, &mut lanes, &load, check, log);
    let lasted = lasted.and_then(|()| settle(environment, &mut lanes, check, log, result));
    // Whoever wants an end does not wait for what it all came to.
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
    log.say("the backups are restored");
    let restored = Restored::start(environment, directory);
    let reread = restored.and_then(|it| load.reread(&it.url()));
    result.restored = reread.unwrap_or_else(|why| vec![why.to_string()]);
    Ok(())
}

/// Everything at once, for as long as it was asked for, or as long as there is a load.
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
            log.say(&format!("the load: {why}"));
            break;
        }
        lanes.go_on(true, environment, log)?;
    }
    lanes.faults.end(environment, log)
}

/// Waits until all is well again, or for so long that it is a finding.
fn settle(
    environment: &mut Environment,
    lanes: &mut Lanes,
    check: Check<'_>,
    log: &mut RunLog,
    result: &mut RunResult,
) -> Result<(), Box<dyn Error>> {
    log.say("no more faults; waiting until all is well");
    let last = lanes.faults.last();
    loop {
        check()?;
        lanes.go_on(false, environment, log)?;
        let seconds = last.elapsed().as_secs();
        match lanes.missing() {
            None => {
                log.say(&format!("all is well {seconds} s after the last fault"));
                return Ok(());
            }
            Some(what) if last.elapsed() > WHOLE => {
                result.not_whole = Some((seconds, what));
                return Ok(());
            }
            Some(_) => {}
        }
    }
}

/// After everything a snapshot is taken at the first attempt.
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
    while start.elapsed() < SNAPSHOT {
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
        SNAPSHOT.as_secs()
    ))
}

fn show(plan: &Plan) {
    println!("faults");
    for turn in &plan.faults {
        println!("  after {:>2} s  {}", turn.rest, turn.what);
    }
    println!("rolls");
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
    println!("\n{word}: chaos of seed {seed}, {minutes} min\n");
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
        "  rolls     {} upgrades, {} ways back, {} scalings",
        rolls(&|it| *it == Roll::Upgrade),
        rolls(&|it| *it == Roll::Rollback),
        rolls(&|it| matches!(it, Roll::Scale(_)))
    );
    let ended = |state: &str| result.tasks.iter().filter(|it| it.state == state).count();
    println!(
        "  tasks     {} succeeded, {} failed, {} rejected, {} in all",
        ended("Succeeded"),
        ended("Failed"),
        ended("Rejected"),
        result.tasks.len()
    );
    println!("  leaders   {} elections", account.leaders.len());
    if !findings.is_empty() {
        println!("  again     cargo xtask chaos --seed {seed} --minutes {minutes}");
    }
}
