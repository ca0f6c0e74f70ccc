//! `cargo xtask image`: the container images.
#![expect(clippy::print_stdout, reason = "what a developer command says")]

use std::path::PathBuf;
use std::process::ExitCode;

use druid_core::etcd::version::Version;
use testbed::cluster::{ClusterName, cli};
use testbed::image as images;

use xtask::command::{Profile, build_druid, build_druid_to_ship};
use xtask::root;

/// What to make.
#[derive(Debug, clap::Args)]
pub(crate) struct Image {
    /// Build druid without optimisation, which is quicker, and larger
    #[arg(long)]
    debug: bool,
    /// The etcd to put beside it; may be given more than once [default: 3.4.34 and 3.5.27]
    #[arg(long = "etcd", value_name = "RELEASE")]
    releases: Vec<Version>,
    /// The SHA-256 of the release archive, as published with the release; once for each --etcd, in
    /// the same order. Required for versions whose digest is not built in
    #[arg(long, value_name = "DIGEST", requires_all = ["archives", "releases"])]
    sha256: Vec<String>,
    /// Make images for others to run: with the etcd of the official release archives in this
    /// directory, and a druid that names the crates it is made of. Archives that are not there are
    /// fetched from GitHub
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "debug")]
    pub(crate) archives: Option<PathBuf>,
    /// Where the archive goes [default: target/image/druid.tar]
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// The cluster to load it into [default: the one that is up under the name `default`]
    #[arg(long)]
    name: Option<ClusterName>,
    /// Write the files of the one image into this directory, as a container sees them, and do
    /// nothing else; only root can give them to their owners
    #[arg(long, value_name = "DIRECTORY", conflicts_with_all = ["output", "name"], requires = "releases")]
    pub(crate) files: Option<PathBuf>,
}

/// Where the archive is, unless somebody wants it elsewhere.
pub(crate) fn archive() -> PathBuf {
    root().join("target/image/druid.tar")
}

/// Builds druid and writes the archive with all images.
pub(crate) fn make(debug: bool) -> Result<(), Box<dyn std::error::Error>> {
    let druid = build_druid(profile(debug))?;
    Ok(images::druid(&druid, &images::RELEASES, &archive())?)
}

fn profile(debug: bool) -> Profile {
    if debug {
        Profile::Dev
    } else {
        Profile::Release
    }
}

/// Builds druid, writes the archive, loads it.
pub(crate) fn run(options: &Image) -> Result<ExitCode, Box<dyn std::error::Error>> {
    if !options.sha256.is_empty() && options.sha256.len() != options.releases.len() {
        return Err("pass one --sha256 for each --etcd, in the same order".into());
    }
    let requested: Vec<_> = options.releases.iter().map(Version::to_string).collect();
    let mut releases: Vec<_> = requested.iter().map(String::as_str).collect();
    if releases.is_empty() {
        releases = images::RELEASES.to_vec();
    }
    let scratch = tempfile::tempdir()?;
    let etcds = releases.iter().enumerate().map(|(index, release)| {
        let sha256 = options.sha256.get(index).map(String::as_str);
        let program = match &options.archives {
            Some(archives) => images::of_archives(release, sha256, archives, scratch.path()),
            None => images::of_tests(release),
        };
        program.map(|program| (*release, program))
    });
    let etcds = etcds.collect::<Result<Vec<_>, _>>()?;
    let druid = match &options.archives {
        Some(_) => build_druid_to_ship()?,
        None => build_druid(profile(options.debug))?,
    };
    if let Some(directory) = &options.files {
        let [(release, etcd)] = etcds.as_slice() else {
            return Err("--files is for one --etcd".into());
        };
        images::druid_files(&druid, etcd, directory)?;
        println!("{}: etcd {release}", directory.display());
        return Ok(ExitCode::SUCCESS);
    }
    let archive = options.output.clone().unwrap_or_else(archive);
    images::druid_with(&druid, &etcds, &archive)?;
    for release in releases {
        println!("{}", images::name(release));
    }
    println!("  in {}", archive.display());
    match cli::load(options.name.as_ref(), &archive)? {
        Some(name) => println!("  loaded into the cluster {name}"),
        None => println!("  not loaded: no cluster with a node is up (`cargo xtask cluster up`)"),
    }
    Ok(ExitCode::SUCCESS)
}
