//! Finds deleted keys, and the version that each had before its deletion began.
//!
//! A state has only the changes since the compaction revision of its full snapshot, so earlier states are replayed one
//! at a time, newest first. Only the keys that are gone, terminating or new are kept from them. Writes to other keys,
//! such as the renewals of Leases, therefore need neither memory nor temporary space.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;

use druid_backup_core::changes::{Ancestry, Lifecycle, Position};
use druid_backup_core::point::{Point, Target};
use druid_backup_core::restorable::Loss;
use druid_backup_core::timeline::TimelineId;
use druid_etcd_format::Revision;
use druid_etcd_format::mvcc::KeyValue;
use druid_objects::{EncryptionKeys, deletion_mark};

use super::key_reader::{KeyReadError, KeyReader};
use crate::restore::database::RestoreError;
use crate::restore::keyspace::{Keep, KeyState, Keyspace, RecordFilter};
use crate::restore::source::RestoreSource;

/// Selects records, and recognizes those that are marked for deletion.
#[derive(Clone, Copy)]
pub(super) struct DeletionFilter<'a> {
    pub(super) is_wanted: &'a dyn Fn(&KeyValue<'_>) -> bool,
    pub(super) keys: &'a EncryptionKeys,
}

impl DeletionFilter<'_> {
    pub(super) fn keep(&self, record: &KeyValue<'_>) -> Keep {
        if !(self.is_wanted)(record) {
            Keep::Nothing
        } else if deletion_mark(record.key, record.value, self.keys).is_some() {
            Keep::TerminatingValue
        } else {
            Keep::Value
        }
    }
}

pub(super) struct Lookback<'a> {
    reader: &'a KeyReader,
    filter: DeletionFilter<'a>,
    pub(super) keyspace: Keyspace,
    /// The revisions that were needed, but that no readable snapshot contains, newest first.
    pub(super) gaps: Vec<RangeInclusive<Revision>>,
}

impl<'a> Lookback<'a> {
    pub(super) fn start(
        reader: &'a KeyReader,
        target: Target,
        filter: DeletionFilter<'a>,
    ) -> Result<Self, KeyReadError> {
        Ok(Self {
            reader,
            filter,
            keyspace: reader.read(target, &|record| filter.keep(record))?,
            gaps: Vec::new(),
        })
    }

    pub(super) fn ancestry(&self) -> Ancestry<'a> {
        Ancestry {
            listing: self.reader.source(Target::Latest).listing,
            timeline: self.keyspace.point.timeline,
        }
    }

    /// Adds the keys that were deleted after a revision. Without a revision, goes back to the oldest backup.
    pub(super) fn find_deleted_keys(
        &mut self,
        since: Option<Revision>,
    ) -> Result<(), KeyReadError> {
        let start = since.unwrap_or(Revision::FIRST);

        while self.keyspace.compacted > start {
            let compacted = self.keyspace.compacted;
            if since.is_none() && self.ancestry().state_before(compacted).is_none() {
                break;
            }

            // An earlier state can add to what is known about every other key.
            let settled = self.keyspace.key_set(|state| {
                !state.lifecycle.lacks_active_version() && !state.may_have_predecessor(start)
            })?;
            let Some(earlier) = self.read_earlier(&|key| !settled.contains(key))? else {
                self.gaps
                    .extend(self.ancestry().gap(start, compacted.next()));
                break;
            };
            self.prepend(&earlier)?;
        }
        Ok(())
    }

    /// Goes further back for the keys that were deleted after `since`, but were already terminating in the states that
    /// were read.
    pub(super) fn find_active_versions(&mut self, since: Revision) -> Result<(), KeyReadError> {
        let mut pending = self.keyspace.key_set(|KeyState { lifecycle, .. }| {
            lifecycle.is_deleted_after(since) && lifecycle.lacks_active_version()
        })?;

        while !pending.is_empty()
            && let Some(earlier) = self.read_earlier(&|key| pending.contains(key))?
        {
            self.prepend(&earlier)?;
            pending = earlier.key_set(|KeyState { lifecycle, .. }| {
                lifecycle.exists() && lifecycle.lacks_active_version()
            })?;
        }
        Ok(())
    }

    /// Returns `None` if no earlier state can be restored.
    fn read_earlier(
        &self,
        is_needed: &dyn Fn(&[u8]) -> bool,
    ) -> Result<Option<Keyspace>, KeyReadError> {
        let Some(Position { timeline, revision }) =
            self.ancestry().state_before(self.keyspace.compacted)
        else {
            return Ok(None);
        };
        let filter = |record: &KeyValue<'_>| {
            if is_needed(record.key) {
                self.filter.keep(record)
            } else {
                Keep::Nothing
            }
        };

        match replay_toward(self.reader, timeline, Target::Revision(revision), &filter) {
            Ok(earlier) => Ok(Some(earlier)),
            Err(RestoreError::Refused(_)) => Ok(None),
            Err(error) => Err(self.reader.explain(error)),
        }
    }

    fn prepend(&mut self, earlier: &Keyspace) -> Result<(), KeyReadError> {
        let gap = self
            .ancestry()
            .gap(earlier.point.revision, self.keyspace.compacted);
        self.gaps.extend(gap);

        Ok(self.keyspace.prepend(earlier)?)
    }
}

/// Replays as far toward a target as the intact snapshots lead.
pub(super) fn replay_toward(
    reader: &KeyReader,
    timeline: TimelineId,
    target: Target,
    filter: RecordFilter<'_>,
) -> Result<Keyspace, RestoreError> {
    let source = reader.source(target);
    let source = RestoreSource {
        listing: &source.listing.on(timeline),
        loss: Loss::Accepted,
        ..source
    };
    Keyspace::replay(&source, filter, &reader.start_progress())
}

/// Finds out when the deletions began of the keys that are deleted at a point.
pub(super) fn trace_deletions(
    reader: &KeyReader,
    point: Point,
    deleted: &[&[u8]],
    keys: &EncryptionKeys,
) -> Result<BTreeMap<Vec<u8>, Lifecycle>, KeyReadError> {
    if deleted.is_empty() {
        return Ok(BTreeMap::new());
    }

    let filter = DeletionFilter {
        is_wanted: &|record| deleted.contains(&record.key),
        keys,
    };
    let target = Target::Revision(point.revision);
    let keyspace = replay_toward(reader, point.timeline, target, &|record| {
        filter.keep(record)
    })
    .map_err(|error| reader.explain(error))?;

    let mut lookback = Lookback {
        reader,
        filter,
        keyspace,
        gaps: Vec::new(),
    };
    lookback.find_active_versions(Revision::FIRST)?;

    let traced = lookback.keyspace.entries();
    let lifecycles = traced.map(|entry| entry.map(|(key, state)| (key, state.lifecycle)));
    Ok(lifecycles.collect::<io::Result<_>>()?)
}

/// Returns the message for a key or an object that does not exist. `deletion` comes from [`trace_deletions`].
pub(super) fn not_found(what: &str, point: Point, deletion: Option<&Lifecycle>) -> String {
    let remedy = match deletion {
        Some(Lifecycle {
            revision,
            last_active: Some(last_active),
            ..
        }) => format!(
            "it was deleted at revision {revision}; use --to-revision {last_active} for the state before its deletion began"
        ),
        Some(Lifecycle { revision, .. }) => {
            format!(
                "it was deleted at revision {revision}, and the backup has no state from before its deletion began"
            )
        }
        None => "list its changes with `druid history`".to_owned(),
    };
    format!(
        "{what} does not exist at revision {} of timeline {}: {remedy}",
        point.revision, point.timeline
    )
}
