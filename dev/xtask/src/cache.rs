//! The cache of tools that tests run. It is outside the repository by default, so that clones share it.

use std::ffi::OsString;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use thiserror::Error;

use crate::step_times::Step;

/// A file in the cache could not be read, written or moved.
#[derive(Debug, Error)]
#[error(
    "cannot use the tool cache at {}: {source}; free disk space or set DRUID_CACHE to another directory",
    path.display()
)]
pub struct CacheError {
    path: PathBuf,
    source: io::Error,
}

/// Returns a `map_err` adapter that adds the path.
pub fn file(path: &Path) -> impl Fn(io::Error) -> CacheError + use<> {
    let path = path.to_owned();
    move |source| CacheError {
        path: path.clone(),
        source,
    }
}

/// The number of versions of a tool that are always kept.
const KEPT: usize = 3;
/// Versions used within this time of the latest one are also kept, because a running cluster may need them.
const IN_USE_FOR: Duration = Duration::from_hours(24);
/// The name prefix of staging directories.
const UNFINISHED: &str = "unfinished-";
/// A marker file whose modification time records the last use.
const USED: &str = ".used";

#[derive(Debug)]
pub struct Cache {
    directory: PathBuf,
}

impl Cache {
    /// Finds the cache: `DRUID_CACHE`, the user's cache directory, or a directory under `target/`.
    pub fn find() -> Result<Self, CacheError> {
        let in_clone = crate::root().join("target/tools/cache");
        Self::first_of(roots(|name| std::env::var_os(name), in_clone))
    }

    /// Selects the first writable directory.
    fn first_of(places: Vec<PathBuf>) -> Result<Self, CacheError> {
        let mut failed = None;
        for directory in places {
            let created = fs::create_dir_all(&directory);
            match created.and_then(|()| tempfile::tempfile_in(&directory)) {
                Ok(_) => return Ok(Self { directory }),
                Err(error) => failed = Some(file(&directory)(error)),
            }
        }
        Err(failed.unwrap_or_else(|| file(Path::new("target"))(io::ErrorKind::NotFound.into())))
    }

    pub fn in_directory(directory: &Path) -> Self {
        let directory = directory.to_owned();
        Self { directory }
    }

    /// Returns the directory of a cache entry. `key` identifies the inputs that produced the entry.
    pub fn directory(&self, name: &str, key: &str) -> PathBuf {
        self.directory.join(format!("{name}-{key}"))
    }

    /// Returns the directory for the binary of a released commit. It is never evicted.
    pub fn released(&self, commit: &str) -> PathBuf {
        self.directory.join("released").join(commit)
    }

    /// Returns the directory of a cache entry, after calling `make` for the missing items. `make` runs under a lock, so
    /// concurrent callers create each item once.
    pub fn filled<T, E: From<CacheError>>(
        &self,
        name: &str,
        key: &str,
        wanted: &[T],
        is_in: impl Fn(&T, &Path) -> bool,
        make: impl FnOnce(&[&T], &Path) -> Result<(), E>,
    ) -> Result<PathBuf, E> {
        let directory = self.directory(name, key);
        let missing = || -> Vec<_> { wanted.iter().filter(|it| !is_in(it, &directory)).collect() };
        if missing().is_empty() {
            mark_used(&directory);
            return Ok(directory);
        }
        let _alone = self.lock()?;
        let missing = missing();
        if !missing.is_empty() {
            let _step = Step::start(format!("install {name}"));
            make(&missing, &directory)?;
        }
        mark_used(&directory);
        self.remove_old(name);
        Ok(directory)
    }

    /// Locks the cache across processes and removes abandoned staging directories.
    fn lock(&self) -> Result<File, CacheError> {
        let failed = file(&self.directory);
        let lock = File::open(&self.directory).map_err(&failed)?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                eprintln!("waiting for another process to release the tool cache");
                lock.lock().map_err(&failed)?;
            }
            Err(TryLockError::Error(error)) => return Err(failed(error)),
        }
        for (path, _) in self.directories(UNFINISHED) {
            let _ = fs::remove_dir_all(path);
        }
        Ok(lock)
    }

    /// Creates a staging directory that is removed on drop.
    pub fn unfinished(&self) -> Result<tempfile::TempDir, CacheError> {
        tempfile::Builder::new()
            .prefix(UNFINISHED)
            .tempdir_in(&self.directory)
            .map_err(file(&self.directory))
    }

    /// Removes unused versions of a tool. Running processes are not affected.
    fn remove_old(&self, name: &str) {
        for path in old(self.directories(&format!("{name}-"))) {
            let _ = fs::remove_dir_all(path);
        }
    }

    /// Lists the directories with a name prefix, each with the time of its last use.
    fn directories(&self, start: &str) -> Vec<(PathBuf, SystemTime)> {
        let entries = fs::read_dir(&self.directory)
            .into_iter()
            .flatten()
            .flatten();
        let named = entries.filter(|it| {
            it.file_name()
                .as_encoded_bytes()
                .starts_with(start.as_bytes())
        });
        let used = |path: &Path| {
            let mark = fs::metadata(path.join(USED)).or_else(|_| fs::metadata(path));
            mark.and_then(|it| it.modified())
                .unwrap_or(SystemTime::UNIX_EPOCH)
        };
        named.map(|it| (it.path(), used(&it.path()))).collect()
    }
}

/// Protects an entry from eviction.
fn mark_used(directory: &Path) {
    let _ = fs::write(directory.join(USED), "");
}

/// Returns the candidate locations in order of preference. `DRUID_CACHE` has no fallback.
fn roots(variable: impl Fn(&str) -> Option<OsString>, in_clone: PathBuf) -> Vec<PathBuf> {
    let path = |name| {
        variable(name)
            .filter(|it| !it.is_empty())
            .map(PathBuf::from)
    };
    if let Some(named) = path("DRUID_CACHE") {
        return vec![named];
    }
    let caches = path("XDG_CACHE_HOME").or_else(|| Some(path("HOME")?.join(".cache")));
    let caches = caches.filter(|it| it.is_absolute());
    caches
        .map(|it| it.join("druid"))
        .into_iter()
        .chain([in_clone])
        .collect()
}

/// Selects the versions of a tool to evict.
fn old(mut all: Vec<(PathBuf, SystemTime)>) -> Vec<PathBuf> {
    all.sort_by_key(|(_, used)| std::cmp::Reverse(*used));
    let Some((_, newest)) = all.first().cloned() else {
        return Vec::new();
    };
    let rest = all.into_iter().skip(KEPT);
    let is_old = |used: SystemTime| newest.duration_since(used).is_ok_and(|it| it > IN_USE_FOR);
    rest.filter(|(_, used)| is_old(*used))
        .map(|(path, _)| path)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn places_with(variables: &[(&str, &str)]) -> Vec<PathBuf> {
        let variable = |name: &str| {
            let found = variables.iter().find(|(it, _)| *it == name);
            found.map(|(_, value)| OsString::from(value))
        };
        roots(variable, "/clone".into())
    }

    #[test]
    fn cache_location_follows_the_environment() {
        let home = ("HOME", "/home/me");
        for (variables, expected) in [
            (&[][..], &["/clone"][..]),
            (&[home], &["/home/me/.cache/druid", "/clone"]),
            (&[home, ("XDG_CACHE_HOME", "/x")], &["/x/druid", "/clone"]),
            (&[home, ("XDG_CACHE_HOME", "x")], &["/clone"]),
            (
                &[home, ("DRUID_CACHE", "")],
                &["/home/me/.cache/druid", "/clone"],
            ),
            (&[home, ("DRUID_CACHE", "/d")], &["/d"]),
        ] {
            let expected: Vec<_> = expected.iter().map(PathBuf::from).collect();
            assert_eq!(places_with(variables), expected, "{variables:?}");
        }
    }

    #[test]
    fn first_writable_directory_is_used() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("file");
        fs::write(&file, "").unwrap();
        let (bad, good) = (file.join("druid"), directory.path().join("a/b"));
        let found = Cache::first_of(vec![bad.clone(), good.clone()]).unwrap();
        assert_eq!(found.directory, good);
        let error = Cache::first_of(vec![bad]).unwrap_err().to_string();
        assert!(error.contains("DRUID_CACHE"), "{error}");
    }

    #[test]
    fn eviction_keeps_recently_used_entries() {
        let at = |hours| SystemTime::UNIX_EPOCH + Duration::from_hours(hours);
        let all = [
            ("a", 1),
            ("b", 100),
            ("c", 2),
            ("d", 99),
            ("e", 77),
            ("f", 3),
        ];
        let all = |count| {
            all[..count]
                .iter()
                .map(|(name, hours)| (name.into(), at(*hours)))
        };
        assert_eq!(
            old(all(6).collect()),
            [PathBuf::from("f"), "c".into(), "a".into()]
        );
        assert!(old(all(3).collect()).is_empty());
        let recent = (0..5).map(|it| (PathBuf::from(it.to_string()), at(it)));
        assert!(old(recent.collect()).is_empty());
    }

    #[test]
    fn locking_removes_abandoned_staging_directories() {
        let directory = tempfile::tempdir().unwrap();
        let cache = Cache::in_directory(directory.path());
        let left = cache.unfinished().unwrap().keep();
        let built = cache.directory("one", "key");
        fs::create_dir(&built).unwrap();
        let _lock = cache.lock().unwrap();
        assert!(!left.exists());
        assert!(built.exists());
    }

    #[test]
    fn lock_is_exclusive() {
        let directory = tempfile::tempdir().unwrap();
        let cache = Cache::in_directory(directory.path());
        let first = cache.lock().unwrap();
        let (sender, second) = std::sync::mpsc::channel();
        std::thread::scope(|scope| {
            scope.spawn(|| sender.send(cache.lock().is_ok()));
            assert!(second.recv_timeout(Duration::from_millis(200)).is_err());
            drop(first);
            assert!(second.recv_timeout(Duration::from_secs(30)).unwrap());
        });
    }
}
