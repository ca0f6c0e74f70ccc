//! Executes the reads that `restorable` requests, and records their results.

use std::convert::Infallible;
use std::io;
use std::path::Path;

use druid_backup_core::agreement::{Agreement, Comparison, Sample, first_compared_revision};
use druid_backup_core::database::{CopyError, compaction_revision};
use druid_backup_core::delta::{Event, Received};
use druid_backup_core::listing::{Listing, Object};
use druid_backup_core::names::{Key, Kind};
use druid_backup_core::point::Cut;
use druid_backup_core::restorable::{Read, ReadSoFar};
use druid_etcd_format::Revision;
use druid_store::location::Location;
use tokio::runtime::Handle;

use super::base::{Base, BaseDownload, Scanned};
use super::progress::Observer;
use super::read::{self, ReadError};

/// An object that could not be read.
pub(super) type Unreadable = Box<(Key, ReadError)>;

pub(super) struct Evidence<'a> {
    runtime: &'a Handle,
    location: &'a Location,
    spool: &'a Path,
    pub(super) known: &'a mut ReadSoFar,
    /// The full snapshot that was read last. The spool has space for only one.
    spooled: Option<(Key, Base)>,
    /// Set if only the outlines of this listing's full snapshots are stored.
    outlined: Option<&'a Listing>,
}

impl<'a> Evidence<'a> {
    pub(super) fn new(
        runtime: &'a Handle,
        location: &'a Location,
        spool: &'a Path,
        known: &'a mut ReadSoFar,
    ) -> Self {
        Self {
            runtime,
            location,
            spool,
            known,
            spooled: None,
            outlined: None,
        }
    }

    /// Stores no values of the full snapshots, except those that a comparison needs.
    pub(super) fn without_values(self, listing: &'a Listing) -> Self {
        Self {
            outlined: Some(listing),
            ..self
        }
    }

    pub(super) fn read(&mut self, read: Read, progress: &dyn Observer) -> Result<(), Unreadable> {
        match read {
            Read::Base(object) => {
                self.base(&object, progress)?;
            }
            Read::Cut(delta, time) => {
                let mut cut = Cut::at(time);
                self.events(&delta, |event| cut.push(event))?;
                self.known.cuts.insert(delta.key, cut);
            }
            Read::Compare(comparisons) => {
                for comparison in comparisons {
                    if let Agreement::DiffersAt(_) = self.compare(comparison, progress)? {
                        break;
                    }
                }
            }
        }
        Ok(())
    }

    fn compare(
        &mut self,
        comparison: Comparison,
        progress: &dyn Observer,
    ) -> Result<Agreement, Unreadable> {
        let [one, other] = &*comparison.objects;
        let one = self.sample(&comparison, one, progress)?;
        let other = self.sample(&comparison, other, progress)?;

        let agreement = one.compare(&other);
        self.known.compared.insert(comparison, agreement);
        Ok(agreement)
    }

    /// Returns a verified full snapshot, which is downloaded unless it is still in the spool.
    pub(super) fn base(
        &mut self,
        object: &Object,
        progress: &dyn Observer,
    ) -> Result<&Base, Unreadable> {
        let base = self.take_base(object, progress)?;
        Ok(&self.spooled.insert((object.key.clone(), base)).1)
    }

    /// Like [`Self::base`], but empties the spool.
    pub(super) fn take_base(
        &mut self,
        object: &Object,
        progress: &dyn Observer,
    ) -> Result<Base, Unreadable> {
        let kept = self.spooled.take().filter(|(key, _)| *key == object.key);
        if let Some((_, base)) = kept {
            return Ok(base);
        }

        let download = self.download(object, progress);
        let unreadable = |error| (object.key.clone(), error);
        let scanned = self.scan(&download).map_err(unreadable)?;
        let base = download.require_restorable(scanned).map_err(unreadable)?;
        let compacted = compaction_revision(base.database())
            .map_err(|error| unreadable_database(object, error))?;
        self.known.record_base(&object.key, base.facts());
        self.known.compacted.insert(object.key.clone(), compacted);
        Ok(base)
    }

    fn download<'b>(&self, object: &'b Object, progress: &'b dyn Observer) -> BaseDownload<'b>
    where
        'a: 'b,
    {
        BaseDownload {
            runtime: self.runtime,
            location: self.location,
            object,
            directory: self.spool,
            progress,
        }
    }

    fn scan(&self, download: &BaseDownload<'_>) -> Result<Scanned, ReadError> {
        match self.outlined {
            Some(listing) => {
                download.scan_outline(Some(first_compared_revision(listing, download.object)))
            }
            None => download.scan_complete(),
        }
    }

    /// Like [`Self::base`], and downloads the snapshot again if its outline lacks the values from `first` on.
    fn base_with_values(
        &mut self,
        object: &Object,
        first: Revision,
        progress: &dyn Observer,
    ) -> Result<&Base, Unreadable> {
        let mut base = self.take_base(object, progress)?;
        if !base.has_values_from(first) {
            drop(base);
            let download = self.download(object, progress).with_values_from(first);
            base = download.map_err(|error| (object.key.clone(), error))?;
        }
        Ok(&self.spooled.insert((object.key.clone(), base)).1)
    }

    /// Returns the timestamp of a revision. It is only reported, so an unreadable delta does not fail the restore.
    pub(super) fn time_of(&self, listing: &Listing, revision: Revision) -> Option<Received> {
        self.known
            .usable(listing)
            .filter(|snapshot| snapshot.is_delta_with(revision))
            .find_map(|delta| self.time_in_delta(delta, revision))
    }

    fn time_in_delta(&self, delta: &Object, revision: Revision) -> Option<Received> {
        let mut time = None;
        let verified = self.events(delta, |event| {
            if event.revision == revision {
                time.get_or_insert(event.received());
            }
        });

        verified.ok()?;
        time
    }

    fn sample(
        &mut self,
        comparison: &Comparison,
        object: &Object,
        progress: &dyn Observer,
    ) -> Result<Sample, Unreadable> {
        if object.key.name.kind() == Kind::Full {
            let base = self.base_with_values(object, comparison.first, progress)?;
            return Ok(Sample::of_database(comparison, base.database())
                .map_err(|error| unreadable_database(object, error))?);
        }
        let mut sample = Sample::new(comparison);
        self.events(object, |event| sample.push(event))?;
        Ok(sample)
    }

    fn events(&self, delta: &Object, mut each: impl FnMut(&Event<'_>)) -> Result<(), Unreadable> {
        let read = read::events(self.runtime, self.location, delta, |event| {
            each(event);
            Ok(())
        });
        read.map(drop)
            .map_err(|error| Box::new((delta.key.clone(), error)))
    }
}

fn unreadable_database(
    object: &Object,
    error: CopyError<io::Error, Infallible>,
) -> (Key, ReadError) {
    let error = if let CopyError::Read(error) = error {
        ReadError::Spool(error)
    } else {
        ReadError::Damaged(error.to_string())
    };
    (object.key.clone(), error)
}
