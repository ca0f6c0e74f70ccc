//! Lists a local store through its symbolic links. A broken link that may hide backups is an error, because the store
//! would otherwise appear empty or older than it is.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use druid_backup_core::names::Name;
use druid_backup_core::timeline;

use super::{is_upload, listed, of_io};
use crate::{ErrorKind, Listed};

/// Directories that link to each other multiply the paths to a file.
const MAX_LINKED_DIRECTORIES: usize = 1000;

/// A directory that is still to be listed.
struct Pending {
    /// The key prefix: empty, or with a trailing slash.
    prefix: String,
    /// The device and inode of each directory that led here.
    ancestors: Vec<(u64, u64)>,
}

/// Lists the files whose keys start with `prefix`.
pub(super) fn walk(root: &Path, prefix: &str) -> io::Result<Vec<Listed>> {
    // Only the directory that the prefix ends in has to be walked.
    let start = prefix.trim_end_matches(|it| it != '/');
    let (mut found, mut links) = (Vec::new(), 0);
    if start.split('/').any(|it| matches!(it, "." | "..")) {
        return Ok(found);
    }
    let mut to_do = vec![Pending {
        prefix: start.to_owned(),
        ancestors: Vec::new(),
    }];
    while let Some(mut directory) = to_do.pop() {
        let path = root.join(directory.prefix.trim_matches('/'));
        let Some((entries, id)) = open(&path)? else {
            continue;
        };
        // The files of a cycle are listed once more, because `v2` may link to its own parent.
        let is_cycle = directory.ancestors.contains(&id);
        directory.ancestors.push(id);
        for entry in entries {
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else {
                continue;
            };
            let (key, path) = (format!("{}{name}", directory.prefix), entry.path());
            if !key.starts_with(prefix) || is_upload(&name) {
                continue;
            }
            match fs::metadata(&path) {
                Ok(file) if file.is_file() => found.push(listed(key, Some(&file))),
                Ok(file) if file.is_dir() && !is_cycle => {
                    links += usize::from(path.is_symlink());
                    to_do.push(Pending {
                        prefix: format!("{key}/"),
                        ancestors: directory.ancestors.clone(),
                    });
                }
                Ok(_) => {}
                Err(error) if path.is_symlink() => {
                    if may_hide_backups(&directory.prefix, &name) {
                        return Err(broken_link(&path, &error));
                    }
                    // A stale link such as `latest` appears as a foreign object, and does not stop backups.
                    found.push(listed(key, None));
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        if links > MAX_LINKED_DIRECTORIES {
            return Err(io::Error::other(
                "too many symbolic links to directories; remove those that the store does not need",
            ));
        }
    }
    Ok(found)
}

/// Returns the entries, device and inode of a directory, or `None` if it counts as empty.
fn open(path: &Path) -> io::Result<Option<(fs::ReadDir, (u64, u64))>> {
    match fs::metadata(path).and_then(|it| Ok((fs::read_dir(path)?, (it.dev(), it.ino())))) {
        Ok(opened) => Ok(Some(opened)),
        // The directory never existed or was just removed.
        Err(error) if of_io(&error) == ErrorKind::NotFound => {
            require_no_broken_link(path).map(|()| None)
        }
        // A link often leads to the root of another file system.
        Err(_) if path.ends_with("lost+found") => Ok(None),
        Err(error) => Err(error),
    }
}

fn may_hide_backups(directory: &str, name: &str) -> bool {
    matches!(name, "v1" | "v2" | timeline::DIRECTORY)
        || matches!(
            directory.rsplit('/').nth(1),
            Some("v1" | timeline::DIRECTORY)
        )
        || Name::parse(name).is_ok()
}

/// Fails if a path is missing only because it leads through a broken link, for example to an unmounted disk.
pub(super) fn require_no_broken_link(path: &Path) -> io::Result<()> {
    // A trailing slash would hide that the last component is a link.
    for link in path
        .components()
        .as_path()
        .ancestors()
        .filter(|it| it.is_symlink())
    {
        fs::metadata(link).map_err(|error| broken_link(link, &error))?;
    }
    Ok(())
}

fn broken_link(link: &Path, error: &io::Error) -> io::Error {
    io::Error::other(format!(
        "cannot follow the symbolic link {}: {error}; make its target available, or remove the link",
        link.display()
    ))
}
