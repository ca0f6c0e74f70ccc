//! The arguments of `kubectl druid upgrade start` and `rollback`.

use druid_upgrade::etcd::version_selector::VersionSelector;
use druid_util::duration::GoDuration;

use super::{EtcdArg, Format};

/// Upgrade an Etcd to a later etcd version.
///
/// Sets spec.upgrade.version, and prints the versions on the way. The operator then upgrades one minor version at a time,
/// each after a verified snapshot, and restarts one member at a time. Repeating the command changes nothing.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 the version is requested and, with --wait, all members run it; 1 the request is
refused or, with --wait, the upgrade is refused, halted, paused or not finished in time.

Examples:
  kubectl druid upgrade start main --to 3.7 --dry-run
  kubectl druid upgrade start main --to 3.7 --wait")]
pub(crate) struct StartArgs {
    /// The minor version, such as 3.6. A patch version is accepted only if it is the latest that the operator has.
    #[arg(long, value_name = "VERSION")]
    pub(crate) to: VersionSelector,
    #[command(flatten)]
    pub(crate) change: VersionChangeArgs,
}

/// Roll an Etcd back to an earlier etcd version, and keep its data.
///
/// Sets spec.upgrade.version, during an upgrade or after it. An upgrade that has restarted no member is withdrawn.
/// Repeating the command changes nothing. To roll back a patch version, set spec.etcd.image instead.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 the version is requested and, with --wait, all members run it; 1 the request is
refused or, with --wait, the rollback is refused, halted, paused or not finished in time.

Examples:
  kubectl druid upgrade rollback main --wait
  kubectl druid upgrade rollback main --to 3.4 --wait")]
pub(crate) struct RollbackArgs {
    /// The minor version, such as 3.5. Default: the minor version before the last upgrade attempt, which is 3.6 after an
    /// upgrade from 3.4 to 3.7.
    #[arg(long, value_name = "VERSION")]
    pub(crate) to: Option<VersionSelector>,
    #[command(flatten)]
    pub(crate) change: VersionChangeArgs,
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct VersionChangeArgs {
    #[command(flatten)]
    pub(crate) etcd: EtcdArg,
    /// Print the path, and change nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Print the progress until all members run the version, or the operator stops.
    #[arg(long, conflicts_with = "dry_run")]
    pub(crate) wait: bool,
    /// How long to wait. The operator continues after this timeout.
    #[arg(
        long,
        default_value = "30m",
        requires = "wait",
        value_name = "DURATION"
    )]
    pub(crate) timeout: GoDuration,
    /// Output format. json and yaml print the request and its path.
    #[arg(long, short, value_enum, default_value_t)]
    pub(crate) output: Format,
}
