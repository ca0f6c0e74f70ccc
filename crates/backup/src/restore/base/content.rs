//! What the local disk has of a full snapshot.

use std::io;

use druid_common::files::read_at::FileAt;
use druid_common::files::scratch::Scratch;
use druid_etcd_format::Revision;
use druid_etcd_format::bolt::ReadAt;
use druid_etcd_format::snapshot_file::Database;

use crate::restore::outline::StoredOutline;
use crate::restore::shrinking_file::ShrinkingFile;

type AnyFile = dyn ReadAt<Error = io::Error>;
pub(in crate::restore) type DatabaseView<'a> = Database<&'a AnyFile>;
pub(in crate::restore) type OwnedFile = Box<AnyFile>;

#[derive(Debug)]
pub(super) enum Content {
    Outline {
        outline: StoredOutline,
        /// The first revision whose values the outline has.
        values_from: Option<Revision>,
    },
    Complete {
        file: CompleteFile,
        /// `None` if the volume has no space to spare.
        outline: Option<StoredOutline>,
    },
}

#[derive(Debug)]
pub(super) enum CompleteFile {
    /// An unnamed file with the database and its checksum.
    Downloaded(FileAt<Scratch>),
    /// A member's database, which must stay unchanged.
    InPlace(FileAt),
}

impl Content {
    /// Returns the file that is the fastest to walk.
    pub(super) fn structure(&self) -> &AnyFile {
        match self {
            Self::Complete {
                outline: Some(outline),
                ..
            } => outline,
            Self::Complete { outline: None, .. } | Self::Outline { .. } => self.with_values(),
        }
    }

    /// Returns the file that has the most values.
    pub(super) fn with_values(&self) -> &AnyFile {
        match self {
            Self::Outline { outline, .. } => outline,
            Self::Complete { file, .. } => match file {
                CompleteFile::Downloaded(file) => file,
                CompleteFile::InPlace(file) => file,
            },
        }
    }

    /// Like [`Self::with_values`], and frees all temporary files as early as possible.
    pub(super) fn into_file(self) -> io::Result<OwnedFile> {
        Ok(match self {
            Self::Outline { outline, .. } => Box::new(outline),
            Self::Complete { file, .. } => match file {
                CompleteFile::Downloaded(file) => Box::new(ShrinkingFile::new(file)?),
                CompleteFile::InPlace(file) => Box::new(file),
            },
        })
    }
}
