//! `cargo xtask bench growth`: measures each reader of a store at one and at ten times the size.
//!
//! It compares CPU time, which depends less on other load than the duration does.

mod commands;
mod plugin;
mod report;
mod routes;
mod shapes;
mod store;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::ValueEnum as _;

use self::report::{Measurements, Report};
use self::shapes::Axis;
use super::{DruidArg, Result};

const FACTOR: u64 = 10;
const ETCDS: usize = 100;

/// Options of `cargo xtask bench growth`.
#[derive(clap::Args)]
pub(crate) struct Growth {
    /// Measure only these axes, and not the plugin
    #[arg(long, value_delimiter = ',', value_name = "AXIS,...")]
    axes: Vec<Axis>,
    /// Measure only the plugin
    #[arg(long, conflicts_with = "axes")]
    plugin_only: bool,
    /// Directory for the backup stores and databases
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    #[command(flatten)]
    druid: DruidArg,
}

pub(crate) fn run(options: &Growth) -> Result<ExitCode> {
    let druid = options.druid.program()?;
    let parent = options.dir.clone().unwrap_or_else(std::env::temp_dir);
    let axes = match options.axes.as_slice() {
        [] if !options.plugin_only => Axis::value_variants(),
        selected => selected,
    };

    let mut report = Report::start();
    for &axis in axes {
        let small = measure_store(&druid, &parent, axis, axis.size())?;
        let large = measure_store(&druid, &parent, axis, axis.size() * FACTOR)?;
        report.add(&axis.describe(axis.size() * FACTOR), small, large);
    }
    if options.axes.is_empty() {
        let small = plugin::measure(&druid, ETCDS)?;
        let large = plugin::measure(&druid, ETCDS * usize::try_from(FACTOR)?)?;
        report.add("1000 Etcds", small, large);
    }

    report.summarize();
    Ok(ExitCode::SUCCESS)
}

fn measure_store(druid: &Path, parent: &Path, axis: Axis, size: u64) -> Result<Measurements> {
    let scratch = tempfile::tempdir_in(parent)?;
    let home = std::path::absolute(scratch.path())?;
    let store = axis.generate(druid, &home.join("backups/etcd-main"), size)?;

    let mut measurements = commands::measure(druid, &store, &home)?;
    // The sidecar writes to the store, so it comes last.
    measurements.extend(routes::measure(druid, &home)?);
    Ok(measurements)
}
