//! Replaces a small file atomically and durably: after a crash or a power loss, it has the old or the new content.
//!
//! The new content is first written to `NAME.part`. That name is fixed, so the next write replaces what a crash has left.
//! A file must therefore have only one writer at a time.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use super::make_private;

/// Who may read the new file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readers {
    Owner,
    /// Whoever the umask allows.
    Default,
}

pub fn replace(path: &Path, content: &[u8], readers: Readers) -> io::Result<()> {
    Staged::write(path, content, readers)?.commit()
}

/// New content that is on the disk, but has not replaced the file yet.
#[derive(Debug)]
#[must_use]
pub struct Staged<'a> {
    path: &'a Path,
    part: PathBuf,
}

impl<'a> Staged<'a> {
    pub fn write(path: &'a Path, content: &[u8], readers: Readers) -> io::Result<Self> {
        let staged = Self {
            path,
            part: path.with_added_extension("part"),
        };

        let mut file = create(&staged.part, readers)?;
        file.write_all(content)
            .and_then(|()| file.sync_all())
            .inspect_err(|_| staged.discard())?;
        Ok(staged)
    }

    pub fn commit(self) -> io::Result<()> {
        fs::rename(&self.part, self.path).inspect_err(|_| self.discard())?;

        // The parent of a bare file name is the empty path.
        let directory = self.path.parent().filter(|parent| *parent != Path::new(""));
        sync_directory(directory.unwrap_or(Path::new(".")))
    }

    /// The caller reports the original error, so a failure to clean up is ignored.
    fn discard(&self) {
        let _ = fs::remove_file(&self.part);
    }
}

fn create(path: &Path, readers: Readers) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true);

    match readers {
        Readers::Default => options.open(path),
        Readers::Owner => {
            let file = options.mode(0o600).open(path)?;
            // The mode applies only to a new file, and kubelet's `fsGroup` widens that of a leftover.
            make_private(path)?;
            Ok(file)
        }
    }
}

/// Makes the creation, rename or removal of a directory's entries durable.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    match File::open(path)?.sync_all() {
        // Some network and shared file systems have no `fsync` for directories, and return `EINVAL`.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn file_keeps_its_content_until_the_commit() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state.json");
        replace(&path, b"old", Readers::Default).unwrap();

        let staged = Staged::write(&path, b"new", Readers::Default).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"old");

        staged.commit().unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn leftover_passes_on_neither_its_content_nor_its_mode() {
        let directory = tempfile::tempdir().unwrap();
        let leftover = directory.path().join("state.json.part");
        fs::write(&leftover, "a longer text").unwrap();
        fs::set_permissions(&leftover, fs::Permissions::from_mode(0o660)).unwrap();

        let path = directory.path().join("state.json");
        replace(&path, b"new", Readers::Owner).unwrap();

        assert_eq!(fs::read(&path).unwrap(), b"new");
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn failed_replacement_leaves_no_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state.json");
        fs::create_dir(&path).unwrap();

        replace(&path, b"new", Readers::Owner).unwrap_err();
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
