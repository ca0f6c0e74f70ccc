//! Tests for `observe`.

use std::time::Instant;

use druid_upgrade::etcd::cluster::Status;
use druid_upgrade::etcd::member::MemberId;
use druid_upgrade::etcd::version::Version;
use nix::sys::signal::Signal;

use super::*;

use crate::compare::hashes;
use crate::transport::Reply;
use test_support::etcd::{Cluster, Release};

const D: Duration = Duration::from_secs(2);

fn members(cluster: &Cluster) -> Vec<(MemberName, Client)> {
    let client = |url: &str| Client::new(url.parse().unwrap(), None).unwrap();
    let nodes = cluster.nodes.iter();
    nodes
        .map(|node| (node.name.as_str().into(), client(&node.client_url)))
        .collect()
}

#[tokio::test]
async fn equal_data_has_equal_hashes_across_versions_and_compactions() {
    let mut cluster = Cluster::start(&[Release::V3_4_34; 3]);
    cluster.nodes[2].stop();
    cluster.restart(2, Release::V3_5_27);
    let members = members(&cluster);
    for i in 0..20u8 {
        members[0]
            .1
            .put(&[b'k', i % 3], &[i], None, D)
            .await
            .unwrap();
    }
    let (_, head) = members[0].1.get(b"k", true, D).await.unwrap();
    members[0].1.compact(head, true, D).await.unwrap();

    let seen = etcd(&members, D).await;
    let at_the_compaction = hashes(&members, &seen, None, &drop).await;
    assert!(
        matches!(at_the_compaction, Hashes::Equal { revision } if revision == head),
        "{at_the_compaction:?}"
    );

    for (name, _) in &members {
        assert_eq!(
            write_through(name, &members, &seen, D).await,
            Answered::Known(())
        );
        let hashes = hashes(&members, &seen, Some(name), &drop).await;
        assert!(
            matches!(hashes, Hashes::Equal { revision } if revision > head),
            "{hashes:?}"
        );
    }

    let (kept, _) = members[0]
        .1
        .get(PROBE_KEY.as_bytes(), true, D)
        .await
        .unwrap();
    assert_eq!(kept.unwrap().version, 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: waits for real etcd"]
async fn busy_cluster_is_comparable_and_not_reported_as_lagging() {
    use druid_upgrade::preflight::{PreflightRequest, PreflightVerdict, evaluate};
    // A 500 ms disk stall would cause a leader election, which correctly blocks an upgrade. This test checks only that
    // load does not block it.
    let patient = ["--heartbeat-interval=100", "--election-timeout=10000"].map(str::to_owned);
    let cluster = Cluster::start_with(&[Release::V3_4_34; 3], "http", &patient);
    cluster.await_cluster_version("3.4");
    let members = members(&cluster);
    let mut writers = JoinSet::new();
    for writer in 0..6u8 {
        let client = members[usize::from(writer) % 3].1.clone();
        writers.spawn(async move {
            loop {
                let _ = client.put(&[b'w', writer], &[0; 512], None, D).await;
            }
        });
    }
    let ask = PreflightRequest {
        to: Version::new(3, 5, 27),
        allowed_mixed: None,
    };
    let deadline = 5 * D;
    let mut busy = 0;
    for _ in 0..20 {
        let seen = survey(&members, deadline).await;
        let before = seen.etcd.revision();
        let hashes = hashes(&members, &seen.etcd, None, &drop).await;
        let deep = deep(&members, &seen, hashes, deadline, false).await;
        let found = evaluate(&ask, &seen.etcd, &deep);
        assert_eq!(found.verdict(), PreflightVerdict::Allowed, "{found:?}");
        let after = etcd(&members, deadline).await.revision();
        eprintln!("{} writes in a second", after - before);
        busy += usize::from(after > before + 50);
        if busy == 3 {
            return;
        }
    }
    panic!("it was busy only {busy} times");
}

/// A member that answers every call with this status.
#[derive(Clone)]
struct Applying(Client, Status);

impl Transport for Applying {
    fn endpoint(&self) -> &crate::Endpoint {
        self.0.endpoint()
    }

    async fn execute(&self, _: Call, _: Duration) -> Result<Reply, Error> {
        Ok(Reply::Status(Answer::Status(self.1.clone()).into()))
    }
}

#[tokio::test]
async fn response_skew_is_not_lag_but_a_stuck_member_lags() {
    let at = |index: u64| -> Status {
        serde_json::from_value(serde_json::json!({
            "id": MemberId(1), "version": "3.5.27", "leader": MemberId(1), "term": 1, "raft_index": index,
            "raft_applied_index": index, "revision": 1, "db_size": 1, "db_size_in_use": 1, "learner": false,
            "ready": { "Ok": null }, "errors": [],
        }))
        .unwrap()
    };
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let client = Client::new("http://127.0.0.1:1".parse().unwrap(), None).unwrap();
    let indexes = [
        ("early", 1000, 9000),
        ("late", 5000, 9000),
        ("stuck", 1000, 1000),
    ];
    let first = indexes.map(|(name, first, _)| (name.into(), Answer::Status(at(first))));
    let members = indexes.map(|(name, _, next)| (name.into(), Applying(client.clone(), at(next))));
    let mut seen = ClusterState {
        members: first.into(),
        membership: Answered::Unknown(String::new()),
        alarms: Answered::Unknown(String::new()),
        has_new_pod: false,
    };
    confirm_lag(&members, &mut seen, D).await;
    let lags: Vec<_> = seen.answers().map(|(_, it)| seen.lag(it)).collect();
    assert_eq!(lags, [None, None, Some(4000)]);
}

mod timing {
    use super::*;

    #[tokio::test]
    #[ignore = "benchmark: see docs/development.md"]
    async fn observation_sends_few_requests_per_member() {
        let cluster = Cluster::start(&[Release::V3_4_34; 3]);
        let members = members(&cluster);
        // Compare the minimum durations, because other load on the machine can only increase them.
        let (mut observation, mut one_each) = (Duration::MAX, Duration::MAX);
        for _ in 0..20 {
            let started = Instant::now();
            assert_eq!(etcd(&members, D).await.answers().count(), 3);
            observation = observation.min(started.elapsed());
            let started = Instant::now();
            for (_, client) in &members {
                client.status(D).await.unwrap();
                client.http().metrics(D).await.unwrap();
            }
            one_each = one_each.min(started.elapsed());
        }
        eprintln!(
            "an observation took {observation:?}, the status and metrics of each member {one_each:?}"
        );
        assert!(observation < 2 * one_each);
    }

    #[tokio::test]
    #[ignore = "long: must run alone"]
    async fn hung_member_times_out_without_hiding_the_others() {
        let cluster = Cluster::start(&[Release::V3_5_27; 3]);
        let members = members(&cluster);
        let seen = survey(&members, D).await;
        assert_eq!(seen.etcd.answers().count(), 3);
        assert_eq!(seen.etcd.alarms, Answered::Known(Vec::new()));
        assert!(seen.listed.iter().all(|member| member.id != MemberId::NONE));

        let leader = seen.etcd.leader().unwrap().clone();
        let hung = members
            .iter()
            .position(|(name, _)| *name != leader)
            .unwrap();
        cluster.nodes[hung].signal(Signal::SIGSTOP);
        let started = Instant::now();
        let seen = survey(&members, D).await;
        assert!(
            started.elapsed() < D + Duration::from_millis(500),
            "{:?}",
            started.elapsed()
        );
        assert_eq!(seen.etcd.answers().count(), 2);
        assert!(
            matches!(&seen.etcd.members[&members[hung].0], Answer::Silent(why) if why.contains("no response"))
        );
        assert!(matches!(&seen.etcd.membership, Answered::Known(listed) if listed.len() == 3));

        let started = Instant::now();
        let hashes = hashes(&members, &seen.etcd, None, &drop).await;
        let deep = deep(&members, &seen, hashes, D, true).await;
        assert!(started.elapsed() < D * 2, "{:?}", started.elapsed());
        assert!(matches!(deep.hashes, Hashes::Unknown(why) if why.contains(&members[hung].0.0)));
        assert_eq!(deep.write, Some(Answered::Known(())));
        assert_eq!(deep.downgrade.len(), 2);
        assert!(
            matches!(deep.terms, Answered::Known((before, after)) if before > 0 && before == after)
        );
        let silent = [(leader, members[hung].1.clone())];
        let terms = terms(&silent, &seen.etcd, D / 10).await;
        assert!(matches!(terms, Answered::Unknown(_)), "{terms:?}");

        let other = (0..3).find(|i| *i != hung).unwrap();
        cluster.nodes[other].signal(Signal::SIGSTOP);
        let started = Instant::now();
        let seen = etcd(&members, D).await;
        assert!(started.elapsed() < D * 3, "{:?}", started.elapsed());
        assert!(matches!(seen.membership, Answered::Unknown(_)));
        assert!(matches!(seen.alarms, Answered::Unknown(_)));
    }
}
