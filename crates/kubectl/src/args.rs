//! The plugin's command line.

mod create;
mod etcd_names;
mod etcdctl;
mod overview;
pub(super) mod query;
mod recreate;
mod version_change;

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Subcommand, ValueEnum};
use druid_backup_core::restorable::LossId;
use druid_backup_core::timeline::TimelineSelector;
use druid_etcd::Endpoint;
use druid_etcd::members::ConnectionArgs;
use druid_upgrade::etcd::version_selector::VersionSelector;
use druid_util::duration::{DurationError, GoDuration};
use jiff::Timestamp;

pub(super) use self::create::CreateArgs;
pub(super) use self::etcdctl::EtcdctlArgs;
pub(super) use self::overview::{BackupsArgs, EtcdStatusArgs};
pub(super) use self::recreate::RecreateArgs;
pub(super) use self::version_change::VersionChangeArgs;
use self::version_change::{RollbackArgs, StartArgs};
use super::connect::Connection;
use crate::logic::{Filter, Name, TargetArgs};

/// The value name of Etcd arguments.
pub(super) const ETCD: &str = "ETCD";

/// Create and inspect Etcds in a Kubernetes cluster, follow their upgrades, and request snapshots.
///
/// Specify an Etcd as NAME or NAMESPACE/NAME. Most commands support -o json and -o yaml.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Install this binary in your PATH as kubectl-druid to run it as `kubectl druid ...`.

Examples:
  kubectl druid create main --store s3://my-bucket/main --store-secret backup-s3
  kubectl druid list -A
  kubectl druid status main -n shoot
  kubectl druid doctor main -n shoot
  kubectl druid etcdctl main -n shoot -- get /greeting
  kubectl druid restore-plan main -n shoot
  kubectl druid upgrade start main -n shoot --to 3.7 --wait
  kubectl druid upgrade status -A -w
  kubectl druid upgrade pause main -n shoot
  kubectl druid reconciliation trigger main other/main --wait-till-ready
  kubectl druid list-resources main -n shoot
  kubectl druid snapshot main --full --wait
  kubectl druid compact main --age 1h --defrag --wait
  kubectl druid tasks -A -w")]
pub struct Args {
    #[command(flatten)]
    pub(super) connection: Connection,
    #[command(subcommand)]
    pub(super) command: Command,
}

#[derive(Clone, Debug, Subcommand)]
pub(super) enum Command {
    Create(Box<CreateArgs>),
    List(ListArgs),
    Status(EtcdStatusArgs),
    Backups(BackupsArgs),
    /// Start, roll back, monitor, plan, pause and resume etcd upgrades.
    Upgrade {
        #[command(subcommand)]
        command: UpgradeCommand,
    },
    /// Check for upgrade blockers through the Kubernetes API.
    ///
    /// Checks the Etcd (spec, annotations, conditions, members and status.upgrade), its StatefulSet and its pods. Does
    /// not query members or change anything. Alarms, learners, authentication and data consistency are checked by the
    /// operator before an upgrade, and by `druid preflight --endpoints`.
    #[command(after_long_help = "\
Exit codes: 0 no blockers; 1 a blocker was found, or a check could not run.")]
    Preflight {
        #[command(flatten)]
        etcd: EtcdArg,
        /// Also check the path to this version, such as 3.6, and print it.
        #[arg(long, value_name = "VERSION")]
        to: Option<VersionSelector>,
        /// Output format.
        #[arg(long, short, value_enum, default_value_t)]
        output: Format,
    },
    Doctor(Box<DoctorArgs>),
    Etcdctl(EtcdctlArgs),
    RestorePlan(Box<RestorePlanArgs>),
    #[command(flatten)]
    Query(Box<query::QueryArgs>),
    #[command(subcommand, hide = true)]
    QueryAgent(query::AgentCommand),
    Move(Box<MoveArgs>),
    Takeover(TakeoverArgs),
    SwitchBack(SwitchBackArgs),
    Snapshot(SnapshotArgs),
    Verify(VerifyArgs),
    Defrag(DefragArgs),
    Compact(CompactArgs),
    Replace(ReplaceArgs),
    Recover(RecoverArgs),
    Restore(Box<RestoreArgs>),
    Recreate(RecreateArgs),
    RotateCa(RotateCaArgs),
    Tasks(TasksArgs),
    /// Trigger, suspend or resume the reconciliation of Etcds.
    Reconciliation {
        #[command(subcommand)]
        command: ReconciliationCommand,
    },
    /// Enable or disable webhook protection for the resources of Etcds.
    ComponentProtection {
        #[command(subcommand)]
        command: ProtectionCommand,
    },
    ListResources(ListResourcesArgs),
    Version(VersionArgs),
}

/// One Etcd.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct EtcdArg {
    /// The Etcd, as NAME or NAMESPACE/NAME.
    #[arg(value_name = ETCD)]
    pub(super) name: Name,
}

/// Migrate a running cluster to another Etcd, in this or another Kubernetes cluster, while it accepts writes.
///
/// Creates the target as a copy of the source and waits for its members to join. Both then serve the same data. Point
/// your clients at the target, then run the command again with --finish. You can interrupt the command at any time and
/// run it again to resume.
///
/// With managed certificates or spec.auth, the command copies the source's CAs and passwords into Secrets of the target.
/// Such an Etcd moves only within its Kubernetes cluster.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Examples:
  kubectl druid move main next --dry-run
  kubectl druid move main next
  kubectl druid move main next --finish
  kubectl druid move shoot/main shoot/main --to-context other --patch target.yaml")]
pub(super) struct MoveArgs {
    #[command(flatten)]
    pub(super) source: EtcdArg,
    /// The Etcd to create, as NAME or NAMESPACE/NAME.
    pub(super) target: Name,
    /// The kubeconfig context of the target. Default: the source's context.
    #[arg(long, value_name = "CONTEXT")]
    pub(super) to_context: Option<String>,
    /// A merge patch to apply to the target, in YAML or JSON.
    #[arg(long, value_name = "FILE")]
    pub(super) patch: Option<PathBuf>,
    /// Also remove the source's members and stop its pods. Its PVCs and backups are kept.
    #[arg(long, group = "goal")]
    pub(super) finish: bool,
    /// Roll back: remove the target's members and delete the target. Not possible after --finish.
    #[arg(long, group = "goal")]
    pub(super) back: bool,
    /// Validate and print the target without changing anything.
    #[arg(long, group = "goal")]
    pub(super) dry_run: bool,
    /// How long to wait.
    #[arg(long, default_value = "30m", value_name = "DURATION")]
    pub(super) timeout: GoDuration,
    /// Output format. json and yaml print the final state of the target.
    #[arg(long, short, value_enum, default_value_t)]
    pub(super) output: Format,
}

/// Check the Etcds of etcd-druid v0.37 to v0.40, show what changes with druid, and take them over.
///
/// Changes nothing without --stop and --start. No etcd pod is restarted.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Examples:
  kubectl druid takeover
  kubectl druid takeover --stop garden/etcd-druid --start druid-system/druid

Exit codes: 0 no blockers; 1 a blocker was found, and nothing was changed.")]
pub(super) struct TakeoverArgs {
    /// The etcd-druid Deployment to scale to 0. Also deletes the `etcd-druid` webhook configuration.
    #[arg(long, value_name = "NAMESPACE/NAME")]
    pub(super) stop: Option<Name>,
    /// The druid Deployment to start afterwards, if it is installed and scaled to 0.
    #[arg(long, value_name = "NAMESPACE/NAME", requires = "stop")]
    pub(super) start: Option<Name>,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    pub(super) output: Format,
}

/// Prepare a return to etcd-druid: check the Etcds, take full snapshots, and print the remaining steps.
///
/// Run it while druid is still the operator, and again with --clean-up after the switch. No pod is restarted.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Examples:
  kubectl druid switch-back -A --dry-run
  kubectl druid switch-back -A
  kubectl druid switch-back -A --clean-up

Exit codes: 0 no blockers; 1 a blocker was found, or a check, a snapshot or a cleanup failed.")]
pub(super) struct SwitchBackArgs {
    #[command(flatten)]
    pub(super) etcds: EtcdSelection,
    /// Only check, and take no snapshot.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Remove druid's status, state ConfigMap and finished tasks from Etcds that etcd-druid has reconciled.
    #[arg(long, conflicts_with = "dry_run")]
    pub(super) clean_up: bool,
    /// How long to wait for each snapshot.
    #[arg(long, default_value = "30m", value_name = "DURATION")]
    pub(super) timeout: GoDuration,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    pub(super) output: Format,
}

/// A selection of Etcds.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct EtcdSelection {
    /// The Etcds, each as NAME or NAMESPACE/NAME.
    #[arg(value_name = ETCD)]
    names: Vec<Name>,
    /// Select Etcds in all namespaces.
    #[arg(long, short = 'A', conflicts_with = "names")]
    all_namespaces: bool,
    /// Select Etcds by label, with kubectl's selector syntax.
    #[arg(long, short = 'l', conflicts_with = "names", value_name = "SELECTOR")]
    selector: Option<String>,
}

impl EtcdSelection {
    pub(super) fn given(&self) -> TargetArgs {
        TargetArgs {
            names: self.names.clone(),
            all_namespaces: self.all_namespaces,
            selector: self.selector.clone(),
        }
    }
}

/// The Etcds to change.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct ChangeArgs {
    #[command(flatten)]
    pub(super) etcds: EtcdSelection,
    /// Skip the confirmation prompt for -A and --selector.
    #[arg(long, short)]
    pub(super) yes: bool,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    pub(super) output: Format,
}

#[derive(Clone, Debug, Subcommand)]
pub(super) enum ReconciliationCommand {
    Trigger(TriggerArgs),
    /// Stop applying the spec until reconciliation is resumed. The status is still updated.
    #[command(after_long_help = CHANGE_HELP)]
    Suspend(ChangeArgs),
    /// Resume suspended reconciliation.
    #[command(after_long_help = CHANGE_HELP)]
    Resume(ChangeArgs),
}

/// The help footer of commands that change Etcds.
const CHANGE_HELP: &str = "\
With -A or a selector, the command lists the Etcds and prompts for confirmation. Without a terminal,
pass --yes.

Exit codes: 0 every Etcd is in the requested state; 1 at least one is not. A failure does not stop
the remaining Etcds.";

#[derive(Clone, Debug, Subcommand)]
pub(super) enum ProtectionCommand {
    /// Make the webhook reject changes to an Etcd's resources by other users.
    #[command(after_long_help = CHANGE_HELP)]
    Add(ChangeArgs),
    /// Allow any user with RBAC permissions to change an Etcd's resources.
    #[command(after_long_help = CHANGE_HELP)]
    Remove(ChangeArgs),
}

/// Request one reconcile of Etcds, even if automatic reconciliation is disabled.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Waiting ends when the operator has processed the request, the status reflects the current spec, all
pods are up to date, and all members are ready. It fails if the operator keeps reporting an error or
refuses the rolling update, or if that update is halted or paused.

Exit codes: 0 every Etcd was triggered and, when waiting, became ready; 1 otherwise. A failure does
not stop the remaining Etcds.

Examples:
  kubectl druid reconciliation trigger main
  kubectl druid reconciliation trigger main other/main --wait-till-ready --timeout 10m
  kubectl druid reconciliation trigger -A -l team=a --yes --watch")]
pub(super) struct TriggerArgs {
    #[command(flatten)]
    pub(super) change: ChangeArgs,
    /// Wait until all members are up to date and ready, and print the progress to standard error.
    #[arg(long, short)]
    pub(super) wait_till_ready: bool,
    /// Like --wait-till-ready, but print the progress to standard output, in the output format.
    #[arg(long, short = 'W')]
    pub(super) watch: bool,
    /// How long to wait.
    #[arg(long, short, default_value = "5m", value_name = "DURATION")]
    pub(super) timeout: GoDuration,
}

/// List the resources of Etcds, such as pods, Services and PVCs.
///
/// Selects resources whose app.kubernetes.io/part-of label is the Etcd's name.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 all resources were listed; 1 otherwise. A failure does not stop the remaining
requests.

Examples:
  kubectl druid list-resources main
  kubectl druid list-resources main other/main -f pods,leases
  kubectl druid list-resources -A -o json")]
pub(super) struct ListResourcesArgs {
    #[command(flatten)]
    pub(super) etcds: EtcdSelection,
    /// Comma-separated resource kinds, as named in kubectl.
    #[arg(long, short, default_value = "all", value_name = "KINDS")]
    pub(super) filter: Filter,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    pub(super) output: RawFormat,
}

/// Print the version of this binary, and its commit if it was built in a Git checkout.
///
/// The plugin also prints the versions of the operator and of the sidecars in the namespace, from their Leases.
#[derive(Clone, Debug, clap::Args)]
pub struct VersionArgs {
    /// Print only the version number, without a request to the API server.
    #[arg(long)]
    pub(super) short: bool,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t, conflicts_with = "short")]
    pub(super) output: Format,
}

/// `--output` of a list of objects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(super) enum RawFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// JSON.
    Json,
    /// YAML.
    Yaml,
    /// The complete objects as JSON, without Secret values.
    JsonRaw,
}

/// Diagnose an Etcd and recommend actions, most urgent first.
///
/// Reads the Etcd, its pods, Leases, tasks and Warning Events, and the certificate expiry dates in its TLS Secrets.
/// Alarms, database sizes and the current revision come from the sidecars through the API server, which requires the
/// RBAC permission to get `pods/proxy`. Changes nothing. Anything that cannot be read is reported as unknown, never as
/// healthy.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 healthy; 3 action is needed; 1 no problems were found, but some checks could not run.

Examples:
  kubectl druid doctor main -n shoot

  If the sidecars are not druid's or do not respond, query the members directly:
    kubectl port-forward -n shoot main-0 2379 &
    kubectl port-forward -n shoot main-1 22379:2379 &
    kubectl port-forward -n shoot main-2 32379:2379 &
    kubectl druid doctor main -n shoot --cacert ca.crt --cert client.crt --key client.key \\
      --endpoints https://localhost:2379,https://localhost:22379,https://localhost:32379")]
pub(super) struct DoctorArgs {
    #[command(flatten)]
    pub(super) etcd: EtcdArg,
    /// The operator's leader election Lease, as NAME or NAMESPACE/NAME. Default: druid-leader-election, in any namespace.
    #[arg(long, value_name = "LEASE")]
    pub(super) operator_lease: Option<Name>,
    /// Comma-separated client URLs of all members, to query them directly instead of through their sidecars.
    #[arg(long, value_delimiter = ',', value_name = "URL")]
    pub(super) endpoints: Vec<Endpoint>,
    #[command(flatten)]
    pub(super) reach: ConnectionArgs,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    pub(super) output: Format,
}

/// Show what a restore from the current backup would recover. Changes nothing.
///
/// The leader's sidecar lists the backup store, and a sidecar runs a test restore, which can take minutes. The result
/// is compared with the quota and the free space of each member. The sidecars are queried through the API server, which
/// requires the RBAC permission to get `pods/proxy`. If none responds, the snapshot Leases provide only the last
/// revision that was backed up. The number of lost revisions is shown if a member responds.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 restorable up to the latest snapshot; 3 the backup is missing, only partly usable, or
too large for the quota or a volume; 1 the backup store could not be checked.

Examples:
  kubectl druid restore-plan main -n shoot
  kubectl druid restore-plan main -n shoot -o json")]
pub(super) struct RestorePlanArgs {
    #[command(flatten)]
    pub(super) etcd: EtcdArg,
    /// Comma-separated client URLs of all members, to query them directly instead of through their sidecars.
    #[arg(long, value_delimiter = ',', value_name = "URL")]
    pub(super) endpoints: Vec<Endpoint>,
    #[command(flatten)]
    pub(super) reach: ConnectionArgs,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    pub(super) output: Format,
}

/// List Etcds with their readiness, version, backup status and upgrade phase.
///
/// Default: all Etcds in the namespace.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct ListArgs {
    #[command(flatten)]
    pub(super) etcds: EtcdSelection,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    pub(super) output: Format,
}

#[derive(Clone, Debug, Subcommand)]
pub(super) enum UpgradeCommand {
    Start(StartArgs),
    Rollback(RollbackArgs),
    Status(StatusArgs),
    Plan(PlanArgs),
    /// Pause an upgrade. A member restart in progress completes first.
    #[command(after_long_help = CHANGE_HELP)]
    Pause(ChangeArgs),
    /// Resume a paused upgrade. A halted upgrade needs `acknowledge` first.
    #[command(after_long_help = CHANGE_HELP)]
    Resume(ChangeArgs),
    /// Continue a halted upgrade after you have fixed the cause.
    ///
    /// Acknowledges only the halt of the attempt in the current status, not a later halt.
    #[command(after_long_help = CHANGE_HELP)]
    Acknowledge(ChangeArgs),
}

#[derive(Clone, Debug, clap::Args)]
pub(super) struct Operator {
    /// The operator's namespace, from which its configuration is read.
    #[arg(long, default_value = "druid-system", value_name = "NAMESPACE")]
    pub(super) operator_namespace: String,
}

/// Show the upgrade schedule for all namespaces, with refusals and the estimated duration. Changes nothing.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 the rollout is not stopped, and no Etcd has failed, is refused or would be refused; 1
otherwise.

Examples:
  kubectl druid upgrade plan --config next.yaml
  kubectl druid upgrade plan --html fleet.html")]
pub(super) struct PlanArgs {
    #[command(flatten)]
    pub(super) operator: Operator,
    /// An operator configuration to preview instead of the installed configuration.
    #[arg(long, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
    /// The assumed duration of one Etcd's upgrade. Use the duration of your first upgrades.
    #[arg(long, default_value = "30s", value_name = "DURATION")]
    pub(super) each: GoDuration,
    /// Also write the plan as an HTML page.
    #[arg(long, value_name = "FILE")]
    pub(super) html: Option<PathBuf>,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    pub(super) output: Format,
}

/// Show the upgrade progress of each Etcd, with the current step or the reason for a wait, refusal or halt.
///
/// Default: all Etcds in the namespace. With -A alone, also shows the rollout waves and what blocks them.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct StatusArgs {
    #[command(flatten)]
    pub(super) operator: Operator,
    #[command(flatten)]
    pub(super) etcds: EtcdSelection,
    /// Watch until interrupted. Redraws on a terminal; otherwise prints one line, or one JSON or YAML document, per
    /// change.
    #[arg(long, short)]
    pub(super) watch: bool,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    pub(super) output: Format,
}

/// Take a snapshot of a running cluster and upload it to the backup store.
///
/// Creates an `EtcdOpsTask`. The operator requests the snapshot from a member's sidecar.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 the task was created and, with --wait, has succeeded; 1 otherwise.

Examples:
  kubectl druid snapshot main --full --wait
  kubectl druid snapshot main --delta
  kubectl druid snapshot main --compacted --wait")]
#[command(group(ArgGroup::new("kind").required(true).args(["full", "delta", "compacted"])))]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub(super) struct SnapshotArgs {
    #[command(flatten)]
    pub(super) etcd: EtcdArg,
    /// Take a full snapshot.
    #[arg(long)]
    pub(super) full: bool,
    /// Take a delta snapshot of the changes since the last snapshot.
    #[arg(long, conflicts_with = "full")]
    pub(super) delta: bool,
    /// Build a full snapshot from the latest full snapshot and its delta snapshots. Runs as a Job and does not contact
    /// the members.
    #[arg(long)]
    pub(super) compacted: bool,
    /// Mark the full snapshot as the final snapshot of this cluster.
    #[arg(long = "final", conflicts_with_all = ["delta", "compacted"])]
    pub(super) is_final: bool,
    #[command(flatten)]
    pub(super) waiting: Waiting,
}

/// Whether to wait for a task.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct Waiting {
    /// Wait for the task to finish and print the result.
    #[arg(long)]
    pub(super) wait: bool,
    /// How long to wait. The task keeps running after this timeout.
    #[arg(
        long,
        default_value = "30m",
        requires = "wait",
        value_name = "DURATION"
    )]
    pub(super) timeout: GoDuration,
    /// Output format. Prints the task as created or, with --wait, in its final state.
    #[arg(long, short, value_enum, default_value_t)]
    pub(super) output: Format,
}

/// The arguments shared by compaction, defragmentation and member replacement.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct MaintenanceArgs {
    #[command(flatten)]
    pub(super) etcd: EtcdArg,
    /// The timeout of the whole task.
    #[arg(long, default_value = "15m", value_name = "DURATION", value_parser = limit)]
    pub(super) limit: GoDuration,
    #[command(flatten)]
    pub(super) waiting: Waiting,
}

/// Parses a timeout, with the same minimum as the task CRD.
fn limit(text: &str) -> Result<GoDuration, String> {
    let limit: GoDuration = text.parse().map_err(|it: DurationError| it.to_string())?;
    if limit.0 < Duration::from_secs(10) {
        return Err("too short: the minimum is 10s".to_owned());
    }
    Ok(limit)
}

/// Run a restore test: check that the backup restores to the data of the cluster.
///
/// Creates an `EtcdOpsTask`. The leader's sidecar restores the latest snapshots to scratch space, and compares the result
/// with its member at the same revision. If the test fails, the operator takes a full snapshot and tests it.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 the task was created and, with --wait, has verified the backup; 1 otherwise.

Examples:
  kubectl druid verify main --wait")]
pub(super) struct VerifyArgs {
    #[command(flatten)]
    pub(super) etcd: EtcdArg,
    /// Take a full snapshot first, and test that snapshot.
    #[arg(long)]
    pub(super) full: bool,
    /// The timeout of the task.
    #[arg(long, default_value = "1h", value_name = "DURATION", value_parser = limit)]
    pub(super) limit: GoDuration,
    #[command(flatten)]
    pub(super) waiting: Waiting,
}

/// Replace the CAs of an Etcd with managed certificates.
///
/// Creates an `EtcdOpsTask`. The operator adds new CAs to the trusted bundles, issues new certificates, and then removes
/// the old CAs. The members restart one at a time. Applications must reload the Secret NAME-client-tls during each of
/// the two waits.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 the task was created and, with --wait, has succeeded; 1 otherwise.

Examples:
  kubectl druid rotate-ca main --wait")]
pub(super) struct RotateCaArgs {
    #[command(flatten)]
    pub(super) etcd: EtcdArg,
    /// How long applications get to load the new CA, and again to load their new certificate.
    #[arg(long, default_value = "5m", value_name = "DURATION")]
    pub(super) client_wait: GoDuration,
    /// The timeout of the task, excluding the two waits.
    #[arg(long, default_value = "30m", value_name = "DURATION", value_parser = limit)]
    pub(super) limit: GoDuration,
    #[command(flatten)]
    pub(super) waiting: Waiting,
}

/// Replace a member that is dead, has diverged, or is bound to a lost node.
///
/// Creates an `EtcdOpsTask`. The operator first checks that the other members are a quorum with identical data;
/// otherwise it changes nothing. It then removes the member from the cluster, deletes its pod and its PVC, and waits
/// until a new member has joined on a new volume. The cluster keeps serving.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 the task was created and, with --wait, has succeeded; 1 otherwise.

Examples:
  kubectl druid replace main main-1 --wait")]
pub(super) struct ReplaceArgs {
    #[command(flatten)]
    pub(super) common: MaintenanceArgs,
    /// The name of the member's pod.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(super) member: String,
}

/// Recover a cluster from permanent quorum loss.
///
/// Creates an `EtcdOpsTask`. The operator first checks that no member has a quorum and that a sidecar's test restore of
/// the backup succeeds; otherwise it changes nothing. It then stops all members and compares their data. The most
/// up-to-date member restarts as a single-member cluster. If the backup is newer than every member, the backup is
/// restored instead. The other members rejoin, and their old data is moved aside on their volumes. The task status
/// reports the recovery source and the possible data loss.
///
/// During a move, the recovery covers the members and the backups of both Etcds.
///
/// Members that are only temporarily down rejoin automatically and do not need this command.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 the task was created and, with --wait, has succeeded; 1 otherwise.

Examples:
  kubectl druid recover main --confirm --wait
  kubectl druid recover main --confirm --allow-data-loss --remove-volumes --wait")]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub(super) struct RecoverArgs {
    #[command(flatten)]
    pub(super) etcd: EtcdArg,
    /// Confirm the recovery: all members are stopped, and data that only the lost members had is discarded.
    #[arg(long)]
    pub(super) confirm: bool,
    /// Continue even if the backup is damaged or missing, or if members are down or have broken disks.
    #[arg(long)]
    pub(super) allow_data_loss: bool,
    /// Give the rejoining members new volumes, if they have reported their data.
    #[arg(long)]
    pub(super) remove_volumes: bool,
    /// Give up the data of a joined Etcd that the operator cannot reach. Stop its members first.
    #[arg(long)]
    pub(super) abandon_other_etcd: bool,
    #[command(flatten)]
    pub(super) timeouts: RecoveryTimeoutArgs,
    #[command(flatten)]
    pub(super) waiting: Waiting,
}

#[derive(Clone, Debug, clap::Args)]
pub(super) struct RecoveryTimeoutArgs {
    /// The timeout for stopping the members.
    #[arg(long = "stop-timeout", default_value = "1m", value_name = "DURATION", value_parser = limit)]
    pub(super) stop: GoDuration,
    /// The timeout for a pod to start.
    #[arg(long = "pod-timeout", default_value = "3m", value_name = "DURATION", value_parser = limit)]
    pub(super) pod: GoDuration,
    /// The timeout for all members to become ready afterwards.
    #[arg(long = "ready-timeout", default_value = "5m", value_name = "DURATION", value_parser = limit)]
    pub(super) ready: GoDuration,
}

/// Restore an Etcd to an earlier time or revision from its backups.
///
/// Creates an `EtcdOpsTask`. The operator first runs a test restore. It then stops all members, backs up their latest
/// writes, and restarts the cluster from the chosen state with a revision bump, so that watching clients resynchronize.
/// The result includes the command that undoes the restore. Use `druid history` to find the revision.
#[derive(Clone, Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("point").required(true).multiple(true))]
#[command(after_long_help = "\
Exit codes: 0 the task was created and, with --wait, has succeeded; 1 otherwise.

Examples:
  kubectl druid restore main --to-time 2026-01-02T15:04:05Z --confirm --wait
  kubectl druid restore main --to-revision 4711 --confirm --wait
  kubectl druid restore main --timeline 1 --confirm --wait")]
pub(super) struct RestoreArgs {
    #[command(flatten)]
    pub(super) etcd: EtcdArg,
    /// Restore the writes up to this time: RFC 3339, or relative such as "15m ago".
    #[arg(long, group = "point", value_name = "TIME", value_parser = time, conflicts_with = "to_revision")]
    pub(super) to_time: Option<Timestamp>,
    /// Restore the writes up to and including this revision.
    #[arg(long, group = "point", value_name = "N", value_parser = clap::value_parser!(i64).range(1..))]
    pub(super) to_revision: Option<i64>,
    /// The timeline to restore, as `druid inspect` lists it. Without a time or revision, restores its latest revision.
    #[arg(long, group = "point", value_name = "ID")]
    pub(super) timeline: Option<TimelineSelector>,
    /// Also return users, roles and passwords to their earlier state. Default: keep the newest ones.
    #[arg(long)]
    pub(super) restore_users: bool,
    /// Restore although this full snapshot is corrupt and data is lost. A refused restore names the snapshot.
    #[arg(long, value_name = "SNAPSHOT")]
    pub(super) accept_loss: Option<LossId>,
    /// Confirm the restore: all members are stopped, and later writes are rolled back.
    #[arg(long)]
    pub(super) confirm: bool,
    #[command(flatten)]
    pub(super) timeouts: RecoveryTimeoutArgs,
    #[command(flatten)]
    pub(super) waiting: Waiting,
}

fn time(text: &str) -> Result<Timestamp, String> {
    druid_common::text::time(text).map_err(|it| it.to_string())
}

/// Defragment the members' databases to release free space to the file system.
///
/// Creates an `EtcdOpsTask`. The operator defragments one member at a time, and only while all members are healthy. The
/// leader is last, after it has transferred leadership. A member serves no requests during its defragmentation. Members
/// with little free space are skipped. An active NOSPACE alarm is cleared if enough space was freed.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 the task was created and, with --wait, has succeeded; 1 otherwise.

Examples:
  kubectl druid defrag main --wait")]
pub(super) struct DefragArgs {
    #[command(flatten)]
    pub(super) common: MaintenanceArgs,
}

/// Compact the key history of a cluster, after a delta snapshot has backed it up.
///
/// Creates an `EtcdOpsTask`. If the snapshot fails, the revisions that are not backed up are kept, except during a
/// NOSPACE alarm.
/// Clients that watch from a compacted revision must list again.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 the task was created and, with --wait, has succeeded; 1 otherwise.

Examples:
  kubectl druid compact main --wait
  kubectl druid compact main --age 1h --defrag --wait")]
pub(super) struct CompactArgs {
    #[command(flatten)]
    pub(super) common: MaintenanceArgs,
    /// Compact up to this revision.
    #[arg(long, value_parser = clap::value_parser!(i64).range(1..))]
    pub(super) revision: Option<i64>,
    /// Compact up to the latest revision that was backed up at least this long ago.
    #[arg(long, conflicts_with = "revision", value_name = "DURATION")]
    pub(super) age: Option<GoDuration>,
    /// Defragment all members afterwards.
    #[arg(long)]
    pub(super) defrag: bool,
}

/// List `EtcdOpsTask`s and their state.
///
/// Default: the tasks of all Etcds in the namespace.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct TasksArgs {
    #[command(flatten)]
    pub(super) etcds: EtcdSelection,
    /// Watch until interrupted. Prints one line, or one JSON or YAML document, per change.
    #[arg(long, short)]
    pub(super) watch: bool,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    pub(super) output: Format,
}

/// `--output`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(super) enum Format {
    /// Human-readable text.
    #[default]
    Text,
    /// JSON.
    Json,
    /// YAML.
    Yaml,
}
