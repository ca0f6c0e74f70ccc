//! Implements `chown -R USER:GROUP PATH...` for the init container of a member with a Local store, because the image
//! has no `chown` binary.

use std::ffi::OsString;
use std::io;
use std::os::unix::fs::lchown;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use thiserror::Error;

/// The name under which `main` calls [`chown`].
pub const NAME: &str = "chown";

#[derive(Debug, Error)]
enum ChownError {
    #[error("only -R USER:GROUP PATH... is supported, with numeric USER and GROUP")]
    Usage,
    #[error("{}: {source}", path.display())]
    File { path: PathBuf, source: io::Error },
}

/// Changes the ownership of the paths recursively, without following symlinks.
pub fn chown(args: impl Iterator<Item = OsString>) -> ExitCode {
    match run(args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => crate::exit::fail(format_args!("chown: {error}")),
    }
}

fn run(mut args: impl Iterator<Item = OsString>) -> Result<(), ChownError> {
    let recursive = args.next().is_some_and(|it| it == "-R");
    let owner = args.next().as_deref().and_then(|it| owner(it.to_str()?));
    let paths: Vec<PathBuf> = args.map(PathBuf::from).collect();
    let (true, Some(owner), false) = (recursive, owner, paths.is_empty()) else {
        return Err(ChownError::Usage);
    };
    for path in paths {
        all(path, owner).map_err(|(path, source)| ChownError::File { path, source })?;
    }
    Ok(())
}

/// Changes the ownership of a path recursively. An error includes the path that failed.
pub fn all(path: PathBuf, owner: (u32, u32)) -> Result<(), (PathBuf, io::Error)> {
    let mut left = vec![path];
    while let Some(path) = left.pop() {
        chown_entry(&path, owner, &mut left).map_err(|error| (path, error))?;
    }
    Ok(())
}

fn owner(text: &str) -> Option<(u32, u32)> {
    let (user, group) = text.split_once(':')?;
    Some((user.parse().ok()?, group.parse().ok()?))
}

fn chown_entry(path: &Path, (user, group): (u32, u32), left: &mut Vec<PathBuf>) -> io::Result<()> {
    lchown(path, Some(user), Some(group))?;
    if path.symlink_metadata()?.is_dir() {
        for entry in path.read_dir()? {
            left.push(entry?.path());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt as _, symlink};

    use super::*;

    fn args(words: &[&str], path: &Path) -> impl Iterator<Item = OsString> {
        let words = words.iter().map(OsString::from);
        words
            .chain([path.as_os_str().to_owned()])
            .collect::<Vec<_>>()
            .into_iter()
    }

    /// Only root can change the owner, so other users keep their own IDs.
    #[test]
    fn chown_is_recursive_and_follows_no_links() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("bucket");
        std::fs::create_dir_all(root.join("a/b")).unwrap();
        std::fs::write(root.join("a/b/c"), "").unwrap();
        let outside = dir.path().join("outside");
        std::fs::write(&outside, "").unwrap();
        symlink(&outside, root.join("link")).unwrap();
        symlink(dir.path(), root.join("up")).unwrap();
        let before = std::fs::metadata(&outside).unwrap();
        let to = match before.uid() {
            0 => (65532, 65532),
            uid => (uid, before.gid()),
        };
        run(args(&["-R", &format!("{}:{}", to.0, to.1)], &root)).unwrap();
        for path in ["", "a", "a/b", "a/b/c", "link", "up"] {
            let now = root.join(path).symlink_metadata().unwrap();
            assert_eq!((now.uid(), now.gid()), to, "{path}");
        }
        let after = std::fs::metadata(&outside).unwrap();
        assert_eq!((after.uid(), after.gid()), (before.uid(), before.gid()));
    }

    #[test]
    fn unsupported_arguments_and_missing_paths_are_reported() {
        let nowhere = Path::new("/nowhere/at/all");
        for words in [
            &["-R"][..],
            &["1:1"],
            &["-R", "nonroot:nonroot"],
            &["-v", "1:1"],
        ] {
            assert!(matches!(run(args(words, nowhere)), Err(ChownError::Usage)));
        }
        let error = run(args(&["-R", "1:1"], nowhere)).unwrap_err();
        assert!(
            error.to_string().starts_with("/nowhere/at/all: "),
            "{error}"
        );
    }
}
