//! `cargo xtask goldens DIR`: compares rendered objects with etcd-druid's output.
//!
//! `crates/operator-core/tests/etcd-druid-output/README.md` describes the directory layout.

mod case;
mod cli;
mod read;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use druid_operator_core::render::Difference;
use thiserror::Error;

pub use case::{Case, Objects, as_stored, rendered};
pub use cli::{Goldens, run};
pub use read::{ReadError, object};

#[derive(Clone, Debug, Default)]
pub struct Report {
    /// How many objects were compared.
    pub objects: usize,
    /// How many cases had objects to be compared.
    pub cases: usize,
    /// Unintended differences.
    pub differences: Vec<Found>,
    /// The number of intended differences, by kind and field path.
    pub meant: BTreeMap<String, usize>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Found {
    /// The directory of the case.
    pub case: String,
    /// Kind and name.
    pub object: String,
    pub difference: Difference,
}

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.case, self.object, self.difference)
    }
}

#[derive(Debug, Error)]
pub enum GoldensError {
    #[error("cannot list {}: {source}", path.display())]
    List {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("{} has no directory gate-off, gate-on, gate-off-copy or gate-on-copy that contains cases", .0.display())]
    Nothing(PathBuf),
    /// A case cannot be rendered at all.
    #[error("{case}: {why}")]
    Case { case: String, why: String },
}

/// Compares every case in a directory. Differences are reported in the result, not as errors.
pub fn compare(directory: &Path) -> Result<Report, GoldensError> {
    let mut report = Report::default();
    for case in cases(directory)? {
        case.compare(&mut report);
    }
    Ok(report)
}

/// Reads and renders every case in a directory. Fails if there are no cases.
pub fn cases(directory: &Path) -> Result<Vec<Case>, GoldensError> {
    let mut cases = Vec::new();
    for (folder, release) in case::FOLDERS {
        let path = directory.join(folder);
        if !path.is_dir() {
            continue;
        }
        for entry in listed(&path)? {
            if entry.is_dir() {
                let name = format!("{folder}/{}", file_name(&entry));
                cases.push(case::read(name, &entry, release)?);
            }
        }
    }
    if cases.is_empty() {
        return Err(GoldensError::Nothing(directory.to_owned()));
    }
    Ok(cases)
}

/// Returns the sorted entries of a directory.
fn listed(path: &Path) -> Result<Vec<PathBuf>, GoldensError> {
    let failed = |source| GoldensError::List {
        path: path.to_owned(),
        source,
    };
    let entries: Result<Vec<PathBuf>, std::io::Error> = std::fs::read_dir(path)
        .map_err(failed)?
        .map(|entry| entry.map(|entry| entry.path()))
        .collect();
    let mut entries = entries.map_err(failed)?;
    entries.sort();
    Ok(entries)
}

fn file_name(path: &Path) -> String {
    path.file_name()
        .map_or_default(|name| name.to_string_lossy().into_owned())
}
