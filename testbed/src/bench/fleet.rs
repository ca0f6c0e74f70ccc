//! `cargo xtask bench fleet`: a fleet is upgraded in waves, first with an image that is bad, then with a good one.
#![expect(clippy::print_stdout, reason = "what a developer command says")]

use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use druid_core::api::names;
use druid_core::operator::etcds::{BASE, NEXT};
use druid_core::upgrade::ShownPhase;
use serde_json::{Value, json};

use super::DruidArg;
use super::process::Process;
use super::simulated::{Bench, FleetError, FleetSize, Reported, Requests, scrape};

/// What `cargo xtask bench fleet` takes.
#[derive(clap::Args)]
pub(crate) struct Fleet {
    /// How many Etcds there are
    #[arg(long, default_value_t = 1000, value_name = "N", value_parser = clap::value_parser!(u32).range(3..=30_000))]
    etcds: u32,
    /// How many members each has
    #[arg(long, default_value_t = 3, value_name = "N", value_parser = super::members())]
    members: usize,
    /// How many are upgraded at once
    #[arg(long, default_value_t = 20, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    at_a_time: u32,
    /// How long the operator is watched while it has to do nothing, seconds
    #[arg(long, default_value_t = 60, value_name = "SECONDS")]
    idle: u64,
    #[command(flatten)]
    druid: DruidArg,
}

/// So many canaries are upgraded at once.
const CANARIES: usize = 2;
/// So many Etcds are made at once, as those before them become ready.
const BATCH: usize = 50;

pub(crate) fn run(options: &Fleet) -> Result<ExitCode, Box<dyn std::error::Error>> {
    let druid = options.druid.program()?;
    let size = FleetSize {
        etcds: options.etcds.try_into()?,
        members: options.members,
    };
    let rows = Bench::run(&druid, size, async |bench| {
        let mut run = Run {
            options,
            druid: &druid,
            bench,
            rows: Vec::new(),
        };
        run.create().await?;
        let operator = run.stop_at_bad_image().await?;
        run.upgrade(&operator).await?;
        Ok(run.rows)
    })?;
    println!("\n| work | measured | gate |\n|---|---|---|");
    for row in rows {
        println!("{row}");
    }
    Ok(ExitCode::SUCCESS)
}

struct Run<'a> {
    options: &'a Fleet,
    druid: &'a Path,
    bench: &'a mut Bench,
    rows: Vec<String>,
}

impl Run<'_> {
    fn size(&self) -> FleetSize {
        self.bench.etcds.size
    }

    fn row(&mut self, work: &str, measured: &str, gate: &str) {
        println!("{work}: {measured}");
        self.rows.push(format!("| {work} | {measured} | {gate} |"));
    }

    async fn until_all(
        &self,
        what: &'static str,
        holds: impl Fn(usize, &Reported) -> bool,
    ) -> Result<(), FleetError> {
        let (bench, goal) = (&self.bench, (self.size().etcds, what));
        bench.etcds.until(&bench.clusters, goal, holds).await
    }

    /// One API server on this machine could not renew all Leases every half minute, so they count for longer.
    fn config(&self, gate: bool) -> Value {
        let wave =
            |name: &str| json!({ "name": name, "selector": { "matchLabels": { "wave": name } } });
        let mut waves = self.size().waves().map(|(name, _)| wave(name));
        waves[0]["atATime"] = json!(CANARIES);
        json!({
            "featureGates": { "UpgradeEtcdVersion": gate },
            "controllers": { "etcd": {
                "maxConcurrentUpgrades": self.options.at_a_time,
                "etcdMember": { "unknownThreshold": "24h", "notReadyThreshold": "48h" },
            } },
            "rollout": { "waves": waves },
        })
    }

    fn start_operator(&self, gate: bool) -> Result<Process, FleetError> {
        let druid = Command::new(self.druid);
        self.bench.start_operator(druid, self.config(gate))
    }

    async fn create(&mut self) -> Result<(), FleetError> {
        let FleetSize { etcds, members } = self.size();
        let began = Instant::now();
        let mut operator = self.start_operator(false)?;
        self.bench.start_nodes()?;
        let all = &self.bench.etcds;
        let create = async {
            for first in (0..etcds).step_by(BATCH) {
                while all.those(|_, it| it.all_ready).len() + 2 * BATCH < first {
                    tokio::time::sleep(Duration::from_millis(250)).await;
                }
                all.create(first..etcds.min(first + BATCH)).await?;
            }
            Ok(())
        };
        tokio::try_join!(create, self.until_all("ready", |_, it| it.all_ready))?;
        let took = began.elapsed().as_secs();
        let each = per_etcd(&self.bench.audit.take().await?, etcds);
        let work = format!("{etcds} Etcds of {members} are made");
        self.row(&work, &format!("{took} s; {each}"), "-");
        self.row("the same: the operator", &usage(&operator), "<= 256 MiB");
        let ended = operator.terminate().map(drop);
        ended.map_err(|it| FleetError::Io("druid operator", it))
    }

    /// Starts an operator with the gate on. The first canaries fail, and nobody else may be touched.
    async fn stop_at_bad_image(&mut self) -> Result<Process, FleetError> {
        self.bench.clusters.set_bad_image(true);
        let began = Instant::now();
        let operator = self.start_operator(true)?;
        let clusters = &self.bench.clusters;
        let halts = self
            .bench
            .etcds
            .until(clusters, (1, "halted"), |_, it| is_halted(it));
        halts.await?;
        self.until_all("put back, or waiting for their turn", |number, it| {
            let cluster = clusters.get(number);
            let waits = it.pending && cluster.restarts.is_none();
            (waits || is_halted(it)) && it.all_ready && cluster.runs(BASE)
        })
        .await?;
        let all = began.elapsed().as_secs();
        let snapshots = (0..self.size().etcds).filter_map(|it| clusters.get(it).snapshot);
        let first = snapshots
            .min()
            .map_or(f32::NAN, |it| (it - began).as_secs_f32());
        let measured = format!("{first:.1} s; {all} s");
        let work = "after a start with the gate on: the first snapshot; all Etcds are reconciled";
        self.row(work, &measured, "<= 30 s; -");

        self.bench.audit.take().await?;
        let (leases, idle) = (self.bench.leases(), Duration::from_secs(self.options.idle));
        let began = Instant::now();
        tokio::join!(leases.renew(), tokio::time::sleep(idle));
        let (requests, took) = (self.bench.audit.take().await?, began.elapsed().as_secs());
        let (writes, reads) = (requests.writes(), requests.reads());
        let clusters = &self.bench.clusters;
        let touched = (0..self.size().etcds).filter(|it| clusters.get(*it).restarts.is_some());
        let touched = touched.count();
        let work = "the image is bad: Etcds that were touched, and are put back";
        self.row(work, &touched.to_string(), &format!("<= {CANARIES}"));
        let measured = format!("{writes} writes, {reads} reads in {took} s");
        let work = "the rollout stands, and every Lease is renewed once";
        self.row(work, &measured, "0 writes");
        let sockets = operator.sockets().to_string();
        self.row("the same: open sockets", &sockets, "-");
        if !(1..=CANARIES).contains(&touched) {
            let what = format!("a bad image has reached {touched} Etcds");
            return Err(FleetError::Broken(what));
        }
        Ok(operator)
    }

    /// The image is mended, and the halts are acknowledged.
    async fn upgrade(&mut self, operator: &Process) -> Result<(), FleetError> {
        self.bench.clusters.set_bad_image(false);
        let began = Instant::now();
        let halted = self.bench.etcds.those(|_, it| is_halted(it));
        let acknowledged =
            json!({ "metadata": { "annotations": { names::ACKNOWLEDGE_HALT: "1" } } });
        self.bench.etcds.patch(halted, &acknowledged).await?;
        let clusters = &self.bench.clusters;
        self.until_all("upgraded", |number, it| {
            it.upgrade_phase == ShownPhase::Succeeded.word() && clusters.get(number).runs(NEXT)
        })
        .await?;
        let took = began.elapsed().as_secs();
        self.check_waves()?;
        let requests = self.bench.audit.take().await?;
        for ((verb, resource), count) in &requests.counts {
            println!("{count:9} {verb} {resource}");
        }
        let sizes = self.size().waves().map(|(_, it)| it.len().to_string());
        let (sizes, at_a_time) = (sizes.join(", "), self.options.at_a_time);
        let work = format!("all are upgraded, in waves of {sizes}, {at_a_time} at a time");
        let each = per_etcd(&requests, self.size().etcds);
        self.row(&work, &format!("{took} s; {each}"), "-");
        let work = "the operator, since its start";
        self.row(work, &usage(operator), "<= 256 MiB");
        let work = format!("the same after a scrape, of {} KiB", scrape().await? / 1024);
        self.row(&work, &usage(operator), "<= 256 MiB");
        Ok(())
    }

    /// No member of a wave may have been restarted before the last one of the wave before it.
    fn check_waves(&self) -> Result<(), FleetError> {
        let mut ended = None;
        for (name, wave) in self.size().waves() {
            let restarts = wave.filter_map(|it| self.bench.clusters.get(it).restarts);
            let (firsts, lasts): (Vec<_>, Vec<_>) = restarts.unzip();
            if firsts.into_iter().min() < ended {
                let what = format!("the wave {name} began before the one before it had ended");
                return Err(FleetError::Broken(what));
            }
            ended = lasts.into_iter().max();
        }
        Ok(())
    }
}

fn is_halted(etcd: &Reported) -> bool {
    ShownPhase::read(&etcd.upgrade_phase).is_some_and(ShownPhase::is_halted)
}

fn per_etcd(requests: &Requests, etcds: usize) -> String {
    let [writes, reads] = [requests.writes(), requests.reads()].map(|it| (it + etcds / 2) / etcds);
    format!("{writes} writes and {reads} reads for each")
}

fn usage(operator: &Process) -> String {
    let (most, busy) = (operator.kib("VmHWM") / 1024, operator.cpu_seconds());
    format!("{most} MiB RSS at most; {busy:.0} s of a processor")
}
