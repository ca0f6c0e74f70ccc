//! Provokes refusals and halts on real etcd, applies the printed remedy, and checks that the upgrade continues.
//!
//! Several refusals share a cluster: its upgrade is paused, so the engine stops after each passed preflight, and
//! finishes at the end. For an `etcdctl` command, the tests send the request that the command sends.

use std::fmt::Debug;

use druid_etcd::Login;
use druid_sidecar_core::auth::AuthStep;
use druid_upgrade::WaitReason;
use druid_upgrade::etcd::cluster::{MAX_RAFT_LAG, Process, Status};
use druid_upgrade::etcd::version::Version;
use druid_upgrade::problem::Diagnostic;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::*;

const V35: Version = Version::new(3, 5, 27);
const TIMEOUT: Duration = Duration::from_mins(1);
const QUOTA: u64 = 8 * MIB;

/// Retries until `attempt` succeeds.
async fn eventually<T, E: Debug>(mut attempt: impl AsyncFnMut() -> Result<T, E>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(error) => assert!(Instant::now() < deadline, "{error:?}"),
        }
        sleep(Duration::from_millis(100)).await;
    }
}

/// The remedy that `step` prints for this code.
fn remedy(step: &Step, code: &str) -> Option<String> {
    match step {
        Step::Refuse(all) => all
            .iter()
            .find(|it| it.code() == code)
            .map(Diagnostic::remedy),
        Step::Halt(halt) => (halt.code() == code).then(|| halt.remedy()),
        Step::Done | Step::Observe(_) | Step::Act(_) | Step::Wait(_) => None,
    }
}

fn assert_names(remedy: &str, actions: &[&str]) {
    for action in actions {
        assert!(remedy.contains(action), "`{action}` is not in: {remedy}");
    }
}

struct Upgrade {
    platform: LabPlatform,
    want: DesiredState,
    record: Record,
}

impl Upgrade {
    async fn paused(size: Size, from: Version, to: Version) -> Self {
        let mut small = spec(size, from);
        small.settings.quota = QUOTA.cast_signed();
        let platform = LabPlatform::start(small).await;
        let mut want = platform.ask_for("");
        (want.target.version, want.snapshot) = (to, false);
        want.policy = Policy {
            paused: true,
            ..Policy::default()
        };
        let record = Record::new(MemberTemplate::plain(from), clock::now());
        let mut upgrade = Self {
            platform,
            want,
            record,
        };
        upgrade.put(b"value").await;
        upgrade.expect_allowed().await;
        upgrade
    }

    fn client(&self) -> &Client {
        &self.platform.clients[0].1
    }

    fn member(&self, index: usize) -> MemberName {
        self.platform.clients[index].0.clone()
    }

    async fn put(&self, value: &[u8]) {
        eventually(async || self.client().put(b"key", value, None, DEADLINE).await).await;
    }

    async fn run_until<T>(&mut self, found: impl Fn(&Step) -> Option<T>) -> T {
        let mut needs = Needs::Nothing;
        eventually(async || {
            let reads = std::mem::take(&mut needs);
            let step = round(&mut self.platform, &self.want, &mut self.record, &reads).await?;
            if let Step::Observe(more) = &step {
                needs.clone_from(more);
            }
            if self.want.policy.paused {
                // A passed preflight would be valid for a minute.
                self.record.cleared = None;
            }
            found(&step).ok_or_else(|| step.to_string())
        })
        .await
    }

    /// Runs until the engine reports `code`, whose remedy has to name these actions.
    async fn expect(&mut self, code: &str, actions: &[&str]) {
        assert_names(&self.run_until(|it| remedy(it, code)).await, actions);
    }

    /// Runs until only the policy holds the upgrade.
    async fn expect_allowed(&mut self) {
        self.run_until(|it| {
            matches!(it, Step::Wait(wait) if wait.why.is_requested_pause()).then_some(())
        })
        .await;
    }

    async fn finish(mut self) {
        self.want.policy = Policy::default();
        self.run_until(|it| (*it == Step::Done).then_some(())).await;
        for (_, client) in &self.platform.clients {
            assert_eq!(
                client.status(DEADLINE).await.unwrap().version,
                self.want.target.version.to_string()
            );
            assert!(
                client
                    .get(b"key", true, DEADLINE)
                    .await
                    .unwrap()
                    .0
                    .is_some()
            );
        }
        self.platform.lab.shutdown().await;
    }

    /// Raises the alarm that etcd's periodic corruption check raises.
    async fn raise_corrupt_alarm(&self, member: &MemberName) {
        let id = eventually(async || self.platform.client(member).status(DEADLINE).await)
            .await
            .id;
        self.client()
            .alarm_raise_corrupt(id, TIMEOUT)
            .await
            .unwrap();
    }

    /// `etcdctl alarm disarm`.
    async fn disarm_alarms(&self) {
        for Alarm { member, kind } in
            eventually(async || self.client().alarms(DEADLINE).await).await
        {
            let disarmed = if kind == AlarmKind::Corrupt {
                self.client().alarm_disarm_corrupt(member, TIMEOUT).await
            } else {
                self.client().alarm_disarm(member, TIMEOUT).await
            };
            disarmed.unwrap();
        }
    }

    fn configure(&self, member: &MemberName, key: &'static str, value: Value) {
        self.platform.lab.configure(member, key, value);
    }

    async fn restart_on(&self, member: &MemberName, version: Version) {
        let lab = &self.platform.lab;
        let Process::Running { incarnation, .. } = lab.processes()[member] else {
            panic!("{member} is not running");
        };
        lab.set_template(version).await.unwrap();
        lab.restart(member, incarnation).await.unwrap();
        // The paused engine withdraws a newer template, so it must not run before the member has started.
        eventually(async || {
            let status = self.platform.client(member).status(DEADLINE).await;
            let running = status.map_err(|it| it.to_string())?.version;
            (running == version.to_string())
                .then_some(())
                .ok_or(running)
        })
        .await;
    }

    /// Modifies a value in the database of the last member.
    async fn diverge(&self) -> MemberName {
        let member = self.member(2);
        let read = async || {
            self.platform
                .client(&member)
                .get(b"key", true, DEADLINE)
                .await
        };
        self.put(b"value").await;
        eventually(read).await;
        self.platform.lab.flip_byte(&member).await.unwrap();
        eventually(read).await;
        member
    }

    /// Removes the member, empties its data directory, and adds it again.
    async fn replace(&self, member: &MemberName) {
        let (lab, client) = (&self.platform.lab, self.client());
        let all = client.member_list(DEADLINE).await.unwrap();
        let old = all.iter().find(|it| it.name == *member).unwrap();
        lab.hold_down(member).await.unwrap();
        eventually(async || client.member_remove(old.id, TIMEOUT).await).await;
        std::fs::remove_dir_all(lab.dir().join(&member.0).join("data")).unwrap();
        let id =
            eventually(async || client.member_add_learner(&old.peer_urls, TIMEOUT).await).await;
        self.configure(member, "initial-cluster-state", json!("existing"));
        lab.release(member).await.unwrap();
        eventually(async || client.member_promote(id, TIMEOUT).await).await;
    }

    /// Overwrites one key until the database has this size, or etcd raises NOSPACE.
    async fn grow_to(&self, bytes: u64) {
        let (client, value) = (self.client(), vec![7; 200_000]);
        eventually(async || {
            let written = client.put(b"key", &value, None, DEADLINE).await;
            let size = client.status(TIMEOUT).await.unwrap().db_size;
            let is_full = written.is_err_and(|it| it.kind == Kind::NoSpace);
            (is_full || size >= bytes).then_some(()).ok_or(size)
        })
        .await;
    }

    async fn compact_and_defragment(&self) {
        let revision = self.client().revision(DEADLINE).await.unwrap();
        self.client()
            .compact(revision, true, TIMEOUT)
            .await
            .unwrap();
        self.client().defragment(TIMEOUT).await.unwrap();
    }
}

async fn version_step_unsupported(upgrade: &mut Upgrade) {
    upgrade.want.target.version = Version::new(3, 6, 15);
    let remedy = upgrade
        .run_until(|it| remedy(it, "VersionStepUnsupported"))
        .await;
    upgrade.want.target.version = remedy.split(' ').find_map(|it| it.parse().ok()).unwrap();
    upgrade.expect_allowed().await;
    upgrade.want.target.version = V35;
}

async fn version_skew(upgrade: &mut Upgrade) {
    // A member that already runs the target is no skew.
    upgrade.want.target.version = Version::new(3, 5, 34);
    upgrade.expect_allowed().await;
    let member = upgrade.member(2);
    upgrade.restart_on(&member, V35).await;
    upgrade.expect("VersionSkew", &[&member.0, "3.4.34"]).await;
    upgrade.restart_on(&member, V34).await;
    upgrade.expect_allowed().await;
    upgrade.want.target.version = V35;
}

async fn member_unreachable_and_no_stable_leader(upgrade: &mut Upgrade) {
    let members = [upgrade.member(1), upgrade.member(2)];
    upgrade.platform.lab.hold_down(&members[0]).await.unwrap();
    upgrade
        .expect("MemberUnreachable", &["start", &members[0].0])
        .await;
    upgrade.platform.lab.release(&members[0]).await.unwrap();
    upgrade.expect_allowed().await;

    for member in &members {
        upgrade.platform.lab.pause(member).unwrap();
    }
    upgrade.expect("NoStableLeader", &["wait"]).await;
    for member in &members {
        upgrade.platform.lab.resume(member).unwrap();
    }
    upgrade.expect_allowed().await;
}

async fn learner_present_and_member_count_mismatch(upgrade: &mut Upgrade) {
    let learner = upgrade
        .platform
        .lab
        .new_member(MemberName("learner".to_owned()))
        .unwrap();
    let urls = [learner.peer_url()];
    let id = eventually(async || upgrade.client().member_add_learner(&urls, TIMEOUT).await).await;
    for code in ["LearnerPresent", "MemberCountMismatch"] {
        upgrade.expect(code, &["etcdctl member remove"]).await;
    }
    eventually(async || upgrade.client().member_remove(id, TIMEOUT).await).await;
    upgrade.expect_allowed().await;
}

async fn auth_enabled(upgrade: &mut Upgrade) {
    upgrade
        .client()
        .auth_enable("secret", TIMEOUT)
        .await
        .unwrap();
    upgrade
        .expect("AuthEnabled", &["etcdctl auth disable"])
        .await;
    let login = Login::new("root".to_owned(), "secret".to_owned());
    let root = upgrade.client().clone().with_login(Some(&login));
    root.change_auth(AuthStep::Disable, TIMEOUT).await.unwrap();
    upgrade.expect_allowed().await;
}

/// Real etcd cannot be held in these states, so `decide` gets a modified observation. The remedy is to wait.
async fn transient(upgrade: &mut Upgrade, code: &str, modify: fn(&mut Status)) {
    let mut seen = upgrade.platform.observe("", &Needs::Nothing).await.unwrap();
    for answer in seen.etcd.members.values_mut() {
        if let Answer::Status(status) = answer {
            modify(status);
        }
    }
    let decision = decide(&upgrade.want, &upgrade.record, &seen, clock::now());
    assert_names(&remedy(&decision.step, code).unwrap(), &["wait"]);
    upgrade.record = decision.record;
    upgrade.expect_allowed().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: waits for real etcd"]
async fn version_and_membership_refusals_end_with_their_remedies() {
    let mut upgrade = Upgrade::paused(Size::Three, V34, V35).await;
    transient(&mut upgrade, "RaftLag", |it| {
        it.raft_index += 2 * MAX_RAFT_LAG;
    })
    .await;
    transient(&mut upgrade, "ClusterVersionUnexpected", |it| {
        it.cluster_version = None;
    })
    .await;
    version_step_unsupported(&mut upgrade).await;
    learner_present_and_member_count_mismatch(&mut upgrade).await;
    version_skew(&mut upgrade).await;
    member_unreachable_and_no_stable_leader(&mut upgrade).await;
    upgrade.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: waits for real etcd"]
async fn quota_and_authentication_refusals_end_with_their_remedies() {
    let mut upgrade = Upgrade::paused(Size::One, V34, V35).await;
    auth_enabled(&mut upgrade).await;

    upgrade.grow_to(u64::MAX).await;
    upgrade
        .expect("QuotaHeadroom", &["compact", "defragment"])
        .await;
    upgrade
        .expect(
            "AlarmActive",
            &["compact", "defragment", "etcdctl alarm disarm"],
        )
        .await;
    upgrade.compact_and_defragment().await;
    upgrade.disarm_alarms().await;
    upgrade.expect_allowed().await;

    upgrade.grow_to(QUOTA * 81 / 100).await;
    upgrade
        .expect("QuotaHeadroom", &["--quota-backend-bytes"])
        .await;
    let member = upgrade.member(0);
    upgrade.configure(&member, "quota-backend-bytes", json!(4 * QUOTA));
    upgrade.platform.lab.hold_down(&member).await.unwrap();
    upgrade.platform.lab.release(&member).await.unwrap();
    // A client caches the quota. The operator also drops its clients while an upgrade is refused.
    let url = upgrade.platform.lab.client_urls()[&member].clone();
    upgrade.platform.clients[0].1 = client(&url);
    upgrade.expect_allowed().await;
    upgrade.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: waits for real etcd"]
async fn a_hash_mismatch_refusal_ends_when_the_member_is_replaced() {
    let mut upgrade = Upgrade::paused(Size::Three, V34, V35).await;
    let member = upgrade.diverge().await;
    upgrade.expect("HashMismatch", &["replace"]).await;
    upgrade.replace(&member).await;
    upgrade.finish().await;
}

mod slow {
    use super::*;

    /// Continues a paused upgrade until one member is left.
    async fn upgrade_all_but_one_member(upgrade: &mut Upgrade) {
        (upgrade.want.policy.paused, upgrade.want.policy.hold_last) = (false, true);
        let is_held = |it: &Step| matches!(it, Step::Wait(wait) if matches!(wait.why, WaitReason::HeldLast { .. }));
        upgrade.run_until(|it| is_held(it).then_some(())).await;
        upgrade.want.policy.hold_last = false;
    }

    async fn corrupt_alarm_refusal(upgrade: &mut Upgrade) {
        let member = upgrade.diverge().await;
        upgrade.raise_corrupt_alarm(&member).await;
        upgrade.expect("AlarmActive", &["replace"]).await;
        upgrade.replace(&member).await;
        // The alarm outlives the member that it names.
        upgrade
            .expect("AlarmActive", &["etcdctl alarm disarm"])
            .await;
        upgrade.disarm_alarms().await;
    }

    async fn corrupt_alarm_halt(upgrade: &mut Upgrade) {
        let member = upgrade.diverge().await;
        upgrade.raise_corrupt_alarm(&member).await;
        upgrade
            .expect(
                "Corrupt",
                &["replace", "etcdctl alarm disarm", "acknowledge"],
            )
            .await;
        upgrade.replace(&member).await;
        upgrade.disarm_alarms().await;
        upgrade.want.acknowledged = upgrade.record.attempt;
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: etcd admits a replacement under a CORRUPT alarm, and keeps the alarm afterwards"]
    async fn a_corrupt_refusal_and_halt_end_when_the_member_is_replaced_and_the_alarm_disarmed() {
        let mut upgrade = Upgrade::paused(Size::Three, V34, V35).await;
        corrupt_alarm_refusal(&mut upgrade).await;
        upgrade_all_but_one_member(&mut upgrade).await;
        corrupt_alarm_halt(&mut upgrade).await;
        upgrade.finish().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: etcd reports a different hash, and admits a replacement, in a cluster of mixed versions"]
    async fn a_hash_mismatch_halt_ends_when_the_member_is_replaced() {
        let mut upgrade = Upgrade::paused(Size::Three, V34, V35).await;
        upgrade_all_but_one_member(&mut upgrade).await;

        let member = upgrade.diverge().await;
        upgrade
            .expect("HashMismatch", &["replace", "acknowledge"])
            .await;
        upgrade.replace(&member).await;
        upgrade.want.acknowledged = upgrade.record.attempt;
        upgrade.finish().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: etcd 3.5 starts and cancels its downgrade job, although both requests time out"]
    async fn a_foreign_downgrade_job_refusal_ends_when_the_job_is_cancelled() {
        let mut rollback = Upgrade::paused(Size::Three, V35, V34).await;
        // 3.5 applies these requests, and then reports a timeout.
        let _ = rollback
            .client()
            .set_downgrade_job(Some(V34.minor), DEADLINE)
            .await;
        rollback
            .expect("DowngradeInProgress", &["etcdctl downgrade cancel"])
            .await;
        let _ = rollback.client().set_downgrade_job(None, DEADLINE).await;
        rollback.finish().await;
    }
}
