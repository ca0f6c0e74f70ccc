//! Runs all jobs of the check: as many at once as the processors have time for. Most of what tests do is
//! wait, for an election, a deadline, a pod.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use xtask::root;

use super::job::Job;
use super::processors::{Ticks, used_by};
use super::sparse_files;
use super::table::{Counts, Table, Timing};

/// Those that take the longest: whatever begins last should be short.
const LONGEST: [&str; 19] = [
    "druid operator_node",
    "druid operator_node alone",
    "druid (program)",
    "druid rehearse",
    "testbed demo",
    "druid providers",
    "druid server",
    "druid kubectl",
    "druid preflight",
    "druid untrusted",
    "testbed fleet",
    "testbed cluster",
    "druid server_leases",
    "xtask install",
    "xtask",
    "druid stores_installed",
    "druid-upgrade exhaustive",
    "druid simulation",
    "druid-etcd-core ops_task",
];

/// With a greater [`Job::weight`] at once, tests miss their deadlines.
const MAX_WEIGHT: usize = 4;

/// One more is started when at least this part of the processors' time was not needed.
const IDLE: f64 = 0.2;

/// The processors are looked at for so long at least.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How often somebody who watches is told what is going on.
const NEWS: Duration = Duration::from_mins(1);

/// A job that runs.
struct Running {
    job: Job,
    child: Child,
    /// What it says.
    log: PathBuf,
    began: Instant,
    busy: Duration,
}

/// Runs them all. Returns those that failed, each with the panics of its tests.
pub(crate) fn all(jobs: Vec<Job>, table: &mut Table) -> io::Result<Vec<(Job, String)>> {
    let mut failed = Vec::new();
    for (job, tests) in together(jobs, table)? {
        // What tests allow for a leader, a pod or a write is meant for a machine that does nothing else.
        println!("\n{}: once more, alone: {}", job.name(), tests.join(", "));
        // One that died has named none: all of its tests again.
        let job = if tests.is_empty() {
            job
        } else {
            job.only(tests)
        };
        let mut alone = start(job, true)?;
        let passed = alone.wait()?;
        let (job, output) = alone.end(table)?;
        if !passed {
            println!("{}", why(&output));
            failed.push((job, panics(&output)));
        }
    }
    Ok(failed)
}

/// What is still to be started, the longest first.
struct Waiting {
    /// They have deadlines.
    tests: VecDeque<Job>,
    /// They yield to those that have.
    computations: VecDeque<Job>,
}

impl Waiting {
    fn new(mut jobs: Vec<Job>) -> Self {
        jobs.sort_by_key(|job| {
            let name = job.name();
            let place = LONGEST.iter().position(|it| *it == name);
            place.unwrap_or(LONGEST.len())
        });
        let (computations, tests) = jobs.into_iter().partition(Job::only_computes);
        Self {
            tests,
            computations,
        }
    }

    fn len(&self) -> usize {
        self.tests.len() + self.computations.len()
    }
}

/// Runs them beside one another. Returns those that failed with their failed tests, or with none if they
/// did not get as far as to name them.
fn together(jobs: Vec<Job>, table: &mut Table) -> io::Result<Vec<(Job, Vec<String>)>> {
    let mut waiting = Waiting::new(jobs);
    let mut running: Vec<Running> = Vec::new();
    let mut failed = Vec::new();
    let (mut checked_at, mut ticks, mut reported) = (Instant::now(), Ticks::now(), Instant::now());
    let mut settled = Instant::now();
    while waiting.len() > 0 || !running.is_empty() {
        let computations = running.iter().filter(|it| it.job.only_computes()).count();
        let tests = running.len() - computations;
        let idle = match (ticks, Ticks::now()) {
            (Some(before), Some(now)) => now.idle_since(before),
            _ => 0.0,
        };
        let seen = checked_at.elapsed() >= POLL_INTERVAL && Instant::now() >= settled;
        let weight = running.iter().map(|it| it.job.weight()).sum();
        let fits = may_start(weight, seen, idle);
        if fits && let Some(job) = waiting.tests.pop_front() {
            settled = Instant::now() + job.time_to_settle();
            running.push(start(job, false)?);
        }
        if fits || checked_at.elapsed() > POLL_INTERVAL {
            (checked_at, ticks) = (Instant::now(), Ticks::now());
        }
        // One beside tests; nobody else needs the processors once these have ended.
        let capacity = if tests == 0 && waiting.tests.is_empty() {
            2
        } else {
            1
        };
        if computations < capacity
            && let Some(job) = waiting.computations.pop_front()
        {
            running.push(start(job, false)?);
        }
        if reported.elapsed() > NEWS {
            reported = Instant::now();
            let names: Vec<_> = running.iter().map(|it| it.job.name()).collect();
            println!("      ... {}; {} wait", names.join(", "), waiting.len());
        }
        std::thread::sleep(Duration::from_millis(100));
        for index in (0..running.len()).rev() {
            if let Some(passed) = running[index].has_ended()? {
                let (job, output) = running.swap_remove(index).end(table)?;
                if !passed {
                    println!("{}", why(&output));
                    failed.push((job, failures(&output)));
                }
            }
        }
    }
    Ok(failed)
}

/// `seen`: whether those that run have shown how much they need.
fn may_start(weight: usize, seen: bool, idle: f64) -> bool {
    weight == 0 || weight < MAX_WEIGHT && seen && idle >= IDLE
}

/// `in_turn`: one test after the other.
fn start(job: Job, in_turn: bool) -> io::Result<Running> {
    let logs = root().join("target/tests");
    fs::create_dir_all(&logs)?;
    let log = logs.join(format!("{}.log", job.name().replace(' ', "-")));
    // Not a pipe: what a test leaves running must not hold us up.
    let output = File::create(&log)?;
    let mut command = job.command(in_turn);
    command
        .stdin(Stdio::null())
        .stdout(output.try_clone()?)
        .stderr(output);
    let child = if job.starts_many_etcds() {
        sparse_files::spawn(&mut command)?
    } else {
        command.spawn()?
    };
    Ok(Running {
        job,
        child,
        log,
        began: Instant::now(),
        busy: Duration::ZERO,
    })
}

impl Running {
    /// Whether it passed, once it has ended.
    fn has_ended(&mut self) -> io::Result<Option<bool>> {
        self.busy = used_by(self.child.id()).unwrap_or_default().max(self.busy);
        Ok(self.child.try_wait()?.map(|status| status.success()))
    }

    fn wait(&mut self) -> io::Result<bool> {
        loop {
            if let Some(passed) = self.has_ended()? {
                return Ok(passed);
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// It has ended: how, and what it said.
    fn end(self, table: &mut Table) -> io::Result<(Job, String)> {
        let output = String::from_utf8_lossy(&fs::read(&self.log)?).into_owned();
        let took = Timing {
            all: self.began.elapsed(),
            busy: self.busy,
        };
        let name = self.job.name();
        let counts = Counts::read(&output);
        println!("{:5.0} s  {name}: {counts}", took.all.as_secs_f64());
        table.tests_of(name, took, counts);
        Ok((self.job, output))
    }
}

/// The part that is about failures, if there is one.
fn why(output: &str) -> &str {
    output
        .find("\nfailures:\n")
        .map_or(output, |at| &output[at..])
}

/// Where each test panicked, and the first line of why.
fn panics(output: &str) -> String {
    let lines: Vec<_> = output.lines().collect();
    let panics = lines
        .windows(2)
        .filter(|it| it[0].contains(" panicked at "));
    panics
        .flatten()
        .map(|it| format!("  {it:.300}\n"))
        .collect::<Vec<_>>()
        .concat()
}

/// The tests that failed.
fn failures(output: &str) -> Vec<String> {
    let list = output.rsplit("\nfailures:\n").next().unwrap_or_default();
    let names = list.lines().map_while(|line| line.strip_prefix("    "));
    names.map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_one_is_started_only_when_there_is_time_for_it() {
        assert!(may_start(0, false, 0.0), "one always runs");
        assert!(may_start(1, true, IDLE));
        assert!(!may_start(1, true, 0.1), "the processors are busy");
        assert!(!may_start(1, false, 0.9), "it has only begun");
        assert!(!may_start(MAX_WEIGHT, true, 1.0));
    }

    #[test]
    fn a_panic_is_repeated_without_what_was_printed_around_it() {
        let output = "pods\nthread 'a' panicked at a.rs:1:2:\nnot ready\nstack backtrace:\n";
        assert_eq!(
            panics(output),
            "  thread 'a' panicked at a.rs:1:2:\n  not ready\n"
        );
    }

    #[test]
    fn the_tests_that_failed_are_those_of_the_last_list() {
        let output = "test a ... ok\n\nfailures:\n\n---- b::c stdout ----\n    text\n\nfailures:\n    \
                    b::c\n    d\n\ntest result: FAILED. 1 passed; 2 failed\n";
        assert_eq!(failures(output), ["b::c", "d"]);
        assert_eq!(failures("it died"), Vec::<String>::new());
    }
}
