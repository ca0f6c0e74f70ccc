//! Compares the assessment with the simulated truth after every step.
//!
//! Each seed is a sequence of episodes on one Etcd:
//!
//! - During an undisturbed operation, the assessment must report no problem.
//! - During a lasting fault, it must report one, and so must the operator's conditions.
//!
//! The oracle reads the assessment as a user does: from the conditions, and from `kubectl druid doctor`.

use druid_api::Etcd;
use druid_api::conditions::{Kind, Truth, find};
use druid_kubectl::logic::doctor::{DoctorInputs, diagnose};
use druid_operator_core::arbiter::Activity;
use druid_operator_core::etcds::effective_spec;
use druid_operator_core::status::Lookup;
use druid_upgrade::problem::Severity;
use jiff::SignedDuration;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde::Deserialize;

use super::cluster::{Backups, Members, SIDECAR};
use super::{Action, Node, STATUS_LAG, Simulation, outage, runtime, rustls_provider, seconds};

const ETCD: &str = "a";
/// A fault in the store is named within this time.
const STORE_LAG: SignedDuration = SignedDuration::from_mins(2);

#[derive(Clone, Copy, Debug)]
enum Episode {
    Operation(Operation),
    Fault(Fault),
}

#[derive(Clone, Copy, Debug)]
enum Operation {
    ChangeVersion,
    ChangeSpec,
    ScaleOutAndIn,
    Hibernate,
    Restore,
    Defragment,
    RestartOperator,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    MemberCrashes,
    MajorityCrashes,
    OneSidecarCrashes,
    AllSidecarsCrash,
    StoreIsLost,
}

const EPISODES: [Episode; 12] = [
    Episode::Operation(Operation::ChangeVersion),
    Episode::Operation(Operation::ChangeSpec),
    Episode::Operation(Operation::ScaleOutAndIn),
    Episode::Operation(Operation::Hibernate),
    Episode::Operation(Operation::Restore),
    Episode::Operation(Operation::Defragment),
    Episode::Operation(Operation::RestartOperator),
    Episode::Fault(Fault::MemberCrashes),
    Episode::Fault(Fault::MajorityCrashes),
    Episode::Fault(Fault::OneSidecarCrashes),
    Episode::Fault(Fault::AllSidecarsCrash),
    Episode::Fault(Fault::StoreIsLost),
];

/// What is required after each step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expect {
    NoProblem,
    /// A fault has just begun or ended.
    Anything,
    Problem(Kind),
}

impl Simulation {
    fn parse_all<T: for<'de> Deserialize<'de>>(&self, kind: &str) -> Vec<T> {
        let cluster = self.cluster();
        let objects = cluster.server.all(kind);
        objects
            .map(|(_, object)| T::deserialize(object).unwrap())
            .collect()
    }

    fn stored_etcd(&self) -> Etcd {
        Etcd::deserialize(self.cluster().server.get("etcds", ETCD).unwrap()).unwrap()
    }

    /// Returns the first problem that `doctor` reports.
    fn reported_problem(&self, etcd: &Etcd) -> Option<String> {
        let spec = effective_spec(etcd, false).unwrap().spec;
        let inputs = DoctorInputs {
            pods: Lookup::Found(self.parse_all("pods")),
            leases: Lookup::Found(self.parse_all("leases")),
            tasks: Lookup::Found(self.parse_all("etcdopstasks")),
            live: Some(Members::query_through_sidecars(&self.cluster, &spec)),
            ..outage::doctor_inputs(&self.get("etcds", ETCD))
        };

        let findings = diagnose(&inputs, self.now).findings;
        let problem = findings.iter().find(|it| it.severity != Severity::Note)?;
        Some(format!("{}: {}", problem.code, problem.what))
    }

    fn consult_oracle(&self, expect: Expect) -> Result<(), String> {
        let etcd = self.stored_etcd();
        let status = etcd.status.clone().unwrap_or_default();
        let is =
            |kind, truth: Truth| find(&status, kind).is_some_and(|it| it.status == truth.word());

        // No episode starts a second cluster.
        if is(Kind::ClusterIdMismatch, Truth::True) {
            return Err("the condition ClusterIDMismatch is true".to_owned());
        }

        match (expect, self.reported_problem(&etcd)) {
            (Expect::NoProblem, Some(problem)) => Err(format!("a problem is reported: {problem}")),
            (Expect::NoProblem, None) if is(Kind::BackupReady, Truth::False) => {
                Err("the condition BackupReady is false".to_owned())
            }
            (Expect::Problem(_), None) => Err("no problem is reported".to_owned()),
            (Expect::Problem(kind), Some(_)) if !is(kind, Truth::False) => {
                Err(format!("the condition {} is not false", kind.word()))
            }
            _ => Ok(()),
        }
    }

    async fn run_for(&mut self, time: SignedDuration, expect: Expect) -> Result<(), String> {
        let until = self.now + time;
        while self.now < until {
            self.advance(until).await?;
            self.consult_oracle(expect)?;
        }
        Ok(())
    }

    async fn operate(&mut self, operation: Operation) -> Result<(), String> {
        let finish = seconds(100);
        match operation {
            Operation::ChangeVersion => self.edit(0, |etcd| {
                let enabled = &mut etcd["spec"]["upgrade"]["enabled"];
                *enabled = (*enabled == false).into();
            }),
            Operation::ChangeSpec => self.perform(Action::Edit(0)),
            Operation::ScaleOutAndIn | Operation::Hibernate => {
                let hibernates = matches!(operation, Operation::Hibernate);
                self.scale(0, if hibernates { 0 } else { 5 });
                self.run_for(finish, Expect::NoProblem).await?;
                self.scale(0, 3);
            }
            Operation::Restore => self.perform(Action::Task(0, Activity::Restore)),
            Operation::Defragment => self.perform(Action::Task(0, Activity::Maintenance)),
            Operation::RestartOperator => self.restart(),
        }
        self.run_for(finish, Expect::NoProblem).await
    }

    async fn suffer(&mut self, fault: Fault, first: u16) -> Result<(), String> {
        let (count, condition) = match fault {
            Fault::MemberCrashes | Fault::OneSidecarCrashes => (1, Kind::AllMembersReady),
            Fault::MajorityCrashes => (2, Kind::Ready),
            Fault::AllSidecarsCrash => (3, Kind::Ready),
            Fault::StoreIsLost => (0, Kind::BackupReady),
        };
        let ordinals: Vec<u16> = (first..first + count).map(|at| at % 3).collect();

        for ordinal in &ordinals {
            let pod = format!("{ETCD}-{ordinal}");
            match fault {
                Fault::MemberCrashes | Fault::MajorityCrashes => self.cluster().crash_loop(&pod),
                Fault::OneSidecarCrashes | Fault::AllSidecarsCrash => {
                    self.cluster().crash_container(&pod, SIDECAR);
                }
                Fault::StoreIsLost => {}
            }
        }
        let is_in_store = matches!(fault, Fault::StoreIsLost);
        self.lose_store(is_in_store);

        let lag = if is_in_store { STORE_LAG } else { STATUS_LAG };
        self.run_for(lag, Expect::Anything).await?;
        self.run_for(seconds(400), Expect::Problem(condition))
            .await?;

        self.lose_store(false);
        for ordinal in ordinals {
            self.perform(Action::DeletePod(0, ordinal));
        }
        self.run_for(seconds(100), Expect::Anything).await?;
        self.run_for(seconds(30), Expect::NoProblem).await
    }

    fn lose_store(&self, is_lost: bool) {
        let mut cluster = self.cluster();
        cluster.backups.as_mut().unwrap().store_lost_at = is_lost.then_some(self.now);
    }
}

async fn play(seed: u64, episodes: &[Episode]) -> Result<(), String> {
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut simulation = Simulation::new(seed, true);
    simulation.cluster().backups = Some(Backups::default());
    // Half of the seeds replace the pods instead of restarting them in place.
    if seed % 2 == 1 {
        simulation.perform(Action::Node(Node::FAULTS[0].0));
    }

    let created = simulation.run_for(seconds(30), Expect::NoProblem).await;
    created.map_err(|why| format!("creation: {why}"))?;

    for episode in episodes {
        let result = match *episode {
            Episode::Operation(operation) => simulation.operate(operation).await,
            Episode::Fault(fault) => simulation.suffer(fault, rng.random_range(0..3)).await,
        };
        result.map_err(|why| format!("{episode:?} at {}: {why}", simulation.now))?;
    }
    Ok(())
}

fn failures(runs: impl IntoIterator<Item = (u64, Vec<Episode>)>) -> Vec<String> {
    rustls_provider();
    super::TRACES.set(std::env::var_os("DRUID_TRACE").is_some());

    let run = |(seed, episodes): (u64, Vec<Episode>)| {
        let why = runtime().block_on(play(seed, &episodes)).err()?;
        Some(format!("seed {seed}, {episodes:?}: {why}"))
    };
    runs.into_iter().filter_map(run).collect()
}

#[test]
fn each_operation_and_each_fault_is_assessed_truthfully() {
    let failures = failures((0..).zip(EPISODES.map(|episode| vec![episode])));
    assert!(failures.is_empty(), "{failures:#?}");
}

/// `DRUID_SEEDS=FIRST..END` replaces the default seeds.
#[test]
#[ignore = "slow: assesses random sequences of operations and faults"]
fn sequences_of_operations_and_faults_are_assessed_truthfully() {
    let episodes = |seed| {
        let mut rng = SmallRng::seed_from_u64(seed);
        (0..4)
            .map(|_| *EPISODES.choose(&mut rng).unwrap())
            .collect()
    };
    let failures = failures(super::seeds(0..12).map(|seed| (seed, episodes(seed))));
    assert!(failures.is_empty(), "{failures:#?}");
}
