//! `kubectl druid list`.

use std::process::ExitCode;

use druid_common::clock;

use super::args::ListArgs;
use super::connect::Cluster;
use super::error::KubectlError;
use super::output::{colours, eprint_line, show};
use super::several::print_errors;
use crate::logic::{Row, list};

pub(super) async fn run(cluster: &Cluster, args: &ListArgs) -> Result<ExitCode, KubectlError> {
    let targets = args.etcds.given().to_read(&cluster.namespace);
    let etcds = cluster.restored_etcds(&targets).await?;
    let mut sets = Vec::new();
    for namespace in targets.namespaces() {
        match cluster.stateful_sets(namespace.as_deref()).await {
            Ok(found) => sets.extend(found),
            Err(error) => eprint_line(format_args!("warning: some versions are unknown: {error}")),
        }
    }
    let rows = Row::all(&etcds.found, &sets);
    show(&rows, args.output, || list(&rows, clock::now(), colours()));
    if print_errors(&etcds.failed) {
        return Ok(ExitCode::FAILURE);
    }
    if rows.is_empty() {
        eprint_line(targets.empty_message());
    }
    Ok(ExitCode::SUCCESS)
}
