//! Verifies every snapshot in a listing.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use druid_backup_core::history::LastRevision;
use druid_backup_core::listing::{Listing, Object};
use druid_backup_core::names::{Key, Kind};
use druid_backup_core::restorable::{BaseFacts, DeltaEnds, ReadSoFar, record_discontinuities};
use druid_store::location::Location;
use tokio::runtime::Handle;

use super::agreement;
use super::base::BaseDownload;
use super::progress::{Observer, Progress};
use super::read::{self, ReadError};
pub(crate) use super::survey_error::SurveyError;

/// Each object occupies one CPU core while it is decompressed.
const PARALLEL_READS: usize = 2;

enum ObjectCheck {
    Base(BaseFacts, DeltaEnds),
    IntactDelta(DeltaEnds),
    Damaged(String),
}

#[derive(Default)]
struct Surveyed {
    known: ReadSoFar,
    ends: BTreeMap<Key, DeltaEnds>,
}

/// Verifies all snapshots and their agreement, and advances the current stage by the stored bytes that it reads. Blocks.
pub(crate) fn survey(
    runtime: &Handle,
    location: &Location,
    listing: &Listing,
    directory: &Path,
    progress: &(dyn Observer + Sync),
) -> Result<ReadSoFar, Box<SurveyError>> {
    let todo = Mutex::new(listing.snapshots().iter());
    let known = Mutex::new(Ok(Surveyed::default()));
    let work = || {
        loop {
            let next = todo.lock().unwrap_or_else(PoisonError::into_inner).next();
            let Some(object) = next else { return };
            let found = read_one(runtime, location, object, directory, progress);
            let mut known = known.lock().unwrap_or_else(PoisonError::into_inner);
            note(&mut known, object, found, directory);
            if known.is_err() {
                return;
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..PARALLEL_READS {
            scope.spawn(work);
        }
    });
    let Surveyed { mut known, ends } =
        known.into_inner().unwrap_or_else(PoisonError::into_inner)?;
    let read = listing.without_keys(&known.skipped);
    agreement::verify(runtime, location, &read, &mut known, directory)?;
    record_discontinuities(&read, &ends, &mut known);
    Ok(known)
}

fn note(
    known: &mut Result<Surveyed, Box<SurveyError>>,
    object: &Object,
    found: Result<ObjectCheck, ReadError>,
    directory: &Path,
) {
    let key = object.key.clone();
    match (known.as_mut(), found) {
        (Ok(surveyed), Ok(ObjectCheck::Base(facts, ends))) => {
            surveyed.known.record_base(&key, facts);
            surveyed.ends.insert(key, ends);
        }
        (Ok(surveyed), Ok(ObjectCheck::IntactDelta(ends))) => {
            surveyed.ends.insert(key, ends);
        }
        (Ok(surveyed), Ok(ObjectCheck::Damaged(why))) => {
            surveyed.known.damaged.insert(key, why);
        }
        (Ok(surveyed), Err(ReadError::Store(error))) if error.affects_only_object() => {
            surveyed.known.skipped.insert(key, error.kind.to_string());
        }
        (Ok(_), Err(ReadError::Spool(source))) => {
            let path = directory.to_owned();
            *known = Err(Box::new(SurveyError::Directory { path, source }));
        }
        (Ok(_), Err(error @ (ReadError::Damaged(_) | ReadError::Store(_)))) => {
            *known = Err(Box::new(SurveyError::Object { object: key, error }));
        }
        (Err(_), _) => {}
    }
}

fn read_one(
    runtime: &Handle,
    location: &Location,
    object: &Object,
    directory: &Path,
    progress: &(dyn Observer + Sync),
) -> Result<ObjectCheck, ReadError> {
    let read = match object.key.name.kind() {
        Kind::Full => {
            let progress = &StoredBytes {
                survey: progress,
                remaining: Cell::new(object.bytes.unwrap_or(0)),
            };
            let download = BaseDownload {
                runtime,
                location,
                object,
                directory,
                progress,
            };
            check_base(&download)
        }
        Kind::Delta { .. } => {
            progress
                .advance(object.bytes.unwrap_or(0))
                .map_err(ReadError::Spool)?;
            check_delta(runtime, location, object)
        }
    };
    match read {
        Err(ReadError::Damaged(why)) => Ok(ObjectCheck::Damaged(why)),
        read => read,
    }
}

fn check_base(download: &BaseDownload<'_>) -> Result<ObjectCheck, ReadError> {
    // The fingerprint needs the values of the last revision.
    let scanned = download.scan_outline(Some(download.object.key.name.last()))?;
    let base = download.require_restorable(scanned)?;

    let ends = DeltaEnds {
        continues: None,
        last: base.last_fingerprint(),
    };
    Ok(ObjectCheck::Base(base.facts(), ends))
}

fn check_delta(
    runtime: &Handle,
    location: &Location,
    delta: &Object,
) -> Result<ObjectCheck, ReadError> {
    let mut last = LastRevision::default();
    let summary = read::events(runtime, location, delta, |event| {
        if event.revision == delta.key.name.last() {
            last.push(event);
        }
        Ok::<_, ReadError>(())
    })?;

    Ok(ObjectCheck::IntactDelta(DeltaEnds {
        continues: summary.continues,
        last: last.fingerprint(),
    }))
}

/// A survey is one stage, to which each snapshot contributes only its stored size.
struct StoredBytes<'a> {
    survey: &'a dyn Observer,
    remaining: Cell<u64>,
}

impl Observer for StoredBytes<'_> {
    fn observe(&self, progress: Progress<'_>) -> io::Result<()> {
        let Progress::Bytes(bytes) = progress else {
            return Ok(());
        };

        let counted = bytes.min(self.remaining.get());
        self.remaining.update(|remaining| remaining - counted);
        self.survey.advance(counted)
    }
}
