//! Builds the binary archive of one platform, and on Linux its images.

use std::path::{Path, PathBuf};
use std::process::Command;

use xtask::command::{build_auditable, output};
use xtask::image;
use xtask::root;

use super::platform::Platform;
use super::{Options, Result, files, licenses, rehearsal};

/// The files of one platform. Their names contain the version, so a test build cannot become a real release.
#[derive(Debug)]
pub(super) struct Build {
    pub(super) platform: Platform,
    directory: PathBuf,
    name: String,
    /// The etcd versions for which this build has an image.
    etcd_versions: Vec<String>,
}

impl Build {
    fn new(directory: &Path, version: &str, platform: Platform, etcd_versions: &[String]) -> Self {
        let etcd_versions = if platform.os.has_images() {
            etcd_versions.to_vec()
        } else {
            Vec::new()
        };
        Self {
            platform,
            directory: directory.to_owned(),
            name: format!("druid-{version}-{platform}"),
            etcd_versions,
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

    pub(super) fn has_images(&self) -> bool {
        self.platform.os.has_images()
    }

    /// Builds for this machine's platform.
    pub(super) fn create(
        directory: &Path,
        version: &str,
        etcd_versions: &[String],
        options: &Options,
    ) -> Result<Self> {
        let build = Self::new(directory, version, Platform::host(), etcd_versions);
        let binaries = options.binaries.as_deref();
        let (content, scratch) = (tempfile::tempdir()?, tempfile::tempdir()?);
        let content = content.path();
        for name in build.platform.os.programs() {
            let binary = binaries.map_or_else(|| build_auditable(name), |it| Ok(it.join(name)))?;
            files::copy_into(&binary, content)?;
        }
        let druid = content.join("druid");
        require_workspace_version(&druid)?;

        let etcds = build.etcd_binaries(options.test, scratch.path())?;
        if options.rehearse {
            rehearsal::run(&druid, &etcds)?;
        }

        let license_files = ["LICENSE", "THIRD-PARTY-LICENSES"].map(|it| content.join(it));
        let third_party = licenses::collect(build.platform.os)?;
        files::copy_into(&root().join("LICENSE"), content)?;
        files::write(&license_files[1], &third_party)?;
        files::write(&build.licenses(), &third_party)?;

        for (etcd, binary) in etcds {
            image::released(
                &druid,
                (etcd, binary),
                version,
                &license_files,
                &build.image(etcd),
            )?;
        }

        // The archive has no link named kubectl-druid, because krew rejects archives with links.
        files::write_archive(content, &build.archive())?;
        Ok(build)
    }

    /// Returns the builds of this version in a directory. Fails if there is none for Linux, or if one is incomplete.
    pub(super) fn find(
        directory: &Path,
        version: &str,
        etcd_versions: &[String],
    ) -> Result<Vec<Self>> {
        let remedy = "copy the complete output of --build-only there, and pass --test to both commands or to neither";
        let mut builds =
            Vec::from(Platform::ALL.map(|it| Self::new(directory, version, it, etcd_versions)));
        builds.retain(|build| build.files().any(|it| it.exists()));
        if !builds.iter().any(Self::has_images) {
            return Err(format!(
                "{} has no Linux build of {version}; {remedy}",
                directory.display()
            )
            .into());
        }
        if let Some(missing) = builds.iter().flat_map(Self::files).find(|it| !it.exists()) {
            return Err(format!("{} is missing; {remedy}", missing.display()).into());
        }
        Ok(builds)
    }

    /// Returns the version and the verified etcd binary of each image. Official binaries are extracted to `scratch`.
    fn etcd_binaries(&self, is_test: bool, scratch: &Path) -> Result<Vec<(&str, PathBuf)>> {
        let mut binaries = Vec::new();
        for version in &self.etcd_versions {
            let binary = if is_test {
                image::development_etcd(version)?
            } else {
                image::of_archives(version, None, &root().join("archives"), scratch)?
            };
            binaries.push((version.as_str(), binary));
        }
        Ok(binaries)
    }

    fn files(&self) -> impl Iterator<Item = PathBuf> {
        let images = self.etcd_versions.iter().map(|it| self.image(it));
        images.chain([self.archive(), self.licenses()])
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
        let etcd_versions = ["3.5.27".to_owned()];
        let find = |version| {
            Build::find(directory.path(), version, &etcd_versions).map_err(|it| it.to_string())
        };
        let builds =
            Platform::ALL.map(|it| Build::new(directory.path(), "1.0.0-test", it, &etcd_versions));
        for file in builds.iter().flat_map(Build::files) {
            files::write(&file, "").unwrap();
        }
        assert_eq!(find("1.0.0-test").unwrap().len(), 4);
        assert!(
            find("1.0.0")
                .unwrap_err()
                .contains("no Linux build of 1.0.0;")
        );
        std::fs::remove_file(builds[1].archive()).unwrap();
        assert!(
            find("1.0.0-test")
                .unwrap_err()
                .contains("arm64.tar.gz is missing")
        );
    }

    #[test]
    fn macos_builds_alone_are_not_a_release() {
        let directory = tempfile::tempdir().unwrap();
        for suffix in [".tar.gz", "-licenses.txt"] {
            let name = format!("druid-1.0.0-darwin-arm64{suffix}");
            files::write(&directory.path().join(name), "").unwrap();
        }
        let error = Build::find(directory.path(), "1.0.0", &[]).unwrap_err();
        assert!(error.to_string().contains("no Linux build"), "{error}");
    }
}
