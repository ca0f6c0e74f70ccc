//! Lists a Local store, with no knowledge beyond the names `KIND-FIRST-LAST-SECONDS`.

use std::fs;
use std::path::{Path, PathBuf};

/// Ordered as etcd-backup-restore orders snapshots.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Snapshot {
    pub(super) last: i64,
    seconds: i64,
    pub(super) first: i64,
    pub(super) kind: String,
    pub(super) path: PathBuf,
}

pub(super) fn list(directory: &Path) -> Vec<Snapshot> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        found.extend(list(&entry.path()));
        found.extend(parse(&entry.path()));
    }
    found.sort();
    found
}

fn parse(path: &Path) -> Option<Snapshot> {
    let mut parts = path.file_name()?.to_str()?.split(['-', '.']);
    let kind = parts.next().filter(|it| matches!(*it, "Full" | "Incr"))?;
    Some(Snapshot {
        first: parts.next()?.parse().ok()?,
        last: parts.next()?.parse().ok()?,
        seconds: parts.next()?.parse().ok()?,
        kind: kind.to_owned(),
        path: path.to_owned(),
    })
}
