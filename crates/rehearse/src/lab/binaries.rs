//! Locates etcd: `--etcd VERSION=PATH`, then `--etcd-dir`, then the PATH, then the binaries bundled in `druid-etcd`. A
//! binary that reports an unexpected version is rejected before the cluster starts.

mod copies;

use std::collections::BTreeMap;
use std::env;
use std::fmt;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::str::FromStr;
use std::time::Duration;

use druid_upgrade::etcd::version::{Minor, Version};
use druid_upgrade::etcd::version_selector::{ParseSelectorError, VersionSelector};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use thiserror::Error;
use tokio::process::Command;

use copies::{Copies, UnpackError};

/// The value of `--etcd`: a version and its binary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EtcdFlag {
    pub(crate) version: VersionSelector,
    pub(crate) path: PathBuf,
}

#[derive(Debug, PartialEq, Eq, Error)]
pub(crate) enum ParseEtcdAtError {
    /// The `=` or the path after it is missing.
    #[error("`{0}` is not VERSION=PATH; write for example 3.5.27=/usr/local/bin/etcd")]
    Shape(String),
    /// The part before `=` is not a valid version.
    #[error("{0}")]
    Version(#[from] ParseSelectorError),
}

impl FromStr for EtcdFlag {
    type Err = ParseEtcdAtError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split_once('=') {
            Some((version, path)) if !path.is_empty() => Ok(Self {
                version: version.parse()?,
                path: PathBuf::from(path),
            }),
            Some(_) | None => Err(ParseEtcdAtError::Shape(text.to_owned())),
        }
    }
}

/// The search locations for etcd binaries.
#[derive(Clone, Debug)]
pub(crate) struct Binaries {
    named: BTreeMap<VersionSelector, PathBuf>,
    dir: Option<PathBuf>,
    search: Vec<PathBuf>,
    copies: Option<Copies>,
    deadline: Duration,
}

/// Where a binary was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// `--etcd`.
    Named(VersionSelector),
    /// `--etcd-dir`.
    Dir,
    /// PATH.
    Search,
    /// `druid-etcd`.
    Copies,
}

impl Origin {
    /// Returns whether a flag specified the binary.
    pub(crate) fn is_flag(&self) -> bool {
        matches!(self, Self::Named(_) | Self::Dir)
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Named(version) => write!(f, "--etcd {version}=PATH"),
            Self::Dir => f.write_str("--etcd-dir"),
            Self::Search => f.write_str("PATH"),
            Self::Copies => f.write_str(copies::PROGRAM),
        }
    }
}

#[derive(Debug, Error)]
pub(crate) enum BinaryError {
    #[error(
        "no etcd {version} was found{}; specify --etcd {version}=PATH, or --etcd-dir DIR with \
         etcd-{version} in it",
        instead(found.as_ref())
    )]
    NotFound {
        version: Version,
        /// The `etcd` on PATH and its reported version.
        found: Option<(PathBuf, Version)>,
    },
    #[error("{origin}: {path} does not exist; correct the path")]
    Missing { origin: Origin, path: PathBuf },
    #[error("{origin}: {path} is not a file; specify the path of the etcd binary itself")]
    NotAFile { origin: Origin, path: PathBuf },
    /// The file lacks execute permission.
    #[error("{origin}: {path} is not executable; run `chmod +x {path}`")]
    NotExecutable { origin: Origin, path: PathBuf },
    /// Execution failed, for example because the binary is for another architecture.
    #[error("{origin}: {path} cannot be run: {source}; {}", runnable(origin))]
    NotRunnable {
        origin: Origin,
        path: PathBuf,
        source: std::io::Error,
    },
    /// `druid-etcd` failed to unpack its binaries.
    #[error("cannot extract etcd: {0}; set --dir to a directory with 50 MB of free space")]
    Copies(#[source] UnpackError),
    /// `--version` timed out.
    #[error("{origin}: `{path} --version` did not respond within {} s; is it etcd?", after.as_secs_f64())]
    Silent {
        origin: Origin,
        path: PathBuf,
        after: Duration,
    },
    #[error(
        "{origin}: `{path} --version` printed `{output}`, which is not etcd's output; correct the path"
    )]
    NotEtcd {
        origin: Origin,
        path: PathBuf,
        output: String,
    },
    #[error(
        "{origin}: {path} should be etcd {named} but reports {reports}; correct the version or the path"
    )]
    OtherVersion {
        origin: Origin,
        path: PathBuf,
        /// The expected version.
        named: VersionSelector,
        reports: Version,
    },
}

fn instead(found: Option<&(PathBuf, Version)>) -> String {
    found.map_or_else(String::new, |(path, version)| {
        format!(" ({} on PATH is {version})", path.display())
    })
}

fn runnable(origin: &Origin) -> &'static str {
    match origin {
        Origin::Copies => "set --dir to a file system that is not mounted noexec",
        Origin::Named(_) | Origin::Dir | Origin::Search => "use an etcd built for this machine",
    }
}

/// Returns the versions of the files named `etcd-VERSION`.
fn versions_in_directory(dir: &Path) -> Vec<Version> {
    let files = fs::read_dir(dir).into_iter().flatten();
    let names = files.filter_map(|file| file.ok()?.file_name().into_string().ok());
    names
        .filter_map(|name| name.strip_prefix("etcd-")?.parse().ok())
        .collect()
}

impl Binaries {
    /// `search` lists the directories of PATH. If a version is named twice, the last entry wins.
    pub(crate) fn new(named: Vec<EtcdFlag>, dir: Option<PathBuf>, search: Vec<PathBuf>) -> Self {
        Self {
            named: named.into_iter().map(|at| (at.version, at.path)).collect(),
            dir,
            search,
            copies: None,
            deadline: Duration::from_secs(5),
        }
    }

    /// Combines the flags with PATH and the `druid-etcd` installed next to this binary. Bundled binaries are extracted
    /// under `parent` on demand.
    pub(crate) fn from_flags(named: Vec<EtcdFlag>, dir: Option<PathBuf>, parent: PathBuf) -> Self {
        let search = env::var_os("PATH").map_or_default(|path| env::split_paths(&path).collect());
        Self {
            copies: Copies::beside_this_program(parent),
            ..Self::new(named, dir, search)
        }
    }

    /// Sets the timeout for `--version`. Default: 5 s.
    #[cfg(test)]
    pub(crate) fn with_deadline(self, deadline: Duration) -> Self {
        Self { deadline, ..self }
    }

    /// Returns the binary for a version, verified with `--version`.
    pub(crate) async fn resolve(&self, version: Version) -> Result<PathBuf, BinaryError> {
        Ok(self.find(version).await?.1)
    }

    /// Returns the versions that `--etcd` and `--etcd-dir` provide.
    pub(crate) async fn versions_in_flags(&self) -> Result<Vec<Version>, BinaryError> {
        let mut versions = self.directory()?.map_or_default(versions_in_directory);
        for (selector, path) in &self.named {
            versions.push(match *selector {
                VersionSelector::Patch(version) => version,
                VersionSelector::Minor(_) => self.version_of_named(*selector, path).await?,
            });
        }
        Ok(versions)
    }

    /// Returns the latest patch of a minor version that has a binary. The flags take precedence over the other locations.
    pub(crate) async fn latest_patch(&self, minor: Minor) -> Result<Option<Version>, BinaryError> {
        let latest_in = |all: Vec<Version>| all.into_iter().filter(|it| it.minor == minor).max();
        if let Some(version) = latest_in(self.versions_in_flags().await?) {
            return Ok(Some(version));
        }

        // A distribution's etcd on the PATH is often older than the bundled one, so both are compared.
        let mut versions = Vec::new();
        if let Some(path) = self.first_on_path() {
            versions.push(self.ask(Origin::Search, &path).await?);
        }
        if let Some(copies) = &self.copies {
            versions.extend(versions_in_directory(copies.dir().await?));
        }
        Ok(latest_in(versions))
    }

    /// Like `resolve`, but also returns the origin.
    pub(crate) async fn find(&self, version: Version) -> Result<(Origin, PathBuf), BinaryError> {
        for selector in [
            VersionSelector::Patch(version),
            VersionSelector::Minor(version.minor),
        ] {
            if let Some(path) = self.named.get(&selector)
                && self.version_of_named(selector, path).await? == version
            {
                return Ok((Origin::Named(selector), absolute(path.clone())));
            }
        }
        if let Some(dir) = self.directory()? {
            let path = dir.join(format!("etcd-{version}"));
            if path.exists() {
                return self.expect_version(Origin::Dir, &path, version).await;
            }
        }
        let not_on_path = match self.on_path(version).await {
            Ok(path) => return Ok((Origin::Search, path)),
            Err(error) => error,
        };
        if let Some(copies) = &self.copies {
            let path = copies.dir().await?.join(format!("etcd-{version}"));
            if path.exists() {
                return self.expect_version(Origin::Copies, &path, version).await;
            }
        }
        Err(not_on_path)
    }

    /// Returns the value of `--etcd-dir`, which must exist.
    fn directory(&self) -> Result<Option<&Path>, BinaryError> {
        match &self.dir {
            Some(dir) if !dir.is_dir() => Err(BinaryError::Missing {
                origin: Origin::Dir,
                path: dir.clone(),
            }),
            dir => Ok(dir.as_deref()),
        }
    }

    fn first_on_path(&self) -> Option<PathBuf> {
        let mut candidates = self.search.iter().map(|dir| dir.join("etcd"));
        candidates.find(|path| path.is_file())
    }

    async fn on_path(&self, version: Version) -> Result<PathBuf, BinaryError> {
        let Some(path) = self.first_on_path() else {
            return Err(BinaryError::NotFound {
                version,
                found: None,
            });
        };
        let found = self.ask(Origin::Search, &path).await?;
        if found == version {
            Ok(absolute(path))
        } else {
            Err(BinaryError::NotFound {
                version,
                found: Some((path, found)),
            })
        }
    }

    async fn version_of_named(
        &self,
        named: VersionSelector,
        path: &Path,
    ) -> Result<Version, BinaryError> {
        self.matching_version(Origin::Named(named), path, named)
            .await
    }

    async fn expect_version(
        &self,
        origin: Origin,
        path: &Path,
        version: Version,
    ) -> Result<(Origin, PathBuf), BinaryError> {
        let named = VersionSelector::Patch(version);
        self.matching_version(origin.clone(), path, named).await?;
        Ok((origin, absolute(path.to_owned())))
    }

    /// Returns the version that a binary reports, which must match the version in its flag or its file name.
    async fn matching_version(
        &self,
        origin: Origin,
        path: &Path,
        named: VersionSelector,
    ) -> Result<Version, BinaryError> {
        let reports = self.ask(origin.clone(), path).await?;
        if named.matches(reports) {
            Ok(reports)
        } else {
            Err(BinaryError::OtherVersion {
                origin,
                path: path.to_owned(),
                named,
                reports,
            })
        }
    }

    async fn ask(&self, origin: Origin, path: &Path) -> Result<Version, BinaryError> {
        let owned = path.to_owned();
        let Ok(metadata) = fs::metadata(path) else {
            return Err(BinaryError::Missing {
                origin,
                path: owned,
            });
        };
        if !metadata.is_file() {
            return Err(BinaryError::NotAFile {
                origin,
                path: owned,
            });
        }
        if metadata.permissions().mode() & 0o111 == 0 {
            return Err(BinaryError::NotExecutable {
                origin,
                path: owned,
            });
        }
        let output = match version_output(&absolute(owned.clone()), self.deadline).await {
            Ok(Some(output)) => output,
            Ok(None) => {
                return Err(BinaryError::Silent {
                    origin,
                    path: owned,
                    after: self.deadline,
                });
            }
            Err(source) => {
                return Err(BinaryError::NotRunnable {
                    origin,
                    path: owned,
                    source,
                });
            }
        };
        Version::from_output(&output).ok_or(BinaryError::NotEtcd {
            origin,
            path: owned,
            output: output
                .lines()
                .take(1)
                .flat_map(str::chars)
                .take(80)
                .collect(),
        })
    }
}

/// Makes a path absolute, because a path without a slash would be looked up in PATH.
fn absolute(path: PathBuf) -> PathBuf {
    std::path::absolute(&path).unwrap_or(path)
}

/// Returns the binary's `--version` output, or `None` on timeout.
async fn version_output(path: &Path, deadline: Duration) -> std::io::Result<Option<String>> {
    let child = Command::new(path)
        .arg("--version")
        .env_clear()
        .envs(druid_etcd::shim::ARCHITECTURE_VARIABLE)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .process_group(0)
        .kill_on_drop(true)
        .spawn()?;
    let group = child.id();
    let Ok(output) = tokio::time::timeout(deadline, child.wait_with_output()).await else {
        // The process is not reaped yet, so its PID is still valid. It may have children.
        if let Some(group) = group.and_then(|id| i32::try_from(id).ok()) {
            let _ = killpg(Pid::from_raw(group), Signal::SIGKILL);
        }
        return Ok(None);
    };
    Ok(Some(String::from_utf8_lossy(&output?.stdout).into_owned()))
}

#[cfg(test)]
mod tests;
