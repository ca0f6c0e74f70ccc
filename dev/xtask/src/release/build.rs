//! Builds the binary archive and the images of one architecture.

use std::path::{Path, PathBuf};
use std::process::Command;

use xtask::command::{build_auditable, output, succeed};
use xtask::image::{self, ALL_RELEASES};
use xtask::root;

use super::{Result, files, licenses};

const ARCHITECTURES: [&str; 2] = ["amd64", "arm64"];

/// The files of one architecture. Their names contain the version, so a test build cannot become a real release.
#[derive(Debug)]
pub(super) struct Build {
    pub(super) architecture: &'static str,
    directory: PathBuf,
    name: String,
}

impl Build {
    fn new(directory: &Path, version: &str, architecture: &'static str) -> Self {
        Self {
            architecture,
            directory: directory.to_owned(),
            name: format!("druid-{version}-linux-{architecture}"),
        }
    }

    pub(super) fn archive(&self) -> PathBuf {
        self.directory.join(format!("{}.tar.gz", self.name))
    }

    pub(super) fn licenses(&self) -> PathBuf {
        self.directory.join(format!("{}-licenses.txt", self.name))
    }

    pub(super) fn image(&self, etcd: &str) -> PathBuf {
        self.directory
            .join(format!("{}-etcd-{etcd}.tar", self.name))
    }

    /// Builds for this machine's architecture.
    pub(super) fn create(
        directory: &Path,
        version: &str,
        is_test: bool,
        binaries: Option<&Path>,
    ) -> Result<Self> {
        let build = Self::new(directory, version, image::architecture());
        let (content, scratch) = (tempfile::tempdir()?, tempfile::tempdir()?);
        let content = content.path();
        for name in ["druid", "druid-etcd"] {
            let binary = binaries.map_or_else(|| build_auditable(name), |it| Ok(it.join(name)))?;
            files::copy_into(&binary, content)?;
        }
        let druid = content.join("druid");
        require_workspace_version(&druid)?;

        let license_files = ["LICENSE", "THIRD-PARTY-LICENSES"].map(|it| content.join(it));
        let third_party = licenses::collect()?;
        files::copy_into(&root().join("LICENSE"), content)?;
        files::write(&license_files[1], &third_party)?;
        files::write(&build.licenses(), &third_party)?;

        for etcd in ALL_RELEASES {
            let binary = if is_test {
                image::vendored_etcd(etcd)?
            } else {
                image::of_archives(etcd, None, &root().join("archives"), scratch.path())?
            };
            image::released(
                &druid,
                (etcd, binary),
                version,
                &license_files,
                &build.image(etcd),
            )?;
        }

        // The archive has no link named kubectl-druid, because krew rejects archives with links.
        let mut tar = Command::new("tar");
        tar.args(["--create", "--gzip", "--owner=0", "--group=0", "--file"]);
        tar.arg(build.archive()).arg("--directory").arg(content);
        succeed(tar.args(files::list(content)?.iter().map(|it| files::name(it))))?;
        Ok(build)
    }

    /// Returns the builds of this version in a directory. Fails if there is none, or if one is incomplete.
    pub(super) fn find(directory: &Path, version: &str) -> Result<Vec<Self>> {
        let remedy = "copy the complete output of --build-only there, and pass --test to both commands or to neither";
        let mut builds = Vec::from(ARCHITECTURES.map(|it| Self::new(directory, version, it)));
        builds.retain(|build| build.files().any(|it| it.exists()));
        if builds.is_empty() {
            return Err(format!(
                "{} has no build of {version}; {remedy}",
                directory.display()
            )
            .into());
        }
        if let Some(missing) = builds.iter().flat_map(Self::files).find(|it| !it.exists()) {
            return Err(format!("{} is missing; {remedy}", missing.display()).into());
        }
        Ok(builds)
    }

    fn files(&self) -> impl Iterator<Item = PathBuf> {
        let images = ALL_RELEASES.map(|it| self.image(it));
        images.into_iter().chain([self.archive(), self.licenses()])
    }
}

fn require_workspace_version(druid: &Path) -> Result<()> {
    let expected = env!("CARGO_PKG_VERSION");
    let found = output(Command::new(druid).arg("--version"))?;
    if found.split_whitespace().any(|it| it == expected) {
        return Ok(());
    }
    let found = found.trim();
    Err(
        format!("druid reports {found:?}, not {expected}; pass --binaries from this checkout")
            .into(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_builds_of_the_version_are_published() {
        let directory = tempfile::tempdir().unwrap();
        let find = |version| Build::find(directory.path(), version).map_err(|it| it.to_string());
        let builds = ARCHITECTURES.map(|it| Build::new(directory.path(), "1.0.0-test", it));
        for file in builds.iter().flat_map(Build::files) {
            files::write(&file, "").unwrap();
        }
        assert_eq!(find("1.0.0-test").unwrap().len(), 2);
        assert!(find("1.0.0").unwrap_err().contains("no build of 1.0.0;"));
        std::fs::remove_file(builds[1].archive()).unwrap();
        assert!(
            find("1.0.0-test")
                .unwrap_err()
                .contains("arm64.tar.gz is missing")
        );
    }
}
