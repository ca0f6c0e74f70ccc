//! `kubectl druid reconciliation trigger`.

use std::io;
use std::process::ExitCode;
use std::time::Duration;

use druid_core::kubectl::{
    ChangeRequest, ChangeResult, Document, Documents, Outcome, Reconciliation, ReconciliationState,
    reconciliations,
};
use futures_util::{StreamExt as _, stream};
use tokio::time::Instant;

use super::api::AT_ONCE;
use super::args::{Format, TriggerArgs};
use super::change;
use super::connect::Cluster;
use super::error::KubectlError;
use super::output::{INTERRUPTED, colours, document, eprint_line, say, show};

/// How often Etcds are looked at.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn trigger(
    cluster: &Cluster,
    args: &TriggerArgs,
) -> Result<ExitCode, KubectlError> {
    let outcomes = change::all(cluster, &args.change, ChangeRequest::Trigger).await?;
    let row = |it: &Outcome| {
        let key = (it.namespace.clone(), it.name.clone());
        match it.outcome {
            ChangeResult::Changed | ChangeResult::Unchanged => Reconciliation::triggered(&key),
            ChangeResult::Failed => Reconciliation::failed(&key, it.says.clone()),
        }
    };
    let mut rows: Vec<_> = outcomes.iter().map(row).collect();
    if args.wait_till_ready || args.watch {
        tokio::select! {
            // Whoever closed the pipe does not want to know; the exit code still tells.
            _ = follow(cluster, args, &mut rows) => {}
            _ = tokio::signal::ctrl_c() => return Ok(INTERRUPTED.into()),
        }
    }
    // Each change was told already.
    let streams = args.watch && args.change.output != Format::Text;
    if !streams && !rows.is_empty() {
        show(&rows, args.change.output, || {
            reconciliations(&rows, colours())
        });
    }
    let mut code = ExitCode::SUCCESS;
    for failed in rows.iter().filter(|it| it.is_failed()) {
        eprint_line(format_args!("error: {}", failed.line()));
        code = ExitCode::FAILURE;
    }
    Ok(code)
}

/// Until all are over, or the time is.
async fn follow(
    cluster: &Cluster,
    args: &TriggerArgs,
    rows: &mut [Reconciliation],
) -> io::Result<()> {
    let began = Instant::now();
    let mut message = Documents::default();
    loop {
        let waiting = rows.iter_mut().filter(|it| !it.is_over());
        let looks = waiting.map(async |row| {
            let found = cluster.at(&row.namespace).readable(&row.name).await;
            let seconds = began.elapsed().as_secs();
            match found {
                Ok(etcd) => row.observed(&ReconciliationState::of(&etcd), seconds),
                Err(error) => row.unseen(error.to_string(), error.may_pass(), seconds),
            }
        });
        let () = stream::iter(looks)
            .buffer_unordered(AT_ONCE)
            .collect()
            .await;
        if args.watch {
            print_changes(&mut message, rows, args.change.output)?;
        }
        if rows.iter().all(Reconciliation::is_over) || began.elapsed() >= args.timeout.0 {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// A line or a document for each that stands otherwise than before.
fn print_changes(
    message: &mut Documents<Reconciliation>,
    rows: &[Reconciliation],
    format: Format,
) -> io::Result<()> {
    for news in message.next(rows) {
        match (format, &news) {
            (Format::Text, Document::Now(row)) => say(row.line())?,
            (Format::Text, Document::Gone { .. }) => {}
            (Format::Json | Format::Yaml, _) => document(&news, format)?,
        }
    }
    Ok(())
}
