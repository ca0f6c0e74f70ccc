//! `cargo xtask image`: builds the container images.
#![expect(clippy::print_stdout, reason = "command output")]

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use xtask::command::{CommandError, Profile, build, build_auditable, build_druid, exec};
use xtask::etcd_versions::{EtcdVersions, InvalidVersion, ListError, Version};
use xtask::{etcd, image, root};

#[derive(Debug, clap::Args)]
pub(crate) struct Image {
    /// Build druid without optimization: a faster build and a larger image
    #[arg(long)]
    debug: bool,
    /// The etcd version to include; repeat for more images [default: with --archives, the versions in
    /// charts/druid/files/etcd-versions.txt; otherwise those of `cargo xtask etcd`]
    #[arg(long = "etcd", value_name = "VERSION", value_parser = parse_version)]
    releases: Vec<String>,
    /// The SHA-256 of the release archive, as published with the release; once for each --etcd, in
    /// the same order. Required for versions that charts/druid/files/etcd-versions.txt does not list
    #[arg(long, value_name = "DIGEST", requires_all = ["archives", "releases"])]
    sha256: Vec<String>,
    /// Build production images: take etcd from the official release archives in this directory, and embed druid's
    /// dependency list with cargo-auditable. Missing archives are downloaded from GitHub
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "debug")]
    archives: Option<PathBuf>,
    /// The archive to write [default: target/image/druid.tar]
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// The local cluster to load the images into [default: `default`, if that cluster is up]
    #[arg(long)]
    name: Option<String>,
    /// Write the root file system of one image to this directory instead of an archive. Requires root, to set file
    /// ownership
    #[arg(long, value_name = "DIRECTORY", conflicts_with_all = ["output", "name"], requires = "releases")]
    files: Option<PathBuf>,
    /// Only compile the druid binary of production images, and print its path for --druid
    #[arg(long, exclusive = true)]
    compile_only: bool,
    /// Use this druid binary instead of compiling one
    #[arg(long, value_name = "FILE", conflicts_with = "debug")]
    druid: Option<PathBuf>,
}

/// Accepts `3.5.27` and `v3.5.27`, and returns the first form.
fn parse_version(text: &str) -> Result<String, InvalidVersion> {
    Ok(text.parse::<Version>()?.to_string())
}

fn selected_versions(options: &Image) -> Result<Vec<String>, ListError> {
    if !options.releases.is_empty() {
        Ok(options.releases.clone())
    } else if options.archives.is_some() {
        Ok(EtcdVersions::load()?.versions())
    } else {
        Ok(etcd::DEVELOPMENT_RELEASES.map(str::to_owned).to_vec())
    }
}

/// Builds druid, writes the archive and loads it into the local cluster.
pub(crate) fn run(options: &Image) -> Result<ExitCode, Box<dyn Error>> {
    if options.compile_only {
        println!("{}", build_auditable("druid")?.display());
        return Ok(ExitCode::SUCCESS);
    }
    if !options.sha256.is_empty() && options.sha256.len() != options.releases.len() {
        return Err("pass one --sha256 for each --etcd, in the same order".into());
    }
    let releases = selected_versions(options)?;
    let scratch = tempfile::tempdir()?;
    let etcds = releases.iter().enumerate().map(|(index, release)| {
        let sha256 = options.sha256.get(index).map(String::as_str);
        let program = match &options.archives {
            Some(archives) => image::of_archives(release, sha256, archives, scratch.path()),
            None => image::development_etcd(release),
        };
        program.map(|program| (release.as_str(), program))
    });
    let etcds = etcds.collect::<Result<Vec<_>, _>>()?;
    let druid = druid_binary(options)?;
    if let Some(directory) = &options.files {
        let [(release, etcd)] = etcds.as_slice() else {
            return Err("--files requires exactly one --etcd".into());
        };
        image::druid_files(&druid, etcd, directory)?;
        println!("{}: etcd {release}", directory.display());
        return Ok(ExitCode::SUCCESS);
    }
    let archive = options
        .output
        .clone()
        .unwrap_or_else(image::default_archive);
    image::druid_with(&druid, &etcds, &archive)?;
    for release in &releases {
        println!("{}", image::name(release));
    }
    println!("  in {}", archive.display());
    // `load` may replace this process, which skips destructors.
    scratch.close()?;
    load(options.name.as_deref(), &archive)
}

fn druid_binary(options: &Image) -> Result<PathBuf, CommandError> {
    match &options.druid {
        Some(druid) => Ok(druid.clone()),
        None if options.archives.is_some() => build_auditable("druid"),
        None if options.debug => build_druid(Profile::Dev),
        None => build_druid(Profile::Release),
    }
}

/// Loads the archive into a test cluster. `testbed` is compiled only if there may be such a cluster.
fn load(cluster: Option<&str>, archive: &Path) -> Result<ExitCode, Box<dyn Error>> {
    if cluster.is_none() && !root().join(xtask::CLUSTERS).join("default").exists() {
        println!("  not loaded: no cluster with a node is up (`cargo xtask cluster up`)");
        return Ok(ExitCode::SUCCESS);
    }
    let mut testbed = Command::new(build("testbed", Profile::Dev)?);
    testbed.args(["cluster", "load"]);
    testbed.args(cluster.map(|name| format!("--name={name}")));
    testbed.arg("--").arg(archive);
    Ok(exec(testbed)?)
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::{Args, Task};

    /// Returns the instructions of a stage of the Containerfile, one per line.
    fn stage(name: &str) -> Vec<String> {
        let text = std::fs::read_to_string(root().join("Containerfile")).unwrap();
        let text = text.replace("\\\n", "");
        let (_, rest) = text.split_once(&format!(" AS {name}\n")).unwrap();
        let lines = rest.lines().take_while(|it| !it.starts_with("FROM "));
        let instructions = lines.filter(|it| !it.is_empty() && !it.starts_with('#'));
        instructions.map(str::to_owned).collect()
    }

    /// Parses the first command of a stage's last instruction, after the shell has expanded the build arguments.
    fn options_in(name: &str, prefix: &str, digest: &str) -> Image {
        let last = stage(name).pop().unwrap();
        let command = last.strip_prefix(prefix).unwrap().split("&&").next();
        let mut shell = Command::new("sh");
        shell
            .args(["-c", &format!("echo {}", command.unwrap())])
            .env("ETCD", "3.5.27")
            .env("ETCD_SHA256", digest);
        let line = String::from_utf8(shell.output().unwrap().stdout).unwrap();
        let Task::Image(options) = Args::try_parse_from(line.split_whitespace()).unwrap().task
        else {
            panic!("{line}");
        };
        options
    }

    #[test]
    fn containerfile_builds_a_production_image() {
        assert!(options_in("compile", "RUN cargo ", "").compile_only);
        for digest in [String::new(), "0".repeat(64)] {
            let options = options_in("build", "RUN ", &digest);
            assert!(options.archives.is_some() && options.files.is_some());
            assert_eq!(options.sha256.concat(), digest);
        }
    }

    #[test]
    fn containerfile_compiles_once_for_all_etcd_versions() {
        for instruction in stage("compile") {
            // A build argument is part of the cache key of every later RUN, also of one that does not use it.
            assert!(!instruction.starts_with("ARG "), "{instruction}");
            // The whole context includes archives/, which may differ between the builds.
            assert!(!instruction.starts_with("COPY . "), "{instruction}");
        }
        assert!(!stage("build").concat().contains("cargo"));
        // A new version in the list must not invalidate the compiled binary.
        assert!(stage("build").concat().contains(xtask::etcd_versions::FILE));
        assert!(options_in("build", "RUN ", "").druid.is_some());
    }
}
