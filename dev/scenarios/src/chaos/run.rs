//! A run in progress: advances the lanes under load, waits for the cluster to recover, and collects the results.

use std::error::Error;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use testbed::cluster::DnsCache;

use super::environment::Environment;
use super::faults::Faults;
use super::load::Load;
use super::observed::{ObservedObjects, is_over};
use super::plan::{Plan, Task};
use super::requests::{self, Rolls, Tasks};
use super::restored::Restored;
use super::verdict::{self, RunResult, TimeToRecover};
use super::write_probe::WriteProbe;
use super::{Interrupted, RunLog};

/// How often the cluster is observed and the lanes are advanced.
const TICK: Duration = Duration::from_secs(1);
/// The time allowed for recovery after the last fault. It covers a rolling update of five members, one of which must be
/// restored.
const RECOVERY_TIMEOUT: Duration = Duration::from_mins(8);
pub(super) const STEP_TIMEOUT: Duration = Duration::from_mins(4);

pub(super) struct Run<'a> {
    pub(super) environment: &'a mut Environment,
    pub(super) log: &'a mut RunLog,
    /// Keeps partial results if the run is aborted.
    pub(super) result: &'a mut RunResult,
    pub(super) seen: ObservedObjects,
    pub(super) probe: WriteProbe,
    pub(super) rolls: Rolls,
    faults: Faults,
    tasks: Tasks,
    /// Every task observed so far, including deleted tasks.
    all_tasks: verdict::Tasks,
    load: Load,
    interrupted: &'a AtomicBool,
    first_fault: Option<Instant>,
    last_fault: Instant,
}

impl<'a> Run<'a> {
    pub(super) fn new(
        plan: &Plan,
        environment: &'a mut Environment,
        load: Load,
        interrupted: &'a AtomicBool,
        log: &'a mut RunLog,
        result: &'a mut RunResult,
    ) -> Result<Self, Box<dyn Error>> {
        let tls = environment.tls.clone().ok_or("the Etcd is missing")?;
        let mut run = Self {
            seen: ObservedObjects::default(),
            environment,
            log,
            result,
            probe: WriteProbe::start(tls)?,
            rolls: Rolls::new(plan),
            faults: Faults::new(plan),
            tasks: Tasks::new(plan),
            all_tasks: verdict::Tasks::default(),
            load,
            interrupted,
            first_fault: None,
            last_fault: Instant::now(),
        };
        run.wait_until("all members accept writes", |run| run.missing().is_none())?;
        Ok(run)
    }

    /// Advances each lane once. New steps of the plan start only if `more` is true.
    fn tick(&mut self, more: bool) -> Result<(), Box<dyn Error>> {
        std::thread::sleep(TICK);
        if self.interrupted.load(Ordering::Relaxed) {
            return Err(Interrupted.into());
        }
        self.environment.pod_logs.copy();
        // The API server may still be starting after a fault.
        if !self.faults.hides_api_server()
            && let Ok(seen) = self.environment.observe()
        {
            self.probe.follow(&seen.members());
            self.all_tasks.observe(seen.tasks());
            if self.faults.awaits_revert() {
                self.rolls.show(&seen, self.log);
            } else {
                self.rolls.go_on(more, self.environment, &seen, self.log);
            }
            self.tasks.go_on(more, self.environment, &seen, self.log);
            self.faults
                .replacement
                .go_on(self.environment, &seen, self.log);
            self.seen = seen;
        }
        if more {
            self.faults.go_on(self.environment, &self.seen, self.log)?;
        }
        Ok(())
    }

    /// Logs the start or the end of a fault. The time to recover is counted from these events.
    pub(super) fn mark_fault(&mut self, event: &str) {
        self.log.say(event);
        self.last_fault = Instant::now();
        self.first_fault.get_or_insert(self.last_fault);
    }

    pub(super) fn wait_for<T>(
        &mut self,
        what: &str,
        find: impl Fn(&Self) -> Option<T>,
    ) -> Result<T, Box<dyn Error>> {
        let start = Instant::now();
        while start.elapsed() < STEP_TIMEOUT {
            self.tick(false)?;
            if let Some(found) = find(self) {
                self.log.say(what);
                return Ok(found);
            }
        }
        Err(format!("timed out after {STEP_TIMEOUT:?} waiting until {what}").into())
    }

    pub(super) fn wait_until(
        &mut self,
        what: &str,
        holds: impl Fn(&Self) -> bool,
    ) -> Result<(), Box<dyn Error>> {
        self.wait_for(what, |run| holds(run).then_some(()))
    }

    /// Waits for a condition that a task brings about, and fails as soon as the task fails.
    pub(super) fn wait_for_task_step(
        &mut self,
        task: &str,
        what: &str,
        holds: impl Fn(&Self) -> bool,
    ) -> Result<(), Box<dyn Error>> {
        let start = Instant::now();
        while !holds(self) {
            self.tick(false)?;
            let state = self.seen.state(task).unwrap_or_default();
            if matches!(state, "Failed" | "Rejected") || start.elapsed() > STEP_TIMEOUT {
                let reason = self.seen.reason(task);
                return Err(format!(
                    "expected that {what}, but the task {task} is {state}: {reason}"
                )
                .into());
            }
        }
        self.log.say(what);
        Ok(())
    }

    pub(super) fn wait_for_success(&mut self, task: &str) -> Result<(), Box<dyn Error>> {
        let what = format!("the task {task} has succeeded");
        self.wait_for_task_step(task, &what, |run| run.seen.state(task) == Some("Succeeded"))
    }

    /// Runs all lanes until the planned time has passed or the load generator fails.
    pub(super) fn follow_plan(&mut self, plan: &Plan) -> Result<(), Box<dyn Error>> {
        let until = Instant::now() + Duration::from_mins(plan.minutes.into());
        self.mark_fault("fault injection started");
        while Instant::now() < until {
            if let Some(why) = self.load.failed() {
                self.log.say(&format!("load generator failed: {why}"));
                break;
            }
            self.tick(true)?;
        }
        self.faults.end(self.environment, self.log)?;
        self.mark_fault("fault injection finished; waiting for recovery");
        Ok(())
    }

    /// Returns why the cluster has not settled yet.
    fn missing(&self) -> Option<String> {
        let running = || {
            let task = self
                .seen
                .tasks()
                .into_iter()
                .find(|it| !is_over(&it.state))?;
            Some(format!("the task {} is `{}`", task.name, task.state))
        };
        // The status is stale while the operator is down.
        let silent = || {
            let mut members = self.seen.members().into_iter();
            let member = members.find(|it| {
                it.terminating || !self.probe.accepts_writes(it.ordinal, self.last_fault)
            })?;
            Some(format!(
                "{} accepts no writes or is terminating",
                member.name()
            ))
        };
        self.seen
            .missing()
            .or_else(|| self.rolls.missing(&self.seen))
            .or_else(running)
            .or_else(|| self.faults.replacement.missing())
            .or_else(silent)
    }

    /// Waits for the cluster to recover, and records a finding on timeout.
    pub(super) fn settle(&mut self) -> Result<(), Box<dyn Error>> {
        loop {
            self.tick(false)?;
            let seconds = self.last_fault.elapsed().as_secs();
            match self.missing() {
                None => {
                    self.log
                        .say(&format!("recovered {seconds} s after the last fault"));
                    self.result.time_to_recover = self.first_fault.map(|first| TimeToRecover {
                        seconds_since_first_fault: first.elapsed().as_secs(),
                        seconds_since_last_fault: seconds,
                    });

                    // The final check reads each member by its name, which must not resolve to a previous pod.
                    return Ok(self.environment.node.set_dns_cache(DnsCache::Off)?);
                }
                Some(what) if self.last_fault.elapsed() > RECOVERY_TIMEOUT => {
                    self.result.not_whole = Some((seconds, what));
                    return Ok(());
                }
                Some(_) => {}
            }
        }
    }

    /// Stops the load, and checks its history against the members and the backups.
    pub(super) fn check_data(&mut self, directory: &Path) {
        self.result.account = self.load.stop();
        let verified = self
            .take_last_snapshot()
            .and_then(|()| self.environment.verify());
        self.result.backups = verified.err().map(|it| it.to_string());
        self.log.say("restoring the backups");
        let restored = Restored::start(self.environment, directory);
        let reread = restored.and_then(|it| self.load.reread(&it.url()));
        self.result.restored = reread.unwrap_or_else(|why| vec![why.to_string()]);
    }

    /// The final snapshot must succeed without a second task.
    fn take_last_snapshot(&mut self) -> Result<(), Box<dyn Error>> {
        const NAME: &str = "last-snapshot";
        self.environment
            .apply(&[requests::object(Task::FullSnapshot, NAME)])?;
        self.wait_for_success(NAME)
    }

    /// Moves the records of the lanes into the result.
    pub(super) fn finish(self) {
        self.result.cluster_ids = self.probe.cluster_ids();
        self.result.reused_revision = self.probe.reused_revision();
        self.result.faults = self.faults.seen;
        self.result.rolls = self.rolls.done;
        self.result.tasks = self.all_tasks.all();
    }
}
