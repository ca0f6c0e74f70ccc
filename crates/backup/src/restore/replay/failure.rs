//! Attributes a failed replay to a snapshot, to the output or to the request.
//!
//! The restore continues without a snapshot that is reported as corrupt, and may then end earlier if the user accepts data
//! loss. A full disk or an unsupported etcd version must therefore never count as corruption.

use std::convert::Infallible;
use std::fmt::Display;
use std::io;

use druid_backup_core::database::CopyError;
use druid_backup_core::names::Key;
use druid_backup_core::replay::{Bump, ReplayError};
use druid_backup_core::restorable::Discontinuity;
use druid_etcd_format::Revision;
use druid_etcd_format::bolt::DrainError;
use druid_upgrade::etcd::version::Minor;
use thiserror::Error;

use crate::restore::evidence::Unreadable;
use crate::restore::read::ReadError;

/// Why a chain was not replayed.
#[derive(Debug)]
pub(crate) enum ReplayFailure {
    /// This object is corrupt or unreadable.
    Object(Box<Key>, ReadError),
    Discontinuity(Box<Discontinuity>),
    /// The file could not be written, or the observer aborted the replay.
    Output(io::Error),
    Plan(PlanError),
}

/// Why the requested restore is impossible although the backup is intact.
#[derive(Debug, Error)]
pub enum PlanError {
    #[error("{}", describe_invalid_bump(*revision, *bump))]
    InvalidBump { revision: Revision, bump: Bump },
    #[error("{}", CopyError::<Infallible, Infallible>::UnknownMinorVersion(*.0))]
    UnknownMinorVersion(Minor),
}

fn describe_invalid_bump(revision: Revision, bump: Bump) -> String {
    let error = ReplayError::<Infallible>::Bump { revision, bump };
    match bump {
        Bump::By(_) => format!("--bump-revision: {error}"),
        Bump::To(_) | Bump::AtLeastTo(_) => error.to_string(),
    }
}

impl ReplayFailure {
    pub(super) fn unreadable(snapshot: &Key, error: ReadError) -> Self {
        Self::Object(Box::new(snapshot.clone()), error)
    }

    fn corrupt(snapshot: &Key, reason: &impl Display) -> Self {
        Self::unreadable(snapshot, ReadError::Damaged(reason.to_string()))
    }

    pub(super) fn from_replay(snapshot: &Key, error: ReplayError<impl SinkError>) -> Self {
        match error {
            ReplayError::Write(error) => error.into_failure(snapshot),
            // The names in a chain have no gap, so the snapshot lacks revisions that it should contain.
            ReplayError::Hole { .. } | ReplayError::Missed { .. } => {
                Self::corrupt(snapshot, &error)
            }
            ReplayError::Bump { revision, bump } => {
                Self::Plan(PlanError::InvalidBump { revision, bump })
            }
        }
    }

    pub(super) fn from_copy(base: &Key, error: CopyError<io::Error, impl SinkError>) -> Self {
        match error {
            // The base is read from a temporary file, so the stored object is not at fault.
            CopyError::Read(error) => Self::unreadable(base, ReadError::Spool(error)),
            CopyError::Write(error) => error.into_failure(base),
            CopyError::UnknownMinorVersion(minor) => {
                Self::Plan(PlanError::UnknownMinorVersion(minor))
            }
            CopyError::Damage(_)
            | CopyError::NotEtcd
            | CopyError::NotARevision { .. }
            | CopyError::Record { .. } => Self::corrupt(base, &error),
        }
    }
}

impl From<io::Error> for ReplayFailure {
    fn from(error: io::Error) -> Self {
        Self::Output(error)
    }
}

impl From<Unreadable> for ReplayFailure {
    fn from(unreadable: Unreadable) -> Self {
        let (key, error) = *unreadable;
        Self::Object(Box::new(key), error)
    }
}

/// The error of a sink, which either could not write or has rejected a row.
pub(super) trait SinkError: Display {
    /// `snapshot` is the source of the row that was being written.
    fn into_failure(self, snapshot: &Key) -> ReplayFailure;
}

impl SinkError for Infallible {
    fn into_failure(self, _: &Key) -> ReplayFailure {
        match self {}
    }
}

impl SinkError for DrainError<io::Error> {
    fn into_failure(self, snapshot: &Key) -> ReplayFailure {
        match self {
            Self::Drain(error) => ReplayFailure::Output(error),
            Self::Row(error) => ReplayFailure::corrupt(snapshot, &error),
        }
    }
}
