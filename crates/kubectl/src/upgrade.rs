//! `kubectl druid upgrade status`.

use std::process::ExitCode;

use druid_common::clock;

use super::args::{Format, StatusArgs};
use super::connect::Cluster;
use super::error::KubectlError;
use super::output::{colours, eprint_line, say, show};
use super::several::print_errors;
use super::{rollout, watch};
use crate::logic::{Progress, Scope, Targets, bars};

pub(super) async fn status(cluster: &Cluster, args: &StatusArgs) -> Result<ExitCode, KubectlError> {
    let targets = args.etcds.given().to_read(&cluster.namespace);
    if args.watch {
        let etcds = cluster.found(&targets).await?;
        if print_errors(&etcds.failed) {
            return Ok(ExitCode::FAILURE);
        }
        return Ok(watch::run(cluster, &targets, etcds.found, args.output).await);
    }
    let etcds = cluster.restored_etcds(&targets).await?;
    let failed = print_errors(&etcds.failed);
    let all = Progress::all(&etcds.found);
    show(&all, args.output, || bars(&all, clock::now(), colours()));
    if let (
        Targets::Found(Scope {
            namespace: None,
            selector: None,
        }),
        Format::Text,
    ) = (&targets, args.output)
        && let Some(plan) = rollout::progress(cluster, &args.operator, &etcds.found).await
    {
        let _ = say(plan.waves(colours()));
    }
    if failed {
        return Ok(ExitCode::FAILURE);
    }
    if all.is_empty() {
        eprint_line(targets.empty_message());
    }
    Ok(ExitCode::SUCCESS)
}
