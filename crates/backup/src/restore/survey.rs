//! Verifies every snapshot in a listing.

use std::cell::Cell;
use std::io;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use druid_backup_core::listing::{Listing, Object};
use druid_backup_core::names::Kind;
use druid_backup_core::restorable::{BaseFacts, ReadSoFar};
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
    Base(BaseFacts),
    IntactDelta,
    Damaged(String),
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
    let known = Mutex::new(Ok(ReadSoFar::default()));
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
    let mut known = known.into_inner().unwrap_or_else(PoisonError::into_inner)?;
    let read = listing.without(|key| known.skipped.contains_key(key));
    agreement::verify(runtime, location, &read, &mut known, directory)?;
    Ok(known)
}

fn note(
    known: &mut Result<ReadSoFar, Box<SurveyError>>,
    object: &Object,
    found: Result<ObjectCheck, ReadError>,
    directory: &Path,
) {
    let key = object.key.clone();
    match (known.as_mut(), found) {
        (Ok(known), Ok(ObjectCheck::Base(facts))) => known.record_base(&key, facts),
        (Ok(known), Ok(ObjectCheck::Damaged(why))) => {
            known.damaged.insert(key, why);
        }
        (Ok(known), Err(ReadError::Store(error)))
            if error.is_unretrievable() || error.key_error().is_some() =>
        {
            known.skipped.insert(key, error.kind.to_string());
        }
        (Ok(_), Err(ReadError::Spool(source))) => {
            let path = directory.to_owned();
            *known = Err(Box::new(SurveyError::Directory { path, source }));
        }
        (Ok(_), Err(error @ (ReadError::Damaged(_) | ReadError::Store(_)))) => {
            *known = Err(Box::new(SurveyError::Object { object: key, error }));
        }
        (Ok(_), Ok(ObjectCheck::IntactDelta)) | (Err(_), _) => {}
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
            download
                .outline()
                .map(|base| ObjectCheck::Base(base.facts()))
        }
        Kind::Delta { .. } => {
            progress
                .advance(object.bytes.unwrap_or(0))
                .map_err(ReadError::Spool)?;
            read::events(runtime, location, object, |_| Ok(())).map(|_| ObjectCheck::IntactDelta)
        }
    };
    match read {
        Err(ReadError::Damaged(why)) => Ok(ObjectCheck::Damaged(why)),
        read => read,
    }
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
