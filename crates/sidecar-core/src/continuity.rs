//! Decides whether a restore would continue the history of a member's data. Only then may it replace intact data.
//!
//! The restored timeline must descend from the data without leaving out any of its writes, and every snapshot that a
//! restore could read must have the data's last revision with the same content. That applies to the database, and
//! to the writes that are only in the WAL.

pub mod pending;

use druid_backup_core::history::{Fingerprint, History, object_covering};
use druid_backup_core::listing::{Listing, Object};
use druid_backup_core::names::Kind;
use druid_backup_core::timeline::{Reason, Timeline};
use druid_etcd_format::Revision;
use druid_etcd_format::data_dir::ClusterId;
use jiff::Timestamp;

/// The end of the history in a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalHistory {
    /// The last revision in the database.
    pub database: Revision,
    /// The events of that revision, unless it has none or was compacted.
    pub fingerprint: Option<Fingerprint>,
    /// The last revision, including the WAL.
    pub reached: Revision,
    /// The events of the last revision that is only in the WAL.
    pub pending: Option<Fingerprint>,
    pub cluster: Option<ClusterId>,
}

/// Returns the name under which all members of an Etcd record their timelines. The pods of an Etcd are named after it,
/// followed by an ordinal or an address.
pub fn writer(namespace: &str, pod: &str) -> Option<String> {
    let (etcd, member) = pod.rsplit_once('-')?;
    let is_member = member.parse::<u32>().is_ok() || member.parse::<core::net::IpAddr>().is_ok();
    is_member.then(|| format!("{namespace}/{etcd}"))
}

/// Compares the data with the selected timeline, which must be ahead of it. `read` returns the fingerprint of a
/// revision in a snapshot.
pub fn compare<E>(
    listing: &Listing,
    writer: Option<&str>,
    local: &LocalHistory,
    mut read: impl FnMut(&Object, Revision) -> Result<Option<Fingerprint>, E>,
) -> Result<History, E> {
    if listing.timelines().active().len() > 1 {
        return Ok(History::Other);
    }
    if local.reached == Revision::FIRST && !listing.timeline().has_other_writer(writer) {
        return Ok(History::Same);
    }
    let path = match path_to_data(listing, writer, local) {
        Ok(path) => path,
        Err(history) => return Ok(history),
    };
    let mut found = History::Unknown;
    for timeline in path {
        let listing = listing.on(timeline.id);
        if deltas_disagree(&listing, local.database, &mut read)? {
            return Ok(History::Other);
        }
        match compare_on_timeline(&listing, local, &mut read)? {
            History::Other => return Ok(History::Other),
            History::Same => found = History::Same,
            History::Unknown => {}
        }
    }
    // A different WAL does not prove another history: a later leader may have overwritten its last entries.
    if found == History::Same && compare_wal(listing, local, &mut read)? != History::Same {
        return Ok(History::Unknown);
    }
    Ok(found)
}

/// A task stopped the member while its data had every backed-up write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TaskHold {
    /// The member has not started since.
    Current,
    /// The member started again with the same data at this time.
    Ended(Timestamp),
}

/// Like [`compare`], for the start decision. The snapshots that a failed task has left count as another history.
pub fn compare_at_start<E>(
    listing: &Listing,
    writer: Option<&str>,
    local: &LocalHistory,
    hold: Option<TaskHold>,
    read: impl FnMut(&Object, Revision) -> Result<Option<Fingerprint>, E>,
) -> Result<History, E> {
    if hold.is_some_and(|hold| is_left_by_failed_task(listing, local, hold)) {
        return Ok(History::Other);
    }
    compare(listing, writer, local, read)
}

/// Returns whether a task that failed can explain why the selected timeline is ahead of the data.
///
/// The seed stores the uncommitted end of its WAL and the restored snapshot before it replaces any data. No client has seen
/// either, so the members must start without them, however often they restart. The explanation ends with the next snapshot:
/// if the store is ahead after that, the volumes were set back.
fn is_left_by_failed_task(listing: &Listing, local: &LocalHistory, hold: TaskHold) -> bool {
    if let TaskHold::Ended(ended) = hold {
        let mut snapshots = listing.snapshots().iter();
        if snapshots.any(|snapshot| listing.date(snapshot) > ended) {
            return false;
        }
    }

    let timeline = listing.timeline();
    timeline.is_unclaimed() || compare_cluster_ids(timeline, local) == History::Same
}

/// Compares the writes that are only in the WAL with the selected timeline, or the nearest ancestor that has them.
pub(super) fn compare_wal<E>(
    listing: &Listing,
    local: &LocalHistory,
    read: &mut impl FnMut(&Object, Revision) -> Result<Option<Fingerprint>, E>,
) -> Result<History, E> {
    let Some(pending) = local.pending else {
        return Ok(History::Same);
    };
    let applied = LocalHistory {
        database: pending.revision,
        fingerprint: Some(pending),
        ..*local
    };
    for timeline in listing.timelines().lineage(listing.timeline().id) {
        let found = compare_on_timeline(&listing.on(timeline.id), &applied, read)?;
        if found != History::Unknown {
            return Ok(found);
        }
    }
    Ok(History::Unknown)
}

/// Returns the selected timeline and its ancestors, back to the timeline that has the data's revision. Fails with the
/// result if the records alone decide it.
fn path_to_data<'a>(
    listing: &'a Listing,
    writer: Option<&str>,
    local: &LocalHistory,
) -> Result<Vec<&'a Timeline>, History> {
    let mut path = Vec::new();
    for timeline in listing.timelines().lineage(listing.timeline().id) {
        path.push(timeline);
        let fork = timeline.fork_revision();
        let has_data = timeline.bumped_to().or(fork.map(Revision::next)) <= Some(local.database);
        if has_data && local.reached == local.database {
            return Ok(path);
        }
        if timeline.has_other_writer(writer) {
            return Err(History::Other);
        }
        if has_data {
            // The effect of the WAL is only predicted, so the timeline must be this cluster's.
            return match compare_cluster_ids(timeline, local) {
                History::Other => Err(History::Unknown),
                History::Same | History::Unknown => Ok(path),
            };
        }
        if fork < Some(local.reached) || timeline.reason() == Some(Reason::Clone) {
            // A restore has superseded the data, and each side may have writes that the other lacks.
            let is_superseded = timeline.bumped_to().is_some();
            return Err(if is_superseded {
                History::Unknown
            } else {
                History::Other
            });
        }
    }
    // Garbage collection has deleted the parent, but a later full snapshot may still have the data's revision.
    Ok(path)
}

fn compare_cluster_ids(timeline: &Timeline, local: &LocalHistory) -> History {
    match timeline.cluster().zip(local.cluster) {
        Some((recorded, own)) if recorded == own.to_string() => History::Same,
        Some(_) => History::Other,
        None => History::Unknown,
    }
}

/// Returns whether two clusters wrote deltas that follow the data or the newest full snapshot.
fn deltas_disagree<E>(
    listing: &Listing,
    database: Revision,
    read: &mut impl FnMut(&Object, Revision) -> Result<Option<Fingerprint>, E>,
) -> Result<bool, E> {
    let base = listing.bases().next().map(|it| it.key.name.last());
    for (delta, covering) in listing.overlaps() {
        let at = delta.key.name.last();
        if (at >= database || Some(at) > base)
            && let Some(events) = read(delta, at)?
            && events.compare(read(covering, at)?) == History::Other
        {
            return Ok(true);
        }
    }
    Ok(false)
}

fn compare_on_timeline<E>(
    listing: &Listing,
    local: &LocalHistory,
    read: &mut impl FnMut(&Object, Revision) -> Result<Option<Fingerprint>, E>,
) -> Result<History, E> {
    let (timeline, at) = (listing.timeline(), local.database);
    let fingerprint = match (timeline.bumped_to(), local.fingerprint) {
        // A bump has no events, and compacts all earlier ones.
        (Some(bump), _) if at == bump => return Ok(compare_cluster_ids(timeline, local)),
        (Some(bump), _) if at < bump => return Ok(History::Unknown),
        (_, Some(fingerprint)) => fingerprint,
        (_, None) if at == Revision::FIRST => return Ok(History::Same),
        (_, None) => return Ok(History::Unknown),
    };
    let base = listing.bases().find(|it| it.readable());
    let nearest = object_covering(listing, at);
    let has_revision = |it: &&Object| {
        let is_read = match it.key.name.kind() {
            Kind::Delta { start } => start <= at,
            Kind::Full => [base, nearest].contains(&Some(*it)),
        };
        is_read && it.readable() && at <= it.key.name.last()
    };
    let mut found = History::Unknown;
    for object in listing.snapshots().iter().filter(has_revision) {
        match fingerprint.compare(read(object, at)?) {
            History::Other => return Ok(History::Other),
            History::Same => found = History::Same,
            History::Unknown => {}
        }
    }
    Ok(found)
}

#[cfg(test)]
pub(super) mod tests;
