//! `cargo xtask bench operator`: what many Etcds cost the operator when they are made, idle, or wait for an upgrade.
#![expect(clippy::print_stdout, reason = "what a developer command says")]

use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use xtask::command;

use super::DruidArg;
use super::process::Process;
use super::simulated::{Bench, FleetError, FleetSize};

/// What `cargo xtask bench operator` takes.
#[derive(clap::Args)]
pub(crate) struct Operator {
    /// How many Etcds there are
    #[arg(long, default_value_t = 1000, value_name = "N")]
    etcds: usize,
    /// How many of them are applied at first, with one `kubectl apply`; and then made, 16 at a time
    #[arg(long, default_value_t = 200, value_name = "N")]
    first: usize,
    /// How many members each has
    #[arg(long, default_value_t = 3, value_name = "N", value_parser = super::members())]
    members: usize,
    /// How long the operator is watched while nothing happens, seconds
    #[arg(long, default_value_t = 60, value_name = "SECONDS")]
    idle: u32,
    #[command(flatten)]
    druid: DruidArg,
}

/// How often members renew their leases.
const RENEWED: Duration = Duration::from_secs(10);
/// With fewer reads between two renewals the operator is idle: it only begins its watches anew.
const QUIET: usize = 50;

pub(crate) fn run(options: &Operator) -> Result<ExitCode, Box<dyn std::error::Error>> {
    let druid = options.druid.program()?;
    let size = FleetSize {
        etcds: options.etcds,
        members: options.members,
    };
    let rows = Bench::run(&druid, size, async |bench| {
        let mut operator = bench.start_operator(Command::new(&druid), without_slots())?;
        let mut rows = create(options, bench).await?;
        bring_up(bench).await?;
        println!("nothing happens from now on");
        tokio::time::sleep(Duration::from_secs(75)).await;
        rows.extend(idle(options, bench, &operator).await?);
        let ended = operator.terminate();
        ended.map_err(|it| FleetError::Io("druid operator", it))?;
        let operator = bench.start_operator(Command::new(&druid), without_slots())?;
        rows.push(restarted(options, bench, &operator).await?);
        rows.push(waiting(options, bench).await?);
        Ok(rows)
    })?;
    println!("\n| work | measured | gate | etcd-druid |\n|---|---|---|---|");
    for row in rows {
        println!("{row}");
    }
    Ok(ExitCode::SUCCESS)
}

/// Lets the operator that `command` starts bring a few Etcds up and keep them, and ends it in order.
pub(crate) fn exercise(druid: &Path, command: Command) -> Result<(), Box<dyn std::error::Error>> {
    let size = FleetSize {
        etcds: 3,
        members: 3,
    };
    Ok(Bench::run(druid, size, async |bench| {
        let mut operator = bench.start_operator(command, without_slots())?;
        bench.etcds.create(0..size.etcds).await?;
        bring_up(bench).await?;
        tokio::time::sleep(3 * RENEWED).await;
        let ended = operator.terminate().map(drop);
        ended.map_err(|it| FleetError::Io("druid operator", it))
    })?)
}

/// Whoever asks for an upgrade waits for a slot.
fn without_slots() -> Value {
    json!({ "controllers": { "etcd": { "maxConcurrentUpgrades": 0 } } })
}

/// Makes all Etcds. No node takes processor time from that yet.
async fn create(options: &Operator, bench: &mut Bench) -> Result<Vec<String>, FleetError> {
    let first = options.first.min(options.etcds);
    let second = (2 * first).min(options.etcds);
    let lateness = async |bench: &mut Bench, count| {
        let (etcds, goal) = (&bench.etcds, (count, "made"));
        etcds
            .until(&bench.clusters, goal, |_, it| it.has_stateful_set)
            .await?;
        Ok::<_, FleetError>(bench.audit.take().await?.lateness())
    };

    let took = apply(bench, first)?;
    let late = lateness(bench, first).await?;
    let applied = format!(
        "| {first} Etcds, `kubectl apply` of them took {took:.1} s: last StatefulSet after the last apply | {late:.2} s | <= 2 s | 15.5 s (23.4 s) |",
    );

    let began = Instant::now();
    bench.etcds.create(first..second).await?;
    let (more, took) = (second - first, began.elapsed().as_secs_f64());
    let late = lateness(bench, second).await?;
    let created = format!(
        "| {more} Etcds more, made 16 at a time in {took:.1} s: last StatefulSet after the last of them | {late:.2} s | - | - |",
    );

    bench.etcds.create(second..options.etcds).await?;
    Ok(vec![applied, created])
}

/// How long the command took that people apply a fleet with, seconds.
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

/// Starts the nodes, has Leases renewed from now on, and waits until all Etcds are ready.
async fn bring_up(bench: &Bench) -> Result<(), FleetError> {
    bench.start_nodes()?;
    let leases = bench.leases();
    tokio::spawn(async move {
        loop {
            tokio::join!(leases.renew(), tokio::time::sleep(RENEWED));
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
    let (etcds, members, renewed) = (options.etcds, options.members, RENEWED.as_secs());
    let memory = memory(operator);
    Ok([
        format!(
            "| {etcds} idle Etcds of {members} members, leases renewed every {renewed} s: API writes of the operator | {written} in {seconds} s | 0 | 4727 a minute (of 200) |",
        ),
        format!(
            "| the same: memory (RSS; of it not of a file; most it ever had) | {memory} | <= 40 MiB | 77 MB (of 200) |",
        ),
        format!("| the same: one CPU | {:.1} % | - | - |", 100.0 * busy),
    ])
}

/// An operator that finds the Etcds lists them and all their objects, which one that saw them made never did.
async fn restarted(
    options: &Operator,
    bench: &mut Bench,
    operator: &Process,
) -> Result<String, FleetError> {
    println!("another operator takes over");
    let (mut reads, mut writes) = (0, 0);
    for _ in 0..60 {
        tokio::time::sleep(RENEWED).await;
        let requests = bench.audit.take().await?;
        (reads, writes) = (reads + requests.reads(), writes + requests.writes());
        if reads >= options.etcds && requests.reads() < QUIET {
            let memory = memory(operator);
            return Ok(format!(
                "| another operator takes over, until it is idle: API writes; memory | {writes}; {memory} | 0; <= 40 MiB | - |"
            ));
        }
    }
    let what = "an operator that has taken over does not become idle";
    Err(FleetError::Broken(what.to_owned()))
}

fn memory(operator: &Process) -> String {
    let [resident, anonymous, most] =
        ["VmRSS", "RssAnon", "VmHWM"].map(|it| operator.kib(it).div_ceil(1024));
    format!("{resident} MiB; {anonymous} MiB; {most} MiB")
}

/// Asks all for an upgrade, and counts what the operator reads while they wait for a slot.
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
        "| all of them wait for a slot to upgrade in: API reads of the operator | {read} in {seconds} s | < 50 a second | - |",
    ))
}
