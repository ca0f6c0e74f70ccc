//! Tests of maintenance against real etcd members.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use druid_etcd::Client;
use druid_etcd::compare;
use druid_etcd::observe;
use druid_etcd::{Keys, RangeOptions};
use druid_operator_core::ops_task::CompactionTarget;
use druid_upgrade::etcd::cluster::{AlarmKind, Answered, Hashes};

use super::*;
use test_support::etcd::{Cluster as Members, Release};

const D: Duration = Duration::from_secs(10);
const BOTH: Maintenance = Maintenance {
    compact: Some(CompactionTarget::Covered),
    defragment: true,
};

/// A fixed set of members.
struct Fixed(Vec<(MemberName, Client)>);

impl Fixed {
    fn of(cluster: &Members) -> Self {
        let client = |url: &str| Client::new(url.parse().unwrap(), None).unwrap();
        let key = cluster.nodes.iter();
        Self(
            key.map(|it| (it.name.as_str().into(), client(&it.client_url)))
                .collect(),
        )
    }
}

impl MemberSource for Fixed {
    async fn observe(
        &mut self,
    ) -> Result<(Vec<(MemberName, MemberClient)>, ClusterState), TaskFailure> {
        let members = self.0.iter().cloned().map(|(name, it)| (name, it.into()));
        Ok((members.collect(), observe::etcd(&self.0, D).await))
    }

    async fn sidecar_relay(&self, _: &MemberName) -> Result<Option<Channel>, TaskFailure> {
        Ok(None)
    }
}

/// Returns the reported steps, without duplicates and waits.
async fn maintained(
    target: Fixed,
    wanted: &Maintenance,
    result: TaskResult,
    timeout: Duration,
) -> (Result<(), TaskFailure>, TaskResult, Vec<String>) {
    let reported = RefCell::new(Vec::new());
    let mut work = Work {
        cluster: target,
        wanted,
        backups: Backups::None,
        free: Vec::new(),
        result,
        deadline: Instant::now() + Duration::from_mins(2),
        timeout,
        postponed: None,
        reporter: |progress: Progress| reported.borrow_mut().push(progress.step),
    };
    let done = run(&mut work).await.map(drop);
    let result = work.result;
    let mut reported = reported.into_inner();
    reported.retain(|it| !it.starts_with("Waiting for healthy members"));
    reported.dedup();
    (done, result, reported)
}

async fn fill(client: &Client, pieces: u32) -> i64 {
    let value = vec![b'x'; 100 << 10];
    let mut last = 0;
    for i in 0..pieces {
        let key = format!("k{}", i % 4);
        last = client.put(key.as_bytes(), &value, None, D).await.unwrap();
    }
    last
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_members_reclaim_space_under_write_load() {
    let patient = ["--heartbeat-interval=100", "--election-timeout=5000"].map(str::to_owned);
    let releases = [Release::V3_4_34; 3];
    let cluster = Members::start_with(&releases, "http", &patient);
    cluster.await_cluster_version("3.4");
    let members = Fixed::of(&cluster).0;
    fill(&members[0].1, 200).await;
    let before = observe::etcd(&members, D).await;
    let leader = before.leader().unwrap().clone();

    let ends = Arc::new(AtomicBool::new(false));
    let (writes, stop) = (members[1].1.clone(), Arc::clone(&ends));
    let writer = tokio::spawn(async move {
        let mut written = 0_u32;
        while !stop.load(Ordering::Relaxed) {
            // A write in flight during the leadership transfer can be dropped, and then times out after seconds.
            let put = writes.put(b"w", b"1", None, D).await;
            written += u32::from(put.is_ok());
        }
        written
    });
    let (done, result, reported) =
        maintained(Fixed::of(&cluster), &BOTH, TaskResult::default(), D).await;
    ends.store(true, Ordering::Relaxed);
    assert_eq!(done, Ok(()));
    assert!(writer.await.unwrap() > 0);

    let revision = result.compacted_revision.unwrap();
    let done = result.members.clone().unwrap();
    assert_eq!(done.len(), 3, "{done:?}");
    assert_eq!(
        done[2].name, leader.0,
        "the leader was not the last: {reported:?}"
    );
    let heir = &done[0].name;
    assert_eq!(
        reported,
        [
            format!("Compacting the history up to revision {revision}"),
            format!("Defragmenting member {heir}"),
            format!("Defragmenting member {}", done[1].name),
            format!("Transferring leadership from {leader} to {heir}"),
            format!("Defragmenting member {leader}"),
        ]
    );
    for member in &done {
        assert!(
            member.bytes_before > 20 << 20 && member.bytes_after < 4 << 20,
            "{member:?}"
        );
    }
    let sums = done.iter().map(|it| it.bytes_before - it.bytes_after);
    assert_eq!(result.reclaimed_bytes, Some(sums.sum()));

    let after = observe::etcd(&members, D).await;
    assert_eq!(after.leader().unwrap().0, *heir);
    let terms = |etcd: &ClusterState| etcd.answers().map(|(_, it)| it.term).max().unwrap();
    assert_eq!(terms(&after), terms(&before) + 1, "more than one election");
    let hashes = compare::hashes(&members, &after, None, &drop).await;
    assert!(matches!(hashes, Hashes::Equal { .. }), "{hashes:?}");
    let early = RangeOptions {
        revision: revision - 1,
        ..RangeOptions::default()
    };
    let early = members[0].1.range(Keys::One(b"k0"), early, D).await;
    let compacted = early.is_err_and(|it| matches!(it.kind, Kind::Compacted(_)));
    assert!(compacted, "the history is still there");
}

#[tokio::test]
async fn attempt_resumes_after_the_completed_steps() {
    let cluster = Members::start(&[Release::V3_5_27; 3]);
    let members = Fixed::of(&cluster).0;
    let last = fill(&members[0].1, 8).await;
    let seen = observe::etcd(&members, D).await;
    let leader = seen.leader().unwrap().clone();
    let mut result = TaskResult::default();
    record_compaction(&mut result, last);
    for (name, _) in members.iter().filter(|(name, _)| *name != leader) {
        record_defragmentation(&mut result, name, 2, 1);
    }
    let (done, result, reported) = maintained(Fixed::of(&cluster), &BOTH, result, D).await;
    assert_eq!(done, Ok(()));
    assert_eq!(reported.len(), 2, "{reported:?}");
    assert_eq!(reported[1], format!("Defragmenting member {leader}"));
    assert_eq!(result.members.unwrap().len(), 3);
}

#[tokio::test]
async fn maintenance_recovers_from_nospace() {
    let quota = ["--quota-backend-bytes=16777216".to_owned()];
    let cluster = Members::start_with(&[Release::V3_4_34; 3], "http", &quota);
    let members = Fixed::of(&cluster).0;
    let value = vec![b'x'; 100 << 10];
    while members[0].1.put(b"k", &value, None, D).await.is_ok() {}
    let seen = observe::etcd(&members, D).await;
    assert!(seen.has_alarm(AlarmKind::NoSpace));

    let (done, result, reported) =
        maintained(Fixed::of(&cluster), &BOTH, TaskResult::default(), D).await;
    assert_eq!(done, Ok(()), "{reported:?}");
    assert!(result.cleared_alarms.is_some(), "{reported:?}");
    assert_eq!(reported.last().unwrap(), "Clearing the NOSPACE alarm");
    let seen = observe::etcd(&members, D).await;
    assert_eq!(seen.alarms, Answered::Known(Vec::new()));
    members[0].1.put(b"k", &value, None, D).await.unwrap();
}

#[tokio::test]
async fn no_step_runs_while_a_member_is_down() {
    let mut cluster = Members::start(&[Release::V3_4_34; 3]);
    fill(&Fixed::of(&cluster).0[0].1, 4).await;
    cluster.nodes[2].stop();
    let timeout = Duration::from_secs(2);
    let (done, result, reported) =
        maintained(Fixed::of(&cluster), &BOTH, TaskResult::default(), timeout).await;
    assert!(
        matches!(&done, Err(TaskFailure::Unhealthy(why)) if why.starts_with("m2")),
        "{done:?}"
    );
    assert_eq!((result, reported), (TaskResult::default(), Vec::new()));

    // The member recovers during the wait.
    let target = Fixed::of(&cluster);
    let returns = tokio::task::spawn_blocking(move || {
        cluster.restart(2, Release::V3_4_34);
        cluster
    });
    let waiting = maintained(target, &BOTH, TaskResult::default(), 3 * D);
    let ((done, ..), _cluster) = tokio::join!(waiting, returns);
    assert_eq!(done, Ok(()));
}
