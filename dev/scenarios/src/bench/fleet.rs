//! `cargo xtask bench fleet`: upgrades a fleet in waves, first with a broken image and then with a working one.
#![expect(clippy::print_stdout, reason = "output of a developer command")]

use std::num::NonZeroUsize;
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use druid_api::names;
use druid_operator_core::etcds::{BASE, NEXT};
use druid_operator_core::upgrade_summary::StatusPhase;
use serde_json::{Value, json};

use super::DruidArg;
use super::process::Process;
use super::simulated::{Bench, FleetError, FleetSize, Reported, Requests, scrape};

/// Options of `cargo xtask bench fleet`.
#[derive(clap::Args)]
pub(crate) struct Fleet {
    /// Number of Etcds
    #[arg(long, default_value_t = 1000, value_name = "N", value_parser = clap::value_parser!(u32).range(3..=30_000))]
    etcds: u32,
    /// Members per Etcd
    #[arg(long, default_value_t = 3, value_name = "N", value_parser = super::members())]
    members: usize,
    /// Maximum number of concurrent upgrades
    #[arg(long, default_value_t = 20, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    at_a_time: u32,
    /// End the benchmark once this many Etcds are upgraded. Default: all
    #[arg(long, value_name = "N")]
    upgrades: Option<NonZeroUsize>,
    /// How long to observe the idle operator
    #[arg(long, default_value_t = 60, value_name = "SECONDS")]
    idle: u64,
    #[command(flatten)]
    druid: DruidArg,
}

/// The number of concurrent canary upgrades.
const CANARIES: usize = 2;
/// Etcds are created in batches of this size as earlier batches become ready.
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
    println!("\n| workload | measured |\n|---|---|");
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

    fn row(&mut self, work: &str, measured: &str) {
        println!("{work}: {measured}");
        self.rows.push(format!("| {work} | {measured} |"));
    }

    async fn until_all(
        &self,
        what: &'static str,
        holds: impl Fn(usize, &Reported) -> bool,
    ) -> Result<(), FleetError> {
        let (bench, goal) = (&self.bench, (self.size().etcds, what));
        bench.etcds.until(&bench.clusters, goal, holds).await
    }

    /// Uses long member thresholds, because one local API server cannot renew all Leases every 30 seconds.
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
        self.bench.start_operator(self.druid, self.config(gate))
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
        let work = format!("create {etcds} Etcds with {members} members");
        self.row(&work, &format!("{took} s; {each}"));
        self.row("operator after creation", &usage(&operator));
        let ended = operator.terminate().map(drop);
        ended.map_err(|it| FleetError::Io("druid operator", it))
    }

    /// Starts an operator with the feature gate enabled. The first canaries fail, and no other Etcd may be restarted.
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
        self.until_all("reverted or pending", |number, it| {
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
        let work = "start with the feature gate enabled: first snapshot; all Etcds reconciled";
        self.row(work, &measured);

        // The operator batches status changes for 4.2 seconds. Writes that never stop are still counted.
        self.bench.audit.take().await?;
        for _ in 0..5 {
            tokio::time::sleep(Duration::from_secs(6)).await;
            if self.bench.audit.take().await?.writes() == 0 {
                break;
            }
        }
        let (leases, idle) = (self.bench.leases(), Duration::from_secs(self.options.idle));
        let began = Instant::now();
        tokio::join!(leases.renew(), tokio::time::sleep(idle));
        let (requests, took) = (self.bench.audit.take().await?, began.elapsed().as_secs());
        let (writes, reads) = (requests.writes(), requests.reads());
        let clusters = &self.bench.clusters;
        let touched = (0..self.size().etcds).filter(|it| clusters.get(*it).restarts.is_some());
        let touched = touched.count();
        let work = "broken image: Etcds affected and reverted";
        self.row(work, &touched.to_string());
        let measured = format!("{writes} writes, {reads} reads in {took} s");
        let work = "halted rollout, every Lease renewed once";
        self.row(work, &measured);
        let sockets = operator.sockets().to_string();
        self.row("halted rollout: open sockets", &sockets);
        if !(1..=CANARIES).contains(&touched) {
            let what = format!("the broken image reached {touched} Etcds");
            return Err(FleetError::Broken(what));
        }
        Ok(operator)
    }

    /// Fixes the image, acknowledges the halts and waits for the rollout to finish.
    async fn upgrade(&mut self, operator: &Process) -> Result<(), FleetError> {
        self.bench.clusters.set_bad_image(false);
        let began = Instant::now();
        let halted = self.bench.etcds.those(|_, it| is_halted(it));
        let acknowledged =
            json!({ "metadata": { "annotations": { names::ACKNOWLEDGE_HALT: "1" } } });
        self.bench.etcds.patch(halted, &acknowledged).await?;
        let clusters = &self.bench.clusters;
        let etcds = self.size().etcds;
        let upgrades = self
            .options
            .upgrades
            .map_or(etcds, |limit| limit.get().min(etcds));
        self.bench
            .etcds
            .until(clusters, (upgrades, "upgraded"), |number, it| {
                it.upgrade_phase == StatusPhase::Succeeded.word() && clusters.get(number).runs(NEXT)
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
        let work = format!("upgrade {upgrades} Etcds in waves of {sizes}, {at_a_time} at a time");
        let each = per_etcd(&requests, upgrades);
        self.row(&work, &format!("{took} s; {each}"));
        self.row("operator after the upgrade", &usage(operator));
        let work = format!(
            "operator after a metrics scrape of {} KiB",
            scrape().await? / 1024
        );
        self.row(&work, &usage(operator));
        Ok(())
    }

    /// Checks that no member restarted before the last restart of the previous wave.
    fn check_waves(&self) -> Result<(), FleetError> {
        let mut ended = None;
        for (name, wave) in self.size().waves() {
            let restarts = wave.filter_map(|it| self.bench.clusters.get(it).restarts);
            let (firsts, lasts): (Vec<_>, Vec<_>) = restarts.unzip();
            if firsts.into_iter().any(|first| Some(first) < ended) {
                let what = format!("wave {name} started before the previous wave finished");
                return Err(FleetError::Broken(what));
            }
            ended = lasts.into_iter().max();
        }
        Ok(())
    }
}

fn is_halted(etcd: &Reported) -> bool {
    StatusPhase::read(&etcd.upgrade_phase).is_some_and(StatusPhase::is_halted)
}

fn per_etcd(requests: &Requests, etcds: usize) -> String {
    let [writes, reads] = [requests.writes(), requests.reads()].map(|it| (it + etcds / 2) / etcds);
    format!("{writes} writes and {reads} reads per Etcd")
}

fn usage(operator: &Process) -> String {
    format!(
        "{}; {:.0} s CPU time",
        operator.memory(),
        operator.cpu_seconds()
    )
}
