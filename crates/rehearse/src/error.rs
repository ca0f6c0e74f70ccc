//! Errors that prevent a rehearsal from running.

use std::path::PathBuf;

use druid_etcd::data_dir::DataDirError;
use druid_etcd::{self as etcd, endpoint::ParseEndpointError};
use thiserror::Error;

use super::faults::FaultError;
use super::host::HostError;
use super::source::SourceError;
use crate::lab::binaries::BinaryError;
use crate::lab::cluster::LabError;
use crate::load;
use crate::logic::versions::VersionError;
use crate::report::WriteReportError;

/// A failure of the rehearsal itself, which implies nothing about the upgrade.
#[derive(Debug, Error)]
pub(crate) enum RehearseError {
    #[error("{0}")]
    Binary(#[from] BinaryError),
    #[error("{0}")]
    Version(#[from] VersionError),
    #[error("{0}")]
    Source(#[from] SourceError),
    #[error("{0}")]
    Lab(#[from] LabError),
    #[error("{0}")]
    Fault(#[from] FaultError),
    #[error("{0}")]
    Host(#[from] HostError),
    /// The initial fill or the final read failed.
    #[error("{0}")]
    Load(#[from] load::Error),
    #[error("{0}")]
    Etcd(#[from] etcd::Error),
    #[error("{0}")]
    Endpoint(#[from] ParseEndpointError),
    #[error("{0}")]
    DataDir(#[from] DataDirError),
    #[error("{0}")]
    Report(#[from] WriteReportError),
    /// Another error that a full disk caused.
    #[error("the disk of {} is full; free up space, or set --dir to another disk ({error})", dir.display())]
    DiskFull {
        dir: PathBuf,
        error: Box<RehearseError>,
    },
    /// The load was stopped twice.
    #[error("the load recorded no results; please report this bug")]
    NoEvidence,
    #[error(
        "cannot evict the databases from the page cache: {0}; this requires fincore, and --dir on ext4 or XFS"
    )]
    Evict(std::io::Error),
    #[error("cannot locate the druid binary: {0}")]
    Program(std::io::Error),
    #[error("cannot install signal handlers: {0}")]
    Signals(std::io::Error),
    #[error("interrupted; all processes were stopped")]
    Interrupted,
}

impl RehearseError {
    /// Returns 130 for an interrupt, by shell convention, and 1 otherwise.
    pub(super) fn exit_code(&self) -> u8 {
        match self {
            Self::Interrupted => 130,
            Self::Binary(_)
            | Self::Version(_)
            | Self::Source(_)
            | Self::Lab(_)
            | Self::Fault(_)
            | Self::Host(_)
            | Self::Load(_)
            | Self::Etcd(_)
            | Self::Endpoint(_)
            | Self::DataDir(_)
            | Self::Report(_)
            | Self::NoEvidence
            | Self::DiskFull { .. }
            | Self::Evict(_)
            | Self::Program(_)
            | Self::Signals(_) => 1,
        }
    }
}
