//! Copies container logs to the report while the test runs, because the kubelet deletes them with the pod.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

pub(super) struct PodLogs {
    /// The directory `/var/log/pods` of each node.
    sources: Vec<PathBuf>,
    destination: PathBuf,
    /// Each log and its copy. An open log stays readable after its deletion.
    open: BTreeMap<PathBuf, (File, File)>,
}

impl PodLogs {
    pub(super) fn new(sources: Vec<PathBuf>, destination: &Path) -> Self {
        Self {
            sources,
            destination: destination.to_owned(),
            open: BTreeMap::new(),
        }
    }

    /// Appends new lines to `POD-CONTAINER.log`. Errors are ignored, because partial logs are still useful.
    pub(super) fn copy(&mut self) {
        let pods = self.sources.iter().cloned().flat_map(children);
        for path in pods.flat_map(children).flat_map(children) {
            if let Entry::Vacant(entry) = self.open.entry(path)
                && let Some(files) = open(entry.key(), &self.destination)
            {
                entry.insert(files);
            }
        }
        self.open.retain(|path, (log, copy)| {
            let exists = path.exists();
            let _ = io::copy(log, copy);
            exists
        });
    }
}

fn children(directory: PathBuf) -> impl Iterator<Item = PathBuf> {
    std::fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .map(|it| it.path())
}

/// Opens `NAMESPACE_POD_UID/CONTAINER/RESTART.log` and its copy.
fn open(path: &Path, destination: &Path) -> Option<(File, File)> {
    let mut parts = path.to_str()?.strip_suffix(".log")?.rsplit('/');
    let container = parts.nth(1)?;
    let pod = parts.next()?.split('_').nth(1)?;
    let copy = destination.join(format!("{pod}-{container}.log"));
    let copy = File::options().create(true).append(true).open(copy);
    Some((File::open(path).ok()?, copy.ok()?))
}
