//! Parses the command line and dispatches to a subcommand.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{Args as _, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use druid_backup::commands::{self, warnings};
use druid_common::exit::{USAGE, misread, on, print_error};
use druid_kubectl as kubectl;
use druid_operator as operator;
use druid_operator::crds;
use druid_rehearse as rehearse;
use druid_rehearse::bulk;
use druid_rehearse::load;
use druid_sidecar::start_etcd;
use druid_sidecar::{self as sidecar, compact, old_data};
use druid_sidecar_core::argv::{Ignored, remove_ignored};
use druid_upgrade_engine::preflight;

use crate::{help, memory};

// As in etcdbrctl, the last occurrence of a repeated flag wins, so users can append overrides to a command line.
/// Run, back up and upgrade etcd clusters, safely.
#[derive(Debug, Parser)]
#[command(
    name = "druid",
    version,
    max_term_width = 100,
    args_override_self = true
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Operator(Box<operator::Args>),
    Preflight(Box<preflight::Args>),
    Rehearse(Box<rehearse::Args>),
    #[command(hide = true)]
    Bulk(bulk::Args),
    #[command(hide = true)]
    Load(load::command::Args),
    Server(Box<sidecar::Args>),
    Initialize(Box<sidecar::InitializeArgs>),
    StartEtcd(Box<start_etcd::Args>),
    CheckStore(Box<commands::check_store::Args>),
    Inspect(Box<commands::inspect::Args>),
    Verify(Box<commands::verify::Args>),
    History(Box<commands::history::Args>),
    Get(Box<commands::get::Args>),
    Diff(Box<commands::diff::Args>),
    Objects(Box<commands::objects::Args>),
    Usage(Box<commands::usage::Args>),
    Snapshot(Box<commands::snapshot::Args>),
    Restore(Box<commands::restore::Args>),
    Compact(Box<compact::Args>),
    Copy(Box<commands::copy::Args>),
    OldData(old_data::Args),
    Crds(crds::Args),
    Kubectl(Box<kubectl::Args>),
    Version(kubectl::VersionArgs),
    /// Print a shell completion script for `druid`.
    ///
    /// To enable completion for `kubectl druid`, link this binary into your PATH as kubectl_complete-druid.
    #[command(after_long_help = "\
Examples:
  druid completions bash > /etc/bash_completion.d/druid
  ln -s \"$(command -v druid)\" /usr/local/bin/kubectl_complete-druid")]
    Completions {
        /// The shell to generate the script for.
        shell: clap_complete::Shell,
    },
}

pub(crate) fn run(line: Vec<OsString>) -> ExitCode {
    if kubectl::is_completion(&line) {
        return on(kubectl::complete(&line));
    }
    // The plugin has its own parser: some of its subcommands share a name with druid's but take different flags.
    if kubectl::is_plugin(&line) {
        return match kubectl::parse(line) {
            Ok(args) => dispatch(Command::Kubectl(Box::new(args)), Vec::new()),
            Err(error) => misread(&error),
        };
    }
    let line = with_implied_operator(line);
    let first = line.get(1).and_then(|name| name.to_str());
    if matches!(first, Some("server" | "operator" | "snapshot")) {
        memory::give_back();
    }
    let (line, ignored) = match command_line(line) {
        Ok(read) => read,
        Err(why) => {
            print_error(why);
            return USAGE.into();
        }
    };
    match parse(line) {
        Ok(command) => dispatch(command, ignored),
        Err(error) => misread(&error),
    }
}

/// etcd-druid has no subcommands, and Gardener starts its image with flags only. So a command line that
/// begins with a flag of the operator runs the operator.
fn with_implied_operator(mut line: Vec<OsString>) -> Vec<OsString> {
    let first = line.get(1).and_then(|word| word.to_str());
    let Some(flag) = first.and_then(|word| word.strip_prefix("--")) else {
        return line;
    };
    let name = flag.split_once('=').map_or(flag, |(name, _)| name);
    let operator = operator::Args::augment_args(clap::Command::new("operator"));
    if operator.get_arguments().any(|it| has_long_name(it, name)) {
        line.insert(1, "operator".into());
    }
    line
}

fn dispatch(command: Command, ignored: Vec<String>) -> ExitCode {
    match command {
        Command::Preflight(args) => on(preflight::run(*args)),
        Command::Rehearse(args) => on(async { rehearse::run(*args).await.into() }),
        Command::CheckStore(args) => on(commands::check_store::run(*args)),
        Command::Inspect(args) => on(warnings::printed("inspect", commands::inspect::run(*args))),
        Command::Verify(args) => on(warnings::printed("verify", commands::verify::run(*args))),
        Command::History(args) => on(warnings::printed("history", commands::history::run(*args))),
        Command::Get(args) => on(warnings::printed("get", commands::get::run(*args))),
        Command::Diff(args) => on(warnings::printed("diff", commands::diff::run(*args))),
        Command::Objects(args) => on(warnings::printed("objects", commands::objects::run(*args))),
        Command::Usage(args) => on(warnings::printed("usage", commands::usage::run(*args))),
        Command::Snapshot(args) => on(commands::snapshot::run(*args)),
        Command::Restore(args) => on(warnings::printed("restore", commands::restore::run(*args))),
        Command::Compact(args) => on(compact::run(*args)),
        Command::Copy(args) => on(warnings::printed("copy", commands::copy::run(*args))),
        Command::OldData(args) => old_data::run(&args),
        Command::Crds(args) => crds::run(&args),
        Command::Operator(args) => on(operator::run(*args)),
        Command::Kubectl(args) => on(kubectl::run(*args)),
        Command::Version(args) => {
            kubectl::print_version(&args);
            ExitCode::SUCCESS
        }
        Command::Load(args) => on(load::command::run(args)),
        Command::Bulk(args) => on(bulk::run(args)),
        Command::Server(args) => on(sidecar::run(*args, ignored)),
        Command::Initialize(args) => on(sidecar::initialize(*args)),
        Command::StartEtcd(args) => on(start_etcd::run(*args)),
        Command::Completions { shell } => {
            // The generator panics if a write fails.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "druid", &mut script);
            let _ = druid_common::output::document(&String::from_utf8_lossy(&script));
            ExitCode::SUCCESS
        }
    }
}

/// A parser for the long-running commands only. Building the flags of all commands would increase their memory use.
#[derive(Debug, Parser)]
#[command(
    name = "druid",
    version,
    max_term_width = 100,
    args_override_self = true
)]
struct LongCli {
    #[command(subcommand)]
    command: LongCommand,
}

#[derive(Debug, Subcommand)]
enum LongCommand {
    Operator(Box<operator::Args>),
    Server(Box<sidecar::Args>),
    StartEtcd(Box<start_etcd::Args>),
}

fn parse(line: Vec<OsString>) -> Result<Command, clap::Error> {
    match line.get(1).and_then(|name| name.to_str()) {
        Some("operator" | "server" | "start-etcd") => {
            Ok(match LongCli::try_parse_from(line)?.command {
                LongCommand::Operator(args) => Command::Operator(args),
                LongCommand::Server(args) => Command::Server(args),
                LongCommand::StartEtcd(args) => Command::StartEtcd(args),
            })
        }
        Some(_) | None => parse_any(line),
    }
}

fn parse_any(line: Vec<OsString>) -> Result<Command, clap::Error> {
    let matches = help::arrange(Cli::command()).try_get_matches_from(line)?;
    Ok(Cli::from_arg_matches(&matches)?.command)
}

/// Adapts the command lines of etcdbrctl and etcd-wrapper for the commands that replace them. Also returns the ignored
/// flags.
fn command_line(
    all: Vec<OsString>,
) -> Result<(Vec<OsString>, Vec<String>), sidecar::ConfigFileError> {
    let command = all.get(1).and_then(|name| name.to_str());
    let sifted = match command {
        Some("start-etcd") => return Ok((start_etcd::argv(all), Vec::new())),
        Some("server") => remove_ignored(sidecar::argv(all)?, sidecar::ignored),
        Some(name @ ("initialize" | "snapshot" | "restore" | "compact" | "copy")) => {
            let cli = Cli::command();
            let flags_of = |command| {
                let found = cli.find_subcommand(command).into_iter();
                let all: Vec<_> = found.flat_map(clap::Command::get_arguments).collect();
                move |name: &str| {
                    all.iter()
                        .find(|it| has_long_name(it, name))
                        .map(|it| arity(it))
                }
            };
            let (own, of_server) = (flags_of(name), flags_of("server"));
            // etcdbrctl accepts most of its flags on every subcommand.
            let sifted = remove_ignored(all, |flag| match own(flag) {
                Some(_) => None,
                None => of_server(flag).or_else(|| sidecar::ignored(flag)),
            });
            if !sifted.ignored.is_empty() {
                print_error(format_args!(
                    "ignoring flags that have no effect on this command: --{}",
                    sifted.ignored.join(", --")
                ));
            }
            sifted
        }
        Some(_) | None => return Ok((all, Vec::new())),
    };
    Ok((sifted.kept, sifted.ignored))
}

fn has_long_name(arg: &clap::Arg, name: &str) -> bool {
    let mut aliases = arg.get_all_aliases().into_iter().flatten();
    arg.get_long() == Some(name) || aliases.any(|it| it == name)
}

fn arity(arg: &clap::Arg) -> Ignored {
    if arg.get_action().takes_values() && !arg.is_require_equals_set() {
        Ignored::WithValue
    } else {
        Ignored::Alone
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_flags_clash() {
        Cli::command().debug_assert();
    }

    #[test]
    fn read_only_commands_hide_the_upload_flags_and_still_accept_them() {
        let run = |line: &str| parse(line.split(' ').map(OsString::from).collect());
        let help = |name| {
            run(&format!("druid {name} --help"))
                .unwrap_err()
                .to_string()
        };

        for name in ["inspect", "verify", "restore", "history", "objects"] {
            assert!(!help(name).contains("upload"), "{name}");
            assert!(
                run(&format!(
                    "druid {name} store --max-parallel-chunk-uploads=1"
                ))
                .is_ok()
            );
        }
        assert!(help("snapshot").contains("--max-parallel-chunk-uploads"));
    }

    #[test]
    fn a_command_line_of_operator_flags_runs_the_operator() {
        let words = |line: &str| line.split(' ').map(OsString::from).collect::<Vec<_>>();
        for line in [
            "druid --config=/operator_config/config.yaml",
            "druid --config config.yaml",
            "druid --enable-leader-election --etcd-workers=3",
        ] {
            let command = parse(with_implied_operator(words(line)));
            assert!(matches!(command, Ok(Command::Operator(_))), "{line}");
        }
        for line in [
            "druid",
            "druid --help",
            "druid -h",
            "druid --version",
            "druid --unknown",
            "druid server --config=a",
        ] {
            assert_eq!(with_implied_operator(words(line)), words(line));
        }
    }
}
