//! Runs the engine on real etcd processes, for rolling updates that change the template and keep the version.

mod catch_up;
mod remedies;
mod slow_members;

use std::collections::BTreeSet;
use std::time::Duration;

use druid_common::clock;
use druid_etcd::observe;
use druid_etcd::{Client, Kind};
use druid_upgrade::etcd::cluster::{
    Alarm, AlarmKind, Answer, Answered, ClusterState, ImageCheck, Observation,
};
use druid_upgrade::etcd::member::{MemberId, MemberName};
use druid_upgrade::etcd::member_template::{MemberTemplate, TemplateHash};
use druid_upgrade::{
    Act, Decision, DesiredState, Halt, Limits, Needs, Policy, Record, Step, decide,
};
use druid_upgrade_engine::checks::{Checks, MemberReads, Subject};
use druid_upgrade_engine::engine::*;
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::lab::cluster::{Lab, Size, Spec};
use crate::lab::tests::{V34, client, spec};

const DEADLINE: Duration = Duration::from_secs(2);
const MIB: u64 = 1 << 20;

/// The engine's platform, backed by a lab.
struct LabPlatform {
    lab: Lab,
    clients: Vec<(MemberName, Client)>,
    acts: Vec<Act>,
    checks: Checks,
    hashes: slow_members::SlowHashes,
}

impl Platform for LabPlatform {
    type Error = String;

    async fn observe(&mut self, snapshot: &str, needs: &Needs) -> Result<Observation, String> {
        let clients = &self.hashes.wrap(&self.clients);
        let survey = observe::survey(clients, DEADLINE).await;
        let reads = MemberReads {
            members: clients,
            survey: &survey,
            deadline: DEADLINE,
        };
        let subject = Subject::new(0, 0, &self.lab.processes());
        let deep_reads = self.checks.read(needs, subject, &reads).await;
        Ok(Observation {
            preparing: None,
            images: ImageCheck::NoObjection,
            template: self.lab.template(),
            processes: self.lab.processes(),
            etcd: survey.etcd,
            snapshot_name: snapshot.to_owned(),
            snapshot: self.lab.snapshots().work(snapshot),
            deep_reads,
            diverged: BTreeSet::new(),
        })
    }

    async fn record(&mut self, _: &Record) -> Result<(), String> {
        Ok(())
    }

    async fn report(&mut self, _: &Decision, _: &Observation) -> Result<(), String> {
        Ok(())
    }

    async fn write_probe(&mut self, etcd: &ClusterState) -> Answered<()> {
        observe::write_probe(&self.clients, etcd, DEADLINE).await
    }

    async fn act(&mut self, act: &Act) -> Result<(), String> {
        self.acts.push(act.clone());
        match act {
            Act::SetTemplate(version) => self.lab.set_template(*version).await,
            Act::Restart {
                member,
                incarnation,
            } => self.lab.restart(member, *incarnation).await,
            Act::MoveLeader { from, to } => {
                let moved = self.client(from).move_leader(self.id(to).await, DEADLINE);
                return moved.await.map_err(|error| error.to_string());
            }
            Act::StartDowngradeJob(_) | Act::CancelDowngradeJob | Act::ForceRaftSnapshot => {
                return Err(format!("no member takes this: {act}"));
            }
            Act::TakeSnapshot(name) | Act::VerifySnapshot(name) => {
                return Err(format!("snapshot {name} is not needed"));
            }
        }
        .map_err(|error| error.to_string())
    }
}

impl LabPlatform {
    async fn start(spec: Spec) -> Self {
        let lab = Lab::start(spec).await.unwrap();
        let urls = lab.client_urls().into_iter();
        let clients = urls.map(|(name, url)| (name, client(&url))).collect();
        Self {
            lab,
            clients,
            acts: Vec::new(),
            checks: Checks::default(),
            hashes: slow_members::SlowHashes::default(),
        }
    }

    fn client(&self, name: &MemberName) -> &Client {
        let mut clients = self.clients.iter();
        &clients.find(|(known, _)| known == name).unwrap().1
    }

    async fn id(&self, name: &MemberName) -> MemberId {
        self.client(name).status(DEADLINE).await.unwrap().id
    }

    async fn leader(&self) -> MemberName {
        let seen = observe::etcd(&self.clients, DEADLINE).await;
        seen.leader().unwrap().clone()
    }

    /// Changes the desired template.
    fn ask_for(&self, template: &str) -> DesiredState {
        let template = TemplateHash(template.to_owned());
        self.lab.ask_for(template.clone());
        DesiredState {
            target: MemberTemplate {
                version: V34,
                template,
            },
            snapshot: true,
            policy: Policy {
                hold_last: true,
                ..Policy::default()
            },
            acknowledged: 0,
            limits: Limits::default(),
        }
    }

    /// Runs rounds until the attempt completes or requires manual intervention.
    async fn roll(&mut self, want: &DesiredState, record: &mut Record) -> Step {
        let rounds = async {
            let mut needs = Needs::Nothing;
            loop {
                match round(self, want, record, &needs).await {
                    Ok(step @ (Step::Done | Step::Halt(_) | Step::Refuse(_))) => return step,
                    Ok(Step::Observe(more)) => needs = more,
                    Ok(Step::Act(_) | Step::Wait(_)) | Err(_) => {
                        needs = Needs::Nothing;
                        sleep(Duration::from_millis(40)).await;
                    }
                }
            }
        };
        timeout(Duration::from_mins(1), rounds)
            .await
            .expect("the attempt did not finish")
    }

    /// Repeated requests for the same process count as one restart.
    fn restarted(&self) -> Vec<&MemberName> {
        let acts = self.acts.chunk_by(PartialEq::eq).map(|same| &same[0]);
        acts.filter_map(|act| match act {
            Act::Restart { member, .. } => Some(member),
            Act::TakeSnapshot(_)
            | Act::VerifySnapshot(_)
            | Act::SetTemplate(_)
            | Act::StartDowngradeJob(_)
            | Act::CancelDowngradeJob
            | Act::ForceRaftSnapshot
            | Act::MoveLeader { .. } => None,
        })
        .collect()
    }
}

fn started() -> Record {
    Record::new(MemberTemplate::plain(V34), clock::now())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: waits for real etcd"]
async fn template_change_restarts_each_member_once_and_the_leader_last() {
    let mut here = LabPlatform::start(spec(Size::Three, V34)).await;
    let leader = here.leader().await;
    let mut record = started();
    let nothing = here.ask_for("");
    assert_eq!(here.roll(&nothing, &mut record).await, Step::Done);
    assert_eq!(here.acts, []);

    let want = here.ask_for("more memory");
    assert_eq!(here.roll(&want, &mut record).await, Step::Done);
    let mut restarted = here.restarted();
    assert_eq!(restarted.last(), Some(&&leader));
    restarted.sort();
    let all: Vec<_> = here.clients.iter().map(|(name, _)| name).collect();
    assert_eq!(restarted, all);
    assert_eq!(here.acts.len(), 4, "and one move: {:?}", here.acts);
    let processes = here.lab.processes();
    assert!(
        processes
            .values()
            .all(|process| process.member_template() == Some(&want.target))
    );
    assert_eq!(record.attempt, 1);
    here.lab.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: waits for real etcd"]
async fn a_hung_member_is_restarted_first() {
    let mut here = LabPlatform::start(spec(Size::Three, V34)).await;
    let leader = here.leader().await;
    let mut names = here.clients.iter().map(|(name, _)| name);
    let hung = names.find(|name| **name != leader).unwrap().clone();
    here.lab.pause(&hung).unwrap();
    let want = here.ask_for("more memory");
    assert_eq!(here.roll(&want, &mut started()).await, Step::Done);
    let restarted = here.restarted();
    assert_eq!((restarted[0], restarted.len()), (&hung, 3), "{restarted:?}");
    here.lab.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: waits for real etcd"]
async fn a_larger_quota_is_rolled_out_although_the_database_is_full() {
    let mut small = spec(Size::Three, V34);
    small.settings.quota = (4 * MIB).cast_signed();
    let mut here = LabPlatform::start(small).await;
    let value = vec![7; 1_000_000];
    let mut key = 0_u8;
    let full = loop {
        let (_, client) = &here.clients[0];
        match client.put(&[key], &value, None, DEADLINE).await {
            Ok(_) => key += 1,
            Err(error) => break error,
        }
        assert!(key < 20, "the quota does not hold");
    };
    assert_eq!(full.kind, Kind::NoSpace);
    for (name, _) in &here.clients {
        here.lab
            .configure(name, "quota-backend-bytes", json!(64 * MIB));
    }
    let want = here.ask_for("64 MiB");
    assert_eq!(here.roll(&want, &mut started()).await, Step::Done);
    assert_eq!(here.restarted().len(), 3);
    let client = &here.clients[0].1;
    let alarms = client.alarms(DEADLINE).await.unwrap();
    assert!(!alarms.is_empty(), "the alarm stays until it is disarmed");
    for Alarm { member, kind } in alarms {
        assert_eq!(kind, AlarmKind::NoSpace);
        client.alarm_disarm(member, DEADLINE).await.unwrap();
    }
    client.put(b"more", &value, None, DEADLINE).await.unwrap();
    let quota = client.http().quota(DEADLINE).await.unwrap();
    assert_eq!(quota, Some(64 * MIB));
    here.lab.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: waits for real etcd"]
async fn a_template_that_does_not_start_stops_at_one_member_until_it_is_corrected() {
    let mut here = LabPlatform::start(spec(Size::Three, V34)).await;
    let leader = here.leader().await;
    let mut names = here.clients.iter().map(|(name, _)| name);
    let first = names.rfind(|name| **name != leader);
    let first = first.unwrap().clone();
    here.lab
        .configure(&first, "max-txn-ops", json!("not a number"));

    let mut record = started();
    let bad = here.ask_for("bad");
    let Step::Halt(Halt::StaysDown { member, .. }) = here.roll(&bad, &mut record).await else {
        panic!("{record:?}")
    };
    assert_eq!(member, first);
    assert_eq!(here.restarted(), [&first]);
    let seen = observe::etcd(&here.clients, DEADLINE).await;
    let answers = |answer: &&Answer| answer.status().is_some();
    assert_eq!(seen.members.values().filter(answers).count(), 2);
    let again = here.roll(&bad, &mut record).await;
    assert!(matches!(again, Step::Halt(Halt::StaysDown { .. })));
    assert_eq!(here.restarted().len(), 1);

    here.lab.configure(&first, "max-txn-ops", json!(128));
    let corrected = here.ask_for("corrected");
    assert_eq!(here.roll(&corrected, &mut record).await, Step::Done);
    let restarted = here.restarted();
    assert_eq!(restarted[..2], [&first, &first]);
    assert_eq!(restarted.len(), 4, "{:?}", here.acts);
    assert_eq!(restarted.last(), Some(&&leader));
    here.lab.shutdown().await;
}
