//! `cargo xtask bench outage`: measures how long a restore and a recovery of three members keep clients from writing.
#![expect(clippy::print_stdout, reason = "output of a developer command")]

mod cluster;
mod probe;
mod timeline;

use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use testbed::install::{Images, Installer};
use testbed::target;

use self::cluster::Cluster;
use self::timeline::Timeline;
use super::data::Data;
use super::etcd::{Etcd, build_tools, tool};
use super::measure::{Cost, seconds};
use super::{DruidArg, Result};
use crate::demo::setup::Setup;

/// The share of the database that is in the full snapshot, in percent. The rest is in deltas.
const BASE_PERCENT: u64 = 90;

/// Options of `cargo xtask bench outage`.
#[derive(clap::Args)]
pub(crate) struct Outage {
    /// Database sizes, in MiB
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "1024,4096",
        value_name = "N,..."
    )]
    mib: Vec<u64>,
    /// Contents of those databases
    #[arg(long, value_delimiter = ',', default_value = "json,half-encrypted")]
    data: Vec<Data>,
    #[command(flatten)]
    cluster: target::Options,
    #[command(flatten)]
    druid: DruidArg,
}

/// Runs the benchmark and prints a Markdown table for each database.
pub(crate) fn run(options: &Outage) -> Result<ExitCode> {
    let druid = options.druid.program()?;
    build_tools()?;

    for &mib in &options.mib {
        for &data in &options.data {
            let mut setup = Setup::new(options.cluster.target(), Installer::chart(true))?;
            let measured = setup
                .install(&Images::of_binary(druid.clone()))
                .and_then(|()| measure(&mut setup, &druid, data, mib << 20));

            let removed = setup.remove();
            measured?;
            removed?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn measure(setup: &mut Setup, druid: &Path, data: Data, bytes: u64) -> Result<()> {
    let mut cluster = Cluster::create(setup, druid)?;
    cluster.fill(data, bytes / 100 * BASE_PERCENT)?;
    cluster.snapshot("--full")?;
    cluster.fill(data, bytes)?;

    let before_mistake = cluster.write_marker()?;
    cluster.make_mistake()?;
    cluster.snapshot("--delta")?;

    let database_bytes = cluster.database_bytes()?;
    let peer = restore_manually(&cluster)?;
    println!(
        "\n{data:?}: database of {} MB. P, `etcdutl snapshot restore` and one start of etcd, is {}.\n",
        database_bytes / 1_000_000,
        seconds(peer)
    );
    println!("{}", Timeline::TABLE_HEADER);

    let revision = format!("--to-revision={before_mistake}");
    let restore = cluster.time_task(&["restore", &revision])?;
    println!("{}", restore.row("Point-in-time restore", peer));

    for (name, lost) in [
        ("Recovery from a survivor", &[1, 2][..]),
        ("Recovery from the backup", &[0, 1, 2]),
    ] {
        cluster.lose_volumes(lost)?;
        println!("{}", cluster.time_task(&["recover"])?.row(name, peer));
    }
    Ok(())
}

/// Measures the fastest manual restore. It has a local file, no deltas and no pods, and does not back up the result.
fn restore_manually(cluster: &Cluster<'_>) -> Result<Duration> {
    let scratch = tempfile::tempdir_in(xtask::root().join("target/bench"))?;
    let file = scratch.path().join("snapshot.db");
    let data_dir = scratch.path().join("data");
    let [_, (_, etcd)] = xtask::etcd::workspace_binaries()?;

    let mut save = tool("etcdctl");
    save.args(["--endpoints", cluster.url(), "snapshot", "save"]);
    Cost::of(save.arg(&file))?;
    rustix::fs::sync();

    let began = Instant::now();
    let mut restore = tool("etcdutl");
    restore.args(["snapshot", "restore"]).arg(&file);
    Cost::of(restore.arg("--data-dir").arg(&data_dir))?;
    let _member = Etcd::start_with(&etcd, &data_dir, &[])?;
    Ok(began.elapsed())
}
