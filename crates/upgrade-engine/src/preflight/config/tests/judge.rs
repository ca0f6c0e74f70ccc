//! Real etcd judges the checks of settings. The target version restarts a member on generated settings:
//!
//! - It must start unless the preflight predicts that it does not, and then it must not.
//! - If the preflight reports a setting as ignored, the running version must read that setting, and the target must not.
//!
//! A generated setting can make etcd dial out, so each start gets a network namespace and a directory of its own.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use druid_upgrade::etcd::version::{MINORS, Minor};
use druid_upgrade::refusal::Refusal;
use druid_upgrade::settings::{self, Step};
use serde_json::{Map, json};
use tempfile::TempDir;
use test_support::wait::until;

use super::catalog::{NO_DATA_DIR, VERSIONS, nested, run, run_with_file};
use super::generator::{Case, DATA_DIR, Format};

/// A member mostly waits for its election.
const CONCURRENT_STARTS: usize = 6;
/// etcd opens some listeners only after it has reported that it is ready.
const GRACE_PERIOD: Duration = Duration::from_millis(400);
const START_TIMEOUT: Duration = Duration::from_mins(1);
/// The timeout if etcd is expected to fail, which it can also do by never becoming ready.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(10);

struct Judge {
    binaries: BTreeMap<Minor, PathBuf>,
    /// The files of a member that has run on each version, by their paths below its working directory.
    data: BTreeMap<Minor, Vec<(PathBuf, Vec<u8>)>>,
}

/// An etcd process, which is killed on drop.
struct Member {
    child: Child,
    notifications: UnixDatagram,
    directory: TempDir,
}

fn in_network_namespace(program: &Path) -> Command {
    let mut command = Command::new("unshare");
    command
        .args(["--map-root-user", "--net", "sh", "-c"])
        .args([r#"ip link set lo up && exec "$@""#, "sh"])
        .arg(program);
    command
}

impl Member {
    fn start(mut command: Command, directory: TempDir) -> Self {
        // etcd notifies systemd when it is ready, whatever its listeners and its log are.
        let socket = directory.path().join("notify");
        let notifications = UnixDatagram::bind(&socket).unwrap();
        let poll_interval = Duration::from_millis(20);
        notifications.set_read_timeout(Some(poll_interval)).unwrap();

        let log = File::create(directory.path().join("log")).unwrap();
        command
            .current_dir(&directory)
            .env("NOTIFY_SOCKET", socket)
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        Self {
            child: command.spawn().unwrap(),
            notifications,
            directory,
        }
    }

    fn is_running(&mut self) -> bool {
        self.child.try_wait().unwrap().is_none()
    }

    fn becomes_ready(&mut self, timeout: Duration) -> bool {
        let deadline = Instant::now() + timeout;
        while self.is_running() && Instant::now() < deadline {
            if self.notifications.recv(&mut [0; 16]).is_ok() {
                std::thread::sleep(GRACE_PERIOD);
                return self.is_running();
            }
        }
        false
    }

    fn log(&self) -> String {
        fs::read_to_string(self.directory.path().join("log")).unwrap()
    }

    fn last_words(&self) -> String {
        let log = self.log();
        let lines = log.lines().filter(|line| !line.starts_with(['\t', ' ']));
        let causes = ["panic", "fatal", "rror", "invalid", "not defined", " C |"];
        let mut causes = lines.filter(|line| causes.iter().any(|it| line.contains(it)));
        causes.next_back().unwrap_or("").chars().take(400).collect()
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        // The process may have exited.
        let _ = self.child.kill();
        self.child.wait().unwrap();
    }
}

/// Runs a new member until it has its cluster version, and returns its files.
fn bootstrap(binary: &Path, minor: Minor) -> Vec<(PathBuf, Vec<u8>)> {
    let mut command = in_network_namespace(binary);
    command.args(["--data-dir", DATA_DIR, "--logger=zap"]);
    let mut member = Member::start(command, tempfile::tempdir().unwrap());
    assert!(member.becomes_ready(START_TIMEOUT), "{}", member.log());
    until("the cluster has a version", || {
        member
            .log()
            .contains(&format!("\"cluster-version\":\"{minor}\""))
    });
    member.child.kill().unwrap();
    member.child.wait().unwrap();

    let files = ["snap/db", "wal/0000000000000000-0000000000000000.wal"].map(|name| {
        let path = Path::new(DATA_DIR).join("member").join(name);
        let mut content = fs::read(member.directory.path().join(&path)).unwrap();
        // The WAL is preallocated with 64 MB of zeros.
        content.truncate(1 << 20);
        (path, content)
    });
    files.into()
}

impl Judge {
    fn new() -> Option<Self> {
        let probe = in_network_namespace(Path::new("true")).output();
        if !probe.is_ok_and(|output| output.status.success()) {
            test_support::skip("needs unshare, ip and user namespaces");
            return None;
        }

        let paths = VERSIONS.map(|version| testbed::etcd::path(version).unwrap());
        let binaries: BTreeMap<_, _> = MINORS.iter().copied().zip(paths).collect();
        let data = binaries
            .iter()
            .map(|(minor, binary)| (*minor, bootstrap(binary, *minor)));
        Some(Self {
            data: data.collect(),
            binaries,
        })
    }

    fn restart(&self, case: &Case) -> Member {
        // Only 3.4 starts on the data of a later version. For the others, etcd's downgrade job has converted it.
        let data_version = if case.to == MINORS[0] {
            case.from
        } else {
            case.to
        };
        let directory = tempfile::tempdir().unwrap();
        for (path, content) in &self.data[&data_version] {
            let path = directory.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }

        let mut command = in_network_namespace(&self.binaries[&case.to]);
        command.args(&case.arguments).envs(case.variables.clone());
        if case.format == Format::File {
            fs::write(directory.path().join("etcd.yaml"), case.text()).unwrap();
            command.arg("--config-file=etcd.yaml");
        }
        Member::start(command, directory)
    }

    /// Returns whether a version reads a key or a variable.
    fn reads(&self, minor: Minor, name: &str) -> bool {
        let binary = &self.binaries[&minor];
        if name.starts_with("ETCD_") {
            let mut command = Command::new(binary);
            let (_, output) = run(command.args(["--data-dir", NO_DATA_DIR]).env(name, "0"));
            return !output.contains("unrecognized environment variable");
        }

        // No key accepts a list of lists.
        let (section, key) = name.rsplit_once('.').unwrap_or(("", name));
        let keys = nested(section, Map::from_iter([(key.to_owned(), json!([[]]))]));
        run_with_file(binary, keys).contains("cannot unmarshal")
    }

    /// Returns how etcd disagrees with the preflight.
    fn disagreement(&self, case: &Case) -> Option<String> {
        let settings = match super::parse(&case.text()) {
            Ok(parsed) => parsed.settings,
            // A generated value need not be valid YAML.
            Err(error) if case.format == Format::File => {
                let has_started = self.restart(case).becomes_ready(FAILURE_TIMEOUT);
                return has_started.then(|| format!("etcd starts, but: {error}"));
            }
            Err(error) => return Some(format!("the input was not read: {error}")),
        };
        let step = Step {
            from: case.from,
            to: case.to,
            has_peers: false,
        };

        let mut failures = Vec::new();
        for refusal in settings::evaluate(&settings, step).refusals {
            if let Refusal::ConfigKeyUnsupported { key, why, .. } = &refusal
                && why.contains("ignores")
            {
                if !self.reads(case.from, key) || self.reads(case.to, key) {
                    return Some(format!("the behavior does not change: {refusal}"));
                }
            } else {
                failures.push(refusal.to_string());
            }
        }

        let mut member = self.restart(case);
        if failures.is_empty() {
            let has_started = member.becomes_ready(START_TIMEOUT);
            (!has_started).then(|| format!("allowed, but etcd fails: {}", member.last_words()))
        } else {
            let has_started = member.becomes_ready(FAILURE_TIMEOUT);
            has_started.then(|| format!("etcd starts, but: {}", failures.join("; ")))
        }
    }
}

fn assert_agreement(seeds: impl Iterator<Item = u64> + Send) {
    let Some(judge) = Judge::new() else {
        return;
    };
    let seeds = Mutex::new(seeds);
    let results = Mutex::new(Vec::new());

    let next_seed = || seeds.lock().unwrap().next();
    let judge_seeds = || {
        while let Some(seed) = next_seed() {
            let case = Case::new(seed);
            let disagreement = judge.disagreement(&case);
            if let Some(why) = &disagreement {
                println!(
                    "seed {seed}, {} to {}: {why}\n{}",
                    case.from,
                    case.to,
                    case.text()
                );
            }
            results.lock().unwrap().push(disagreement);
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..CONCURRENT_STARTS {
            scope.spawn(judge_seeds);
        }
    });

    let results = results.into_inner().unwrap();
    let disagreements = results.iter().flatten().count();
    println!("{} seeds, {disagreements} disagreements", results.len());
    assert_eq!(disagreements, 0);
}

#[test]
#[ignore = "long: starts etcd for each seed"]
fn etcd_agrees_with_the_checks_of_settings() {
    assert_agreement(0..60);
}

/// `SETTINGS_SEED` is the first seed, and `SETTINGS_MINUTES` the duration.
#[test]
#[ignore = "slow: starts etcd for thousands of seeds, which reach the rare combinations"]
fn etcd_agrees_on_many_generated_settings() {
    let number = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let deadline = Instant::now() + Duration::from_mins(number("SETTINGS_MINUTES", 5));

    let seeds = number("SETTINGS_SEED", 100)..;
    assert_agreement(seeds.take_while(|_| Instant::now() < deadline));
}
