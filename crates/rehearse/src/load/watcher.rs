//! Watches all keys of the load. The watch resumes on the next member when its stream breaks, and every few seconds.

use std::sync::Arc;
use std::time::{Duration, Instant};

use druid_etcd::{Error, Event, Kind, Watch};

use super::{Shared, TIMEOUT};
use crate::logic::oracle::{Change, Key, LOAD_PREFIX, Tag, watch};

/// How long a stream may be idle before a progress request.
const QUIET: Duration = Duration::from_millis(200);

/// The limit of unanswered progress requests.
const UNANSWERED: u32 = 5;

/// The lifetime of a watch stream. Without TLS, etcd waits up to 7 s for open streams on shutdown; with TLS, as in
/// production, it does not. Rotating streams also tests watch resumption more often.
const STREAM: Duration = Duration::from_millis(1500);

/// The delay before trying the next member.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Watches all events after a revision, indefinitely.
pub(super) async fn run(shared: Arc<Shared>, index: u16, after: i64) {
    let mut next = after + 1;
    // Whether an application would hold a watch that clientv3 is resuming. Otherwise the next stream starts a new
    // watch, which cannot end before it has opened.
    let mut is_resuming = false;
    for member in usize::from(index)..usize::MAX {
        let seat = shared.roster.pick(member);
        let opened = seat
            .client
            .watch(LOAD_PREFIX.as_bytes(), next, TIMEOUT)
            .await;
        let had_watch = is_resuming || opened.is_ok();
        let ended = match opened {
            Ok(watch) => follow(&shared, index, watch, &mut next).await,
            Err(error) => Err(error),
        };
        shared.log.reconnects(index);

        is_resuming = false;
        if let Err(error) = ended {
            if is_resumable(&error.kind) {
                is_resuming = had_watch;
            } else if had_watch {
                shared.log.watch_ended(shared.now());
            }

            seat.failed();
            // Resume after the gap. The missing events are reported later.
            if let Kind::Compacted(Some(first)) = error.kind {
                next = next.max(first);
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// clientv3 resumes a watch after a broken connection, but reports to the application that etcd has canceled it.
fn is_resumable(kind: &Kind) -> bool {
    !matches!(
        kind,
        Kind::Compacted(_)
            | Kind::NoLeader
            | Kind::Refused(_)
            | Kind::Unauthenticated(_)
            | Kind::PermissionDenied(_)
    )
}

/// Receives events until the stream closes or its lifetime expires. `next` is the revision to resume from.
async fn follow(
    shared: &Shared,
    index: u16,
    mut watch: Watch,
    next: &mut i64,
) -> Result<(), Error> {
    let opened = Instant::now();
    let mut quiet = 0;
    while opened.elapsed() < STREAM {
        match watch.next(QUIET).await {
            Ok(batch) if batch.events.is_empty() => {
                quiet = 0;
                shared.log.reached(index, batch.revision);
            }
            Ok(batch) => {
                quiet = 0;
                let events: Vec<_> = batch.events.into_iter().map(received).collect();
                let last = events.iter().map(|event| event.revision).max();
                *next = last.map_or(*next, |last| (*next).max(last + 1));
                shared.log.saw(index, events);
            }
            Err(error) if matches!(error.kind, Kind::DeadlineExceeded(_)) && quiet < UNANSWERED => {
                quiet += 1;
                let asked = tokio::time::timeout(QUIET, watch.progress()).await;
                if let Ok(Err(error)) = asked {
                    return Err(error);
                }
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn received(event: Event) -> watch::Event {
    match event {
        Event::Put(kv) => watch::Event {
            key: Key::parse(&kv.key),
            revision: kv.mod_revision,
            change: Change::Put(Tag::decode(&kv.value)),
        },
        Event::Delete { key, mod_revision } => watch::Event {
            key: Key::parse(&key),
            revision: mod_revision,
            change: Change::Delete,
        },
    }
}
