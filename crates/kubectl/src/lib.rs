//! `kubectl druid`: creates, inspects and changes Etcds through the API server. `crate::logic` builds the output.
//!
//! The plugin connects to members directly only with `--endpoints`. `etcdctl` reaches them through the API server too.
//!
//! The binary calls `is_plugin`, `parse` and `run`, or `complete` for shell completion. Start reading at `args.rs`,
//! which lists the subcommands, and continue with the module of a subcommand.

mod api;
mod args;
mod backups;
mod certificate_check;
mod change;
mod complete;
mod connect;
mod create;
mod doctor;
mod error;
mod etcdctl;
mod help;
mod list;
pub mod logic;
mod maintenance;
mod move_cluster;
mod output;
mod permissions;
mod preflight;
mod query;
mod reconciliation;
mod recover;
mod recreate;
mod replace;
mod resources;
mod restore;
mod restore_plan;
mod rollout;
mod rotate_ca;
mod several;
mod sidecar;
mod signals;
mod snapshot;
mod status;
mod stored_state;
mod switch_back;
mod takeover;
mod task;
mod tasks;
mod upgrade;
mod verify;
mod version;
mod version_change;
mod wait;
mod watch;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use clap::{CommandFactory as _, FromArgMatches as _, Parser};

use crate::logic::version_change::VersionCommand;
use crate::logic::{ChangeRequest, Scope, Targets, ignores_namespace_flag};
pub use args::{Args, VersionArgs};
use args::{Command, ProtectionCommand, ReconciliationCommand, UpgradeCommand};
use complete::Choices;
use connect::{Cluster, Connection};
use error::KubectlError;
pub use help::arrange_help;
pub use version::print_version;

/// The binary name that kubectl runs for `kubectl druid`.
const PLUGIN: &str = "kubectl-druid";
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(3);
/// The binary name that kubectl runs for shell completion.
const COMPLETION: &str = "kubectl_complete-druid";

#[derive(Debug, Parser)]
#[command(
    name = "kubectl-druid",
    bin_name = "kubectl druid",
    version,
    max_term_width = 100
)]
struct Plugin {
    #[command(flatten)]
    args: Args,
}

/// Returns whether the binary was started under the plugin's name.
pub fn is_plugin(line: &[OsString]) -> bool {
    let program = line.first().map(Path::new);
    let name = program.and_then(Path::file_stem);
    name.is_some_and(|it| it == PLUGIN)
}

pub fn is_completion(line: &[OsString]) -> bool {
    let program = line.first().map(Path::new);
    let name = program.and_then(Path::file_stem);
    name.is_some_and(|it| it == COMPLETION)
}

/// Prints the completion candidates. API errors are ignored, because the shell would not show them.
pub async fn complete(line: &[OsString]) -> ExitCode {
    let words = line.get(1..).unwrap_or_default();
    let lines = match complete::choices(Plugin::command(), words) {
        Choices::These(lines) => lines,
        Choices::Etcds { begins, connection } => {
            let named =
                tokio::time::timeout(COMPLETION_TIMEOUT, matching_etcds(&connection, &begins))
                    .await;
            complete::etcds(named.ok().and_then(Result::ok).unwrap_or_default())
        }
    };
    let _ = druid_common::output::document(&lines);
    ExitCode::SUCCESS
}

/// Lists the Etcds whose names start with `begins`, which may include a namespace.
async fn matching_etcds(
    connection: &Connection,
    begins: &str,
) -> Result<Vec<String>, KubectlError> {
    let cluster = connection.open().await?;
    let (prefix, namespace) = match begins.split_once('/') {
        Some((namespace, _)) => (format!("{namespace}/"), namespace),
        None => (String::new(), cluster.namespace.as_str()),
    };
    let scope = Scope {
        namespace: Some(namespace.to_owned()),
        selector: None,
    };
    let all = cluster.found(&Targets::Found(scope)).await?.found;
    let called = all.into_iter().map(|it| format!("{prefix}{}", it.name));
    Ok(called.filter(|it| it.starts_with(begins)).collect())
}

pub fn parse(line: Vec<OsString>) -> Result<Args, clap::Error> {
    let matches = arrange_help(Plugin::command()).try_get_matches_from(line)?;
    Ok(Plugin::from_arg_matches(&matches)?.args)
}

/// Returns the value of `-n` if it has no effect. That is no error, because a shell alias may add the flag to every command.
fn ignored_namespace(args: &Args) -> Option<&str> {
    let namespace = args.connection.namespace.as_deref()?;
    let is_ignored = ignores_namespace_flag(namespace, args.command.etcd_names());
    is_ignored.then_some(namespace)
}

pub async fn run(args: Args) -> ExitCode {
    if let Some(namespace) = ignored_namespace(&args) {
        output::eprint_line(format_args!(
            "warning: -n {namespace} is ignored: in this command, it selects the Etcd's namespace, and NAMESPACE/NAME \
             takes precedence"
        ));
    }

    match Box::pin(dispatch(args)).await {
        Ok(code) => code,
        Err(error) => {
            output::eprint_line(format_args!("error: {error}"));
            ExitCode::FAILURE
        }
    }
}

async fn dispatch(args: Args) -> Result<ExitCode, KubectlError> {
    if let Command::Version(version) = &args.command {
        Box::pin(version::print_versions(&args.connection, version)).await;
        return Ok(ExitCode::SUCCESS);
    }
    if let Command::QueryAgent(command) = &args.command {
        return Ok(query::agent::run(command).await);
    }
    let cluster = args.connection.open().await?;
    let changed = |args, request| Box::pin(change::run(&cluster, args, request));
    match &args.command {
        Command::Create(args) => return Box::pin(create::run(&cluster, args)).await,
        Command::List(list) => return list::run(&cluster, list).await,
        Command::Status(args) => Box::pin(status::run(&cluster, args)).await?,
        Command::Backups(args) => return Box::pin(backups::run(&cluster, args)).await,
        Command::Preflight { etcd, to, output } => {
            return preflight::run(&cluster, etcd, *to, *output).await;
        }
        Command::Doctor(doctor) => return Box::pin(doctor::run(&cluster, doctor)).await,
        Command::Etcdctl(args) => return Box::pin(etcdctl::run(&cluster, args)).await,
        Command::RestorePlan(of) => return Box::pin(restore_plan::run(&cluster, of)).await,
        Command::Snapshot(snapshot) => snapshot::run(&cluster, snapshot).await?,
        Command::Defrag(defrag) => maintenance::defrag(&cluster, defrag).await?,
        Command::Compact(compact) => maintenance::compact(&cluster, compact).await?,
        Command::Replace(replace) => replace::run(&cluster, replace).await?,
        Command::Recover(recover) => recover::run(&cluster, recover).await?,
        Command::Restore(restore) => restore::run(&cluster, restore).await?,
        Command::RotateCa(rotate) => rotate_ca::run(&cluster, rotate).await?,
        Command::Verify(args) => verify::run(&cluster, args).await?,
        Command::Tasks(tasks) => return tasks::run(&cluster, tasks).await,
        Command::Upgrade { command } => return Box::pin(dispatch_upgrade(&cluster, command)).await,
        Command::Reconciliation { command } => match command {
            ReconciliationCommand::Trigger(args) => {
                return Box::pin(reconciliation::trigger(&cluster, args)).await;
            }
            ReconciliationCommand::Suspend(args) => {
                return changed(args, ChangeRequest::Suspend).await;
            }
            ReconciliationCommand::Resume(args) => {
                return changed(args, ChangeRequest::Follow).await;
            }
        },
        Command::ComponentProtection { command } => match command {
            ProtectionCommand::Add(args) => return changed(args, ChangeRequest::Protect).await,
            ProtectionCommand::Remove(args) => {
                return changed(args, ChangeRequest::Unprotect).await;
            }
        },
        Command::ListResources(of) => return Box::pin(resources::run(&cluster, of)).await,
        Command::Move(it) => Box::pin(move_cluster::run(&args.connection, &cluster, it)).await?,
        Command::Recreate(it) => {
            return Ok(Box::pin(recreate::run(&args.connection, &cluster, it)).await);
        }
        Command::Takeover(it) => return Box::pin(takeover::run(&cluster, it)).await,
        Command::SwitchBack(it) => return Box::pin(switch_back::run(&cluster, it)).await,
        Command::Query(args) => return Box::pin(query::run(&cluster, args)).await,
        Command::Version(_) | Command::QueryAgent(_) => {}
    }
    Ok(ExitCode::SUCCESS)
}

async fn dispatch_upgrade(
    cluster: &Cluster,
    command: &UpgradeCommand,
) -> Result<ExitCode, KubectlError> {
    let change = |args, request| Box::pin(change::run(cluster, args, request));
    let change_version = |args, command| Box::pin(version_change::run(cluster, args, command));
    match command {
        UpgradeCommand::Start(args) => {
            change_version(&args.change, VersionCommand::Start(args.to)).await
        }
        UpgradeCommand::Rollback(args) => {
            change_version(&args.change, VersionCommand::Rollback(args.to)).await
        }
        UpgradeCommand::Status(args) => upgrade::status(cluster, args).await,
        UpgradeCommand::Plan(args) => Box::pin(rollout::plan(cluster, args)).await,
        UpgradeCommand::Pause(args) => change(args, ChangeRequest::Pause).await,
        UpgradeCommand::Resume(args) => change(args, ChangeRequest::Resume).await,
        UpgradeCommand::Acknowledge(args) => change(args, ChangeRequest::Acknowledge).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_name_selects_the_plugin() {
        for (program, is) in [
            ("kubectl-druid", true),
            ("/usr/local/bin/kubectl-druid", true),
            ("kubectl-druid.exe", true),
            ("druid", false),
            ("/opt/kubectl-druid/druid", false),
        ] {
            assert_eq!(is_plugin(&[program.into()]), is, "{program}");
        }
        assert!(!is_plugin(&[]));
    }

    #[test]
    fn connection_flags_are_accepted_in_any_position() {
        let of = |line: &str| parse(line.split(' ').map(Into::into).collect()).unwrap();
        for line in [
            "kubectl-druid -n shoot --context c upgrade pause main",
            "kubectl-druid upgrade pause main --context=c --namespace shoot",
        ] {
            let Args {
                connection,
                command,
            } = of(line);
            assert_eq!(connection.namespace.as_deref(), Some("shoot"), "{line}");
            assert_eq!(connection.context.as_deref(), Some("c"), "{line}");
            assert!(matches!(
                command,
                Command::Upgrade {
                    command: UpgradeCommand::Pause(_)
                }
            ));
        }
    }

    #[test]
    fn namespace_flag_without_an_effect_is_reported() {
        for (line, is_ignored) in [
            ("usage a/main -n b", true),
            ("upgrade pause a/main c/main -n b", true),
            ("usage a/main -n a", false),
            ("usage a/main", false),
            ("upgrade pause a/main main -n b", false),
            ("list -n b", false),
            ("objects a/main -n b", false),
        ] {
            let words = [PLUGIN].into_iter().chain(line.split(' '));
            let args = parse(words.map(Into::into).collect()).unwrap();
            assert_eq!(ignored_namespace(&args).is_some(), is_ignored, "{line}");
        }
    }

    #[test]
    fn invalid_arguments_are_rejected() {
        for line in [
            "kubectl-druid create main",
            "kubectl-druid create main --store s3://bucket/main --replicas 0",
            "kubectl-druid create main --store s3://bucket/main --etcd-version 3.6.15",
            "kubectl-druid create main --store s3://bucket/main --quota 8",
            "kubectl-druid create main --store s3://bucket/main --memory 512m",
            "kubectl-druid create main --store s3://bucket/main --verification-schedule daily",
            "kubectl-druid create main --store s3://bucket/main --encryption-recipient age1",
            "kubectl-druid create main --store s3://bucket/main --dry-run --wait",
            "kubectl-druid snapshot main",
            "kubectl-druid snapshot main --full --delta",
            "kubectl-druid snapshot main --delta --final",
            "kubectl-druid snapshot main --compacted --final",
            "kubectl-druid snapshot main --compacted --full",
            "kubectl-druid defrag",
            "kubectl-druid defrag main --revision 7",
            "kubectl-druid defrag main --timeout 1m",
            "kubectl-druid compact main --revision 7 --age 1h",
            "kubectl-druid compact main --revision 0",
            "kubectl-druid compact main --limit 5s",
            "kubectl-druid tasks main -l a=b",
            "kubectl-druid upgrade start main",
            "kubectl-druid upgrade start main --to latest",
            "kubectl-druid upgrade start main --to 3.6 --dry-run --wait",
            "kubectl-druid upgrade rollback main --timeout 1m",
            "kubectl-druid upgrade status main -A",
            "kubectl-druid upgrade pause shoot/main -A",
            "kubectl-druid doctor a/b/c",
            "kubectl-druid etcdctl main",
            "kubectl-druid etcdctl main get key",
            "kubectl-druid list-resources main -f nodes",
            "kubectl-druid version --short -o json",
            "kubectl-druid server",
        ] {
            let line: Vec<OsString> = line.split(' ').map(Into::into).collect();
            assert!(parse(line.clone()).is_err(), "{line:?}");
        }
    }
}
