//! `druid rehearse`: an upgrade and a rollback on a temporary cluster of real etcd processes.
//!
//! [`Rehearsal`] drives the run, [`pass`] performs one rolling update, [`host`] and [`worker`] are the two ends of the
//! connection to the engine process, and [`verdict`] builds the report.
//!
//! One process runs the members, the load and the recording. The engine is its child process, so it can be killed
//! before or after any action, like an operator, and resumes from its record. The consistency checks do not rely on the
//! engine's reports: they use the acknowledged writes, watch events and reads of the clients.
//!
//! Start reading at `run`, the entry point. `load` and `bulk` are also commands of their own. The decisions are in
//! `crate::logic`.

mod args;
pub mod bulk;
mod error;
mod faults;
mod host;
mod journal;
pub(crate) mod lab;
pub mod load;
pub mod logic;
mod pass;
mod report;
mod sampler;
mod service;
mod source;
mod verdict;
mod versions;
mod wire;
mod witness;
pub mod worker;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use druid_common::clock;
use druid_common::files::volume::VolumeSpace;
use druid_common::terminal::Mode;
use druid_etcd::data_dir::DataDir;
use druid_etcd::shim::Shim;
use druid_etcd::{Client, Endpoint};
use druid_etcd_format::settings::EtcdSettings;
use druid_upgrade::auth::changes_password_format;
use druid_upgrade::etcd::cluster::Switch;
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::version::Version;
use druid_upgrade::problem::{Diagnostic, Problem};
use druid_upgrade::{Limits, Record, SnapshotState};
use druid_util::units::{counted, duration};
use jiff::SignedDuration;
use tokio::signal::unix::{SignalKind, signal};

use crate::lab::binaries::Binaries;
use crate::lab::cluster::{Lab, Site, Spec};
use crate::lab::seed::Seed;
use crate::lab::supervisor::StopMode;
use crate::load::{Load, LoadSpec};
use crate::logic::oracle::fill::{FillSpec, Filled};
use crate::logic::oracle::findings::{Evidence, Findings};
use crate::logic::oracle::linearizability;
use crate::logic::report::{HashKv, Pass, Report, Snapshot, Source, StepResult};
use crate::logic::versions::Start;
use crate::logic::warnings::Warning;
use crate::report::terminal::{self, Counters, Ui};
use crate::witness::check::check;
use crate::witness::timeline::MemberPoller;
pub use args::Args;
use args::StopAfter;
use error::RehearseError;
use faults::Fault;
use host::Host;
use journal::Journal;
use pass::PassEnd;
use versions::UpgradePath;
use wire::Kind;

/// The free space that a member needs for its next WAL file, in bytes.
const DISK_RESERVE: u64 = 64 << 20;
/// The leader checks every 5 s whether all members are downgraded.
const JOB_ENDS_WITHIN: Duration = Duration::from_secs(15);
const METRICS_DEADLINE: Duration = Duration::from_secs(5);
/// How long the load runs before the first pass, to establish a baseline.
const WARM_UP: Duration = Duration::from_secs(1);

/// Returns the engine's timeouts. Local members start within about 2 s and are killed 8 s after a stop request. The
/// engine adds time for the size of the database.
fn limits() -> Limits {
    Limits {
        member: SignedDuration::from_secs(45),
        snapshot: SignedDuration::from_mins(10),
        snapshot_backoff: SignedDuration::from_millis(100),
        ..Limits::default()
    }
}

pub(crate) struct Rehearsal {
    args: Args,
    path: UpgradePath,
    seed: u64,
    journal: Journal,
    ui: Arc<Ui>,
    host: Arc<Host>,
    sampler: MemberPoller,
    /// The running load. When it stops, `evidence` is set.
    load: Option<Load>,
    evidence: Option<Evidence>,
    filled: Option<Filled>,
    /// Whether the prefilled data was read after the last pass.
    is_fill_verified: bool,
    /// The figure of the progress line. Like the report's, it covers only the passes.
    longest_gap_ms: u64,
    source: Option<Source>,
    warnings: Vec<Problem>,
    /// The cluster's current version.
    runs: Version,
    /// Finished passes with their source and target versions.
    passes: Vec<(Pass, [Version; 2], PassEnd)>,
    snapshot: Option<Snapshot>,
    hash_kv: HashKv,
    broken: Vec<String>,
}

/// Runs a rehearsal and prints the result. Returns the exit code of the [`crate::logic::report::Outcome`], 1 if
/// the rehearsal could not run, or 130 if it was interrupted.
pub async fn run(args: Args) -> u8 {
    let mode = if args.quiet {
        Mode::Quiet
    } else {
        Mode::detect()
    };
    let ui = Arc::new(Ui::new(mode));
    let (mut terminated, mut hung_up) = match signals() {
        Ok(signals) => signals,
        Err(error) => return fail(&RehearseError::Signals(error)),
    };
    let held = tokio::select! {
        held = hold(args.clone(), ui.clone()) => held,
        never = ui.keep_refreshing() => match never {},
        _ = tokio::signal::ctrl_c() => Err(RehearseError::Interrupted),
        _ = terminated.recv() => Err(RehearseError::Interrupted),
        _ = hung_up.recv() => Err(RehearseError::Interrupted),
    };
    ui.finish();
    let written = held.and_then(|report| {
        if let Some(directory) = &args.report {
            report::write(&report, directory)?;
        }
        Ok(report)
    });
    match written {
        Ok(report) => {
            let text = terminal::summary(&report, args.report.as_deref());
            // If stdout is closed, the exit code still reports the outcome.
            let _ = druid_common::output::say(text);
            report.outcome.exit_code()
        }
        Err(error) => fail(&error),
    }
}

fn signals() -> std::io::Result<(tokio::signal::unix::Signal, tokio::signal::unix::Signal)> {
    Ok((
        signal(SignalKind::terminate())?,
        signal(SignalKind::hangup())?,
    ))
}

fn fail(error: &RehearseError) -> u8 {
    druid_common::output::eprint_line(format_args!("druid rehearse: {error}"));
    error.exit_code()
}

async fn hold(args: Args, ui: Arc<Ui>) -> Result<Report, RehearseError> {
    let needed = args
        .fault
        .iter()
        .map(|fault| (fault.needs_members(), *fault))
        .max();
    if let Some((needed, fault)) = needed.filter(|(needed, _)| *needed > args.members.count()) {
        return Err(faults::FaultError::TooFewMembers {
            fault: fault.name(),
            needed,
        }
        .into());
    }
    let mut journal = Journal::new(ui.clone());
    journal.begin("start", None);
    let seed = source::open(&args, ui.clone()).await?;
    let parent = args.dir.clone().unwrap_or_else(std::env::temp_dir);
    let binaries = Binaries::from_flags(args.etcd.clone(), args.etcd_dir.clone(), parent);

    let (start, site) = find_start(&args, seed.as_ref(), &binaries).await?;
    if let Start::Backup(Some(version)) = start {
        journal.say(&format!("backup: the full snapshot is from etcd {version}"));
    }
    let path = UpgradePath::select(start, args.to, &binaries).await?;
    if args.has(Fault::Auth) && !changes_password_format(path.from, path.to) {
        return Err(faults::FaultError::AuthAllowed.into());
    }
    find_binaries(&path, &binaries, &mut journal).await?;

    let spec = lab_spec(&args, &path, binaries, seed)?;
    let mut lab = Lab::start_at(spec, site).await?;
    if args.keep {
        lab.keep();
    }
    let lab = Arc::new(lab);
    lab.snapshots().show_progress_on(ui.clone());
    match hold_on(lab.clone(), args, ui, journal, path).await {
        // A full disk is the likely cause of any error.
        Err(error) if disk_is_full(lab.dir()) => {
            let dir = lab.dir().to_owned();
            Err(RehearseError::DiskFull {
                dir,
                error: Box::new(error),
            })
        }
        held => held,
    }
}

fn disk_is_full(dir: &Path) -> bool {
    VolumeSpace::at(dir).is_ok_and(|it| it.free < DISK_RESERVE)
}

/// Runs the rehearsal on a started lab.
async fn hold_on(
    lab: Arc<Lab>,
    args: Args,
    ui: Arc<Ui>,
    journal: Journal,
    path: UpgradePath,
) -> Result<Report, RehearseError> {
    let mut rehearsal = prepare(lab, args, ui, journal, path).await?;
    for (pass, to) in rehearsal.plan() {
        if !rehearsal.do_pass(pass, to).await? {
            break;
        }
    }
    let evidence = rehearsal.stop_load().await?;
    let findings = judge(evidence.clone()).await?;
    let violations = violations(&findings);
    rehearsal.journal.end(StepResult::of_check(&violations));
    rehearsal.broken.extend(violations);
    let report = rehearsal.report(&findings, &evidence.record);
    rehearsal.close().await;
    Ok(report)
}

/// Runs the consistency checks, which take about a second of CPU time.
async fn judge(evidence: Evidence) -> Result<Findings, RehearseError> {
    let judged = tokio::task::spawn_blocking(move || evidence.judge(linearizability::BOUND));
    judged.await.map_err(|_| RehearseError::NoEvidence)
}

fn violations(findings: &Findings) -> Vec<String> {
    let unread = findings.members_unread.iter();
    let unread = unread.map(|(member, why)| format!("{member} could not be read: {why}"));
    findings.faults().into_iter().chain(unread).collect()
}

/// Performs the steps before the first pass.
async fn prepare(
    lab: Arc<Lab>,
    args: Args,
    ui: Arc<Ui>,
    mut journal: Journal,
    path: UpgradePath,
) -> Result<Rehearsal, RehearseError> {
    let seed = args
        .seed
        .unwrap_or_else(|| clock::now().subsec_nanosecond().unsigned_abs().into());
    let runs = initial_version(&args, &path);
    journal.found(format!("{} on {runs}", members(args.members.count())));
    let clients = clients(&lab)?;
    let sampler = sampler::start(lab.clone(), clients.clone(), ui.clone());
    let program = std::env::current_exe().map_err(RehearseError::Program)?;
    let kill_engine = args.has(Fault::KillEngine);
    let host = Arc::new(Host {
        lab,
        clients,
        program,
        kill_engine,
    });

    let (source, warnings) = inspect_source(&args, &path, &host, &mut journal, &ui).await?;
    let filled = match args.keys() {
        Some(keys) => {
            let spec = FillSpec {
                keys,
                value_size: args.value_size as usize,
                seed,
            };
            Some(fill(&host.clients, spec, &mut journal, &ui).await?)
        }
        None => None,
    };
    journal.begin("load", None);
    let load = Load::start_on_thread(
        || self::clients(&host.lab),
        host.lab.service(),
        LoadSpec::with_seed(seed).at(args.rate),
        journal.origin,
    )
    .await?;
    load.warm_up(WARM_UP).await;
    let mut rehearsal = Rehearsal {
        args,
        path,
        seed,
        journal,
        ui,
        host,
        sampler,
        load: Some(load),
        evidence: None,
        filled,
        is_fill_verified: false,
        longest_gap_ms: 0,
        source,
        warnings,
        runs,
        passes: Vec::new(),
        snapshot: None,
        hash_kv: HashKv::default(),
        broken: Vec::new(),
    };
    rehearsal.inject_faults().await?;
    Ok(rehearsal)
}

/// Inspects the restored backup, if there is one.
async fn inspect_source(
    args: &Args,
    path: &UpgradePath,
    host: &Host,
    journal: &mut Journal,
    ui: &Ui,
) -> Result<(Option<Source>, Vec<Problem>), RehearseError> {
    let seeded = host.lab.seeded().filter(|_| !args.skip_restored_keys);
    let (Some(seeded), Some(store)) = (seeded, &args.from_store) else {
        return Ok((None, Vec::new()));
    };
    journal.begin("inspect the backup", None);
    let source = source::inspect(store, seeded, &host.clients, ui).await?;
    let warnings = source::warn(seeded, args.quota(), path.from, path.to);
    journal.found(format!(
        "revision {}, {}, {} and {}, restored in {}",
        source.revision,
        counted(source.keys, "key"),
        source.base,
        counted(source.deltas, "delta"),
        duration(source.restore_ms)
    ));
    Ok((Some(source), warnings))
}

async fn fill(
    clients: &[(MemberName, Client)],
    spec: FillSpec,
    journal: &mut Journal,
    ui: &Ui,
) -> Result<Filled, RehearseError> {
    journal.begin("fill", None);
    let each: Vec<Client> = clients.iter().map(|(_, client)| client.clone()).collect();
    let filled = load::fill(&each, spec, value_progress(ui, "writing the keys", spec)).await?;
    journal.found(format!(
        "{} keys of {} bytes, {} leases",
        spec.keys,
        spec.value_size,
        filled.leases.len()
    ));
    Ok(filled)
}

/// Returns a callback that displays the completed and total number of values as bytes.
fn value_progress(ui: &Ui, activity: &'static str, spec: FillSpec) -> impl Fn(u64, u64) {
    let size = spec.value_size as u64;
    move |done, total| ui.transferred(activity, done * size, Some(total * size))
}

fn members(count: usize) -> String {
    format!("{count} member{}", if count == 1 { "" } else { "s" })
}

/// Returns what selects the first version, and the site if the backup had to be restored for that.
///
/// Only a restore shows which full snapshot is usable, and the version is inside that snapshot.
async fn find_start(
    args: &Args,
    seed: Option<&Seed>,
    binaries: &Binaries,
) -> Result<(Start, Option<Site>), RehearseError> {
    match (args.from, seed) {
        (Some(from), _) => Ok((Start::Flag(from), None)),
        (None, None) => Ok((Start::Default, None)),
        (None, Some(seed)) => {
            // The restore can take minutes, so a mistake in --to is reported first.
            if let Some(to) = args.to {
                versions::require_binary(to, binaries).await?;
            }
            let site = Site::prepare(args.members, args.dir.as_deref(), Some(seed.clone())).await?;
            Ok((Start::Backup(site.backup_version()), Some(site)))
        }
    }
}

/// Verifies the binary of every version on the path, and logs those that no flag has named.
async fn find_binaries(
    path: &UpgradePath,
    binaries: &Binaries,
    journal: &mut Journal,
) -> Result<(), RehearseError> {
    let mut found = Vec::new();
    for version in path.versions() {
        let (origin, _) = binaries.find(version).await?;
        if !origin.is_flag() {
            found.push(format!("{version} from {origin}"));
        }
    }
    if !found.is_empty() {
        journal.say(&format!("etcd: {}", found.join(", ")));
    }
    Ok(())
}

/// The fault `downgrade-enabled` rehearses only the rollback, so its cluster starts on the target.
fn initial_version(args: &Args, path: &UpgradePath) -> Version {
    if args.has(Fault::DowngradeEnabled) {
        path.to
    } else {
        path.from
    }
}

fn lab_spec(
    args: &Args,
    path: &UpgradePath,
    binaries: Binaries,
    seed: Option<Seed>,
) -> Result<Spec, RehearseError> {
    Ok(Spec {
        members: args.members,
        version: initial_version(args, path),
        binaries,
        shim: Shim::of_this_binary().map_err(RehearseError::Program)?,
        parent: args.dir.clone(),
        broken: args.has(Fault::BadImage).then_some(path.to),
        settings: EtcdSettings {
            quota: i64::try_from(args.quota()).unwrap_or(i64::MAX),
            ..EtcdSettings::DEFAULT
        },
        stop_mode: if args.naive_roll {
            StopMode::Plain
        } else {
            StopMode::Graceful
        },
        seed,
    })
}

fn clients(lab: &Lab) -> Result<Vec<(MemberName, Client)>, RehearseError> {
    let client = |(name, url): (MemberName, String)| {
        let endpoint = Endpoint::url_or_socket(&url)?;
        let dir = DataDir::new(&lab.data_dir(&name))?;
        Ok((name, Client::new(endpoint, None)?.with_data_dir(dir)))
    };
    lab.client_urls().into_iter().map(client).collect()
}

impl Rehearsal {
    /// Returns the requested passes.
    fn plan(&self) -> Vec<(Pass, Version)> {
        if self.args.has(Fault::DowngradeEnabled) {
            return vec![(Pass::Rollback, self.path.from)];
        }
        let there = &self.path.steps;
        let back: Vec<_> = self.path.versions().into_iter().rev().skip(1).collect();
        let all = [
            (Pass::Upgrade, there),
            (Pass::Rollback, &back),
            (Pass::UpgradeAgain, there),
        ];
        let ends = match self.args.stop_after {
            Some(StopAfter::Upgrade) => 1,
            Some(StopAfter::Rollback) => 2,
            None => 3,
        };
        let steps = all.into_iter().take(ends);
        steps
            .flat_map(|(pass, way)| way.iter().map(move |to| (pass, *to)))
            .collect()
    }

    /// Injects the faults that precede the first pass. Most of them block clients, so the load stops first.
    async fn inject_faults(&mut self) -> Result<(), RehearseError> {
        for fault in self.args.fault.clone() {
            if fault.ends_the_load() {
                self.stop_load().await?;
            }
            self.journal.say(&format!("fault: {}", fault.name()));
            faults::inject(fault, &self.host.lab, &self.host.clients).await?;
        }
        Ok(())
    }

    fn show_counters(&mut self) {
        let Some(load) = &self.load else { return };
        let now = load.progress();
        if now.acknowledged == 0 {
            return;
        }

        self.longest_gap_ms = self.longest_gap_ms.max(now.longest_gap_us.div_ceil(1000));
        self.ui.counters(Counters {
            acknowledged: now.acknowledged,
            longest_gap_ms: self.longest_gap_ms,
            events: now.events,
        });
    }

    /// Stops the load if it is running, and returns its evidence.
    async fn stop_load(&mut self) -> Result<Evidence, RehearseError> {
        if let Some(load) = self.load.take() {
            self.journal.begin("check the load", None);
            let mut evidence = load.stop().await?;
            self.verify_fill(&mut evidence).await;
            self.evidence = Some(evidence);
        }
        self.evidence.clone().ok_or(RehearseError::NoEvidence)
    }

    /// Reads the prefilled data from every member, at most once per pass.
    async fn verify_fill(&mut self, evidence: &mut Evidence) {
        if let Some(filled) = self.filled.as_ref().filter(|_| !self.is_fill_verified) {
            let progress = value_progress(&self.ui, "reading the keys of all members", filled.spec);
            load::verify_fill(&self.host.clients, filled, evidence, progress).await;
            self.is_fill_verified = true;
        }
    }

    async fn evict_page_cache(&mut self) -> Result<(), RehearseError> {
        self.journal.begin("evict the page cache", None);
        #[cfg(target_os = "linux")]
        let evicted = lab::page_cache::evict(&self.host.lab).await;
        #[cfg(not(target_os = "linux"))]
        let evicted: std::io::Result<()> = Err(std::io::ErrorKind::Unsupported.into());
        evicted.map_err(RehearseError::Evict)?;
        // The eviction pauses the members. The resulting stalls must end before the pass starts.
        tokio::time::sleep(3 * WARM_UP).await;
        self.journal.end(StepResult::Passed);
        Ok(())
    }

    /// Runs and verifies one pass. Returns false if no further pass should run.
    async fn do_pass(&mut self, pass: Pass, to: Version) -> Result<bool, RehearseError> {
        if self.args.cold_cache {
            self.evict_page_cache().await?;
        }
        self.is_fill_verified = false;
        if let Some(load) = &self.load {
            load.reset_longest_gap();
        }

        let end = if self.args.naive_roll {
            self.naive_pass(pass, to).await?
        } else {
            self.pass(pass, to).await?
        };
        if end.kind != Kind::Done {
            self.journal.found(end.words.clone());
        }
        self.journal.end(pass::result(&end.kind));
        let arrived = end.kind == Kind::Done;
        let goes_on = matches!(end.kind, Kind::Done | Kind::Waits { .. });
        self.warn_about_resent_databases(&end, to).await;
        self.passes.push((pass, [self.runs, to], end));
        if arrived {
            self.runs = to;
        }
        if goes_on {
            self.journal.begin(&format!("verify {pass}"), None);
            self.verify(arrived.then_some(to)).await?;
            if !self.broken.is_empty() {
                self.journal.found(self.broken.join("; "));
            }
            self.journal.end(StepResult::of_check(&self.broken));
        }
        Ok(goes_on && self.broken.is_empty())
    }

    /// A member's metrics start with its process, so only the members that this pass restarted are asked.
    async fn warn_about_resent_databases(&mut self, end: &PassEnd, version: Version) {
        let restarted = pass::demanded(&self.host.lab.events(), end.began, end.to);
        let clients = self.host.clients.iter();

        for (member, client) in clients.filter(|(member, _)| restarted.contains(member)) {
            if client.http().has_received_database(METRICS_DEADLINE).await == Ok(true) {
                let member = member.clone();
                let warning = Warning::DatabaseResent { member, version };
                self.warnings.push(warning.problem());
            }
        }
    }

    /// Verifies under load that all members are healthy, report the expected version and cluster version, hold the same
    /// data, and have every write acknowledged so far.
    async fn verify(&mut self, version: Option<Version>) -> Result<(), RehearseError> {
        if let Some(version) = version {
            self.await_end_of_downgrade_job(version).await;
        }
        let checked = check(&self.host.clients, version, Duration::ZERO).await;
        self.broken.extend(checked.broken);
        self.hash_kv = checked.hash_kv;
        if let Some(source) = &mut self.source {
            let differ = source::compare(source, &self.host.clients, &self.ui).await?;
            self.broken.extend(differ);
        }
        if let Some(load) = &self.load {
            let mut evidence = load.checkpoint().await?;
            self.verify_fill(&mut evidence).await;
            let findings = judge(evidence).await?;
            self.broken.extend(violations(&findings));
            let backup = self.source.as_ref().map_or_else(String::new, |source| {
                format!(", {} restored keys unchanged", source.survived.keys)
            });
            self.journal.found(format!(
                "{} writes present on every member, HashKV equal{backup}",
                findings.writes.acknowledged
            ));
        }
        Ok(())
    }

    /// Waits for etcd's downgrade job, which ends a few seconds after the last member is downgraded and blocks the next
    /// pass until then.
    async fn await_end_of_downgrade_job(&self, runs: Version) {
        let give_up = tokio::time::Instant::now() + JOB_ENDS_WITHIN;
        for (_, client) in &self.host.clients {
            while tokio::time::Instant::now() < give_up
                && client.downgrade_job(runs.minor, WARM_UP).await == Ok(Switch::On)
            {
                tokio::time::sleep(Duration::from_millis(250)).await;
            }
        }
    }

    /// Records the snapshot for the report.
    fn note_snapshot(&mut self, record: &Record, is_snapshot_step: bool) {
        use druid_upgrade::etcd::cluster::SnapshotWork;
        let SnapshotState::Verified { .. } = &record.snapshot.state else {
            return;
        };
        let work = self.host.lab.snapshots().work(&record.snapshot_name());
        if let SnapshotWork::Verified {
            revision,
            bytes,
            sha256,
        } = work
        {
            if is_snapshot_step {
                self.journal.found(format!(
                    "revision {revision}, {bytes} bytes, digest verified"
                ));
            }
            self.snapshot.get_or_insert(Snapshot {
                revision,
                bytes,
                sha256,
            });
        }
    }

    async fn close(self) {
        let Self { host, sampler, .. } = self;
        drop(sampler);
        // Any remaining reference is released soon, and dropping the lab also cleans up.
        if let Some(host) = Arc::into_inner(host)
            && let Some(lab) = Arc::into_inner(host.lab)
        {
            lab.shutdown().await;
        }
    }
}
