//! `cargo xtask release`: builds and publishes a release, as docs/releasing.md describes.
//!
//! An image contains the shared libraries of the machine that built druid, so `build` runs once on each platform.
//! The other steps run once, on the collected builds. Signing is a separate command, so that it can be retried after
//! the release is published.
#![expect(clippy::print_stdout, reason = "command output")]

mod build;
mod chart;
mod files;
mod images;
mod krew;
mod licenses;
mod platform;
mod rehearsal;
mod repository;
mod signatures;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use xtask::etcd::DEVELOPMENT_RELEASES;
use xtask::etcd_versions::EtcdVersions;
use xtask::root;

use self::build::Build;
use self::repository::Repository;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// The options that have no meaning for `--sign`.
const BUILD_OPTIONS: [&str; 6] = [
    "binaries",
    "build_only",
    "builds",
    "download_url",
    "output",
    "rehearse",
];

/// Build a release, and push its images and its Helm chart
///
/// Also writes the files to attach to the release: binary archives, an installation manifest, the CRDs, SBOMs,
/// third-party licenses, a krew manifest and checksums. Uses the registry credentials of `docker login`. See
/// docs/releasing.md.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The repository of the images, such as registry.example/druid. The chart is pushed to REPOSITORY/charts/druid
    #[arg(
        long,
        value_name = "REPOSITORY",
        required_unless_present = "build_only"
    )]
    registry: Option<Repository>,
    /// The URL under which the binary archives will be available, for the krew manifest [default: none, so krew
    /// requires --archive]
    #[arg(long, value_name = "URL")]
    download_url: Option<String>,
    /// Fail unless this Git tag is `v` followed by the version of the release
    #[arg(long)]
    tag: Option<String>,
    /// Create a test release: take etcd from Cargo dependencies instead of its official archives, and append `-test`
    /// to the version
    #[arg(long)]
    test: bool,
    /// Take druid and druid-etcd from this directory instead of compiling them. They must run on this machine
    #[arg(long, value_name = "DIRECTORY")]
    binaries: Option<PathBuf>,
    /// Only build for this machine's platform, and push nothing. A build on macOS has no images
    #[arg(long, conflicts_with_all = ["registry", "download_url"])]
    build_only: bool,
    /// Before building the images, rehearse an upgrade and a rollback with each of their etcd binaries
    #[arg(long, conflicts_with = "builds")]
    rehearse: bool,
    /// Build nothing, and publish this directory, which has the output of --build-only for each platform
    #[arg(long, value_name = "DIRECTORY", conflicts_with_all = ["build_only", "binaries"])]
    builds: Option<PathBuf>,
    /// The directory to write to, which must be empty [default: target/dist]
    #[arg(long, value_name = "DIRECTORY")]
    output: Option<PathBuf>,
    /// Only sign the images and the chart of the published release whose files are in this directory. Without --key,
    /// signs with your OIDC identity, which is recorded in Sigstore's public transparency log
    #[arg(long, value_name = "DIRECTORY", conflicts_with_all = BUILD_OPTIONS)]
    sign: Option<PathBuf>,
    /// Sign with this cosign key, a file or a KMS URI, and use no transparency log. Set `COSIGN_PASSWORD` for a file
    #[arg(long, requires = "sign", conflicts_with_all = BUILD_OPTIONS)]
    key: Option<String>,
}

/// The inputs of every publishing step.
struct Release<'a> {
    version: &'a str,
    is_test: bool,
    repository: &'a Repository,
    output: &'a Path,
    tools: PathBuf,
}

impl<'a> Release<'a> {
    fn new(
        version: &'a str,
        is_test: bool,
        repository: &'a Repository,
        output: &'a Path,
    ) -> Result<Self> {
        Ok(Self {
            version,
            is_test,
            repository,
            output,
            tools: xtask::tools::RELEASE.directory()?,
        })
    }

    fn tool(&self, name: &str) -> Command {
        Command::new(self.tools.join(name))
    }

    /// Returns the part of an image tag after the etcd version, which comes first because the operator parses it.
    fn tag_suffix(&self) -> String {
        format!("-druid-{}", self.version)
    }
}

pub(crate) fn run(options: &Options) -> Result<ExitCode> {
    let version = &version(options.test, options.tag.as_deref())?;
    if let (Some(directory), Some(repository)) = (&options.sign, &options.registry) {
        let release = Release::new(version, options.test, repository, directory)?;
        signatures::sign(&release, options.key.as_deref())?;
        return Ok(ExitCode::SUCCESS);
    }
    let output = &options
        .output
        .clone()
        .unwrap_or_else(|| root().join("target/dist"));
    files::require_empty_directory(output)?;
    let etcd_versions = &etcd_versions(options.test)?;
    let build = |directory| Build::create(directory, version, etcd_versions, options);
    if let Some(repository) = &options.registry {
        let release = Release::new(version, options.test, repository, output)?;
        chart::require_unpublished(&release)?;
        let scratch = tempfile::tempdir()?;
        let builds = match &options.builds {
            Some(directory) => Build::find(directory, version, etcd_versions)?,
            None => vec![build(scratch.path())?],
        };
        publish(
            &release,
            &builds,
            etcd_versions,
            options.download_url.as_deref(),
        )?;
    } else {
        build(output)?;
    }
    println!("The files of druid {version} are in {}", output.display());
    Ok(ExitCode::SUCCESS)
}

fn version(is_test: bool, tag: Option<&str>) -> Result<String> {
    let version = env!("CARGO_PKG_VERSION").to_owned() + if is_test { "-test" } else { "" };
    match tag {
        Some(tag) if tag != format!("v{version}") => Err(format!(
            "the tag {tag} does not match the version {version}; use the tag v{version}, or change the version in \
             Cargo.toml"
        ).into()),
        Some(_) | None => Ok(version),
    }
}

/// Returns the etcd versions that get an image, in ascending order.
fn etcd_versions(is_test: bool) -> Result<Vec<String>> {
    if is_test {
        return Ok(DEVELOPMENT_RELEASES.map(str::to_owned).to_vec());
    }
    Ok(EtcdVersions::load()?.versions())
}

fn publish(
    release: &Release<'_>,
    builds: &[Build],
    etcd_versions: &[String],
    download_url: Option<&str>,
) -> Result<()> {
    for build in builds {
        files::copy_into(&build.archive(), release.output)?;
        files::copy_into(&build.licenses(), release.output)?;
    }
    krew::write_manifest(release, builds, download_url)?;
    let digests = images::push(release, builds, etcd_versions)?;
    let package = chart::package(release, &digests)?;
    chart::write_manifests(release, &package)?;
    files::write_checksums(release.output)?;
    // The chart is last, so that an incomplete release cannot be installed and can be retried.
    chart::push(release, &package)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn test_release_cannot_use_the_tag_of_a_real_release() {
        let tag = concat!("v", env!("CARGO_PKG_VERSION"));
        assert_eq!(version(false, Some(tag)).unwrap(), tag[1..]);
        let error = version(true, Some(tag)).unwrap_err().to_string();
        assert!(
            error.contains(&format!("use the tag {tag}-test")),
            "{error}"
        );
    }
}
