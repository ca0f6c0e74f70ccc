//! `cargo xtask test`: everything that must pass before a change lands.
#![expect(clippy::print_stdout, reason = "what a developer command says")]

mod build;
mod job;
mod processors;
mod run;
mod sparse_files;
mod table;

use std::panic::resume_unwind;
use std::process::{Command, ExitCode};
use std::time::Instant;

use xtask::command::{CommandError, cargo, line, succeed};
use xtask::packages::PackageError;

use self::build::Built;
use self::job::Job;
use self::table::Table;
use crate::deny;

/// What is done before the tests, the quickest to fail first.
fn stages() -> Result<[(&'static str, Command); 2], PackageError> {
    Ok([
        ("format", cargo(["fmt", "--all", "--check"])),
        ("dependencies", deny::command()?),
    ])
}

fn stage(name: &'static str, mut command: Command, table: &mut Table) -> Result<(), CommandError> {
    let began = Instant::now();
    println!("== {name}: {}", line(&command));
    succeed(&mut command)?;
    table.stage(name, began.elapsed());
    Ok(())
}

/// For the `whole` check, warnings fail it, and Kubernetes is fetched with the processor time that the compiler leaves.
/// Tests would fetch it too, without a word.
fn build(whole: bool, table: &mut Table) -> Result<Built, Box<dyn std::error::Error>> {
    println!("== tests are built, and all code is linted");
    let began = Instant::now();
    std::thread::scope(|scope| {
        let mut fetching = None;
        let built = Built::now(|it| {
            if whole && it.is_program("testbed") {
                // By `cargo xtask`, thirty crates would be compiled once more.
                let mut fetch = Command::new("nice");
                fetch.args(["-n", "19"]).arg(&it.path);
                fetch.args(["cluster", "build"]);
                fetching = Some(scope.spawn(move || succeed(&mut fetch)));
            }
        })?;
        if whole {
            built.without_warnings()?;
        }
        table.stage("building and linting", began.elapsed());
        if let Some(fetching) = fetching {
            let began = Instant::now();
            fetching.join().unwrap_or_else(|it| resume_unwind(it))?;
            table.stage("the rest of fetching Kubernetes", began.elapsed());
        }
        Ok(built)
    })
}

/// Runs them all, then the tests. With `words` only the tests that have one of them in their name.
#[derive(clap::Args)]
pub(crate) struct Options {
    words: Vec<String>,
    #[arg(long)]
    full: bool,
}
pub(crate) fn run(options: &Options) -> Result<ExitCode, Box<dyn std::error::Error>> {
    let (words, full) = (&options.words, options.full);
    let began = Instant::now();
    let mut table = Table::default();
    let stages = words.is_empty().then(stages).transpose()?;
    for (name, command) in stages.into_iter().flatten() {
        stage(name, command, &mut table)?;
    }
    let built = build(words.is_empty(), &mut table)?;
    let mut jobs = Vec::new();
    for executable in built.executables.iter().filter(|it| it.is_test) {
        jobs.extend(Job::all_of(executable, full)?);
    }
    jobs.retain(|it| words.is_empty() || words.iter().any(|word| it.name().contains(word)));
    let failed = run::all(jobs, &mut table)?;
    println!("{table}");
    println!("All of it took {:.0} s.", began.elapsed().as_secs_f64());
    for (job, panics) in &failed {
        print!("failed: {}; again: {}\n{panics}", job.name(), job.again());
    }
    println!("\n{}", table.tests());
    Ok(if failed.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}
