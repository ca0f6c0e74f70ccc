//! The progress events of a restore, and their observers.

use std::io;

use druid_backup_core::names::Key;
use druid_common::files::scratch::Volume;
use druid_etcd_format::bolt::ReadAt;

use crate::meter::Meter;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress<'a> {
    /// A full snapshot is being decompressed.
    Base(&'a Key),
    /// A delta is being replayed: its position and the total number of deltas.
    Delta(&'a Key, usize, usize),
    /// An object is corrupt. Other objects may cover its revisions.
    Damaged(&'a Key, &'a str),
    /// A stage has started: its activity, and its size in bytes if that is known.
    Stage(&'static str, Option<u64>),
    /// The current stage has processed this many additional bytes.
    Bytes(u64),
}

pub trait Observer {
    /// An error aborts the operation like a failure of the local disk, so no snapshot is mistaken for corrupt.
    fn observe(&self, progress: Progress<'_>) -> io::Result<()>;

    fn start_stage(&self, activity: &'static str, bytes: Option<u64>) -> io::Result<()> {
        self.observe(Progress::Stage(activity, bytes))
    }

    fn advance(&self, bytes: u64) -> io::Result<()> {
        self.observe(Progress::Bytes(bytes))
    }

    fn warn(&self, warning: &str) {
        tracing::warn!("{warning}");
    }

    /// Returns who else uses the volume of the temporary files.
    fn volume(&self) -> Volume {
        Volume::Idle
    }
}

/// Observes work on the volume of a running member.
pub struct BesideEtcd<'a>(pub &'a dyn Observer);

impl Observer for BesideEtcd<'_> {
    fn observe(&self, progress: Progress<'_>) -> io::Result<()> {
        self.0.observe(progress)
    }

    fn volume(&self) -> Volume {
        Volume::SharedWithEtcd
    }
}

/// Ignores all events.
pub struct Unobserved;

impl Observer for Unobserved {
    fn observe(&self, _: Progress<'_>) -> io::Result<()> {
        Ok(())
    }
}

impl Observer for Meter {
    fn warn(&self, warning: &str) {
        self.print_warning(warning);
    }

    fn observe(&self, progress: Progress<'_>) -> io::Result<()> {
        match progress {
            Progress::Stage(activity, total) => self.start(activity, total),
            Progress::Bytes(more) => self.add(more),
            Progress::Base(_) | Progress::Delta(..) | Progress::Damaged(..) => {}
        }
        Ok(())
    }
}

/// A file whose reads advance the current stage. It measures the database walks of `druid_backup_core`.
#[derive(Clone, Copy)]
pub(super) struct ObservedFile<'a>(
    pub(super) &'a dyn ReadAt<Error = io::Error>,
    pub(super) &'a dyn Observer,
);

impl ReadAt for ObservedFile<'_> {
    type Error = io::Error;

    fn size(&self) -> u64 {
        self.0.size()
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        self.0.read_at(offset, into)?;
        self.1.advance(into.len() as u64)
    }
}
