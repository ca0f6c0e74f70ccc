//! `cargo xtask test`: the static checks and the tests, in four tiers.
#![expect(clippy::print_stdout, reason = "the output of a developer command")]

mod build;
mod durations;
mod group;
mod outcome;
mod process_tree;
mod queue;
mod run;
mod shard;
mod targets;

use std::error::Error;
use std::process::{Command, ExitCode};
use std::time::Instant;

use thiserror::Error;
use xtask::command::{CommandError, cargo, line, succeed};
use xtask::step_times::{self, Step};

use self::group::{Group, Tier};
use self::outcome::Outcome;
use self::shard::Shard;
use self::targets::TargetsError;
use crate::deny;

const INSTALLS: &str = "\
The suite installs the following when a test first requires it:
  in $DRUID_CACHE (default: ~/.cache/druid): Kubernetes, Helm and other tools from conda-forge, and
    object store servers from Go, npm and pip
  as root only: Debian packages such as containerd, crun, nftables, podman, promtool and Ceph, and a
    blackhole route for 198.18.0.0/15, which stays until the next reboot";

/// Run the test suite: formatting, dependency policy, clippy and the tests
///
/// Tests run in groups, against real etcd and Kubernetes processes. The output of each group is in
/// target/tests. A failed test is retried once, alone; if it passes then, it is counted as flaky,
/// which fails the run with --full or --nightly.
/// A group that exceeds its deadline is killed, and its unfinished tests fail without a retry.
///
/// A test that this machine cannot run, for example without root, is counted as skipped. If the
/// environment variable CI is set, such a skip fails the run.
#[derive(clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "command-line flags")]
pub(crate) struct Options {
    /// Build and run only the groups whose name contains one of these words, without static checks
    words: Vec<String>,
    /// Run only the tests that need neither root nor a Kubernetes node, without static checks
    #[arg(long, conflicts_with_all = ["slow", "shard"])]
    quick: bool,
    /// Also run the slow scenarios; their groups have `slow` in their name
    #[arg(long, group = "slow")]
    full: bool,
    /// Like --full, and also run the groups that have `nightly` in their name
    #[arg(long, group = "slow")]
    nightly: bool,
    /// Run only part K of N of the slow scenarios, without static checks
    #[arg(long, value_name = "K/N", requires = "slow")]
    shard: Option<Shard>,
    /// Print the selected groups instead of running them
    #[arg(long)]
    list: bool,
    /// Omit the tests that `cargo test` runs
    #[arg(long)]
    after_cargo_test: bool,
}

impl Options {
    fn tier(&self) -> Tier {
        if self.quick {
            Tier::Quick
        } else if self.nightly {
            Tier::Nightly
        } else if self.full {
            Tier::Full
        } else {
            Tier::Default
        }
    }

    fn has_static_checks(&self) -> bool {
        self.words.is_empty() && self.shard.is_none() && !self.quick && !self.list
    }

    fn selects(&self, group: &Group) -> bool {
        self.words.is_empty() || self.words.iter().any(|word| group.name().contains(word))
    }

    /// Fails if a word selects nothing, so that a typo does not pass for a successful run.
    fn require_match_for_each_word(&self, groups: &[Group]) -> Result<(), SelectionError> {
        let is_matched = |word: &str| groups.iter().any(|group| group.name().contains(word));
        match self.words.iter().find(|word| !is_matched(word)) {
            Some(word) => Err(SelectionError::UnmatchedWord {
                word: word.clone(),
                tier: self.tier().name(),
            }),
            None => Ok(()),
        }
    }
}

#[derive(Debug, Error)]
enum SelectionError {
    #[error(
        "no group of the {tier} tier matches {word:?}; `cargo xtask test --nightly --list` prints the groups"
    )]
    UnmatchedWord { word: String, tier: &'static str },
    #[error("the shard has none of the selected slow tests; use fewer shards")]
    EmptyShard,
}

pub(crate) fn run(options: &Options) -> Result<ExitCode, Box<dyn Error>> {
    let started = Instant::now();
    if !options.list {
        println!("{INSTALLS}\n");
    }
    if options.has_static_checks() {
        static_checks()?;
    }

    let mut groups = matching_groups(options)?;
    let matching_tests = count_tests(&groups);
    groups.retain(|group| group.tier() <= options.tier());
    options.require_match_for_each_word(&groups)?;
    if let Some(shard) = options.shard {
        groups.retain(|group| group.tier() >= Tier::Full);
        groups = shard.select(groups);
        if groups.is_empty() {
            return Err(SelectionError::EmptyShard.into());
        }
    }
    if options.list {
        list(groups);
        return Ok(ExitCode::SUCCESS);
    }

    let excluded = matching_tests - count_tests(&groups);
    let mut total = run::all(groups)?;
    total.excluded = excluded;
    println!("\nThe test suite took {} s.", started.elapsed().as_secs());
    let in_ci = std::env::var_os("CI").is_some();
    Ok(report(&total, options.tier(), in_ci))
}

/// Builds the tests, and returns the groups of all tiers that the options select.
fn matching_groups(options: &Options) -> Result<Vec<Group>, TargetsError> {
    let mut groups = Vec::new();
    for binary in build::binaries_for(&options.words)? {
        groups.extend(Group::list(&binary)?);
    }

    groups.retain(|group| options.selects(group));
    if options.after_cargo_test {
        let covered = build::binaries(&[])?;
        groups.retain(|group| !group.runs_by_default_in(&covered));
    }
    Ok(groups)
}

fn count_tests(groups: &[Group]) -> usize {
    groups.iter().map(Group::len).sum()
}

fn list(mut groups: Vec<Group>) {
    groups.sort_by_key(Group::name);
    println!("TESTS  TIER     GROUP");
    for group in groups {
        println!(
            "{:5}  {:7}  {}",
            group.len(),
            group.tier().name(),
            group.name()
        );
    }
}

/// Runs the fastest check first and stops at the first failure.
fn static_checks() -> Result<(), Box<dyn Error>> {
    check(&mut cargo(["fmt", "--all", "--check"]))?;
    check(&mut deny::command()?)?;
    for targets in ["--all-targets", build::SELECT_INTEGRATION] {
        let mut clippy = cargo(["clippy", "--workspace", "--locked", targets]);
        check(clippy.args(["--", "--deny=warnings"]))?;
    }
    // `cargo xtask rehearse` builds without the default features, which no test does.
    let mut reduced = cargo(["check", "--locked", "--package=druid", "--bin=druid"]);
    Ok(check(reduced.arg("--no-default-features"))?)
}

fn check(command: &mut Command) -> Result<(), CommandError> {
    let started = Instant::now();
    let _step = Step::start(line(command));
    println!("== {}", line(command));
    succeed(command)?;
    println!("== passed in {} s\n", started.elapsed().as_secs());
    Ok(())
}

fn report(total: &Outcome, tier: Tier, in_ci: bool) -> ExitCode {
    if total.excluded > 0 {
        println!("skipped: {} tests of another tier or shard", total.excluded);
    }
    for (test, reason) in &total.unsupported {
        println!("skipped: {test}: {reason}");
    }
    for test in &total.flaky {
        println!("flaky: {test}");
        step_times::note(&format!("flaky: {test}"));
    }
    for test in &total.failed {
        println!("failed: {test}");
    }

    let has_forbidden_skips = in_ci && !total.unsupported.is_empty();
    if has_forbidden_skips {
        println!(
            "error: CI is set, but this machine cannot run the skipped tests that are named above"
        );
    }

    // A retry can hide a real outage. The default tier tolerates that, so that one busy machine does not block a change.
    let has_forbidden_retries = tier >= Tier::Full && !total.flaky.is_empty();
    if has_forbidden_retries {
        println!(
            "error: the flaky tests passed only when they were retried; their logs are in target/tests"
        );
    }

    println!("\n{total}");
    if total.failed.is_empty() && !has_forbidden_skips && !has_forbidden_retries {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[derive(clap::Parser)]
    struct Cli {
        #[command(flatten)]
        options: Options,
    }

    #[test]
    fn a_word_that_matches_no_group_is_named() {
        let binary = build::TestBinary {
            directory: "/a/util".into(),
            target: "lib".to_owned(),
            path: "/t/util-1".into(),
        };
        let groups = Group::split(&binary, std::iter::once("a"), "");
        let options = Cli::parse_from(["test", "util", "typo"]).options;

        let error = options.require_match_for_each_word(&groups).unwrap_err();
        assert!(error.to_string().contains("typo"), "{error}");
    }

    #[test]
    fn the_quick_tier_has_no_shards() {
        assert!(Cli::try_parse_from(["test", "--quick", "--shard=1/8"]).is_err());
    }

    #[test]
    fn a_test_that_the_machine_cannot_run_fails_only_in_ci() {
        let mut total = Outcome {
            excluded: 1,
            ..Outcome::default()
        };
        assert_eq!(report(&total, Tier::Default, true), ExitCode::SUCCESS);
        total.unsupported.push(("a".into(), "no containers".into()));
        assert_eq!(report(&total, Tier::Default, false), ExitCode::SUCCESS);
        assert_eq!(report(&total, Tier::Default, true), ExitCode::FAILURE);
    }

    #[test]
    fn a_flaky_test_fails_the_slow_tiers() {
        let total = Outcome {
            flaky: vec!["a".to_owned()],
            ..Outcome::default()
        };

        assert_eq!(report(&total, Tier::Default, true), ExitCode::SUCCESS);
        assert_eq!(report(&total, Tier::Full, false), ExitCode::FAILURE);
        assert_eq!(report(&total, Tier::Nightly, false), ExitCode::FAILURE);
    }
}
