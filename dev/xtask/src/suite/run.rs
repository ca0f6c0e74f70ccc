//! Runs the test groups concurrently, then retries each failed test once, alone. A group that exceeds its deadline is
//! killed.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use rustix::process::Pid;
use xtask::root;
use xtask::step_times::{self, Step};

use super::durations::TestDurations;
use super::group::{Group, SLOTS};
use super::outcome::{FAILURES, Outcome};
use super::process_tree;
use super::queue::Queue;

const SLOWEST_TESTS: usize = 20;
/// Shorter tests are omitted from the step times.
const RECORDED_DURATION: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const PROGRESS_INTERVAL: Duration = Duration::from_mins(1);

pub(super) fn all(groups: Vec<Group>) -> io::Result<Outcome> {
    let mut total = Outcome::default();
    for Finished {
        group,
        mut outcome,
        was_killed,
    } in run_concurrently(groups)?
    {
        // A retry after a hang could take as long again.
        if !outcome.failed.is_empty() && !was_killed {
            let failed = std::mem::take(&mut outcome.failed);
            println!("\nretrying {}: {}", group.name(), failed.join(", "));
            let retry = Running::start(group.with_tests(failed), 1, "retry.log")?.wait()?;
            outcome += retry.outcome.into_retry_of(retry.group.tests());
        }
        total += outcome;
    }
    Ok(total)
}

fn run_concurrently(groups: Vec<Group>) -> io::Result<Vec<Finished>> {
    let mut queue = Queue::new(groups);
    let mut running = Vec::<Running>::new();
    let (mut finished, mut durations) = (Vec::new(), Vec::new());
    let mut last_progress = Instant::now();
    while !queue.is_empty() || !running.is_empty() {
        let used: usize = running.iter().map(|it| it.group.slots()).sum();
        if let Some(group) = queue.take_first_that_fits(SLOTS - used) {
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
    for (took, test) in durations
        .iter()
        .filter(|(took, _)| *took >= RECORDED_DURATION)
    {
        step_times::note(&format!("{test} took {} s", took.as_secs()));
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
    deadline: Duration,
    /// The tests that were running when the group was killed at its deadline.
    hanging: Option<Vec<String>>,
    _step: Step,
}

struct Finished {
    group: Group,
    outcome: Outcome,
    was_killed: bool,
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
            deadline: group.deadline(),
            hanging: None,
            _step: Step::start(format!("test {}", group.name())),
            group,
            child,
            log,
            started: Instant::now(),
        })
    }

    /// Reads the new output, kills the group if it has exceeded its deadline, and returns whether the process has exited.
    fn poll(&mut self) -> io::Result<bool> {
        let has_exited = self.child.try_wait()?.is_some();
        while self.output.read_until(b'\n', &mut self.line)? > 0 && self.line.ends_with(b"\n") {
            self.durations
                .observe(&String::from_utf8_lossy(&self.line), self.started.elapsed());
            self.line.clear();
        }

        if !has_exited && self.hanging.is_none() && self.started.elapsed() > self.deadline {
            self.hanging = Some(self.durations.running());
            process_tree::kill(Pid::from_child(&self.child));
        }
        Ok(has_exited)
    }

    /// Waits for the process, and prints its counts and the output of its failed tests.
    fn wait(mut self) -> io::Result<Finished> {
        while !self.poll()? {
            std::thread::sleep(POLL_INTERVAL);
        }
        let succeeded = self.child.wait()?.success();
        let output = String::from_utf8_lossy(&fs::read(&self.log)?).into_owned();
        let outcome = match self.hanging {
            Some(_) => Outcome::of_killed(self.group.tests(), &output),
            None => Outcome::parse(self.group.tests(), &output, succeeded),
        };

        let seconds = self.started.elapsed().as_secs();
        println!("{seconds:5} s  {}: {outcome}", self.group.name());
        if let Some(tests) = &self.hanging {
            let message = format!(
                "killed {} at its deadline; still running: {}",
                self.group.name(),
                tests.join(", ")
            );
            println!("error: {message}");
            step_times::note(&message);
        } else if !outcome.failed.is_empty() {
            println!("{}", &output[output.find(FAILURES).unwrap_or(0)..]);
        }

        Ok(Finished {
            group: self.group,
            outcome,
            was_killed: self.hanging.is_some(),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::os::unix::process::CommandExt as _;
    use std::process::Command;

    use test_support::wait::until;

    use super::super::build::TestBinary;
    use super::*;

    const HANGS: &str = "suite::run::tests::hangs_with_a_child_process";
    const CHILD: &str = "child process: ";

    /// A killed orphan remains as a zombie until PID 1 reaps it. A zombie has no command line.
    fn is_running(pid: i32) -> bool {
        fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| !line.is_empty())
    }

    #[test]
    #[ignore = "subprocess: of a_hanging_test_is_named_and_killed_with_its_processes"]
    fn hangs_with_a_child_process() {
        let mut sleep = Command::new("sleep");
        let mut child = sleep.arg("120").process_group(0).spawn().unwrap();
        // The harness would capture `println!`.
        writeln!(io::stdout(), "{CHILD}{}", child.id()).unwrap();
        child.wait().unwrap();
    }

    /// Returns the group, and the PID of the test's child. `name` selects the log file.
    fn start_hanging_test(name: &str) -> (Running, i32) {
        let binary = TestBinary {
            directory: root().join("dev/xtask"),
            target: name.to_owned(),
            path: std::env::current_exe().unwrap(),
        };
        let group = Group::list(&binary).unwrap().remove(0);
        let group = group.with_tests(vec![HANGS.to_owned()]);
        let running = Running::start(group, 2, "log").unwrap();

        let child_pid = || {
            let log = fs::read_to_string(&running.log).unwrap();
            let (pid, _) = log.split_once(CHILD)?.1.split_once('\n')?;
            pid.parse().ok()
        };
        until("the test has started its child", || child_pid().is_some());
        let child = child_pid().unwrap();
        (running, child)
    }

    #[test]
    fn a_test_ends_with_its_runner() {
        // For the kernel, the parent is the thread that has started the process.
        let runner = std::thread::spawn(|| start_hanging_test("orphaned"));
        let (mut running, child) = runner.join().unwrap();

        until("the test is killed", || running.poll().unwrap());
        process_tree::kill(Pid::from_raw(child).unwrap());
    }

    #[test]
    fn a_hanging_test_is_named_and_killed_with_its_processes() {
        let (mut running, child) = start_hanging_test("hanging");
        running.poll().unwrap();
        until("the child runs", || is_running(child));

        running.deadline = Duration::ZERO;
        running.poll().unwrap();
        assert_eq!(running.hanging, Some(vec![HANGS.to_owned()]));
        let finished = running.wait().unwrap();
        assert!(finished.was_killed);
        assert_eq!(finished.outcome.failed, [HANGS]);
        until("the child is killed", || !is_running(child));
    }
}
