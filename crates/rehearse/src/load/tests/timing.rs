//! Tests that assert on throughput or latency on real etcd. The test runner runs `timing` modules alone.

use druid_etcd::Keys;

use super::*;
use crate::logic::oracle::fill::{FillSpec, Filled, KeyMismatch};
use crate::logic::oracle::findings::Findings;
use crate::logic::oracle::gaps::Window;
use crate::logic::oracle::linearizability::{Action, BOUND, End, Linearizability};
use crate::logic::oracle::{Change, Key, Tag};

async fn for_a_while(duration: Duration) {
    tokio::time::sleep(duration).await;
}

fn assert_clean(findings: &Findings) {
    assert_eq!(findings.faults(), [""; 0]);
    assert_eq!(findings.linearizable, Linearizability::Linearizable);
    assert!(findings.members_unread.is_empty());
    assert!(findings.reads.answered > 100, "{}", findings.reads.answered);
    assert!(findings.operations > 100, "{}", findings.operations);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: must run alone"]
async fn undisturbed_load_is_clean_and_checks_detect_violations() {
    let cluster = Cluster::start(3).await;
    let origin = Instant::now();
    let spec = FillSpec {
        keys: 10_000,
        value_size: 256,
        seed: 1,
    };
    let last = std::sync::Mutex::new((0, 0));
    let count = |done, total| *last.lock().unwrap() = (done, total);
    let filled = fill(&cluster.clients, spec, count).await.unwrap();
    let (done, total) = last.into_inner().unwrap();
    assert_eq!(done, total);
    println!("filled {total} writes in {:?}", origin.elapsed());

    let load = Load::start(
        cluster.members(),
        Service::default(),
        LoadSpec::with_seed(1),
        origin,
    )
    .await
    .unwrap();
    let from = load.now();
    for_a_while(3 * SECOND).await;
    let window = Window {
        from,
        to: load.now(),
    };
    let counters = load.progress();
    let asked = Instant::now();
    let mut evidence = load.checkpoint().await.unwrap();
    verify_fill(&cluster.members(), &filled, &mut evidence, |_, _| ()).await;
    println!("checkpoint took {:?}; {counters:?}", asked.elapsed());
    let findings = evidence.judge(BOUND);
    assert_clean(&findings);
    assert!(findings.writes.acknowledged > 500);
    let mut writes = evidence.record.ledger.acknowledged.iter();
    assert!(writes.any(|write| write.change == Change::Delete));
    assert!(findings.watch.events >= 3 * counters.acknowledged);
    assert_eq!(findings.fill.as_ref().unwrap().keys, 9_500);
    let gaps = evidence.record.gaps(window);
    println!("{gaps:?}");
    assert!(gaps.acknowledged > 500 && gaps.longest_gap_ms < 1_000);
    assert!(counters.write_latency_us > 0);

    assert_detects_altered_record(&evidence);
    assert_detects_external_writes(&cluster, load, &evidence, &filled).await;
}

fn assert_detects_altered_record(clean: &Evidence) {
    let mut evidence = clean.clone();
    let removed = evidence.record.watchers[1].events.remove(100);
    let found = evidence.judge(BOUND);
    assert_eq!((found.watch.missing, found.watch.duplicated), (1, 0));
    let expected = format!("at revision {} never arrived", removed.revision);
    assert!(found.watch.faults[0].ends_with(&expected));

    let mut evidence = clean.clone();
    let events = &mut evidence.record.watchers[0].events;
    events.insert(51, events[50].clone());
    assert_eq!(evidence.judge(BOUND).watch.duplicated, 1);

    let mut evidence = clean.clone();
    evidence.record.watchers[2].events.swap(60, 61);
    assert_eq!(evidence.judge(BOUND).watch.out_of_order, 1);

    // A stale read that misses an acknowledged write.
    let mut evidence = clean.clone();
    let history = &mut evidence.record.history;
    let (register, written) = history
        .iter()
        .find_map(|operation| match operation.end {
            End::Known {
                action: Action::Write(_),
                returned,
            } => Some((operation.register, returned)),
            End::Known { .. } | End::Unknown(_) => None,
        })
        .unwrap();
    let (at, returned) = (0..history.len())
        .rev()
        .find_map(|at| match history[at].end {
            End::Known {
                action: Action::Read(_),
                returned,
            } if history[at].register == register => Some((at, returned)),
            End::Known { .. } | End::Unknown(_) => None,
        })
        .unwrap();
    assert!(history[at].call > written);
    let action = Action::Read(None);
    history[at].end = End::Known { returned, action };
    let Linearizability::NotLinearizable(witness) = evidence.judge(BOUND).linearizable else {
        panic!("the stale read passed");
    };
    assert_eq!(witness.culprit, evidence.record.history[at]);
}

async fn assert_detects_external_writes(
    cluster: &Cluster,
    load: Load,
    clean: &Evidence,
    filled: &Filled,
) {
    let acknowledged = &clean.record.ledger.acknowledged;
    let (victim, name) = acknowledged
        .iter()
        .find_map(|write| match (&write.key, write.change) {
            (Key::Unique(Tag { seq: 1, .. }), Change::Put(_)) => {
                Some((&write.key, write.key.to_string()))
            }
            (Key::Unique(_) | Key::Register(_) | Key::Foreign(_), _) => None,
        })
        .unwrap();
    let client = &cluster.clients[0];
    let gone = client.delete(Keys::One(name.as_bytes()), SECOND).await;
    assert_eq!(gone.unwrap().0, 1);
    let foreign = format!("{}stranger", crate::logic::oracle::LOAD_PREFIX);
    client
        .put(foreign.as_bytes(), b"x", None, SECOND)
        .await
        .unwrap();
    let fill_key = filled.spec.key(5);
    let value = filled.spec.value(5, 0);
    client
        .put(fill_key.as_bytes(), &value, None, SECOND)
        .await
        .unwrap();
    client.lease_revoke(filled.leases[1], SECOND).await.unwrap();

    let mut evidence = load.stop().await.unwrap();
    verify_fill(&cluster.members(), filled, &mut evidence, |_, _| ()).await;
    let findings = evidence.judge(BOUND);
    assert_eq!(findings.writes.lost, 1);
    assert_eq!(findings.writes.losses.len(), 3, "on each member");
    assert_eq!(&findings.writes.losses[0].key, victim);
    assert_eq!(findings.writes.unwritten.len(), 1);
    assert_eq!(findings.watch.unwritten, 6, "both, to each watcher");
    let fill = findings.fill.unwrap();
    assert_eq!(fill.leases_gone, [filled.leases[1]]);
    assert_eq!(fill.wrong[&fill_key], KeyMismatch::Revision);
    assert_eq!(fill.wrong[&filled.spec.key(15)], KeyMismatch::Gone);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: must run alone"]
async fn killed_leader_causes_only_a_write_gap() {
    let mut cluster = Cluster::start(3).await;
    let load = Load::start(
        cluster.members(),
        Service::default(),
        LoadSpec::with_seed(2),
        Instant::now(),
    )
    .await
    .unwrap();
    for_a_while(SECOND).await;
    let leader = cluster.leader().await;
    let from = load.now();
    cluster.end(leader, Signal::SIGKILL);
    for_a_while(4 * SECOND).await;
    let to = load.now();
    let without = load.progress();
    assert_eq!(without.members_up, 2);
    cluster.run(leader, etcd34::etcd_bin_path().unwrap());
    cluster.answers(leader).await;
    for_a_while(SECOND).await;
    assert_eq!(load.progress().members_up, 3);
    let evidence = load.stop().await.unwrap();
    let findings = evidence.judge(BOUND);
    assert_clean(&findings);
    let gaps = evidence.record.gaps(Window { from, to });
    println!("{gaps:?} {without:?} {:?}", findings.watch);
    assert!(gaps.longest_gap_ms > 500, "no election takes less");
    assert!(gaps.longest_stall_ms >= gaps.longest_gap_ms);
    assert!(
        gaps.acknowledged > 100,
        "the other members must keep serving"
    );
    assert!(findings.writes.ambiguous > 0, "what was under way");
    assert!(findings.watch.reconnects > 0);
    let impact = evidence
        .record
        .clients
        .measure(Window { from, to }, &[])
        .unwrap();
    assert!(
        impact.failed_requests > 0 && impact.slowest_request_ms > 500,
        "{impact:?}"
    );
    assert!(findings.writes.acknowledged > without.acknowledged);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: must run alone"]
async fn minor_upgrade_and_rollback_are_clean() {
    let mut cluster = Cluster::start(3).await;
    for arguments in &mut cluster.arguments {
        arguments.push("--initial-cluster-state=existing".to_owned());
    }
    let load = Load::start(
        cluster.members(),
        Service::default(),
        LoadSpec::with_seed(3),
        Instant::now(),
    )
    .await
    .unwrap();
    for_a_while(SECOND).await;
    let (old, new) = (
        etcd34::etcd_bin_path().unwrap(),
        etcd35::etcd_bin_path().unwrap(),
    );
    // The third member is not upgraded, so the cluster version stays and a rollback only swaps binaries.
    for (etcd, at) in [(&new, 0), (&new, 1), (&old, 0)] {
        let from = load.now();
        cluster.end(at, Signal::SIGTERM);
        cluster.run(at, etcd);
        cluster.answers(at).await;
        for_a_while(SECOND / 2).await;
        let window = Window {
            from,
            to: load.now(),
        };
        let evidence = load.checkpoint().await.unwrap();
        println!("{:?}", evidence.record.gaps(window));
        assert_eq!(evidence.judge(BOUND).faults(), [""; 0]);
    }
    let findings = load.stop().await.unwrap().judge(BOUND);
    assert_clean(&findings);
    assert!(findings.watch.reconnects >= 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: must run alone"]
async fn hung_follower_of_five_is_avoided_until_it_recovers() {
    let cluster = Cluster::start(5).await;
    let load = Load::start(
        cluster.members(),
        Service::default(),
        LoadSpec::with_seed(5),
        Instant::now(),
    )
    .await
    .unwrap();
    for_a_while(SECOND).await;
    let follower = usize::from(cluster.leader().await == 0);
    let from = load.now();
    cluster.signal(follower, Signal::SIGSTOP);
    for_a_while(3 * SECOND).await;
    let window = Window {
        from,
        to: load.now(),
    };
    assert_eq!(load.progress().members_up, 4);
    cluster.signal(follower, Signal::SIGCONT);
    cluster.answers(follower).await;
    for_a_while(SECOND).await;
    assert_eq!(load.progress().members_up, 5);
    let evidence = load.stop().await.unwrap();
    let findings = evidence.judge(BOUND);
    assert_clean(&findings);
    let gaps = evidence.record.gaps(window);
    println!("{gaps:?} {:?}", findings.watch);
    assert!(
        gaps.longest_gap_ms < 900,
        "the other members must keep serving"
    );
    assert!(
        gaps.longest_stall_ms >= 1_000,
        "the follower's clients must wait for their timeout: {gaps:?}"
    );
    assert!(findings.writes.ambiguous > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: must run alone"]
async fn killed_single_member_keeps_acknowledged_writes() {
    let mut cluster = Cluster::start(1).await;
    let spec = LoadSpec::with_seed(4);
    let load = Load::start(cluster.members(), Service::default(), spec, Instant::now())
        .await
        .unwrap();
    for_a_while(SECOND).await;
    cluster.end(0, Signal::SIGKILL);
    // A request waits for a connection until its timeout.
    for_a_while(TIMEOUT + SECOND / 2).await;
    let failing = load.progress();
    cluster.run(0, etcd34::etcd_bin_path().unwrap());
    cluster.answers(0).await;
    for_a_while(SECOND).await;
    let findings = load.stop().await.unwrap().judge(BOUND);
    assert_clean(&findings);
    assert!(failing.failed > 0 && failing.longest_gap_us > 300_000);
    assert!(findings.writes.acknowledged > failing.acknowledged);
    assert!(findings.writes.gaps.longest_gap_ms > 500);

    let again = Load::start(cluster.members(), Service::default(), spec, Instant::now()).await;
    assert!(matches!(again, Err(Error::NotEmpty { .. })));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: must run alone"]
async fn acknowledged_writes_are_checked_against_another_etcd() {
    let mut cluster = Cluster::start(1).await;
    let spec = LoadSpec::with_seed(5);
    let load = Load::start(cluster.members(), Service::default(), spec, Instant::now())
        .await
        .unwrap();
    for_a_while(SECOND).await;
    let stopped = command::Stopped {
        evidence: load.stop().await.unwrap(),
        broken: Vec::new(),
        value_size: spec.value_size,
    };
    let (broken, stopped) = stopped.reread(&cluster.clients[0]).await.unwrap();
    assert_eq!(broken, [""; 0]);

    // An empty etcd that has not reached the revision.
    cluster.end(0, Signal::SIGKILL);
    std::fs::remove_dir_all(cluster.data.path().join("0")).unwrap();
    cluster.run(0, etcd34::etcd_bin_path().unwrap());
    cluster.answers(0).await;
    let (broken, stopped) = stopped.reread(&cluster.clients[0]).await.unwrap();
    let unread = |it: &String| it.starts_with("the restored etcd could not be read: ");
    assert!(broken.iter().any(unread), "{broken:?}");

    for _ in 0..stopped.evidence.until {
        let other = &cluster.clients[0];
        other.put(b"other", b"x", None, SECOND).await.unwrap();
    }
    let (broken, _) = stopped.reread(&cluster.clients[0]).await.unwrap();
    let lost = broken.iter().filter(|it| it.starts_with("lost: ")).count();
    assert!(lost > 100, "{broken:?}");
}

#[tokio::test]
#[ignore = "long: must run alone"]
async fn load_continues_while_the_caller_blocks() {
    let cluster = Cluster::start(1).await;
    let client = || Client::new(cluster.clients[0].endpoint().clone(), None).unwrap();
    let connect = || Ok::<_, Error>(vec![("m0".into(), client())]);
    let load = Load::start_on_thread(
        connect,
        Service::default(),
        LoadSpec::with_seed(1),
        Instant::now(),
    )
    .await
    .unwrap();
    std::thread::sleep(2 * SECOND);
    assert!(load.progress().acknowledged > 50);
}

#[tokio::test]
#[ignore = "long: must run alone"]
async fn interrupted_fill_applies_every_write_once() {
    let mut cluster = Cluster::start(1).await;
    let (clients, members) = (cluster.clients.clone(), cluster.members());
    let spec = FillSpec {
        keys: 5_000,
        value_size: 256,
        seed: 1,
    };
    let writing = tokio::sync::Notify::new();
    let (filled, ()) = tokio::join!(fill(&clients, spec, |_, _| writing.notify_one()), async {
        writing.notified().await;
        cluster.end(0, Signal::SIGKILL);
        cluster.run(0, etcd34::etcd_bin_path().unwrap());
    });
    let load = Load::start(
        members.clone(),
        Service::default(),
        LoadSpec::with_seed(1),
        Instant::now(),
    );
    let mut evidence = load.await.unwrap().stop().await.unwrap();
    verify_fill(&members, &filled.unwrap(), &mut evidence, |_, _| ()).await;
    assert!(evidence.unread.is_empty() && evidence.fill.unwrap().is_complete());
}
