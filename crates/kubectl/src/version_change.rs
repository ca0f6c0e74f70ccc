//! `kubectl druid upgrade start` and `rollback`.

use std::process::ExitCode;
use std::time::Duration;

use druid_upgrade::etcd::version::Version;
use druid_util::lines::Line;

use super::api::parsed;
use super::args::{Format, VersionChangeArgs};
use super::change::store;
use super::connect::Cluster;
use super::error::KubectlError;
use super::output::{INTERRUPTED, eprint_line, say, show};
use super::wait::{Polled, Waited, until};
use crate::logic::version_change::{
    VersionChange, VersionCommand, VersionProgress, VersionRefusal, VersionWait,
};
use crate::logic::{ChangeResult, Stop};

pub(super) async fn run(
    cluster: &Cluster,
    args: &VersionChangeArgs,
    command: VersionCommand,
) -> Result<ExitCode, KubectlError> {
    let (cluster, name) = cluster.for_etcd(&args.etcd.name);
    let etcd = parsed(cluster.etcd_to_change(&name).await?)?;
    let change = command
        .plan(&etcd, args.dry_run)
        .map_err(|refusal| refused(&cluster, &name, refusal))?;

    if change.outcome == ChangeResult::Changed && !args.dry_run {
        let patches = change.patches(&etcd);
        store(&cluster, &name, patches, |stored| change.is_kept(stored)).await?;
    }
    show(&change, args.output, || change.text());
    for warning in &change.warnings {
        eprint_line(format_args!("warning: {warning}"));
    }

    if !args.wait {
        if !args.dry_run && change.path.len() > 1 {
            eprint_line(format_args!("To follow it: {}", change.wait_command()));
        }
        return Ok(ExitCode::SUCCESS);
    }

    let waited = tokio::select! {
        waited = Box::pin(wait(&cluster, &change, args.timeout.0)) => waited?,
        _ = tokio::signal::ctrl_c() => {
            eprint_line(format_args!("The operator continues. To follow it: {}", change.wait_command()));
            return Ok(INTERRUPTED.into());
        }
    };
    report(&change, waited, args.output)
}

async fn wait(
    cluster: &Cluster,
    change: &VersionChange,
    timeout: Duration,
) -> Result<Waited<Result<Version, Stop>>, KubectlError> {
    let mut wait = VersionWait::new(change);
    until(timeout, "", async |elapsed| {
        let etcd = parsed(cluster.etcd_to_change(&change.name).await?)?;
        match wait.observe(&etcd, elapsed) {
            Ok(VersionProgress::Done(version)) => Ok(Polled::Ended(Ok(version))),
            Ok(VersionProgress::Stopped(stop)) => Ok(Polled::Ended(Err(stop))),
            Ok(VersionProgress::Waiting(message)) => Ok(Polled::Waiting(message)),
            Err(refusal) => Err(refused(cluster, &change.name, refusal)),
        }
    })
    .await
}

fn report(
    change: &VersionChange,
    waited: Waited<Result<Version, Stop>>,
    output: Format,
) -> Result<ExitCode, KubectlError> {
    let version = match waited {
        Waited::Ended(Ok(version)) => version,
        Waited::Ended(Err(stop)) => {
            change.explain_stop(&stop).lines().for_each(eprint_line);
            return Ok(ExitCode::FAILURE);
        }
        Waited::TimedOut(state) => {
            return Err(KubectlError::VersionDeadline {
                state,
                command: change.wait_command(),
            });
        }
    };

    let (namespace, name) = change.key();
    let message = Line::new(format_args!("Etcd {namespace}/{name} runs etcd {version}"));
    if output == Format::Text {
        // If stdout is closed, the exit code still reports the result.
        let _ = say(message);
    } else {
        eprint_line(message);
    }
    Ok(ExitCode::SUCCESS)
}

fn refused(cluster: &Cluster, name: &str, refusal: VersionRefusal) -> KubectlError {
    KubectlError::VersionRefused {
        name: format!("{}/{name}", cluster.namespace),
        refusal,
    }
}
