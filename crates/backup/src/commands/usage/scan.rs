//! Reads the versions of all keys from the backups into sorted runs. Blocks.

use std::io;
use std::ops::RangeInclusive;

use druid_backup_core::changes::{Slice, Walk};
use druid_backup_core::point::{Target, TimeWarning};
use druid_backup_core::replay::Plan;
use druid_backup_core::restorable::{BaseChoice, Loss, Refusal};
use druid_backup_core::usage::{Boundaries, Moment, Note, Version, VersionSource};
use druid_etcd_format::bolt::{DrainError, Sink};
use druid_etcd_format::mvcc::{KeyValue, RowKey, bucket};
use druid_store::ErrorKind;
use jiff::Timestamp;

use crate::restore::database::{Output, Replayed, RestoreError, Values, replay_into};
use crate::restore::progress::Observer;
use crate::restore::read::{self, ReadError};
use crate::restore::source::RestoreSource;
use crate::sorted::{Run, Sorter};

pub(super) struct Scanned {
    pub(super) end_chain: Replayed,
    pub(super) snapshot: Moment,
    pub(super) start: Moment,
    pub(super) end: Moment,
    pub(super) boundaries: Boundaries,
    pub(super) runs: Vec<Run<Version>>,
    pub(super) notes: Vec<Note>,
}

/// Reads the period from `since` to the target of `source`. By default, the period starts at the full snapshot from
/// which a restore would start, so that nothing else is read.
pub(super) fn scan(
    source: &RestoreSource<'_>,
    since: Option<Timestamp>,
    progress: &dyn Observer,
) -> Result<Scanned, RestoreError> {
    let mut scanner = Scanner {
        progress,
        runs: Vec::new(),
        notes: Vec::new(),
    };

    let end_chain = scanner.replay(source, VersionSource::EndChain)?;
    scanner.notes.extend(notes_on_end(&end_chain));
    let end = last_moment(source, &end_chain);
    let snapshot = Moment {
        revision: end_chain.base.revision,
        time: Some(source.listing.date(&end_chain.chain.base)),
    };

    let source = &RestoreSource {
        listing: &source.listing.on(end_chain.point.timeline),
        ..source.clone()
    };
    let start = match since {
        Some(since) => scanner.replay_to_start(source, since)?,
        None if snapshot.revision > end.revision => end,
        None => snapshot,
    };

    let last_from_snapshot = end_chain.report.base.get();
    let missing = scanner.read_earlier_deltas(source, start.revision, last_from_snapshot)?;
    scanner
        .notes
        .extend(missing.iter().map(|range| Note::MissingDeltas {
            first: *range.start(),
            last: *range.end(),
        }));

    Ok(Scanned {
        end_chain,
        snapshot,
        start,
        end,
        boundaries: Boundaries {
            snapshot: last_from_snapshot,
            start: start.revision,
            missing,
        },
        runs: scanner.runs,
        notes: scanner.notes,
    })
}

fn last_moment(source: &RestoreSource<'_>, replayed: &Replayed) -> Moment {
    let snapshot_time = source.listing.date(&replayed.chain.base);
    Moment {
        revision: replayed.point.revision.get(),
        time: Some(replayed.point.before.unwrap_or(snapshot_time)),
    }
}

fn notes_on_end(replayed: &Replayed) -> Vec<Note> {
    let revision = replayed.point.revision.get();
    let mut notes = Vec::new();

    // etcd records the cluster version once it has a leader, and a replay drops it. An empty cluster may be backed up
    // before that.
    if replayed.report.version.is_none() && replayed.base.total_keys > 0 {
        notes.push(Note::Rebuilt);
    }
    if replayed.base.revision > revision {
        notes.push(Note::Rewound { revision });
    }

    match replayed.lost.as_deref() {
        Some(Refusal::Unreachable(_)) => notes.push(Note::EndMoved { revision }),
        Some(_) => notes.push(Note::BrokenChain { revision }),
        None => {}
    }
    notes
}

struct Scanner<'a> {
    progress: &'a dyn Observer,
    runs: Vec<Run<Version>>,
    notes: Vec<Note>,
}

impl Scanner<'_> {
    /// Replays a chain as far as it is intact, because a report on an earlier revision is still useful.
    fn replay(
        &mut self,
        source: &RestoreSource<'_>,
        chain: VersionSource,
    ) -> Result<Replayed, RestoreError> {
        let source = RestoreSource {
            loss: Loss::Accepted,
            ..source.clone()
        };
        let output = Output {
            directory: source.spool,
            values: Values::Required,
            open: &|| {
                Ok(VersionSink {
                    chain,
                    sorter: Sorter::new(source.spool)?,
                    in_history: false,
                })
            },
            finish: &|sink| Ok((0, sink.sorter.finish()?)),
        };
        let (replayed, runs) =
            replay_into(&source, &Plan::without_members(), &output, self.progress)?;

        self.runs.extend(runs);
        for (key, why) in &replayed.corrupt {
            self.note_damage(key.to_string(), why.clone());
        }

        // The report states the time of each moment, so a lag needs no warning.
        match &replayed.time_warning {
            None | Some(TimeWarning::Lag { .. }) => {}
            Some(_) => self.progress.warn(&format!(
                "the backups do not prove that revision {} was the latest at {}",
                replayed.point.revision, source.target
            )),
        }
        Ok(replayed)
    }

    fn note_damage(&mut self, object: String, why: String) {
        let note = Note::Damaged { object, why };
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }

    /// Reads the state at `since`. The period starts no earlier than the oldest full snapshot of the timeline, because the
    /// revisions of another timeline are not comparable.
    fn replay_to_start(
        &mut self,
        source: &RestoreSource<'_>,
        since: Timestamp,
    ) -> Result<Moment, RestoreError> {
        let mut source = source.clone();
        source.target = Target::Time(since);
        if let Some(oldest) = source.listing.bases().last()
            && since < source.listing.date(oldest)
        {
            source.base_choice = BaseChoice::Named(oldest.key.to_string());
            source.target = Target::Revision(oldest.key.name.last());
        }

        let replayed = self.replay(&source, VersionSource::StartChain)?;
        let start = last_moment(&source, &replayed);
        if replayed.lost.is_some() || source.target != Target::Time(since) {
            self.notes.push(Note::StartMoved {
                revision: start.revision,
            });
        }
        Ok(start)
    }

    /// Reads the writes after revision `start`, up to revision `last`. Returns the revisions without an intact delta.
    fn read_earlier_deltas(
        &mut self,
        source: &RestoreSource<'_>,
        start: i64,
        last: i64,
    ) -> Result<Vec<RangeInclusive<i64>>, RestoreError> {
        if start >= last {
            return Ok(Vec::new());
        }

        let spool_error = RestoreError::in_directory(source.spool);
        let mut walk = Walk::new(source.listing, None);
        let slices: Vec<Slice> = std::iter::from_fn(|| walk.next_slice())
            .filter(|slice| {
                slice.revisions.end().get() > start && slice.revisions.start().get() <= last
            })
            .collect();
        let stored_bytes = slices.iter().map(|slice| slice.object.bytes).sum();
        self.progress
            .start_stage("reading earlier delta snapshots", stored_bytes)
            .map_err(spool_error)?;

        let mut sorter = Sorter::new(source.spool).map_err(spool_error)?;
        let mut missing = Vec::new();
        let mut reached = start;
        for slice in slices {
            match read_slice(source, &slice, last, &mut sorter) {
                Ok(()) => {
                    let before_slice = slice.revisions.start().get() - 1;
                    if reached < before_slice {
                        missing.push(reached + 1..=before_slice);
                    }
                    reached = slice.revisions.end().get();
                }
                // The sorter may have received some events, but those of missing revisions are not counted.
                Err(ReadError::Damaged(why)) => self.note_damage(slice.object.key.to_string(), why),
                // Garbage collection has deleted the delta since the listing.
                Err(ReadError::Store(error)) if error.kind == ErrorKind::NotFound => {}
                Err(ReadError::Store(error)) => return Err(error.into()),
                Err(ReadError::Spool(error)) => return Err(spool_error(error)),
            }
            self.progress
                .advance(slice.object.bytes.unwrap_or(0))
                .map_err(spool_error)?;
        }
        if reached < last {
            missing.push(reached + 1..=last);
        }

        self.runs.extend(sorter.finish().map_err(spool_error)?);
        Ok(missing)
    }
}

fn read_slice(
    source: &RestoreSource<'_>,
    slice: &Slice,
    last: i64,
    sorter: &mut Sorter<Version>,
) -> Result<(), ReadError> {
    read::events(source.runtime, source.location, &slice.object, |event| {
        if !slice.revisions.contains(&event.revision) || event.revision.get() > last {
            return Ok(());
        }
        sorter
            .push(event.key, &Version::from_earlier_delta(event))
            .map_err(ReadError::Spool)
    })?;
    Ok(())
}

/// Receives a replay in place of a database.
struct VersionSink {
    chain: VersionSource,
    sorter: Sorter<Version>,
    in_history: bool,
}

impl Sink for VersionSink {
    type Error = DrainError<io::Error>;

    fn bucket(&mut self, name: &[u8]) -> Result<(), Self::Error> {
        self.in_history = name == bucket::KEY;
        Ok(())
    }

    /// The replay has validated the row. A revision bump writes the empty key.
    fn row(&mut self, row_key: &[u8], record: &[u8]) -> Result<(), Self::Error> {
        if self.in_history
            && let Some(row_key) = RowKey::parse(row_key)
            && let Ok(record) = KeyValue::decode(record)
            && !record.key.is_empty()
        {
            let version = Version::from_record(self.chain, row_key.main().get(), &record);
            self.sorter
                .push(record.key, &version)
                .map_err(DrainError::Drain)?;
        }
        Ok(())
    }
}
