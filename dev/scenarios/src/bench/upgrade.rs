//! `cargo xtask bench upgrade`: compares druid's upgrade and rollback with a StatefulSet's, in alternating runs.
#![expect(clippy::print_stdout, reason = "output of a developer command")]

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

use druid_rehearse::logic::report::{Pass, Report, Roll};
use druid_upgrade::WaitReason;
use serde::Serialize;
use xtask::{command, etcd};

use super::data::{Data, restored_member};
use super::etcd::build_tools;
use super::measure::{Cost, seconds};
use super::process::Process;
use super::{DruidArg, Result};

/// Options of `cargo xtask bench upgrade`.
#[derive(clap::Args)]
pub(crate) struct Upgrade {
    /// Size of the database, filled with Kubernetes-like data. Default: the rehearsal's 5000 small keys
    ///
    /// The data is generated once, and kept as a backup in target/bench.
    #[arg(long, value_name = "N")]
    mib: Option<u64>,
    /// Content of the database
    #[arg(long, default_value = "half-encrypted", requires = "mib")]
    data: Data,
    /// State of the page cache before each direction. `cold` requires fincore, and ext4 or XFS
    #[arg(long, value_delimiter = ',', default_value = "warm,cold")]
    cache: Vec<Cache>,
    /// Number of runs per strategy and cache state
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    repetitions: u64,
    /// Number of cluster members
    #[arg(long, default_value_t = 3)]
    members: u8,
    /// Seed of the first repetition, incremented for each further repetition
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Write every measurement into this file
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    #[command(flatten)]
    druid: DruidArg,
    /// Additional arguments for `druid rehearse`, used with both strategies
    #[arg(last = true)]
    args: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
enum Cache {
    Warm,
    Cold,
}

/// The measurements of one direction. A phase that did not occur is `None`.
#[derive(Serialize)]
struct Sample {
    cache: Cache,
    #[serde(flatten)]
    roll: Roll,
    preflight_ms: Option<u64>,
    snapshot_ms: Option<u64>,
    restarts_ms: Option<u64>,
    cluster_version_ms: Option<u64>,
    hashes_ms: Option<u64>,
    engine_kib: Option<u64>,
    database_bytes: Option<u64>,
}

#[derive(Default, Serialize)]
struct Measured {
    ours: Vec<Sample>,
    naive: Vec<Sample>,
}

type Figure = (&'static str, fn(&Sample) -> Option<u64>);

const FIGURES: [Figure; 17] = [
    ("Failed requests outside a leader change", |sample| {
        Some(
            sample
                .roll
                .client_impact
                .as_ref()?
                .failed_outside_leader_change(),
        )
    }),
    ("Failed requests in a leader change", |sample| {
        Some(sample.roll.client_impact.as_ref()?.failed_in_leader_change)
    }),
    ("Slowest request, ms", |sample| {
        Some(sample.roll.client_impact.as_ref()?.slowest_request_ms)
    }),
    ("Slowest successful request, ms", |sample| {
        Some(sample.roll.client_impact.as_ref()?.slowest_success_ms)
    }),
    ("Ended watches", |sample| {
        Some(sample.roll.client_impact.as_ref()?.ended_watches)
    }),
    ("Longest write gap, ms", |it| it.roll.longest_gap_ms),
    ("Write gaps over 100 ms, total ms", |it| {
        it.roll.longest_gap_ms.and(Some(it.roll.gap_total_ms))
    }),
    ("Longest stall of one client, ms", |it| {
        it.roll.longest_stall_ms
    }),
    ("Leader changes", |it| Some(it.roll.leader_changes)),
    ("Duration, ms", |it| Some(it.roll.duration_ms)),
    ("Preflight, ms", |it| it.preflight_ms),
    ("Snapshot, ms", |it| it.snapshot_ms),
    ("Restarts and their checks, ms", |it| it.restarts_ms),
    ("Cluster version, ms", |it| it.cluster_version_ms),
    ("Waiting for hashes, within the phases, ms", |it| {
        it.hashes_ms
    }),
    ("Peak anonymous memory of the engine, KiB", |it| {
        it.engine_kib
    }),
    ("Database in the snapshot, MiB", |it| {
        Some(it.database_bytes? >> 20)
    }),
];

/// Runs the benchmark and prints a Markdown table per cache state.
pub(crate) fn run(options: &Upgrade) -> Result<ExitCode> {
    let druid = options.druid.program()?;
    let dir = xtask::root().join("target/bench");
    let store = options
        .mib
        .map(|mib| options.data.backup(&druid, mib))
        .transpose()?;
    if let Some(store) = &store {
        let took = etcdctl_snapshot(&druid, store, &dir)?;
        println!(
            "`etcdctl snapshot save` of an idle member takes {}",
            seconds(took)
        );
    }

    let mut measured = Measured::default();
    let cores = std::thread::available_parallelism()?;
    let (members, runs) = (options.members, options.repetitions);
    println!(
        "{members} members, {cores} cores, runs: {runs}; median, and the worst run in parentheses"
    );
    for &cache in &options.cache {
        for repetition in 0..runs {
            // Alternate the order too, because disk performance drifts over time.
            let mut order = [("ours", &mut measured.ours), ("naive", &mut measured.naive)];
            order.rotate_left(usize::from(!repetition.is_multiple_of(2)));
            for (strategy, samples) in order {
                let into =
                    dir.join(format!("upgrade-{cache:?}-{strategy}-{repetition}").to_lowercase());
                let mut rehearse = Command::new(&druid);
                rehearse
                    .args(["rehearse", "--stop-after=rollback", "--report"])
                    .arg(&into)
                    .arg(format!("--members={members}"))
                    .arg(format!("--seed={}", options.seed + repetition))
                    .args((strategy == "naive").then_some("--naive-roll"))
                    .args((cache == Cache::Cold).then_some("--cold-cache"))
                    .args(etcd::flags()?)
                    .args(&options.args);
                if let Some(store) = &store {
                    rehearse
                        .args(["--skip-restored-keys", "--from-store"])
                        .arg(store);
                }
                samples.extend(measure(&mut rehearse, &into, cache)?);
            }
        }
        print!("{}", table(cache, &measured));
    }
    if let Some(path) = &options.json {
        let json = serde_json::to_string_pretty(&measured)? + "\n";
        fs::write(path, json).map_err(|error| format!("{}: {error}", path.display()))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Measures the snapshot that the StatefulSet order lacks.
fn etcdctl_snapshot(druid: &Path, store: &Path, directory: &Path) -> Result<Duration> {
    build_tools()?;
    let scratch = tempfile::tempdir_in(directory)?;
    let member = restored_member(druid, store, &scratch.path().join("data"))?;

    let mut save = member.etcdctl();
    save.args(["snapshot", "save"])
        .arg(scratch.path().join("snapshot.db"));
    Ok(Cost::of(&mut save)?.took)
}

fn measure(rehearse: &mut Command, into: &Path, cache: Cache) -> Result<Vec<Sample>> {
    let mut process = Process::start(rehearse.stdout(std::io::stderr()))?;
    let mut memory = Vec::new();
    let status = loop {
        if let Some(status) = process.try_wait()? {
            break status;
        }
        memory.extend(process.child_memory("__rehearse-engine"));
        std::thread::sleep(Duration::from_millis(50));
    };
    if !status.success() {
        return Err(format!("`{}` did not pass ({status})", command::line(rehearse)).into());
    }
    let report: Report = serde_json::from_slice(&fs::read(into.join("report.json"))?)?;
    // Each direction has its own engine process.
    let engines = memory.chunk_by(|a, b| a.0 == b.0);
    let mut peaks = engines.filter_map(|it| it.iter().map(|(_, kib)| *kib).max());
    Ok(report
        .rolls
        .iter()
        .map(|roll| sample(&report, roll, cache, peaks.next()))
        .collect())
}

fn sample(report: &Report, roll: &Roll, cache: Cache, engine_kib: Option<u64>) -> Sample {
    let end = roll.started_ms + roll.duration_ms;
    let within = |from: u64, to: u64| to.min(end).checked_sub(from.max(roll.started_ms));
    let step = |name: &str| {
        let steps = report.steps.iter().filter(|it| it.name.starts_with(name));
        steps
            .filter_map(|it| {
                within(
                    report.since_start_ms(it.started),
                    report.since_start_ms(it.ended),
                )
            })
            .reduce(u64::saturating_add)
    };
    // A wait lasts until the next log line.
    let wait = |topic: &str| {
        let ends = report.log.iter().skip(1).map(|it| it.at_ms).chain([end]);
        let lines = report
            .log
            .iter()
            .zip(ends)
            .filter(|(it, _)| it.at_ms >= roll.started_ms);
        let waits = lines.filter(|(it, _)| it.text.starts_with("wait") && it.text.contains(topic));
        waits
            .filter_map(|(it, to)| within(it.at_ms, to))
            .reduce(u64::saturating_add)
    };
    let (snapshot_ms, cluster_version_ms) = (step("snapshot"), wait("cluster version"));
    Sample {
        cache,
        roll: roll.clone(),
        preflight_ms: step("preflight"),
        snapshot_ms,
        restarts_ms: step(&roll.direction.to_string())
            .map(|ms| ms.saturating_sub(cluster_version_ms.unwrap_or(0))),
        cluster_version_ms,
        hashes_ms: wait(&WaitReason::Comparing(String::new()).to_string()),
        engine_kib,
        database_bytes: snapshot_ms.and(report.snapshot.as_ref()).map(|it| it.bytes),
    }
}

fn table(cache: Cache, measured: &Measured) -> String {
    let mut text = format!(
        "\n| {cache:?} page cache | Upgrade, druid | Upgrade, StatefulSet order | Rollback, druid | \
         Rollback, StatefulSet order |\n|---|--:|--:|--:|--:|\n"
    );
    for (name, figure) in FIGURES {
        let cells = [Pass::Upgrade, Pass::Rollback].map(|pass| {
            [&measured.ours, &measured.naive].map(|samples| {
                let runs = samples
                    .iter()
                    .filter(|it| it.cache == cache && it.roll.direction == pass);
                median_and_worst(runs.filter_map(figure).collect())
            })
        });
        let _ = writeln!(text, "| {name} | {} |", cells.concat().join(" | "));
    }
    text
}

fn median_and_worst(mut values: Vec<u64>) -> String {
    values.sort_unstable();
    match values[..] {
        [] => "-".to_owned(),
        [only] => only.to_string(),
        [.., worst] => {
            let middle = values[(values.len() - 1) / 2] + values[values.len() / 2];
            format!("{} ({worst})", middle.div_ceil(2))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_and_the_worst() {
        assert_eq!(median_and_worst(vec![30, 10, 20]), "20 (30)");
        assert_eq!(median_and_worst(vec![41, 10, 20, 30]), "25 (41)");
    }

    #[test]
    fn only_measured_figures_of_a_passed_run_are_shown() {
        let reports = xtask::root().join("crates/rehearse/tests/golden");
        let run = |program| measure(&mut Command::new(program), &reports, Cache::Cold);
        assert!(run("false").is_err());
        let measured = Measured {
            ours: run("true").unwrap(),
            naive: Vec::new(),
        };
        let text = table(Cache::Cold, &measured);
        for row in [
            "outside a leader change | 1 | - | - | - |",
            "gap, ms | 38 | - | 41 | - |",
            "KiB | - | - | - | - |",
        ] {
            assert!(text.contains(row), "{text}");
        }
    }
}
