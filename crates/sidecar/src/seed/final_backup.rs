//! Completes the backup of a stopped cluster, so that a restore task can be undone without losing a write.
//!
//! The missing revisions are stored as a delta snapshot, and a test restore proves the result. A full snapshot is the
//! last resort, because it lets garbage collection delete the deltas that lead to the task's target.

use std::io::Write as _;

use druid_backup::meter::{Channel, Meter};
use druid_backup::restore::data_dir::verify_database;
use druid_backup::restore::upload;
use druid_backup::timelines::{author, write_record};
use druid_backup_core::auth::AuthState;
use druid_backup_core::codec::Codec;
use druid_backup_core::database::consistent_index;
use druid_backup_core::history::{History, of_database};
use druid_backup_core::listing::{Listing, time_of_next_full};
use druid_backup_core::names::{Key, Name, UnixSeconds};
use druid_backup_core::origin::Origin;
use druid_backup_core::point::{Point, Target};
use druid_backup_core::timeline::Reason;
use druid_backup_core::writer::locate::{Cluster, Evidence, Located, locate};
use druid_common::files::read_at::FileAt;
use druid_sidecar_core::recovery::final_delta;
use druid_store::codec::{Packer, Packing};
use druid_store::encrypted::{require_keys, upload_name};
use druid_store::put::put_bytes;
use tokio::runtime::Handle;

use super::wal_replay::Applied;
use super::{Fallible, Seed, stored_fingerprint};
use crate::snapshot_error::NoSnapshot;
use crate::verifier::Verifier;

/// Returns the point that restores the data. Returns `None` for outdated data that the store has continued but can no
/// longer reproduce. Blocks, and is idempotent.
pub(crate) fn store(seed: &Seed, runtime: &Handle, applied: &Applied) -> Fallible<Option<Point>> {
    let store = seed.store.as_ref().ok_or("no backup store is configured")?;
    let (location, revision) = (&store.location, applied.revision);
    let database = FileAt::open(&applied.database)?;
    let author = author(
        seed.cluster()?.ok_or("the WAL has no cluster ID")?,
        store.writer.clone(),
        Origin::of_database(&database)?,
    );
    let now = author.now;
    let created = UnixSeconds::of(now).ok_or("the system clock is before 1970")?;
    let cluster = Cluster {
        revision,
        raft_index: consistent_index(&database)?,
        has_quorum: true,
        author,
        takes_deltas: true,
        disputed: None,
    };
    let (listing, history) = own_timeline(store, runtime, &cluster, &database)?;
    let timeline = listing.timeline();
    let key = |name| Key::new(&location.prefix, name).in_layout(timeline.layout());

    let mut stored = timeline.last();
    if let Some(last) = stored.filter(|_| history == History::Same)
        && let Some(name) = Name::delta(last.next(), revision, created, Codec::Plain)
        && let Some(delta) = final_delta::encode(&database, last, now)
    {
        let name = upload_name(location.store.as_ref(), name);
        // An encrypted name does not show the compression, and a reader without druid expects gzip.
        let packing = if name.is_encrypted() {
            Packing::Gzip
        } else {
            Packing::Plain
        };
        let mut packer = Packer::new(packing, 0, Vec::new())?;
        packer.write_all(&delta)?;
        let (key, delta) = (key(name).to_string(), packer.finish()?);
        runtime.block_on(put_bytes(location.store.as_ref(), &key, delta.into()))?;
        tracing::info!(key, "stored the latest writes before the restore");
        stored = Some(revision);
    }
    if stored >= Some(revision) {
        let listing = runtime.block_on(location.listing())?.on(timeline.id);
        let auth = AuthState::of_database(&database)?;
        match store.replay(runtime, &listing, Target::Revision(revision)) {
            Ok(replayed)
                if stored == Some(revision)
                    && replayed.auth.is_none_or(|it| it.differs_from(auth)) =>
            {
                tracing::info!("users or roles have changed; storing a full snapshot");
            }
            Ok(replayed) => return Ok(Some(replayed.point)),
            Err(NoSnapshot::Damaged(_)) if stored > Some(revision) => return Ok(None),
            Err(error) if stored > Some(revision) => return Err(error.into()),
            Err(error) => {
                tracing::warn!(%error, "test restore of the current state failed; storing a full snapshot");
            }
        }
    }
    let meter = Meter::new(Channel::Log);
    verify_database(&database, revision, &meter)?;
    let created = time_of_next_full(listing.tail().0.map(|it| &it.key.name), revision, created);
    let name = Name::full(revision, created, Codec::Gzip, false);
    upload::store(runtime, location, timeline, name, &database, &meter)?;
    Ok(Some(Point {
        timeline: timeline.id,
        revision,
        before: None,
        after: None,
    }))
}

/// Selects or starts the timeline of the data, as the snapshotter would.
fn own_timeline(
    store: &Verifier,
    runtime: &Handle,
    cluster: &Cluster,
    database: &FileAt,
) -> Fallible<(Listing, History)> {
    let listing = runtime.block_on(store.location.listing())?;
    runtime.block_on(require_keys(store.location.store.as_ref(), &listing))?;
    let mut evidence = Evidence::default();
    let timeline = loop {
        let probe = match locate(&listing, cluster, &evidence) {
            Ok(Located::Continue(id, history)) => return Ok((listing.on(id), history)),
            Ok(Located::Adopt(timeline, history)) => return Ok((listing.on(timeline.id), history)),
            Ok(Located::Start(timeline)) => break timeline,
            Err(probe) => probe,
        };
        let history = match stored_fingerprint(store, runtime, &probe.object, probe.at)? {
            Some(stored) => stored.compare(of_database(database, stored.revision)?),
            None => History::Unknown,
        };
        evidence.0.insert(probe, history);
    };
    // This cluster will not write again, so it needs a new timeline only if it has already left its parent.
    let only_lags = timeline.reason() == Some(Reason::Diverged)
        && timeline.fork_revision() == Some(cluster.revision);
    if let Some(parent) = timeline
        .parent()
        .filter(|_| only_lags || timeline.reason() == Some(Reason::Resumed))
    {
        return Ok((listing.on(parent), History::Unknown));
    }
    runtime.block_on(write_record(&store.location, &timeline))?;
    let id = timeline.id;
    Ok((listing.with_timelines([timeline]).on(id), History::Unknown))
}
