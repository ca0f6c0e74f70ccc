//! `kubectl druid recreate`: creates the objects of an export. [`crate::logic::recreate`] explains the procedure.

mod objects_api;
mod steps;

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use druid_common::files::bounded;
use druid_objects::{ExportNotes, is_secret};
use druid_util::lines::{Line, Lines};
use druid_util::units::counted;
use futures_util::{StreamExt as _, stream};
use k8s_openapi::api::core::v1::Namespace;
use kube::Api;
use thiserror::Error;

use self::objects_api::{Failure, ObjectsApi};
use self::steps::Steps;
use super::api::MAX_CONCURRENT_REQUESTS;
use super::args::{Format, RecreateArgs};
use super::connect::{Cluster, Connection};
use super::error::KubectlError;
use super::output::{eprint_line, say, show};
use crate::logic::recreate::input::{self, Input, InputError};
use crate::logic::recreate::manifest::Manifest;
use crate::logic::recreate::plan::Plan;
use crate::logic::recreate::problem::RecreateProblem;
use crate::logic::recreate::report::{ObjectReport, ObjectResult, summary};

/// An export of a whole cluster fits. All manifests are parsed before the first is created.
const MAX_MANIFEST_MIB: u64 = 2048;

const EXIT_INCOMPLETE: u8 = 2;

#[derive(Debug, Error)]
enum RecreateError {
    #[error("cannot read {}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("nothing was created: {0}")]
    Input(#[from] InputError),
    #[error("{0}. The next run resumes the recovery.")]
    Connection(#[from] KubectlError),
}

pub(super) async fn run(
    connection: &Connection,
    cluster: &Cluster,
    args: &RecreateArgs,
) -> ExitCode {
    let mut reports = Vec::new();
    let result = recreate(connection, cluster, args, &mut reports).await;

    // The problems come last, so that they do not scroll away.
    for line in reports.iter().flat_map(ObjectReport::problem_lines) {
        eprint_line(line);
    }
    if let Err(error) = result {
        eprint_line(format_args!("error: {error}"));
        return ExitCode::FAILURE;
    }

    show(&reports, args.output, || {
        Lines::from(Line::new(summary(&reports)))
    });
    if reports
        .iter()
        .any(|report| report.result == ObjectResult::Failed)
    {
        EXIT_INCOMPLETE.into()
    } else {
        ExitCode::SUCCESS
    }
}

async fn recreate(
    connection: &Connection,
    cluster: &Cluster,
    args: &RecreateArgs,
    reports: &mut Vec<ObjectReport>,
) -> Result<(), RecreateError> {
    let text = read(&args.filename).map_err(|source| RecreateError::Read {
        path: args.filename.clone(),
        source,
    })?;
    let Input { manifests, notes } =
        input::parse(&text, connection.namespace.as_deref(), &args.overwrite)?;
    check_notes(&notes, cluster, args).await?;

    let objects = counted(manifests.len() as u64, "object");
    eprint_line(format_args!("recreating {objects} in {}", cluster.server));

    let plan = Plan::new(&manifests);
    let steps = Steps::new(ObjectsApi::new(cluster).await?, &plan, args.timeout.0);
    execute(&plan, &steps, |report| {
        if args.output == Format::Text {
            // A closed standard output must not interrupt the recovery.
            let _ = say(report.line());
        }
        reports.push(report);
    })
    .await?;
    Ok(())
}

async fn check_notes(
    notes: &ExportNotes,
    cluster: &Cluster,
    args: &RecreateArgs,
) -> Result<(), InputError> {
    // An operator that finds its resource without the Secret generates another password.
    if notes.is_incomplete && !args.allow_incomplete {
        return Err(InputError::Incomplete);
    }
    if notes.cluster_uids.is_empty() || args.allow_other_cluster {
        return Ok(());
    }

    // After `kubectl druid objects`, the current context is that of the cluster that hosts the Etcd.
    let namespaces = Api::<Namespace>::all(cluster.client.clone());
    match cluster
        .request("identify the cluster", namespaces.get("kube-system"))
        .await
    {
        Ok(namespace) => {
            if notes.is_from_other_cluster(&namespace.metadata.uid.unwrap_or_default()) {
                return Err(InputError::OtherCluster {
                    server: cluster.server.clone(),
                });
            }
        }
        // The administrator of one namespace may not be allowed to read another.
        Err(error) => eprint_line(format_args!("warning: {error}")),
    }
    Ok(())
}

fn read(path: &Path) -> io::Result<String> {
    let bytes = if path == Path::new("-") {
        bounded::read(io::stdin(), MAX_MANIFEST_MIB)?
    } else {
        bounded::read(File::open(path)?, MAX_MANIFEST_MIB)?
    };
    druid_util::text::decode(bytes).map_err(io::Error::other)
}

/// Reports each object once, as soon as its result is final.
async fn execute(
    plan: &Plan<'_>,
    steps: &Steps<'_>,
    mut report: impl FnMut(ObjectReport),
) -> Result<(), KubectlError> {
    let mut pending = BTreeMap::new();
    for stage in plan.stages() {
        let mut creations = stream::iter(stage.create)
            .map(|manifest| async move { (manifest, steps.create(manifest).await) })
            .buffered(MAX_CONCURRENT_REQUESTS);
        while let Some((manifest, creation)) = creations.next().await {
            match creation {
                Ok(result) => drop(pending.insert(&manifest.id, result)),
                Err(failure) => report(failure_report(manifest, failure)?),
            }
        }

        let ready = stage
            .complete
            .into_iter()
            .filter_map(|manifest| Some((manifest, pending.remove(&manifest.id)?)));
        let mut completions = stream::iter(ready)
            .map(|(manifest, result)| async move {
                match steps.complete(manifest).await {
                    Ok(warnings) => Ok(ObjectReport::new(&manifest.id, result, &warnings)),
                    Err(failure) => failure_report(manifest, failure),
                }
            })
            .buffered(MAX_CONCURRENT_REQUESTS);
        while let Some(completion) = completions.next().await {
            report(completion?);
        }
    }
    Ok(())
}

/// Returns an error if the failure would affect every other object too.
fn failure_report(manifest: &Manifest, failure: Failure) -> Result<ObjectReport, KubectlError> {
    let problem = match failure {
        Failure::Connection(error) => return Err(error),
        Failure::Blocked(obstacle) => RecreateProblem::WaitTimedOut(obstacle),
        Failure::Rejected(status) => {
            RecreateProblem::from_status(&status, is_secret(&manifest.object))
        }
        Failure::Problem(problem) => problem,
    };
    Ok(ObjectReport::new(
        &manifest.id,
        ObjectResult::Failed,
        &[problem],
    ))
}
