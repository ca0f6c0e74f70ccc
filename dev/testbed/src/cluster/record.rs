//! The persistent record of a named cluster's processes and network.

use std::io;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::layout::{Layout, write_private};
use super::network::Network;
use super::process::Identity;

#[derive(Debug, Error)]
pub(crate) enum RecordError {
    #[error("{}: {source}; check disk space and permissions", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error(
        "{} is corrupt ({source}); kill the processes that use its directory (see `ps -ef`), then delete the file",
        path.display()
    )]
    Parse {
        path: PathBuf,
        source: serde_json::Error,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    /// An API server alone.
    ControlPlane,
    /// With a node that runs pods.
    Node,
    /// With this many nodes beside the control plane.
    Workers(u8),
}

/// The content of `cluster.json`, rewritten after each process starts.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) kind: Kind,
    /// The API server's URL, once known.
    pub(crate) server: Option<String>,
    /// The node's network.
    pub(crate) network: Option<Network>,
    /// In the order in which they were started.
    pub(crate) processes: Vec<Process>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Process {
    pub(crate) name: String,
    #[serde(flatten)]
    pub(crate) identity: Identity,
}

impl Record {
    pub(super) fn new(kind: Kind) -> Self {
        Self {
            kind,
            server: None,
            network: None,
            processes: Vec::new(),
        }
    }

    /// Returns the node's init process.
    pub(crate) fn init(&self) -> Option<&Identity> {
        let mut processes = self.processes.iter();
        processes
            .find(|process| self.kind != Kind::ControlPlane && process.name == "init")
            .map(|process| &process.identity)
    }

    pub(super) fn write(&self, layout: &Layout) -> Result<(), RecordError> {
        let path = path(layout);
        let text = serde_json::to_string_pretty(self).map_err(|source| RecordError::Parse {
            path: path.clone(),
            source,
        })?;
        // Write atomically, because a partial record would lose track of processes.
        let fresh = path.with_extension("json.new");
        write_private(&fresh, &text)
            .and_then(|()| std::fs::rename(&fresh, &path))
            .map_err(|source| RecordError::File { path, source })
    }

    /// Returns the name of the first process that has exited.
    pub(crate) fn ended(&self) -> Option<&str> {
        self.processes
            .iter()
            .find(|process| !process.identity.is_running())
            .map(|process| process.name.as_str())
    }
}

pub(super) fn path(layout: &Layout) -> PathBuf {
    layout.directory().join("cluster.json")
}

/// Reads the record, if it exists.
pub(super) fn read(layout: &Layout) -> Result<Option<Record>, RecordError> {
    let path = path(layout);
    match std::fs::read_to_string(&path) {
        Ok(text) => serde_json::from_str(&text)
            .map(Some)
            .map_err(|source| RecordError::Parse { path, source }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(RecordError::File { path, source }),
    }
}
