//! Runs the test groups concurrently, then retries each failed test once, alone.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use xtask::root;

use super::durations::TestDurations;
use super::group::{Group, SLOTS};
use super::outcome::{FAILURES, Outcome};

/// The prefixes of the groups that start first, so that no long group runs alone at the end. A node leaves other
/// tests little CPU time, so the groups without short deadlines directly follow `operator_node`.
const START_FIRST: [&str; 9] = [
    "druid stores_installed",
    "druid operator_node",
    "operator simulation",
    "upgrade exhaustive",
    "backup lib",
    "rehearse lib",
    "druid rehearse",
    "druid providers",
    "operator lib",
];

const SLOWEST_TESTS: usize = 20;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const PROGRESS_INTERVAL: Duration = Duration::from_mins(1);

pub(super) fn all(groups: Vec<Group>) -> io::Result<Outcome> {
    let mut total = Outcome::default();
    for (group, mut outcome) in run_concurrently(groups)? {
        let failed = std::mem::take(&mut outcome.failed);
        total += outcome;
        if !failed.is_empty() {
            println!("\nretrying {}: {}", group.name(), failed.join(", "));
            let (group, retry) =
                Running::start(group.with_tests(failed), 1, "retry.log")?.wait()?;
            total += retry.into_retry_of(group.tests());
        }
    }
    Ok(total)
}

fn run_concurrently(mut groups: Vec<Group>) -> io::Result<Vec<(Group, Outcome)>> {
    // Groups that occupy all slots run last, because the slots have to drain before they start.
    groups.sort_by_key(|group| {
        let rank = START_FIRST
            .iter()
            .position(|prefix| group.name().starts_with(prefix));
        (group.slots() == SLOTS, rank.unwrap_or(START_FIRST.len()))
    });
    let mut queue = VecDeque::from(groups);
    let mut running = Vec::<Running>::new();
    let (mut finished, mut durations) = (Vec::new(), Vec::new());
    let mut last_progress = Instant::now();
    while !queue.is_empty() || !running.is_empty() {
        let used: usize = running.iter().map(|it| it.group.slots()).sum();
        if let Some(group) = queue.pop_front_if(|group| used + group.slots() <= SLOTS) {
            let threads = group.threads();
            running.push(Running::start(group, threads, "log")?);
        }
        if last_progress.elapsed() > PROGRESS_INTERVAL {
            last_progress = Instant::now();
            let names: Vec<_> = running.iter().map(|it| it.group.name()).collect();
            println!(
                "         running: {}; {} queued",
                names.join(", "),
                queue.len()
            );
        }
        std::thread::sleep(POLL_INTERVAL);
        for index in (0..running.len()).rev() {
            if running[index].poll()? {
                durations.append(&mut running[index].durations.finished);
                finished.push(running.remove(index).wait()?);
            }
        }
    }
    durations.sort();
    println!("\nThe slowest tests:");
    for (took, test) in durations.iter().rev().take(SLOWEST_TESTS) {
        println!("{:5} s  {test}", took.as_secs());
    }
    Ok(finished)
}

struct Running {
    group: Group,
    child: Child,
    log: PathBuf,
    started: Instant,
    output: BufReader<File>,
    /// The start of a line that the process is still writing.
    line: Vec<u8>,
    durations: TestDurations,
}

impl Running {
    fn start(group: Group, threads: usize, log_extension: &str) -> io::Result<Self> {
        let logs = root().join("target/tests");
        fs::create_dir_all(&logs)?;
        let log = logs.join(format!(
            "{}.{log_extension}",
            group.name().replace(' ', "-")
        ));
        // With a pipe, a process that a test leaks would block the runner.
        let output = File::create(&log)?;
        let child = group
            .command(threads)
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            .spawn()?;
        Ok(Self {
            output: BufReader::new(File::open(&log)?),
            line: Vec::new(),
            durations: TestDurations::new(group.tests(), threads),
            group,
            child,
            log,
            started: Instant::now(),
        })
    }

    /// Reads the new output, and returns whether the process has exited.
    fn poll(&mut self) -> io::Result<bool> {
        let has_exited = self.child.try_wait()?.is_some();
        while self.output.read_until(b'\n', &mut self.line)? > 0 && self.line.ends_with(b"\n") {
            self.durations
                .observe(&String::from_utf8_lossy(&self.line), self.started.elapsed());
            self.line.clear();
        }
        Ok(has_exited)
    }

    /// Waits for the process, and prints its counts and the output of its failed tests.
    fn wait(mut self) -> io::Result<(Group, Outcome)> {
        let succeeded = self.child.wait()?.success();
        let output = String::from_utf8_lossy(&fs::read(&self.log)?).into_owned();
        let outcome = Outcome::parse(self.group.tests(), &output, succeeded);
        let seconds = self.started.elapsed().as_secs();
        println!("{seconds:5} s  {}: {outcome}", self.group.name());
        if !outcome.failed.is_empty() {
            println!("{}", &output[output.find(FAILURES).unwrap_or(0)..]);
        }
        Ok((self.group, outcome))
    }
}
