//! Helpers for commands that take several Etcds.

use super::connect::Cluster;
use super::error::KubectlError;
use super::output::eprint_line;
use crate::logic::{EtcdObject, Key, Targets};

/// Returns the sorted keys of the targets. Etcds that were named explicitly may not exist.
pub(super) async fn keys(cluster: &Cluster, targets: &Targets) -> Result<Vec<Key>, KubectlError> {
    match targets {
        Targets::Named(keys) => Ok(keys.clone()),
        Targets::Found(_) => {
            let etcds = cluster.found(targets).await?;
            let mut keys: Vec<_> = etcds.found.iter().map(EtcdObject::key).collect();
            keys.sort();
            if keys.is_empty() {
                eprint_line(targets.empty_message());
            }
            Ok(keys)
        }
    }
}

/// Prints the errors, and returns whether there were any.
pub(super) fn print_errors(failed: &[KubectlError]) -> bool {
    for error in failed {
        eprint_line(format_args!("error: {error}"));
    }
    !failed.is_empty()
}
