//! `cargo xtask mutants`: mutation tests for the decisions that can lose data.
#![expect(clippy::print_stdout, reason = "command output")]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use thiserror::Error;

use xtask::command::{self, CommandError};
use xtask::root;

/// The cargo-mutants version that the list of accepted mutants is based on.
const CARGO_MUTANTS: &str = "27.1.0";

const ACCEPTED: &str = "dev/xtask/mutants-accepted.txt";

#[derive(clap::Args)]
pub(crate) struct Mutants {
    /// The decision to mutate
    #[arg(long, value_enum, default_value_t = Decision::Upgrade)]
    of: Decision,
    /// Arguments for cargo-mutants
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    args: Vec<String>,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Decision {
    /// The upgrade, with its preflight checks, versions and hash comparison
    Upgrade,
    /// Only the order in which members restart, which takes minutes
    Order,
    /// The snapshots that garbage collection keeps
    Retention,
}

impl Decision {
    fn files(self) -> &'static [&'static str] {
        match self {
            Self::Upgrade => &[
                "crates/upgrade/src/{lib,attempt,completion,connectivity,downgrade_job,health,order,preconditions,record,replacement,replacement/failure,snapshot,step,waiting}.rs",
                "crates/upgrade/src/preflight.rs",
                "crates/upgrade/src/etcd/{version,hashkv,links}.rs",
            ],
            Self::Order => &["crates/upgrade/src/order.rs"],
            Self::Retention => &[
                "crates/backup-core/src/retention.rs",
                "crates/backup-core/src/retention/*.rs",
            ],
        }
    }

    /// Returns the flags of cargo-mutants that select the packages.
    fn packages(self) -> &'static [&'static str] {
        match self {
            // The messages of a decision are tested with the operator's. `--test-package` would not apply to the run without
            // a mutant.
            Self::Upgrade => &[
                "--package=druid-upgrade",
                "--cargo-arg=--package=druid-operator-core",
            ],
            Self::Order => &["--package=druid-upgrade"],
            Self::Retention => &["--package=druid-backup-core"],
        }
    }

    /// Returns the arguments of `cargo test`.
    fn tests(self) -> &'static [&'static str] {
        match self {
            // The exhaustive search takes a minute per mutant, and the tests of individual rules catch the same mutants.
            Self::Upgrade => &["--lib", "--test=messages"],
            Self::Order => &["--lib"],
            // The writer's scenarios collect garbage too.
            Self::Retention => &["--lib", "--", "retention", "writer::tests"],
        }
    }
}

#[derive(Debug, Error)]
enum MutantsError {
    #[error("{ACCEPTED} line {line}: `{mutant}` has no reason; indent one below it")]
    NoReason { line: usize, mutant: String },
    #[error("{ACCEPTED} line {line}: a reason without a mutant above it")]
    NoMutant { line: usize },
    #[error("cannot read {}: {source}", path.display())]
    Read {
        path: PathBuf,
        source: std::io::Error,
    },
    /// The tests fail without any mutant, or cargo-mutants itself failed.
    #[error("cargo-mutants failed with exit code {code}; see its output above")]
    NoWork { code: i32 },
    #[error(transparent)]
    Command(#[from] CommandError),
}

/// Runs cargo-mutants and names the survivors.
pub(crate) fn run(options: &Mutants) -> Result<ExitCode, Box<dyn std::error::Error>> {
    let Mutants { of: decision, args } = options;
    let accepted = accepted(&read_or_empty(&root().join(ACCEPTED))?)?;
    let found = root().join("target/mutants");
    let mut mutants = Command::new(command::installed("cargo-mutants", CARGO_MUTANTS)?);
    mutants
        .args(["mutants", "--no-shuffle", "--colors", "never"])
        // Each job copies the tree, which would include the builds and the corpus of the fuzz targets.
        .arg("--gitignore=true")
        .args(decision.packages())
        .args(["--timeout", "300", "--output"])
        .arg(&found)
        .current_dir(root());
    // One job per CPU, capped to limit memory use.
    let jobs = std::thread::available_parallelism()
        .map_or(1, usize::from)
        .min(4);
    mutants.arg("--jobs").arg(jobs.to_string());
    if !args
        .iter()
        .any(|arg| arg.starts_with("--file") || arg == "-f")
    {
        mutants.args(
            decision
                .files()
                .iter()
                .map(|files| format!("--file={files}")),
        );
    }
    mutants.args(args);
    // Build time dominates, so optimization is disabled.
    mutants.args([
        "--cargo-arg=--config",
        "--cargo-arg=profile.dev.package.druid-upgrade.opt-level=0",
    ]);
    mutants.arg("--").args(decision.tests());
    println!("== {}", command::line(&mutants));
    // Exit codes: 0 if all mutants were caught, 2 if some survived, 3 if some timed out (counted as caught).
    let code = command::run(&mut mutants)?.code().unwrap_or(-1);
    if ![0, 2, 3].contains(&code) {
        return Err(MutantsError::NoWork { code }.into());
    }
    let missed = read_or_empty(&found.join("mutants.out/missed.txt"))?;
    Ok(verdict(&missed, &accepted))
}

fn verdict(missed: &str, accepted: &BTreeMap<String, String>) -> ExitCode {
    let (known, new): (Vec<&str>, Vec<&str>) = missed
        .lines()
        .partition(|mutant| accepted.contains_key(&without_place(mutant)));
    for mutant in &known {
        println!(
            "accepted: {mutant}\n    {}",
            accepted[&without_place(mutant)]
        );
    }
    for mutant in &new {
        println!("SURVIVED: {mutant}");
    }
    println!(
        "== {} survived, {} of them accepted",
        known.len() + new.len(),
        known.len()
    );
    if new.is_empty() {
        ExitCode::SUCCESS
    } else {
        println!("for each survivor, add a test that catches it or a justification to {ACCEPTED}");
        ExitCode::FAILURE
    }
}

/// Strips the line and column, which change often: `a.rs:12:5: replace x` becomes `a.rs: replace x`.
fn without_place(mutant: &str) -> String {
    let Some((place, what)) = mutant.split_once(": ") else {
        return mutant.to_owned();
    };
    let file = place.split(':').next().unwrap_or(place);
    format!("{file}: {what}")
}

/// Parses the accepted list: one mutant per line, its reason indented below, and `#` for comments.
fn accepted(text: &str) -> Result<BTreeMap<String, String>, MutantsError> {
    let mut list: BTreeMap<String, String> = BTreeMap::new();
    let mut above: Option<(usize, String)> = None;
    for (at, line) in text.lines().enumerate() {
        let at = at + 1;
        if line.trim().is_empty() || line.starts_with('#') {
            continue;
        }
        if line.starts_with(char::is_whitespace) {
            let (_, mutant) = above.as_ref().ok_or(MutantsError::NoMutant { line: at })?;
            let reason = list.entry(mutant.clone()).or_default();
            if !reason.is_empty() {
                reason.push(' ');
            }
            reason.push_str(line.trim());
        } else {
            must_have_reason(above.take(), &list)?;
            above = Some((at, without_place(line.trim_end())));
        }
    }
    must_have_reason(above, &list)?;
    Ok(list)
}

fn must_have_reason(
    above: Option<(usize, String)>,
    list: &BTreeMap<String, String>,
) -> Result<(), MutantsError> {
    match above {
        Some((line, mutant)) if !list.contains_key(&mutant) => {
            Err(MutantsError::NoReason { line, mutant })
        }
        Some(_) | None => Ok(()),
    }
}

fn read_or_empty(path: &Path) -> Result<String, MutantsError> {
    match std::fs::read_to_string(path) {
        Ok(text) => Ok(text),
        Err(source) if source.kind() == std::io::ErrorKind::NotFound => Ok(String::new()),
        Err(source) => Err(MutantsError::Read {
            path: path.to_owned(),
            source,
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_belongs_to_the_mutant_above_it_wherever_that_stands() {
        let list = accepted(
            "# remark\na.rs:1:2: replace x with y\n    because\n    of this\n\nb.rs: z\n  so\n",
        )
        .unwrap();
        assert_eq!(list["a.rs: replace x with y"], "because of this");
        assert_eq!(list["b.rs: z"], "so");
        assert_eq!(
            verdict("a.rs:77:1: replace x with y\n", &list),
            ExitCode::SUCCESS
        );
        assert_eq!(
            verdict("a.rs:77:1: replace x with z\n", &list),
            ExitCode::FAILURE
        );
    }

    #[test]
    fn a_list_without_reasons_is_not_accepted() {
        for (text, expected) in [
            ("a.rs: x\n", "line 1: `a.rs: x` has no reason"),
            (
                "a.rs: x\nb.rs: y\n  so\n",
                "line 1: `a.rs: x` has no reason",
            ),
            ("\n  so\n", "line 2: a reason without"),
        ] {
            let error = accepted(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
