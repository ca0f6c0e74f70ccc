//! Downloads tools from conda-forge, verifies their digests and caches them. Only files in a package's `bin/` are
//! extracted, and no install script runs.

use std::fs;
use std::path::{Path, PathBuf};

use sha2::{Digest as _, Sha256};
use thiserror::Error;

use crate::cache::{Cache, CacheError, file};
use crate::debian::{self, NoProgram, run};
use crate::fetch::{digest, download};
use crate::hex;

const CHANNEL: &str = "https://conda.anaconda.org/conda-forge/linux-64";

/// Packages whose binaries share a cache directory.
#[derive(Debug)]
pub struct Packages {
    /// Used in the directory name and in messages.
    pub name: &'static str,
    pub packages: &'static [Package],
    /// The remedy to print if the packages are unavailable.
    pub otherwise: &'static str,
}

#[derive(Debug)]
pub struct Package {
    /// The file name in the channel.
    pub file: &'static str,
    pub sha256: &'static str,
    pub megabytes: u64,
    /// The binaries to extract.
    pub programs: &'static [&'static str],
}

#[derive(Debug, Error)]
pub enum PackageError {
    #[error("no prebuilt {name} is available for {machine}; {otherwise}")]
    Machine {
        name: &'static str,
        /// `std::env::consts`.
        machine: String,
        otherwise: &'static str,
    },
    /// A download or extraction tool is missing.
    #[error(transparent)]
    Program(#[from] NoProgram),
    #[error("cannot download {url} ({why}); check network access, or {otherwise}")]
    Fetch {
        url: String,
        why: String,
        otherwise: &'static str,
    },
    #[error("{url} has an unexpected SHA-256 ({found}); {otherwise}")]
    Digest {
        url: String,
        found: String,
        otherwise: &'static str,
    },
    #[error("cannot extract {file}: {why}")]
    Unpack { file: &'static str, why: String },
    #[error(transparent)]
    Cache(#[from] CacheError),
}

impl Packages {
    /// Returns the directory with the binaries, after downloading the missing ones.
    pub fn directory(&self) -> Result<PathBuf, PackageError> {
        self.fetched(CHANNEL, &Cache::find()?)
    }

    fn fetched(&self, channel: &str, cache: &Cache) -> Result<PathBuf, PackageError> {
        let (name, key, all) = (self.name, self.key(), self.packages);
        cache.filled(name, &key, all, Package::is_in, |missing, dir| {
            self.has_machine()?;
            fs::create_dir_all(dir).map_err(file(dir))?;
            missing
                .iter()
                .try_for_each(|it| self.fetch(it, channel, cache, dir))
        })
    }

    /// Returns a cache key that changes with any package.
    fn key(&self) -> String {
        let all = self.packages.iter().map(|it| it.sha256);
        let hash = Sha256::digest(all.collect::<String>());
        hex(&hash.as_slice()[..8])
    }

    fn has_machine(&self) -> Result<(), PackageError> {
        let machine = [std::env::consts::OS, std::env::consts::ARCH].join(" on ");
        if machine == "linux on x86_64" {
            return Ok(());
        }
        Err(PackageError::Machine {
            name: self.name,
            machine,
            otherwise: self.otherwise,
        })
    }

    /// Downloads one package. Binaries are moved into place atomically, so an interrupted run can resume.
    fn fetch(
        &self,
        package: &Package,
        channel: &str,
        cache: &Cache,
        dir: &Path,
    ) -> Result<(), PackageError> {
        for tool in ["curl", "tar", "unzip", "zstd", "bzip2"] {
            debian::need(&format!("command -v {tool}"), tool)?;
        }
        let url = format!("{channel}/{}", package.file);
        let fresh = cache.unfinished()?;
        let archive = fresh.path().join("archive");
        eprintln!("fetching {} ({} MB)", package.file, package.megabytes);
        download(&url, &archive, package.megabytes).map_err(|why| PackageError::Fetch {
            url: url.clone(),
            why,
            otherwise: self.otherwise,
        })?;
        let found = digest(&archive).map_err(file(&archive))?;
        if found != package.sha256 {
            return Err(PackageError::Digest {
                url,
                found,
                otherwise: self.otherwise,
            });
        }
        package.unpack(&archive, fresh.path())?;
        for name in package.programs {
            let path = dir.join(name);
            fs::rename(fresh.path().join("bin").join(name), &path).map_err(file(&path))?;
        }
        Ok(())
    }
}

impl Package {
    fn is_in(&self, dir: &Path) -> bool {
        self.programs.iter().all(|it| dir.join(it).is_file())
    }

    fn unpack(&self, archive: &Path, to: &Path) -> Result<(), PackageError> {
        // A `.conda` file is a zip file that contains a tar archive.
        let line = if Path::new(self.file)
            .extension()
            .is_some_and(|it| it == "conda")
        {
            r#"archive=$1 to=$2; shift 2; unzip -p "$archive" 'pkg-*' | tar --zstd -xC "$to" "$@""#
        } else {
            r#"archive=$1 to=$2; shift 2; tar --bzip2 -xf "$archive" -C "$to" "$@""#
        };
        let programs = self.programs.iter().map(|it| format!("bin/{it}"));
        let paths = [archive, to].map(|it| it.display().to_string());
        let names: Vec<_> = paths.into_iter().chain(programs).collect();
        let words = ["-c", line, "unpack"].into_iter();
        let words: Vec<_> = words.chain(names.iter().map(String::as_str)).collect();
        run("sh", &words).map_err(|why| PackageError::Unpack {
            file: self.file,
            why,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A channel with one package, which has a program.
    fn channel(file: &'static str) -> (tempfile::TempDir, Package) {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(file);
        let line = format!(
            "cd {}; mkdir bin; echo '#!/bin/sh' >bin/one; chmod +x bin/one; tar --bzip2 -cf {file} bin",
            directory.path().display()
        );
        run("sh", &["-c", &line]).unwrap();
        let package = Package {
            file,
            sha256: digest(&path).unwrap().leak(),
            megabytes: 1,
            programs: &["one"],
        };
        (directory, package)
    }

    fn packages(package: Package) -> Packages {
        Packages {
            name: "some",
            packages: Vec::leak(vec![package]),
            otherwise: "install it",
        }
    }

    #[test]
    fn programs_are_fetched_once() {
        let (source, package) = channel("one-1-0.tar.bz2");
        let directory = tempfile::tempdir().unwrap();
        let cache = Cache::in_directory(directory.path());
        let url = format!("file://{}", source.path().display());
        let packages = packages(package);
        let dir = packages.fetched(&url, &cache).unwrap();
        assert!(run(dir.join("one").to_str().unwrap(), &[]).is_ok());
        drop(source);
        assert_eq!(packages.fetched(&url, &cache).unwrap(), dir);
    }

    #[test]
    fn failed_download_leaves_no_files_and_has_a_remedy() {
        let (source, mut package) = channel("one-1-0.tar.bz2");
        let directory = tempfile::tempdir().unwrap();
        let cache = Cache::in_directory(directory.path());
        let url = format!("file://{}", source.path().display());
        package.sha256 = "00";
        let packages = packages(package);
        let error = packages.fetched(&url, &cache).unwrap_err();
        assert!(matches!(error, PackageError::Digest { .. }), "{error}");
        assert!(error.to_string().ends_with("install it"), "{error}");
        drop(source);
        let error = packages.fetched(&url, &cache).unwrap_err();
        assert!(matches!(error, PackageError::Fetch { .. }), "{error}");
        let dir = cache.directory("some", &packages.key());
        assert_eq!(fs::read_dir(dir).unwrap().count(), 0);
    }
}
