//! Reads the fingerprint of a revision and the origin of the database from etcd, for comparison with the backups.

use std::time::Duration;

use druid_backup_core::history::{Fingerprint, LastRevision};
use druid_backup_core::origin::Origin;
use druid_etcd::data_dir::DataDir;
use druid_etcd::{Client, Error, Event, Keys, Kind, RangeOptions};
use druid_etcd_format::Revision;
use jiff::Timestamp;
use tokio::time::Instant;

use super::leases::Leases;
use super::spool;

/// The timeout is short because etcd sends past events immediately.
pub(super) const ETCD_CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// A defragmentation delays the start of a snapshot stream.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the restore that created the member's database.
pub(crate) async fn origin_of(
    client: &Client,
    dir: Option<&DataDir>,
) -> Result<Option<Origin>, Error> {
    Box::pin(client.origin(dir, SNAPSHOT_TIMEOUT)).await
}

/// Returns the fingerprint of a past revision, or `None` if etcd no longer has its events.
pub(crate) async fn of_etcd(
    client: &Client,
    revision: Revision,
) -> Result<Option<Fingerprint>, Error> {
    let mut watch = match client.watch(b"", revision.get(), ETCD_CALL_TIMEOUT).await {
        Err(error) if matches!(error.kind, Kind::Compacted(_)) => return Ok(None),
        watch => watch?,
    };

    // Progress notifications must not extend the wait: they can arrive more often than the timeout, indefinitely.
    let deadline = Instant::now() + ETCD_CALL_TIMEOUT;
    loop {
        let remaining = deadline.saturating_duration_since(Instant::now());
        let batch = match watch.next(remaining).await {
            // Older etcd versions never deliver a deletion at the compaction revision.
            Err(error) if matches!(error.kind, Kind::Compacted(_) | Kind::DeadlineExceeded(_)) => {
                return Ok(None);
            }
            batch => batch?,
        };
        let mut events = batch.events;
        if events.is_empty() {
            continue;
        }
        events.retain(|it| it.mod_revision() == revision.get());
        return Ok(fingerprint(&events));
    }
}

/// Returns whether etcd has compacted only earlier revisions. A compaction at `revision` can remove some of its events.
pub(crate) async fn has_all_events(
    client: &Client,
    revision: Revision,
    deadline: Duration,
) -> Result<bool, Error> {
    // etcd serves the revision of its compaction, and none before it.
    let options = RangeOptions {
        revision: revision.get() - 1,
        serializable: true,
        ..RangeOptions::default()
    };

    match client.range(Keys::One(&[0]), options, deadline).await {
        Ok(_) => Ok(true),
        Err(error) if matches!(error.kind, Kind::Compacted(_)) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Returns the fingerprint of the last revision in `events`.
pub(super) fn fingerprint(events: &[Event]) -> Option<Fingerprint> {
    let (mut last, leases) = (LastRevision::default(), Leases::default());
    for event in events {
        last.push(&spool::event(event, Timestamp::UNIX_EPOCH, 0, &leases).ok()?);
    }
    last.fingerprint()
}

#[cfg(test)]
mod tests {
    use test_support::etcd::{Cluster, Release};

    use super::*;

    #[tokio::test]
    async fn progress_notifications_do_not_prolong_the_wait_for_a_revision_without_events() {
        let flags = ["--experimental-watch-progress-notify-interval=200ms".to_owned()];
        let cluster = Cluster::start_with(&[Release::V3_4_34], "http", &flags);
        let client = Client::new(cluster.endpoints().parse().unwrap(), None).unwrap();

        let read = of_etcd(&client, Revision::FIRST);
        let found = tokio::time::timeout(3 * ETCD_CALL_TIMEOUT, read).await;
        assert!(matches!(found, Ok(Ok(None))), "{found:?}");
    }
}
