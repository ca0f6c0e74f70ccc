//! Runs the engine on members whose hashes take longer than the timeout of any other call.

use std::sync::{Arc, Mutex};

use druid_etcd::transport::{Reply, Transport};
use druid_etcd::{Endpoint, Error, compare};
use druid_etcd_format::call::Call;
use druid_upgrade::WaitReason;
use druid_upgrade::etcd::cluster::Hashes;
use test_support::etcd::alter_database;

use super::*;

#[derive(Clone, Default)]
pub(super) struct SlowHashes {
    delay: Duration,
    /// Simulates a compaction before the last hash of every complete round.
    is_compacting: bool,
    /// Each running hash holds a reference.
    running: Arc<Mutex<Arc<()>>>,
    /// The hashed members, and whether another hash was running at the time.
    log: Arc<Mutex<Vec<(MemberName, bool)>>>,
}

#[derive(Clone)]
pub(super) struct SlowMember(MemberName, Client, SlowHashes);

impl SlowHashes {
    pub(super) fn wrap(&self, clients: &[(MemberName, Client)]) -> Vec<(MemberName, SlowMember)> {
        let wrap = |(name, client): (MemberName, Client)| {
            (name.clone(), SlowMember(name, client, self.clone()))
        };
        clients.iter().cloned().map(wrap).collect()
    }

    /// Returns the members that were hashed since the last call.
    fn take(&self) -> Vec<MemberName> {
        let log = std::mem::take(&mut *self.log.lock().unwrap());
        assert!(log.iter().all(|(_, overlaps)| !overlaps), "{log:?}");
        log.into_iter().map(|(name, _)| name).collect()
    }
}

impl Transport for SlowMember {
    fn endpoint(&self) -> &Endpoint {
        self.1.endpoint()
    }

    async fn execute(&self, call: Call, deadline: Duration) -> Result<Reply, Error> {
        let Self(name, client, hashes) = self;
        if let Call::Hash(_) = call {
            let running = Arc::clone(&hashes.running.lock().unwrap());
            let overlaps = Arc::strong_count(&running) > 2;
            hashes.log.lock().unwrap().push((name.clone(), overlaps));
            let late = |_| client.error("HashKV", Kind::DeadlineExceeded(deadline));
            timeout(deadline, sleep(hashes.delay)).await.map_err(late)?;
        }
        let mut reply = client.execute(call, deadline).await?;
        if let (Reply::Hash(hash), true) = (&mut reply, hashes.is_compacting) {
            hash.compact_revision = (hashes.log.lock().unwrap().len() / 3).try_into().unwrap();
        }
        Ok(reply)
    }
}

impl LabPlatform {
    /// Runs rounds until the engine waits for this reason.
    async fn until_wait(&mut self, want: &DesiredState, record: &mut Record, reason: &WaitReason) {
        let rounds = async {
            let mut needs = Needs::Nothing;
            loop {
                let step = round(self, want, record, &std::mem::take(&mut needs)).await;
                match step {
                    Ok(Step::Wait(wait)) if wait.why == *reason => return,
                    Ok(Step::Observe(more)) => needs = more,
                    Ok(_) | Err(_) => sleep(Duration::from_millis(40)).await,
                }
            }
        };
        timeout(Duration::from_mins(1), rounds).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: waits for real etcd"]
async fn slow_members_are_hashed_in_turn_and_no_more_often_than_needed() {
    let mut here = LabPlatform::start(spec(Size::Three, V34)).await;
    here.hashes.delay = DEADLINE + Duration::from_millis(200);
    let (leader, mut record, mut want) =
        (here.leader().await, started(), here.ask_for("more memory"));
    want.policy.paused = true;
    let progress = WaitReason::Comparing(format!("hashing {leader} (3 of 3)"));
    here.until_wait(&want, &mut record, &progress).await;
    for _ in 0..2 {
        record.cleared = None;
        here.until_wait(&want, &mut record, &WaitReason::Paused)
            .await;
    }
    assert_eq!(here.hashes.take().len(), 3);

    (want.policy.paused, here.hashes.delay) = (false, Duration::from_millis(600));
    assert_eq!(here.roll(&want, &mut record).await, Step::Done);
    let hashed = here.hashes.take();
    assert_eq!(hashed.len(), 3 * 2 + 3, "{hashed:?}");
    assert_eq!(here.restarted(), [&hashed[0], &hashed[2], &hashed[4]]);
    assert!(!hashed[..4].contains(&leader), "{hashed:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: waits for real etcd"]
async fn member_that_diverges_after_the_preflight_halts_the_update() {
    let mut here = LabPlatform::start(spec(Size::Three, V34)).await;
    let (leader, mut record, mut want) =
        (here.leader().await, started(), here.ask_for("more memory"));
    here.client(&leader)
        .put(b"k", b"original-value", None, DEADLINE)
        .await
        .unwrap();
    want.policy.paused = true;
    here.until_wait(&want, &mut record, &WaitReason::Paused)
        .await;
    alter_database(&here.lab.data_dirs()[&leader], "original-value");
    want.policy.paused = false;
    let step = here.roll(&want, &mut record).await;
    let names_all = |hashes: &str| {
        here.clients
            .iter()
            .all(|(name, _)| hashes.contains(&name.0))
    };
    assert!(
        matches!(&step, Step::Halt(Halt::HashMismatch { hashes, .. }) if names_all(hashes)),
        "{step}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn comparison_ends_although_a_compaction_interrupts_every_round() {
    let mut here = LabPlatform::start(spec(Size::Three, V34)).await;
    here.hashes.is_compacting = true;
    let seen = observe::etcd(&here.clients, DEADLINE).await;
    let hashes = compare::hashes(&here.hashes.wrap(&here.clients), &seen, None, &drop).await;
    assert!(matches!(hashes, Hashes::Equal { .. }), "{hashes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn single_member_is_not_hashed() {
    let mut here = LabPlatform::start(spec(Size::One, V34)).await;
    let want = here.ask_for("more memory");
    assert_eq!(here.roll(&want, &mut started()).await, Step::Done);
    assert_eq!(here.hashes.take(), []);
}
