//! Runs `druid rehearse` and parses its output.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use druid_rehearse::logic::report::{Outcome, Pass, Report};
use druid_upgrade::etcd::version::Version;
use tempfile::TempDir;

pub const OLD: Version = Version::new(3, 4, 34);
pub const NEW: Version = Version::new(3, 5, 27);

/// Checks the invariants that hold under every fault.
pub fn nothing_was_lost(report: &Report) {
    assert!(report.writes.acknowledged > 50, "{:?}", report.writes);
    assert_eq!(report.writes.lost, 0);
    assert!(report.watch.events > 50, "{:?}", report.watch);
    assert_eq!((report.watch.missing, report.watch.duplicated), (0, 0));
    assert_eq!(report.linearizable, Some(true));
    assert_eq!(report.broken_promises(), Vec::<String>::new());
}

/// Checks an upgrade, a rollback and an optional second upgrade, each restarting every member once.
pub fn passed(rehearsal: &RehearsalRun, passes: &[Pass]) -> Report {
    let report = rehearsal.report();
    assert_eq!(
        (report.outcome, rehearsal.code),
        (Outcome::Passed, 0),
        "{}",
        rehearsal.text
    );
    nothing_was_lost(&report);
    assert_eq!(report.hash_kv.equal, Some(true));
    let directions: Vec<_> = report.rolls.iter().map(|roll| roll.direction).collect();
    assert_eq!(directions, passes);
    for roll in &report.rolls {
        assert_eq!(roll.restarts, report.members.len() as u64, "{roll:?}");
    }
    let way = [OLD, NEW, OLD, NEW];
    for member in &report.members {
        assert_eq!(member.versions, &way[..=passes.len()], "{}", member.name);
    }
    let snapshot = report.snapshot.clone().expect("a snapshot");
    assert!(snapshot.revision > 0 && snapshot.bytes > 0 && snapshot.sha256.len() == 64);
    report
}

pub const ALL: &[Pass] = &[Pass::Upgrade, Pass::Rollback, Pass::UpgradeAgain];

static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// Waits until no other test has its turn. Load from another rehearsal can cause an election or a write gap.
pub fn turn() -> MutexGuard<'static, ()> {
    ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner)
}

pub fn old() -> String {
    etcd34::etcd_bin_path().unwrap().display().to_string()
}

pub fn new() -> String {
    etcd35::etcd_bin_path().unwrap().display().to_string()
}

/// A completed rehearsal.
pub struct RehearsalRun {
    pub code: i32,
    /// The complete output.
    pub text: String,
    reports: TempDir,
}

/// Runs a rehearsal with these arguments and checks that it cleans up.
pub fn rehearse(words: &[&str]) -> RehearsalRun {
    let _turn = turn();
    rehearse_concurrently(words)
}

/// Like [`rehearse`], without waiting for a [`turn`]. A rehearsal with little load spends most of its time waiting.
pub fn rehearse_concurrently(words: &[&str]) -> RehearsalRun {
    run_to_end(
        None,
        words,
        &format!("3.4.34={}", old()),
        &format!("3.5.27={}", new()),
    )
}

pub fn rehearse_in(dir: Option<&Path>, words: &[&str], old: &str, new: &str) -> RehearsalRun {
    let _turn = turn();
    run_to_end(dir, words, old, new)
}

fn run_to_end(dir: Option<&Path>, words: &[&str], old: &str, new: &str) -> RehearsalRun {
    let reports = tempfile::tempdir().unwrap();
    let labs = tempfile::tempdir().unwrap();
    let mut command = Command::new(test_support::druid_binary());
    command
        .arg("rehearse")
        .args(["--etcd", old, "--etcd", new])
        .arg("--report")
        .arg(reports.path());
    if !words.contains(&"--dir") {
        command.arg("--dir").arg(dir.unwrap_or(labs.path()));
    }
    if !words.contains(&"--writes-per-second") {
        command.args(testbed::light_load_if_crowded());
    }
    let output = command.args(words).stdin(Stdio::null()).output().unwrap();
    no_orphans(labs.path());
    let left: Vec<_> = std::fs::read_dir(labs.path()).unwrap().collect();
    assert!(left.is_empty(), "left behind: {left:?}");
    let text = [output.stderr, output.stdout].map(|printed| String::from_utf8(printed).unwrap());
    RehearsalRun {
        code: output.status.code().unwrap(),
        text: text.concat(),
        reports,
    }
}

impl RehearsalRun {
    pub fn file(&self, name: &str) -> String {
        std::fs::read_to_string(self.reports.path().join(name)).unwrap_or_else(|error| {
            panic!("{name}: {error}; it said:\n{}", self.text);
        })
    }

    pub fn report(&self) -> Report {
        serde_json::from_str(&self.file("report.json")).unwrap()
    }

    /// Counts the lines that contain `words`.
    pub fn count(&self, words: &str) -> usize {
        self.text
            .lines()
            .filter(|line| line.contains(words))
            .count()
    }

    /// Returns each action once.
    pub fn acts(&self) -> Vec<String> {
        let log = self.report().log.into_iter().map(|line| line.text);
        let acts: std::collections::BTreeSet<String> = log.filter(|text| is_act(text)).collect();
        acts.into_iter().collect()
    }

    /// Returns the actions of each step. Members are named by restart order, so the result does not depend on
    /// which member is the leader.
    pub fn transcript(&self) -> String {
        let report = self.report();
        let mut lines: Vec<(u64, String)> = report
            .timeline
            .marks
            .iter()
            .map(|mark| (mark.at_ms, mark.label.clone()))
            .collect();
        let acts = report.log.iter().filter(|line| is_act(&line.text));
        lines.extend(acts.map(|line| (line.at_ms, format!("  {}", line.text))));
        lines.sort_by_key(|(at, _)| *at);
        let mut text = String::new();
        let mut names: Vec<String> = Vec::new();
        // From the end, so that the names of a pass are known when its leader moves.
        for (_, line) in lines.into_iter().rev() {
            if !line.starts_with("  ") {
                for (name, new) in names.drain(..).rev().zip(["first", "second", "third"]) {
                    text = text.replace(&name, new);
                }
            }
            names.extend(line.strip_prefix("  restart ").map(str::to_owned));
            text = format!("{line}\n{text}");
        }
        text
    }
}

fn is_act(text: &str) -> bool {
    const ACTS: &[&str] = &[
        "take full snapshot",
        "verify snapshot",
        "set the member template",
        "restart etcd-",
        "transfer leadership",
    ];
    ACTS.iter().any(|act| text.starts_with(act))
}

/// A rehearsal under way.
pub struct Running {
    child: Child,
    lines: std::io::Lines<BufReader<std::process::ChildStderr>>,
    _turn: MutexGuard<'static, ()>,
}

pub fn start(dir: &Path, words: &[&str]) -> Running {
    let turn = turn();
    let mut child = Command::new(test_support::druid_binary())
        .arg("rehearse")
        .args([
            "--etcd",
            &format!("3.4.34={}", old()),
            "--etcd",
            &format!("3.5.27={}", new()),
        ])
        .arg("--dir")
        .arg(dir)
        .args(testbed::light_load_if_crowded())
        .args(words)
        .stdin(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(child.stderr.take().unwrap()).lines();
    Running {
        child,
        lines,
        _turn: turn,
    }
}

impl Running {
    pub fn wait_for(&mut self, words: &str) {
        for line in self.lines.by_ref() {
            if line.unwrap().contains(words) {
                return;
            }
        }
        panic!("it never said `{words}`");
    }

    pub fn signal(&self, name: &str) {
        let pid = self.child.id().to_string();
        assert!(
            Command::new("kill")
                .args(["-s", name, &pid])
                .status()
                .unwrap()
                .success()
        );
    }

    /// Its exit code; `None` if a signal ended it.
    pub fn wait(&mut self) -> Option<i32> {
        self.child.wait().unwrap().code()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Waits until no process references `dir`.
pub fn no_orphans(dir: &Path) {
    let deadline = Instant::now() + Duration::from_secs(5);
    loop {
        let left = users_of(dir);
        if left.is_empty() {
            return;
        }
        assert!(Instant::now() < deadline, "left behind: {left:?}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// The command lines of the processes that name a directory, `druid` itself aside.
fn users_of(dir: &Path) -> Vec<String> {
    let dir = dir.display().to_string();
    let processes = std::fs::read_dir("/proc").unwrap().flatten();
    let command = |process: std::fs::DirEntry| {
        let bytes = std::fs::read(process.path().join("cmdline")).ok()?;
        Some(String::from_utf8_lossy(&bytes).replace('\0', " "))
    };
    processes
        .filter_map(command)
        .filter(|command| command.contains(&dir))
        .collect()
}
