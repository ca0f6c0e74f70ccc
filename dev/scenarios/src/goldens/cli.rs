//! The command line of `cargo xtask goldens`.
#![expect(clippy::print_stdout, reason = "command output")]

use std::path::PathBuf;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct Goldens {
    /// A directory that contains gate-off, gate-on, gate-off-copy and gate-on-copy [default:
    /// crates/operator-core/tests/etcd-druid-output]
    directory: Option<PathBuf>,
}

/// Runs the comparison and prints the differences.
pub fn run(options: &Goldens) -> Result<ExitCode, Box<dyn std::error::Error>> {
    let directory = options
        .directory
        .clone()
        .unwrap_or_else(|| testbed::root().join("crates/operator-core/tests/etcd-druid-output"));
    let report = super::compare(&directory)?;
    for found in &report.differences {
        println!("{found}");
    }
    for (what, times) in &report.meant {
        println!("intended, {times} times: {what}");
    }
    println!(
        "{} objects of {} cases compared: {} differences",
        report.objects,
        report.cases,
        report.differences.len()
    );
    Ok(if report.differences.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}
