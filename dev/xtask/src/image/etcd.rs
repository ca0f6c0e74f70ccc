//! Obtains the etcd binary for an image, from [`crate::etcd`] or a release archive, and verifies its SHA-256.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use thiserror::Error;

use super::archive::architecture;
use crate::etcd::LATEST_PATCHES;
use crate::etcd_versions::{self, DOWNLOAD_URL, Digest, EtcdVersions, ListError};
use crate::fetch;

/// The etcd versions that the feature gate chooses between.
pub const RELEASES: [&str; 2] = ["3.4.34", "3.5.27"];
/// The etcd version in the image of the operator, the sidecars and Jobs. They never start etcd, but vulnerability
/// scanners report the binary, so this is a recent patch.
pub const OPERATOR_RELEASE: &str = LATEST_PATCHES[0];

#[derive(Debug, Error)]
pub enum EtcdError {
    #[error(transparent)]
    List(#[from] ListError),
    #[error(
        "{} has no digest of etcd {release} for {}; run `cargo xtask add-etcd {release}`, or pass --sha256 with the \
         archive's digest from {DOWNLOAD_URL}/v{release}/SHA256SUMS",
        etcd_versions::FILE,
        architecture()
    )]
    Unlisted { release: String },
    #[error("{0}, or pass --archives to use etcd's official archives")]
    Unavailable(crate::etcd::EtcdError),
    #[error("cannot download {url} ({why}); download it manually to {}", path.display())]
    Fetch {
        url: String,
        why: String,
        path: PathBuf,
    },
    #[error("cannot extract etcd from {}: {why}; delete the file to download it again", path.display())]
    Unpack { path: PathBuf, why: String },
    #[error("{}: the etcd binary does not match release {release} (SHA-256 {found}); delete the file", path.display())]
    Digest {
        path: PathBuf,
        release: String,
        found: String,
    },
    #[error(
        "{}: the SHA-256 is {found}, not {expected}; check the expected digest, or delete the file to download it again",
        path.display()
    )]
    ArchiveDigest {
        path: PathBuf,
        expected: String,
        found: String,
    },
    #[error("{}: {source}", path.display())]
    File { path: PathBuf, source: io::Error },
}

/// Returns the binary for a development image. A copy of an official binary must match its digest in the list, and Go
/// verifies the sources of the others.
pub fn development_etcd(release: &str) -> Result<PathBuf, EtcdError> {
    let path = crate::etcd::path(release).map_err(EtcdError::Unavailable)?;
    if let Some(Digest::Binary(expected)) = EtcdVersions::load()?.digest(release, architecture()) {
        verify_binary(release, &path, expected, &path)?;
    }
    Ok(path)
}

/// Extracts etcd from the release archive in `archives`, and downloads the archive if it is missing. `sha256` is the
/// digest of the archive; it is required unless the release is in [`EtcdVersions`].
///
/// # Errors
/// The archive is unavailable, or a digest does not match.
pub fn of_archives(
    release: &str,
    sha256: Option<&str>,
    archives: &Path,
    to: &Path,
) -> Result<PathBuf, EtcdError> {
    let digest = match sha256 {
        Some(sha256) => Digest::Archive(sha256.to_owned()),
        None => listed_digest(release)?,
    };
    extract_verified(release, &digest, DOWNLOAD_URL, archives, to)
}

fn listed_digest(release: &str) -> Result<Digest, EtcdError> {
    let list = EtcdVersions::load()?;
    let digest = list.digest(release, architecture()).cloned();
    digest.ok_or_else(|| EtcdError::Unlisted {
        release: release.to_owned(),
    })
}

fn extract_verified(
    release: &str,
    digest: &Digest,
    published: &str,
    archives: &Path,
    to: &Path,
) -> Result<PathBuf, EtcdError> {
    let archive = find_archive(release, published, archives)?;
    match digest {
        Digest::Archive(expected) => {
            verify_archive(&archive, expected)?;
            extract(release, &archive, to)
        }
        Digest::Binary(expected) => {
            let binary = extract(release, &archive, to)?;
            verify_binary(release, &binary, expected, &archive)?;
            Ok(binary)
        }
    }
}

fn verify_archive(archive: &Path, expected: &str) -> Result<(), EtcdError> {
    let found = fetch::digest(archive).map_err(file(archive))?;
    if found.eq_ignore_ascii_case(expected) {
        return Ok(());
    }
    Err(EtcdError::ArchiveDigest {
        path: archive.to_owned(),
        expected: expected.to_owned(),
        found,
    })
}

/// An error names `origin`, the file that the binary came from.
fn verify_binary(
    release: &str,
    binary: &Path,
    expected: &str,
    origin: &Path,
) -> Result<(), EtcdError> {
    let found = fetch::digest(binary).map_err(file(binary))?;
    if found.eq_ignore_ascii_case(expected) {
        return Ok(());
    }
    Err(EtcdError::Digest {
        path: origin.to_owned(),
        release: release.to_owned(),
        found,
    })
}

fn archive_name(release: &str) -> String {
    etcd_versions::archive_stem(release, architecture())
}

fn find_archive(release: &str, published: &str, archives: &Path) -> Result<PathBuf, EtcdError> {
    let name = archive_name(release);
    let archive = archives.join(format!("{name}.tar.gz"));
    if !archive.is_file() {
        download(&format!("{published}/v{release}/{name}.tar.gz"), &archive)?;
    }
    Ok(archive)
}

/// The path inside the archive contains the version, so a renamed archive of another version fails here.
fn extract(release: &str, archive: &Path, to: &Path) -> Result<PathBuf, EtcdError> {
    let name = archive_name(release);
    let path = to.join(format!("etcd-{release}"));
    let output = Command::new("tar")
        .args(["--extract", "--gzip", "--to-stdout", "--file"])
        .arg(archive)
        .arg(format!("{name}/etcd"))
        .stdin(Stdio::null())
        .stdout(File::create(&path).map_err(file(&path))?)
        .output()
        .map_err(file(Path::new("tar")))?;
    if !output.status.success() {
        let text = String::from_utf8_lossy(&output.stderr);
        return Err(EtcdError::Unpack {
            why: text.lines().next().unwrap_or_default().to_owned(),
            path: archive.to_owned(),
        });
    }

    // A release rehearses with this file.
    fs::set_permissions(&path, Permissions::from_mode(0o755)).map_err(file(&path))?;
    Ok(path)
}

/// Downloads an archive. A failed download leaves no partial file.
fn download(url: &str, archive: &Path) -> Result<(), EtcdError> {
    let directory = archive.parent().unwrap_or(Path::new("."));
    fs::create_dir_all(directory).map_err(file(directory))?;
    let fresh = tempfile::NamedTempFile::new_in(directory).map_err(file(directory))?;
    eprintln!("fetching {url}");
    fetch::download(url, fresh.path(), 20).map_err(|why| EtcdError::Fetch {
        url: url.to_owned(),
        why,
        path: archive.to_owned(),
    })?;
    let persisted = fresh.persist(archive);
    persisted.map_err(|error| file(archive)(error.error))?;
    Ok(())
}

fn file(path: &Path) -> impl FnOnce(io::Error) -> EtcdError + use<> {
    let path = path.to_owned();
    move |source| EtcdError::File { path, source }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a release archive in the layout of etcd's download site.
    fn published(content: &str) -> (tempfile::TempDir, Digest) {
        let directory = tempfile::tempdir().unwrap();
        let name = format!("etcd-v3.5.27-linux-{}", architecture());
        let line = format!(
            "mkdir -p v3.5.27 {name} && printf %s '{content}' >{name}/etcd && tar -czf v3.5.27/{name}.tar.gz {name}"
        );
        crate::debian::run_in(directory.path(), "sh", &["-c", &line]).unwrap();
        let sha256 = fetch::digest(&directory.path().join(&name).join("etcd")).unwrap();
        (directory, Digest::Binary(sha256))
    }

    #[test]
    fn archive_is_downloaded_once() {
        let (site, digest) = published("one");
        let url = format!("file://{}", site.path().display());
        let place = tempfile::tempdir().unwrap();
        let archives = place.path().join("archives");
        let path = extract_verified("3.5.27", &digest, &url, &archives, place.path()).unwrap();
        assert_eq!(fs::read(path).unwrap(), b"one");
        drop(site);
        assert!(extract_verified("3.5.27", &digest, &url, &archives, place.path()).is_ok());
    }

    #[test]
    fn binary_with_a_wrong_digest_is_rejected() {
        let (site, digest) = published("one");
        let (other, _) = published("other");
        let place = tempfile::tempdir().unwrap();
        let archives = other.path().join("v3.5.27");
        let url = format!("file://{}", site.path().display());
        let error = extract_verified("3.5.27", &digest, &url, &archives, place.path()).unwrap_err();
        assert!(matches!(error, EtcdError::Digest { .. }), "{error}");
        // The listed digest applies, whatever the directory contains.
        let error = of_archives("3.5.27", None, &archives, place.path()).unwrap_err();
        assert!(matches!(error, EtcdError::Digest { .. }), "{error}");
    }

    #[test]
    fn truncated_or_unavailable_archive_is_an_error() {
        let (site, digest) = published("one");
        let archives = site.path().join("v3.5.27");
        let archive = archives.join(format!("etcd-v3.5.27-linux-{}.tar.gz", architecture()));
        let whole = fs::read(&archive).unwrap();
        fs::write(&archive, &whole[..whole.len() / 2]).unwrap();
        let place = tempfile::tempdir().unwrap();
        let error = extract_verified(
            "3.5.27",
            &digest,
            "file:///nonexistent",
            &archives,
            place.path(),
        )
        .unwrap_err();
        assert!(matches!(error, EtcdError::Unpack { .. }), "{error}");
        let empty = place.path().join("archives");
        let error = extract_verified(
            "3.5.27",
            &digest,
            "file:///nonexistent",
            &empty,
            place.path(),
        )
        .unwrap_err();
        assert!(matches!(error, EtcdError::Fetch { .. }), "{error}");
        assert_eq!(fs::read_dir(empty).unwrap().count(), 0);
    }

    #[test]
    fn any_patch_release_is_accepted_with_the_digest_of_its_archive() {
        let directory = tempfile::tempdir().unwrap();
        let (here, name) = (directory.path(), archive_name("3.4.45"));
        let line =
            format!("mkdir {name} && printf new >{name}/etcd && tar -czf {name}.tar.gz {name}");
        crate::debian::run_in(here, "sh", &["-c", &line]).unwrap();
        let archive = here.join(format!("{name}.tar.gz"));
        let sha256 = fetch::digest(&archive).unwrap();
        let path = of_archives("3.4.45", Some(&sha256), here, here).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(
            fs::metadata(path).unwrap().permissions().mode() & 0o777,
            0o755
        );

        let error = of_archives("3.4.45", None, here, here).unwrap_err();
        assert!(error.to_string().contains("--sha256"), "{error}");
        let error = of_archives("3.4.45", Some(&"0".repeat(64)), here, here).unwrap_err();
        assert!(matches!(error, EtcdError::ArchiveDigest { .. }), "{error}");
        fs::rename(archive, here.join(archive_name("3.4.44") + ".tar.gz")).unwrap();
        let error = of_archives("3.4.44", Some(&sha256), here, here).unwrap_err();
        assert!(matches!(error, EtcdError::Unpack { .. }), "{error}");
    }
}
