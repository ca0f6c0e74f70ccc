//! The command line of `kubectl druid recreate`.

use std::path::PathBuf;

use druid_util::duration::GoDuration;

use super::Format;

/// Create the objects of an export, and restore their field managers and owners.
///
/// Reads the output of `objects --export`. Unlike after `kubectl create`, the next Helm upgrade or `kubectl apply` works
/// as it did before the deletion. Existing objects are kept. You can interrupt the command at any time and run it again
/// to resume. The cluster does not need druid's operator or CRDs.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 all objects exist; 1 the input is invalid, or the connection failed; 2 some objects failed.

Examples:
  kubectl druid recreate -f shop.yaml --context workload
  kubectl druid recreate -f settings.yaml --overwrite configmap/settings")]
pub(crate) struct RecreateArgs {
    /// The export, in YAML or JSON, or - for standard input.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) filename: PathBuf,
    /// Replace this object if it exists. Can be repeated.
    #[arg(long, value_name = "KIND/NAME")]
    pub(crate) overwrite: Vec<String>,
    /// Accept an export that reported an incomplete result, such as one without Secrets.
    #[arg(long)]
    pub(crate) allow_incomplete: bool,
    /// Accept an export from the backup of another cluster.
    #[arg(long)]
    pub(crate) allow_other_cluster: bool,
    /// How long to wait in total for terminating objects and new CRDs.
    #[arg(long, default_value = "5m", value_name = "DURATION")]
    pub(crate) timeout: GoDuration,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    pub(crate) output: Format,
}
