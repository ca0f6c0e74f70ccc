//! `cargo xtask add-etcd`: adds an etcd patch version to the images and the chart.
#![expect(clippy::print_stdout, reason = "command output")]

use std::error::Error;
use std::process::ExitCode;

use xtask::etcd_versions::{self, DOWNLOAD_URL, FILE, Version};
use xtask::root;

/// Add an etcd patch version to the images and the chart
///
/// Downloads the SHA256SUMS file of that etcd release, and appends the digests of its Linux archives to
/// charts/druid/files/etcd-versions.txt. The feature gate keeps its two versions.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The version, such as 3.5.38
    version: Version,
    /// The URL of etcd's releases, or of a mirror that you trust
    #[arg(long, value_name = "URL", default_value = DOWNLOAD_URL)]
    download_url: String,
}

pub(crate) fn run(options: &Options) -> Result<ExitCode, Box<dyn Error>> {
    etcd_versions::add(&root().join(FILE), options.version, &options.download_url)?;
    println!("Added etcd {} to {FILE}", options.version);
    Ok(ExitCode::SUCCESS)
}
