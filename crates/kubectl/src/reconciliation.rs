//! `kubectl druid reconciliation trigger`.

use std::io;
use std::process::ExitCode;
use std::time::Duration;

use druid_api::Etcd;
use futures_util::{StreamExt as _, stream};
use tokio::time::Instant;

use super::api::{MAX_CONCURRENT_REQUESTS, parsed};
use super::args::{Format, TriggerArgs};
use super::change;
use super::connect::Cluster;
use super::error::KubectlError;
use super::output::{INTERRUPTED, colours, document, eprint_line, say, show};
use crate::logic::{
    ChangeRequest, ChangeResult, Document, Documents, Outcome, Reconciliation, ReconciliationState,
    reconciliations,
};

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
        let mut documents = Documents::default();
        let report = |rows: &[Reconciliation]| {
            if args.watch {
                return print_changes(&mut documents, rows, args.change.output);
            }
            print_progress(&mut documents, rows);
            Ok(())
        };
        tokio::select! {
            // A closed pipe ends the wait. The exit code still reports the result.
            _ = follow(cluster, &mut rows, args.timeout.0, ReconciliationState::of, report) => {}
            _ = tokio::signal::ctrl_c() => return Ok(INTERRUPTED.into()),
        }
    }
    // In this mode, every change has already been printed.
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

/// Polls until all reconciles have finished or the timeout expires. Calls `report` after each poll, and stops if it
/// fails.
pub(super) async fn follow(
    cluster: &Cluster,
    rows: &mut [Reconciliation],
    timeout: Duration,
    state_of: fn(&Etcd) -> ReconciliationState,
    mut report: impl FnMut(&[Reconciliation]) -> io::Result<()>,
) -> io::Result<()> {
    let began = Instant::now();
    loop {
        let waiting = rows.iter_mut().filter(|it| !it.is_over());
        let polls = waiting.map(async |row| {
            let found = read(&cluster.at(&row.namespace), &row.name).await;
            let seconds = began.elapsed().as_secs();
            match found {
                Ok(etcd) => {
                    let state = state_of(&etcd);
                    row.observed(&state, seconds);
                    row.add_activity(&state, &etcd);
                }
                Err(error) => row.record_error(error.to_string(), error.is_transient(), seconds),
            }
        });
        let () = stream::iter(polls)
            .buffer_unordered(MAX_CONCURRENT_REQUESTS)
            .collect()
            .await;
        report(rows)?;
        if rows.iter().all(Reconciliation::is_over) || began.elapsed() >= timeout {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Under etcd-druid's CRD, only the state ConfigMap shows a refusal. A user who may not read it can still wait.
async fn read(cluster: &Cluster, name: &str) -> Result<Box<Etcd>, KubectlError> {
    parsed(cluster.etcd_with_optional_state(name).await?)
}

/// Prints the changes to stderr. A failure is left to the final error.
pub(super) fn print_progress(documents: &mut Documents<Reconciliation>, rows: &[Reconciliation]) {
    for update in documents.next(rows) {
        if let Document::Now(row) = update
            && !(row.is_over() && row.is_failed())
        {
            eprint_line(row.line());
        }
    }
}

fn print_changes(
    documents: &mut Documents<Reconciliation>,
    rows: &[Reconciliation],
    format: Format,
) -> io::Result<()> {
    for update in documents.next(rows) {
        match (format, &update) {
            (Format::Text, Document::Now(row)) => say(row.line())?,
            (Format::Text, Document::Gone { .. }) => {}
            (Format::Json | Format::Yaml, _) => document(&update, format)?,
        }
    }
    Ok(())
}
