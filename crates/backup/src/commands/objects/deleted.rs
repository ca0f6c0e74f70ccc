//! `--deleted-since`: reads the objects that were deleted in a period, and reports what the backup cannot show.

use druid_backup_core::changes::{Ancestry, Position, is_empty_period};
use druid_backup_core::listing::Listing;
use druid_backup_core::point::{Cause, Point, Target};
use druid_backup_core::restorable::Refusal;
use druid_common::clock;
use druid_etcd_format::Revision;
use druid_etcd_format::mvcc::KeyValue;
use druid_objects::{ObjectKey, Shortfall, decode, is_derived};
use jiff::Timestamp;

use super::{COMMAND, Candidates, Error, Request};
use crate::commands::decoding::{Decoding, Problems};
use crate::commands::key_reader::{KeyReadError, KeyReader};
use crate::commands::lookback::{DeletionFilter, Lookback, replay_toward};
use crate::commands::output;
use crate::restore::database::RestoreError;
use crate::restore::keyspace::Keep;

pub(super) fn read(
    reader: &KeyReader,
    since: Timestamp,
    target: Target,
    filter: DeletionFilter<'_>,
    problems: &mut Problems,
) -> Result<Candidates, Error> {
    let until = if let Target::Time(until) = target {
        Some(until)
    } else {
        None
    };
    if is_empty_period(since, until, clock::now()) {
        return Err(Error::EmptyPeriod(since));
    }

    let mut lookback = Lookback::start(reader, target, filter)?;
    let ancestry = lookback.ancestry();
    let end = lookback.keyspace.point;

    let start = revision_at(since, reader, ancestry)?;
    let deleted_after = start.unwrap_or(Revision::FIRST);
    if deleted_after > end.revision {
        return Err(Error::EmptyPeriod(since));
    }

    lookback.find_deleted_keys(start)?;
    lookback.find_active_versions(deleted_after)?;

    let oldest = lookback.keyspace.compacted;
    if let Some(file) = reader.file() {
        warn(&format!(
            "{file} records no times, so all its deletions are selected: those after revision {oldest}"
        ));
    } else {
        // A history that starts with the first revision lacks nothing.
        if start.is_none() && oldest > Revision::FIRST {
            warn(&format!(
                "the backups start after {since:.0}, so the deletions up to revision {oldest} are unknown"
            ));
        }
        if target == Target::Latest {
            report_end(ancestry.listing, end);
        }
    }
    for gap in lookback.gaps {
        problems.report_general(&Shortfall::HistoryGap(gap));
    }

    Ok(Candidates {
        keyspace: lookback.keyspace,
        deleted_after: Some(deleted_after),
        cluster_uid: None,
    })
}

/// Returns the revision that a restore to the time would reach, or `None` if no revision is known to precede the time.
fn revision_at(
    time: Timestamp,
    reader: &KeyReader,
    ancestry: Ancestry<'_>,
) -> Result<Option<Revision>, KeyReadError> {
    if reader.file().is_some() {
        return Ok(None);
    }

    let state = match replay_toward(reader, ancestry.timeline, Target::Time(time), &|_| {
        Keep::Nothing
    }) {
        Ok(state) => state,
        Err(RestoreError::Refused(Refusal::Unreachable(refusal)))
            if refusal.cause == Cause::TooEarly =>
        {
            return Ok(ancestry.fork_before(refusal.timeline));
        }
        Err(error) => return Err(reader.explain(error)),
    };
    let Point {
        timeline, revision, ..
    } = state.point;
    let start = ancestry.last_revision_until(Position { timeline, revision });

    if state.is_truncated {
        warn(&format!(
            "no delta snapshots lead to {time:.0}, so all deletions after revision {start} are selected, including earlier ones"
        ));
    } else if let Some(warning) = state.time_warning {
        warn(&format!("--deleted-since: {warning}"));
    }
    if timeline != ancestry.timeline {
        warn(&format!(
            "the cluster has left timeline {timeline} since {time:.0}; select the deletions that it abandoned with --timeline {timeline}"
        ));
    }
    Ok(Some(start))
}

/// The most recent deletions are not in a delta snapshot yet, so the user must know where the backup ends.
fn report_end(listing: &Listing, end: Point) {
    let last_snapshot = listing
        .snapshots()
        .last()
        .map(|snapshot| listing.date(snapshot));

    if let Some(time) = end.before.or(last_snapshot) {
        let revision = end.revision;
        output::warn(
            COMMAND,
            &format!(
                "the backup reaches {time:.0} (revision {revision}); later changes appear with the next snapshot"
            ),
        );
    }
}

/// Reports the objects whose deletion extends beyond the period, and those that exist again.
pub(super) fn report(
    request: &Request,
    candidates: &Candidates,
    problems: &mut Problems,
) -> Result<(), KeyReadError> {
    let Some(since) = candidates.deleted_after else {
        return Ok(());
    };

    let mut buffer = Vec::new();
    for entry in candidates.keyspace.entries() {
        let (key, state) = &entry?;
        let Some(object) = request.selection.select(key) else {
            continue;
        };
        if state.is_recreated_after(since)
            && let Some(record) = candidates.keyspace.record(state, &mut buffer)?
            && is_recreation_relevant(request, &object, &record)
        {
            // The user decides on each of these objects, so each is named.
            problems.warn(key, &Shortfall::ExistsAgain);
        }

        let Some(shortfall) = Shortfall::from_lifecycle(&object, state.lifecycle, since) else {
            continue;
        };

        match candidates.keyspace.kept_version(state, &mut buffer)? {
            Some(record) if request.is_excluded_by_labels(&record) => {}
            // Some pod is terminating at almost any time, and no other object is missing because of it.
            Some(_) if !object.has_content() => problems.warn_grouped(key, &shortfall),
            Some(_) | None => problems.report_grouped(key, &shortfall),
        }
    }
    Ok(())
}

/// Controllers keep recreating the objects that they derive, such as the pods of a StatefulSet.
fn is_recreation_relevant(
    request: &Request,
    object: &ObjectKey<'_>,
    record: &KeyValue<'_>,
) -> bool {
    let Decoding { keys, limit, .. } = &request.decoding;
    let decoded = decode(record.key, record.value, keys, *limit);
    let is_routine = decoded.is_ok_and(|decoded| is_derived(object, &decoded.object));

    !is_routine && !request.is_excluded_by_labels(record)
}

fn warn(message: &str) {
    output::warn(COMMAND, &format!("warning: {message}"));
}
