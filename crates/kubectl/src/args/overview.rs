//! The arguments of `kubectl druid status` and `backups`.

use super::{EtcdArg, Format};

/// Show an Etcd's endpoint, version, members, running operations and restorable time range.
///
/// Runs the checks of `doctor`, and lists the backup store through a sidecar. Changes nothing, and runs no test restore.
/// LAG is the number of committed raft entries that a member has not applied.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 the status was printed, even if the Etcd is unhealthy; 1 the Etcd could not be fetched.")]
pub(crate) struct EtcdStatusArgs {
    #[command(flatten)]
    pub(crate) etcd: EtcdArg,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    pub(crate) output: Format,
}

/// List an Etcd's snapshots, timelines and restorable time ranges.
///
/// Lists the backup store through a sidecar, so it needs neither the store's credentials nor a quorum. Does not verify
/// the content of the snapshots; `restore-plan` runs a test restore.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 the store was listed; 1 there is no store, or it could not be listed.")]
pub(crate) struct BackupsArgs {
    #[command(flatten)]
    pub(crate) etcd: EtcdArg,
    /// List each snapshot with its key. Default: consecutive delta snapshots share a row.
    #[arg(long)]
    pub(crate) all: bool,
    /// Output format. json and yaml always list each snapshot.
    #[arg(long, short, value_enum, default_value_t)]
    pub(crate) output: Format,
}
