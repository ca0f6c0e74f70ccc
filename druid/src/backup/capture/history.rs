//! What etcd says of a revision that somebody else has something to say of, too.

use std::time::Duration;

use druid_core::backup::history::{Fingerprint, LastRevision};
use druid_core::etcd::Revision;
use jiff::Timestamp;

use super::leases::Leases;
use super::spool;
use crate::etcd::{Client, Error, Event, Kind};

/// How long etcd may take for each step. It sends what it has at once.
const CALL: Duration = Duration::from_secs(5);

/// What happened at a revision that etcd has come to; `None` if it does not tell any more.
pub(crate) async fn of_etcd(
    client: &Client,
    revision: Revision,
) -> Result<Option<Fingerprint>, Error> {
    let mut watch = match client.watch(b"", revision.get(), CALL).await {
        Err(error) if matches!(error.kind, Kind::Compacted(_)) => return Ok(None),
        watch => watch?,
    };
    loop {
        let batch = match watch.next(CALL).await {
            // A deletion at the revision up to which it was compacted is in no watch of older releases.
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

/// What happened at the last revision of these.
pub(super) fn fingerprint(events: &[Event]) -> Option<Fingerprint> {
    let (mut last, leases) = (LastRevision::default(), Leases::default());
    for event in events {
        last.push(&spool::event(event, Timestamp::UNIX_EPOCH, &leases).ok()?);
    }
    last.fingerprint()
}
