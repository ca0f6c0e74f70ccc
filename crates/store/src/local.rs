//! A backup store in a local directory.
//!
//! This is hand-written because no library provides the required durability: each object is written to a temporary
//! file, synced and renamed, and then the directory is synced. A file with a snapshot name is therefore complete, even
//! after a crash. A missing root is an empty store, as in etcd-backup-restore, and the first upload creates it.
//!
//! Symbolic links are followed. Deleting a linked object removes only the link.

mod upload;
mod walk;

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;

use self::upload::{Uploads, is_upload};
use self::walk::{require_no_broken_link, walk};
use super::exclusions::ExcludeTag;
use super::{Body, ErrorKind, Listed, Store, StoreError, StoreFuture};

/// Timeout for a file system operation.
const DEADLINE: Duration = Duration::from_mins(1);

#[derive(Clone, Debug)]
pub struct Local {
    root: PathBuf,
    deadline: Duration,
    uploads: Arc<Uploads>,
}

impl Local {
    /// Creates a store under `root` without accessing the file system.
    pub fn new(root: PathBuf) -> Self {
        Self {
            root,
            deadline: DEADLINE,
            uploads: Arc::default(),
        }
    }

    fn failed(&self, verb: &'static str, key: &str, kind: ErrorKind) -> StoreError {
        StoreError {
            verb,
            object: self
                .root
                .join(key.trim_start_matches('/'))
                .display()
                .to_string(),
            kind,
        }
    }

    /// Returns the path of an object. Rejects keys that would resolve to another file.
    fn path(&self, verb: &'static str, key: &str) -> Result<PathBuf, StoreError> {
        let relative = key.trim_start_matches('/');
        let odd = |it: &str| matches!(it, "" | "." | "..") || it.contains('\0') || is_upload(it);
        if relative.split('/').any(odd) {
            let why = format!("the key {key:?} is not a valid file name");
            return Err(self.failed(verb, key, ErrorKind::Other(why)));
        }
        Ok(self.root.join(relative))
    }

    /// Runs a file system operation on a blocking thread, with a timeout.
    async fn run<T: Send + 'static>(
        &self,
        verb: &'static str,
        key: &str,
        blocking: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Result<T, StoreError> {
        let work = tokio::task::spawn_blocking(blocking);
        let kind = match tokio::time::timeout(self.deadline, work).await {
            Ok(Ok(Ok(done))) => return Ok(done),
            Ok(Ok(Err(error))) => of_io(&error),
            Ok(Err(died)) => ErrorKind::Other(died.to_string()),
            Err(_) => ErrorKind::TimedOut {
                seconds: self.deadline.as_secs(),
                tries: 1,
            },
        };
        Err(self.failed(verb, key, kind))
    }
}

impl Store for Local {
    fn list<'a>(&'a self, prefix: &'a str) -> StoreFuture<'a, Vec<Listed>> {
        let (root, below) = (self.root.clone(), prefix.to_owned());
        Box::pin(self.run("list", prefix, move || walk(&root, &below)))
    }

    fn head<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Option<Listed>> {
        Box::pin(async move {
            let path = self.path("read", key)?;
            let found = self.run("read", key, move || fs::metadata(path)).await;
            match found {
                Ok(file) if file.is_file() => Ok(Some(listed(key.to_owned(), Some(&file)))),
                Ok(_) => Ok(None),
                Err(error) if error.kind == ErrorKind::NotFound => Ok(None),
                Err(error) => Err(error),
            }
        })
    }

    fn get<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
        Box::pin(async move {
            let path = self.path("read", key)?;
            self.run("read", key, move || read(&path, range)).await
        })
    }

    fn put<'a>(&'a self, key: &'a str, body: Body) -> StoreFuture<'a, u64> {
        Box::pin(async move {
            let path = self.path("write", key)?;
            let uploads = Arc::clone(&self.uploads);
            let given_up = CancelOnDrop(Arc::new(AtomicBool::new(false)));
            let flag = Arc::clone(&given_up.0);
            let work =
                tokio::task::spawn_blocking(move || uploads.write(&path, body.pieces, &flag));
            // There is no timeout: writes and syncs cannot be canceled, and the producer controls how fast data
            // arrives.
            match work.await {
                Ok(Ok(bytes)) => Ok(bytes),
                Ok(Err(kind)) => Err(self.failed("write", key, kind)),
                Err(died) => Err(self.failed("write", key, ErrorKind::Other(died.to_string()))),
            }
        })
    }

    fn delete<'a>(&'a self, key: &'a str) -> StoreFuture<'a, ()> {
        Box::pin(async move {
            let path = self.path("delete", key)?;
            let gone = self.run("delete", key, move || {
                fs::remove_file(&path)?;
                path.parent().map_or(Ok(()), sync)
            });
            match gone.await {
                Err(error) if error.kind == ErrorKind::NotFound => Ok(()),
                answer => answer,
            }
        })
    }
}

/// Signals the writing thread when the caller drops the future.
struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn listed(key: String, file: Option<&fs::Metadata>) -> Listed {
    Listed {
        key,
        bytes: Some(file.map_or(0, fs::Metadata::len)),
        uploaded: file.and_then(|it| it.modified().ok()?.try_into().ok()),
        immutable_until: None,
        exclude_tag: ExcludeTag::Absent,
    }
}

fn of_io(error: &io::Error) -> ErrorKind {
    use io::ErrorKind as Io;
    let is = |kinds: &[Io]| kinds.contains(&error.kind());
    if is(&[Io::NotFound, Io::NotADirectory]) {
        ErrorKind::NotFound
    } else if is(&[Io::PermissionDenied, Io::ReadOnlyFilesystem]) {
        ErrorKind::Denied(error.to_string())
    } else if is(&[Io::StorageFull, Io::QuotaExceeded, Io::FileTooLarge]) {
        ErrorKind::Full
    } else {
        ErrorKind::Other(error.to_string())
    }
}

/// Converts a failure to create a directory.
fn create_error(directory: &Path, error: &io::Error) -> ErrorKind {
    let kind = of_io(error);
    if matches!(kind, ErrorKind::NotFound | ErrorKind::Other(_)) {
        let directory = directory.display();
        return ErrorKind::Other(format!(
            "cannot create the directory {directory} ({error}); check --store-container"
        ));
    }
    kind
}

fn read(path: &Path, range: Range<u64>) -> io::Result<Bytes> {
    let mut file = File::open(path)?;
    let there = file.metadata()?.len().saturating_sub(range.start);
    let wanted = range.end.saturating_sub(range.start).min(there);
    file.seek(SeekFrom::Start(range.start))?;
    let mut bytes = Vec::with_capacity(usize::try_from(wanted).unwrap_or(0));
    file.take(wanted).read_to_end(&mut bytes)?;
    Ok(bytes.into())
}

/// Creates a directory and its parents, syncing each before it is used.
fn create_dir(directory: &Path) -> io::Result<()> {
    match fs::metadata(directory) {
        Ok(it) if it.is_dir() => return Ok(()),
        Ok(_) => return Err(io::ErrorKind::AlreadyExists.into()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => require_no_broken_link(directory)?,
        Err(error) => return Err(error),
    }
    let above = directory.parent().filter(|it| !it.as_os_str().is_empty());
    if let Some(above) = above {
        create_dir(above)?;
    }
    match DirBuilder::new().mode(0o700).create(directory) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => above.map_or(Ok(()), sync),
    }
}

/// Syncs a directory's entries to disk.
fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests;
