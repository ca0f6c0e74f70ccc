//! Decides whether a restore would continue the history of a member's data. Only then may it replace intact data.
//!
//! **The result is [`History::Same`] only if the backups match the end of the local data: the database's last revision,
//! and the last write in the WAL.** Earlier writes are not compared. Revision numbers cannot show a match, because two
//! clusters use the same numbers for different writes. The comparison therefore has three steps:
//!
//! 1. The timeline that a restore would select must descend from the data without leaving out any of its writes.
//! 2. A snapshot must have the database's last revision with the same content, and no snapshot that a restore could read may
//!    contradict it. The content is compared by its *fingerprint*, a digest of the events of one revision.
//! 3. The same applies to the last write that is only in the WAL, which [`pending`] predicts.
//!
//! A *timeline* is one history in the store. A restore starts a new timeline, which *forks* from its parent at the restored
//! revision, and then *bumps* the revision beyond all earlier ones.
//!
//! With [`History::Other`], a member keeps its data. With [`History::Unknown`], the user has to choose.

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
    /// The revision after etcd has applied the WAL, or an upper bound. `pending` has the predicted revision.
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
    // More than one cluster may be writing to the store.
    if listing.timelines().active().len() > 1 {
        return Ok(History::Other);
    }

    // Data without any write has nothing to lose to the backups of its own Etcd.
    if local.reached == Revision::FIRST && !listing.timeline().has_other_writer(writer) {
        return Ok(History::Same);
    }

    let timelines = match trace_ancestry(listing, writer, local) {
        Ancestry::Plausible(timelines) => timelines,
        Ancestry::Unrelated => return Ok(History::Other),
        Ancestry::Ambiguous => return Ok(History::Unknown),
    };

    let database_history = compare_database(listing, &timelines, local, &mut read)?;
    if database_history != History::Same {
        return Ok(database_history);
    }

    Ok(match compare_wal(listing, local, &mut read)? {
        History::Same => History::Same,
        // A different WAL does not prove another history: a later leader may have overwritten its last entries.
        History::Other | History::Unknown => History::Unknown,
    })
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
/// The member that executes the task stores the uncommitted end of its WAL and the restored snapshot before it replaces any
/// data. No client has seen either, so the members must start without them, however often they restart. The explanation ends
/// with the next snapshot: if the store is ahead after that, the volumes were set back.
fn is_left_by_failed_task(listing: &Listing, local: &LocalHistory, hold: TaskHold) -> bool {
    if let TaskHold::Ended(ended) = hold {
        let mut snapshots = listing.snapshots().iter();
        if snapshots.any(|snapshot| listing.date(snapshot) > ended) {
            return false;
        }
    }

    let timeline = listing.timeline();
    let is_unused_restore = timeline.is_unclaimed();
    let is_own_timeline = compare_cluster_ids(timeline, local) == History::Same;
    is_unused_restore || is_own_timeline
}

/// What the timeline records alone show about the descent of the selected timeline from the local data.
enum Ancestry<'a> {
    /// The content of the snapshots decides. These are the selected timeline and its ancestors, back to the timeline that
    /// has the database's revision.
    Plausible(Vec<&'a Timeline>),
    Unrelated,
    /// Each side may have writes that the other lacks.
    Ambiguous,
}

/// Follows the selected timeline back through its ancestors, and checks that no fork leaves out a local write.
fn trace_ancestry<'a>(
    listing: &'a Listing,
    writer: Option<&str>,
    local: &LocalHistory,
) -> Ancestry<'a> {
    let has_writes_only_in_wal = local.reached != local.database;

    let mut timelines = Vec::new();
    for timeline in listing.timelines().lineage(listing.timeline().id) {
        timelines.push(timeline);
        let has_other_writer = timeline.has_other_writer(writer);

        if starts_at_or_before(timeline, local.database) {
            // The effect of the WAL is only predicted, so the timeline must then be this cluster's.
            if has_writes_only_in_wal {
                if has_other_writer {
                    return Ancestry::Unrelated;
                }
                if compare_cluster_ids(timeline, local) == History::Other {
                    return Ancestry::Ambiguous;
                }
            }
            return Ancestry::Plausible(timelines);
        }

        // The timeline starts after the database, so this Etcd must have forked it from all of the local data.
        if has_other_writer {
            return Ancestry::Unrelated;
        }
        if !inherits_revision(timeline, local.reached) {
            let is_superseded_by_restore = timeline.bumped_to().is_some();
            return if is_superseded_by_restore {
                Ancestry::Ambiguous
            } else {
                Ancestry::Unrelated
            };
        }
    }

    // Garbage collection has deleted the parent, but a later full snapshot may still have the data's revision.
    Ancestry::Plausible(timelines)
}

/// A timeline starts at its bump, or else after its fork. Without either, it has all revisions from the beginning.
fn starts_at_or_before(timeline: &Timeline, revision: Revision) -> bool {
    let after_fork = timeline.fork_revision().map(Revision::next);
    let first_revision = timeline.bumped_to().or(after_fork);
    first_revision.is_none_or(|first| first <= revision)
}

/// Returns whether a timeline took over its parent's writes up to `revision`. A clone has the writes of another cluster.
fn inherits_revision(timeline: &Timeline, revision: Revision) -> bool {
    let is_clone = timeline.reason() == Some(Reason::Clone);
    !is_clone
        && timeline
            .fork_revision()
            .is_some_and(|fork| fork >= revision)
}

fn compare_cluster_ids(timeline: &Timeline, local: &LocalHistory) -> History {
    match timeline.cluster().zip(local.cluster) {
        Some((recorded, own)) if recorded == own.to_string() => History::Same,
        Some(_) => History::Other,
        None => History::Unknown,
    }
}

/// Compares the database's last revision with each of the `timelines`.
fn compare_database<E>(
    listing: &Listing,
    timelines: &[&Timeline],
    local: &LocalHistory,
    read: &mut impl FnMut(&Object, Revision) -> Result<Option<Fingerprint>, E>,
) -> Result<History, E> {
    combine_comparisons(timelines.iter().map(|timeline| {
        let listing = listing.on(timeline.id);
        if deltas_disagree(&listing, local.database, read)? {
            return Ok(History::Other);
        }
        compare_on_timeline(&listing, local, read)
    }))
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
    let with_wal_applied = LocalHistory {
        database: pending.revision,
        fingerprint: Some(pending),
        ..*local
    };

    for timeline in listing.timelines().lineage(listing.timeline().id) {
        let history = compare_on_timeline(&listing.on(timeline.id), &with_wal_applied, read)?;
        if history != History::Unknown {
            return Ok(history);
        }
    }
    Ok(History::Unknown)
}

/// Returns whether two clusters wrote deltas that follow the data or the newest full snapshot. A restore could then mix
/// their writes, even if the data's own revision matches.
fn deltas_disagree<E>(
    listing: &Listing,
    database: Revision,
    read: &mut impl FnMut(&Object, Revision) -> Result<Option<Fingerprint>, E>,
) -> Result<bool, E> {
    let newest_full = listing.bases().next().map(|full| full.key.name.last());

    for (delta, overlapping_delta) in listing.overlaps() {
        let common_revision = delta.key.name.last();
        let follows_data = common_revision >= database;
        let would_be_replayed = newest_full.is_none_or(|full| common_revision > full);

        if (follows_data || would_be_replayed)
            && let Some(fingerprint) = read(delta, common_revision)?
            && fingerprint.compare(read(overlapping_delta, common_revision)?) == History::Other
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Compares the database's last revision with the snapshots of the one timeline that `listing` has selected.
fn compare_on_timeline<E>(
    listing: &Listing,
    local: &LocalHistory,
    read: &mut impl FnMut(&Object, Revision) -> Result<Option<Fingerprint>, E>,
) -> Result<History, E> {
    let timeline = listing.timeline();
    let revision = local.database;

    // A bump has no events, and compacts all earlier ones. Only the cluster ID identifies data that ends at the bump.
    match timeline.bumped_to() {
        Some(bump) if revision == bump => return Ok(compare_cluster_ids(timeline, local)),
        Some(bump) if revision < bump => return Ok(History::Unknown),
        Some(_) | None => {}
    }

    let fingerprint = match local.fingerprint {
        Some(fingerprint) => fingerprint,
        // Every history starts with an empty database.
        None if revision == Revision::FIRST => return Ok(History::Same),
        None => return Ok(History::Unknown),
    };

    combine_comparisons(snapshots_to_compare(listing, revision).map(|snapshot| {
        let backed_up = read(snapshot, revision)?;
        Ok(fingerprint.compare(backed_up))
    }))
}

/// Returns every delta that contains `revision`, and at most two full snapshots that reach it: the one from which a restore
/// would start, and the earliest one if no delta has the revision.
fn snapshots_to_compare(listing: &Listing, revision: Revision) -> impl Iterator<Item = &Object> {
    let restore_base = listing.bases().find(|full| full.readable());
    let nearest = object_covering(listing, revision);

    listing
        .snapshots()
        .iter()
        .filter(move |snapshot| snapshot.readable() && revision <= snapshot.key.name.last())
        .filter(move |&snapshot| match snapshot.key.name.kind() {
            Kind::Delta { start } => start <= revision,
            Kind::Full => Some(snapshot) == restore_base || Some(snapshot) == nearest,
        })
}

/// One contradiction outweighs any number of matches, and ends the reading. Without a contradiction, one match suffices.
fn combine_comparisons<E>(
    comparisons: impl Iterator<Item = Result<History, E>>,
) -> Result<History, E> {
    let mut combined = History::Unknown;
    for comparison in comparisons {
        match comparison? {
            History::Other => return Ok(History::Other),
            History::Same => combined = History::Same,
            History::Unknown => {}
        }
    }
    Ok(combined)
}

#[cfg(test)]
pub(super) mod tests;
