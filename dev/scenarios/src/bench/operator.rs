//! `cargo xtask bench operator`: measures the operator while many Etcds are created, idle, or waiting to upgrade.
#![expect(clippy::print_stdout, reason = "output of a developer command")]

use std::process::ExitCode;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use xtask::command;

use super::DruidArg;
use super::process::Process;
use super::simulated::{Bench, FleetError, FleetSize};

/// Options of `cargo xtask bench operator`.
#[derive(clap::Args)]
pub(crate) struct Operator {
    /// Number of Etcds
    #[arg(long, default_value_t = 1000, value_name = "N")]
    etcds: usize,
    /// Number of Etcds in the initial `kubectl apply`. The same number is then created 16 at a time
    #[arg(long, default_value_t = 200, value_name = "N")]
    first: usize,
    /// Members per Etcd
    #[arg(long, default_value_t = 3, value_name = "N", value_parser = super::members())]
    members: usize,
    /// How long to observe the idle operator
    #[arg(long, default_value_t = 60, value_name = "SECONDS")]
    idle: u32,
    #[command(flatten)]
    druid: DruidArg,
}

/// How often members renew their Leases.
const RENEW_INTERVAL: Duration = Duration::from_secs(10);
/// Below this many reads per renewal interval, the operator is idle and only restarts its watches.
const IDLE_READS: usize = 50;

pub(crate) fn run(options: &Operator) -> Result<ExitCode, Box<dyn std::error::Error>> {
    let druid = options.druid.program()?;
    let size = FleetSize {
        etcds: options.etcds,
        members: options.members,
    };
    let rows = Bench::run(&druid, size, async |bench| {
        let mut operator = bench.start_operator(&druid, without_slots())?;
        let mut rows = create(options, bench).await?;
        bring_up(bench).await?;
        println!("measuring the idle operator");
        tokio::time::sleep(Duration::from_secs(75)).await;
        rows.extend(idle(options, bench, &operator).await?);
        let ended = operator.terminate();
        ended.map_err(|it| FleetError::Io("druid operator", it))?;
        let operator = bench.start_operator(&druid, without_slots())?;
        rows.push(restarted(options, bench, &operator).await?);
        rows.push(waiting(options, bench).await?);
        Ok(rows)
    })?;
    println!("\n| workload | measured | etcd-druid |\n|---|---|---|");
    for row in rows {
        println!("{row}");
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns a configuration in which new Etcds start on 3.4, and every upgrade waits for a slot.
fn without_slots() -> Value {
    json!({ "featureGates": { "UpgradeEtcdVersion": false }, "controllers": { "etcd": { "maxConcurrentUpgrades": 0 } } })
}

/// Creates all Etcds before the simulated nodes start and compete for CPU.
async fn create(options: &Operator, bench: &mut Bench) -> Result<Vec<String>, FleetError> {
    let first = options.first.min(options.etcds);
    let second = (2 * first).min(options.etcds);
    let lateness = async |bench: &mut Bench, count| {
        let (etcds, goal) = (&bench.etcds, (count, "created"));
        etcds
            .until(&bench.clusters, goal, |_, it| it.has_stateful_set)
            .await?;
        Ok::<_, FleetError>(bench.audit.take().await?.lateness())
    };

    let took = apply(bench, first)?;
    let late = lateness(bench, first).await?;
    let applied = format!(
        "| `kubectl apply` of {first} Etcds in {took:.1} s: delay until the last StatefulSet | {late:.2} s | 15.5 s (23.4 s) |",
    );

    let began = Instant::now();
    bench.etcds.create(first..second).await?;
    let (more, took) = (second - first, began.elapsed().as_secs_f64());
    let late = lateness(bench, second).await?;
    let created = format!(
        "| {more} more Etcds, created 16 at a time in {took:.1} s: delay until the last StatefulSet | {late:.2} s | - |",
    );

    bench.etcds.create(second..options.etcds).await?;
    Ok(vec![applied, created])
}

/// Creates Etcds with one `kubectl apply` and returns its duration in seconds.
fn apply(bench: &Bench, count: usize) -> Result<f64, FleetError> {
    let etcds = (0..count).map(|number| bench.etcds.object(number));
    let items = etcds.collect::<Result<Vec<_>, _>>()?;
    let list = json!({ "apiVersion": "v1", "kind": "List", "items": items });
    let began = Instant::now();
    command::feed(
        bench.control_plane.kubectl().args(["apply", "-f", "-"]),
        list.to_string().as_bytes(),
    )?;
    Ok(began.elapsed().as_secs_f64())
}

/// Starts the nodes and Lease renewal, and waits until all Etcds are ready.
async fn bring_up(bench: &Bench) -> Result<(), FleetError> {
    bench.start_nodes()?;
    let leases = bench.leases();
    tokio::spawn(async move {
        loop {
            tokio::join!(leases.renew(), tokio::time::sleep(RENEW_INTERVAL));
        }
    });
    let (etcds, goal) = (&bench.etcds, (bench.etcds.size.etcds, "ready"));
    etcds
        .until(&bench.clusters, goal, |_, it| it.all_ready)
        .await
}

async fn idle(
    options: &Operator,
    bench: &mut Bench,
    operator: &Process,
) -> Result<[String; 3], FleetError> {
    let seconds = options.idle.max(1);
    bench.audit.take().await?;
    let cpu = operator.cpu_seconds();
    tokio::time::sleep(Duration::from_secs(seconds.into())).await;
    let busy = (operator.cpu_seconds() - cpu) / f64::from(seconds);
    let written = bench.audit.take().await?.writes();
    let (etcds, members, renewed) = (options.etcds, options.members, RENEW_INTERVAL.as_secs());
    let memory = operator.memory();
    Ok([
        format!(
            "| {etcds} idle Etcds with {members} members, Leases renewed every {renewed} s: API writes | {written} in {seconds} s | 4727 per minute (200 Etcds) |",
        ),
        format!("| idle: memory | {memory} | 77 MB RSS (200 Etcds) |"),
        format!("| idle: usage of one CPU | {:.1} % | - |", 100.0 * busy),
    ])
}

/// Measures a restarted operator, which must list all existing Etcds and their objects.
async fn restarted(
    options: &Operator,
    bench: &mut Bench,
    operator: &Process,
) -> Result<String, FleetError> {
    println!("measuring the restarted operator");
    let (mut reads, mut writes) = (0, 0);
    for _ in 0..60 {
        tokio::time::sleep(RENEW_INTERVAL).await;
        let requests = bench.audit.take().await?;
        (reads, writes) = (reads + requests.reads(), writes + requests.writes());
        if reads >= options.etcds && requests.reads() < IDLE_READS {
            let memory = operator.memory();
            return Ok(format!(
                "| operator restart, until idle: API writes; memory | {writes}; {memory} | - |"
            ));
        }
    }
    let what = "the restarted operator did not become idle";
    Err(FleetError::Broken(what.to_owned()))
}

/// Requests an upgrade of all Etcds and counts the operator's reads while they wait for a slot.
async fn waiting(options: &Operator, bench: &mut Bench) -> Result<String, FleetError> {
    let upgrade = json!({ "spec": { "upgrade": { "enabled": true } } });
    bench.etcds.patch(0..options.etcds, &upgrade).await?;
    let (etcds, goal) = (&bench.etcds, (options.etcds, "waiting for a slot"));
    etcds
        .until(&bench.clusters, goal, |_, it| {
            it.operation.contains("maxConcurrentUpgrades")
        })
        .await?;
    bench.audit.take().await?;
    tokio::time::sleep(Duration::from_secs(options.idle.into())).await;
    let (read, seconds) = (bench.audit.take().await?.reads(), options.idle);
    Ok(format!(
        "| all Etcds waiting for an upgrade slot: API reads | {read} in {seconds} s | - |",
    ))
}
