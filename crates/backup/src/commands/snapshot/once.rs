//! Stores a single snapshot and prints its key.

use std::sync::Arc;
use std::time::Duration;

use druid_backup_core::listing::Object;
use druid_backup_core::snapshotter::{Answer, Denial, Health};
use druid_backup_core::timeline::TimelineStatus;
use druid_etcd::Client;
use druid_util::lines::Line;
use serde::Serialize;
use tokio::sync::broadcast;

use super::endpoints::{PROBE_TIMEOUT, first_with_quorum, newest_survivor};
use super::{Args, Error, stop};
use crate::commands::output::{self, Format};
use crate::commands::recipients::keep_recipients;
use crate::snapshots::{self, Leadership, Notice, OnceError, SnapshotterHandle};

/// The JSON output.
#[derive(Serialize)]
struct SnapshotReport {
    object: Option<String>,
    last: Option<i64>,
    bytes: Option<u64>,
    /// Without quorum, the snapshot may lack acknowledged writes.
    quorum: bool,
}

fn report(object: Option<&Object>, quorum: bool, format: Format) {
    let report = SnapshotReport {
        object: object.map(|it| it.key.to_string()),
        last: object.map(|it| it.key.name.last().get()),
        bytes: object.and_then(|it| it.bytes),
        quorum,
    };
    match format {
        Format::Json => output::json(&report),
        Format::Text => output::say(Line::new(report.object.as_deref().unwrap_or("no changes"))),
    }
}

pub(super) async fn full(args: &Args, mut clients: Vec<Client>) -> Result<(), Error> {
    let (location, mut options) = args.open()?;
    let location = keep_recipients("snapshot", location).await?;
    loop {
        let (client, quorum) = match first_with_quorum(&clients).await {
            Ok(client) => (client, true),
            // A migration relies on a final snapshot to contain every acknowledged write.
            Err(failures) if args.r#final => return Err(failures.into()),
            Err(failures) => (newest_survivor(&clients, failures).await?, false),
        };
        let error = match snapshots::full_once(&options, &client, &location, args.r#final).await {
            Ok((object, standing)) => {
                if let Some(conflict) = standing.conflict {
                    tracing::warn!("{conflict}");
                }
                report(Some(&object), quorum, args.output);
                return Ok(());
            }
            Err(OnceError::Full(error)) if error.requires_stream() => {
                tracing::warn!("{error}; reading it from etcd instead");
                options.data_dir = None;
                continue;
            }
            Err(error) => error,
        };
        // Another member helps only if this one went down during the snapshot.
        clients.retain(|it| it.endpoint() != client.endpoint());
        if clients.is_empty() || client.local_revision(PROBE_TIMEOUT).await.is_ok() {
            return Err(error.into());
        }
        tracing::warn!("{error}; retrying with another endpoint");
    }
}

pub(super) async fn delta(args: &Args, clients: &[Client]) -> Result<(), Error> {
    let (location, mut options) = args.open()?;
    let location = keep_recipients("snapshot", location).await?;
    options.config.collection_period = None;
    let within = options.snapshot_timeout;
    let client = first_with_quorum(clients).await?;
    let (handle, task) =
        snapshots::start(options, Arc::new(move || client.clone()), location.store);
    let notices = handle.notices();
    handle.set_leadership(Leadership::Leader).await;
    let taken = tokio::select! {
        taken = request_delta(&handle, within) => taken?,
        Some(why) = repeated_failure(&handle) => return Err(Denial::Failed(why).into()),
    };
    // A change of users or roles also starts a full snapshot, which a shutdown would cancel. If the snapshotter has
    // terminated, `stop` reports that.
    let _ = handle.state().wait_for(|it| !it.full_running).await;
    let standing = handle.standing().borrow().clone();
    // The snapshotter reports a conflict of a new timeline only with its next audit.
    if let Some(standing) = standing.filter(|it| it.parent.is_some() && it.conflict.is_none())
        && let Ok((listing, _)) = handle.latest().await
        && let Some(conflict) = TimelineStatus::new(listing.timelines(), standing.timeline).conflict
    {
        tracing::warn!(%conflict, "the backup store has another history");
    }
    stop(&handle, task).await?;
    // The snapshotter may have taken the snapshot before it received the request.
    report(
        taken.or_else(|| last_of(notices)).as_ref(),
        true,
        args.output,
    );
    Ok(())
}

async fn request_delta(
    handle: &SnapshotterHandle,
    within: Duration,
) -> Result<Option<Object>, Error> {
    match handle.delta(within).await {
        Answer::Taken(object) => Ok(Some(*object)),
        Answer::Nothing => Ok(None),
        Answer::Refused(Denial::TimedOut { last_failure }) => Err(Error::TimedOut {
            within,
            last_failure,
        }),
        Answer::Refused(denial) => Err(denial.into()),
    }
}

/// Waits until a retry has failed too. The snapshotter itself would retry until the timeout.
async fn repeated_failure(handle: &SnapshotterHandle) -> Option<String> {
    let mut state = handle.state();
    loop {
        if let Health::Failing { message: why } = &state.borrow_and_update().health {
            return Some(why.clone());
        }
        state.changed().await.ok()?;
    }
}

/// Returns the most recent successful snapshot.
fn last_of(mut notices: broadcast::Receiver<Notice>) -> Option<Object> {
    let notices = std::iter::from_fn(|| notices.try_recv().ok());
    let taken = notices.filter_map(|it| match it {
        Notice::Full { outcome, .. } => outcome.ok().flatten(),
        Notice::Delta { outcome, .. } => outcome.ok(),
        Notice::Surveyed { .. } | Notice::SpoolLost | Notice::Failed(_) | Notice::Collected(_) => {
            None
        }
    });
    taken.last()
}
