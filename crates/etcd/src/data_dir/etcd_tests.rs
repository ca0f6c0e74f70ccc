//! Tests against real etcd: it must start with the directories that druid writes and serve their data, and it must
//! agree with druid's validation results.

use std::io::Write as _;
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use druid_etcd_format::bolt::{PageSize, Sink as _, Writer, walk};
use druid_etcd_format::data_dir::wal_read::End;
use druid_etcd_format::data_dir::{Identity, InitialCluster, members};
use druid_etcd_format::mvcc::{bucket, meta};
use druid_sidecar_core::initialize::{LocalData, OnDemand, Probe};
use nix::sys::signal::Signal;

use super::tests::now;
use super::*;
use crate::{Client, HashKv, Keys};
use test_support::etcd::{Cluster, Node, Release};

const D: Duration = Duration::from_secs(10);
const ALL: [Release; 4] = [
    Release::V3_4_34,
    Release::V3_5_27,
    Release::V3_6_15,
    Release::V3_7_2,
];

fn client(node: &Node) -> Client {
    Client::new(node.client_url.parse().unwrap(), None).unwrap()
}

/// A database and its expected content.
struct Source {
    database: Vec<u8>,
    hash: HashKv,
    lease: i64,
}

async fn source(release: Release) -> Source {
    let cluster = Cluster::start(&[release]);
    let etcd = client(&cluster.nodes[0]);
    for n in 0..300 {
        let (key, value) = (format!("k{}", n % 50), vec![b'v'; n * 7]);
        etcd.put(key.as_bytes(), &value, None, D).await.unwrap();
    }
    etcd.delete(Keys::Prefix(b"k1"), D).await.unwrap();
    let pairs = [
        (b"t1".to_vec(), b"a".to_vec()),
        (b"t2".to_vec(), b"b".to_vec()),
    ];
    etcd.txn_put(&pairs, D).await.unwrap();
    etcd.compact(100, true, D).await.unwrap();
    let lease = etcd.lease_grant(600, D).await.unwrap();
    let last = etcd.put(b"leased", b"x", Some(lease), D).await.unwrap();
    let hash = etcd.hash_kv(last, D).await.unwrap();
    let mut database = Vec::new();
    let mut snapshot = etcd.snapshot(D).await.unwrap();
    while let Some(chunk) = snapshot.next(D).await.unwrap() {
        database.extend(chunk);
    }
    // Remove the trailing digest.
    database.truncate(database.len() - 32);
    Source {
        database,
        hash,
        lease,
    }
}

/// Copies a database and replaces its membership with another cluster's.
fn restored_database(database: &[u8], identity: &Identity) -> Vec<u8> {
    let mut buckets: std::collections::BTreeMap<Vec<u8>, Vec<members::Row>> = bucket::ALL
        .iter()
        .map(|name| (name.to_vec(), Vec::new()))
        .collect();
    walk(database, |row| {
        let dropped = match row.bucket {
            bucket::MEMBERS | bucket::MEMBERS_REMOVED | bucket::CLUSTER | bucket::ALARM => true,
            bucket::META => [
                meta::CONSISTENT_INDEX,
                meta::TERM,
                meta::CONF_STATE,
                meta::STORAGE_VERSION,
            ]
            .contains(&row.key),
            _ => false,
        };
        if !dropped {
            let rows = buckets.entry(row.bucket.to_vec()).or_default();
            rows.push((row.key.to_vec(), row.value.to_vec()));
        }
        Ok::<(), ()>(())
    })
    .unwrap();
    let own = buckets.get_mut(bucket::META).unwrap();
    own.extend(members::meta_rows(identity.cluster()));
    own.sort();
    buckets.insert(bucket::MEMBERS.to_vec(), members::rows(identity.cluster()));
    let mut writer = Writer::new(PageSize::DEFAULT);
    for (name, rows) in buckets {
        writer.bucket(&name).unwrap();
        for (key, value) in rows {
            writer.row(&key, &value).unwrap();
        }
    }
    let finish = writer.finish();
    [&finish.metas[..], writer.out().as_slice()].concat()
}

fn restore(cluster: &Cluster, node: &Node, source: &Source) -> DataDir {
    let whole = InitialCluster::parse(&cluster.initial(), cluster.token()).unwrap();
    let identity = whole
        .member(&node.name.as_str().into(), &node.peer_url)
        .unwrap()
        .starting_at(1 << 50);
    let dir = DataDir::new(&node.data).unwrap();
    let building = dir.begin().unwrap();
    let database = restored_database(&source.database, &identity);
    building.database().write_all(&database).unwrap();
    building.finish(&identity).unwrap().swap_in(now()).unwrap();

    let inspection = dir.inspect(&[Probe::Log, Probe::Deep]).unwrap();
    let LocalData::Readable {
        database,
        log,
        deep,
    } = inspection.data
    else {
        panic!("{inspection:?}");
    };
    assert_eq!(database.get(), source.hash.revision);
    assert_eq!(
        (log, deep),
        (OnDemand::Found(database), OnDemand::Found(()))
    );
    let log = inspection.log.unwrap();
    assert_eq!(log.member, identity.own().id);
    assert_eq!((log.end, log.pending.entries), (End::Clean, 0));
    dir
}

/// Restores each member separately, starts them, and checks their responses.
async fn they_start(release: Release, count: usize, source: &Source) {
    let mut cluster = Cluster::prepare(&vec![release; count], "http", &[]);
    let dirs: Vec<_> = cluster
        .nodes
        .iter()
        .map(|node| restore(&cluster, node, source))
        .collect();
    cluster.spawn_all();
    cluster.await_health();
    let clients: Vec<_> = cluster.nodes.iter().map(client).collect();
    for (etcd, dir) in clients.iter().zip(&dirs) {
        let hash = etcd.hash_kv(source.hash.revision, D).await.unwrap();
        assert_eq!(hash, source.hash, "{release:?} of {count}");
        assert!(etcd.lease_keep_alive_once(source.lease, D).await.unwrap() > 0);
        assert_eq!(dir.inspect(&[]).unwrap().data, LocalData::Locked);
    }
    let initial = InitialCluster::parse(&cluster.initial(), cluster.token()).unwrap();
    let expected: Vec<_> = initial
        .members()
        .iter()
        .map(|it| (it.id, it.name.clone(), it.peer_urls.clone()))
        .collect();
    let mut listed = clients[0].member_list(D).await.unwrap();
    listed.sort_by_key(|it| it.id);
    let listed: Vec<_> = listed
        .into_iter()
        .map(|it| (it.id, it.name, it.peer_urls))
        .collect();
    assert_eq!(listed, expected, "{release:?} of {count}");

    // New writes succeed and survive a crash of all members.
    let mut last = 0;
    for n in 0..20 {
        last = clients[n % count]
            .put(b"new", &[b'n'; 100], None, D)
            .await
            .unwrap();
    }
    assert_eq!(last, source.hash.revision + 20);
    for node in &mut cluster.nodes {
        node.signal(Signal::SIGKILL);
        node.kill();
    }
    for dir in &dirs {
        let inspection = dir.inspect(&[Probe::Log, Probe::Deep]).unwrap();
        let LocalData::Readable {
            log: OnDemand::Found(newest),
            deep,
            ..
        } = inspection.data
        else {
            panic!("{release:?} of {count}: {inspection:?}");
        };
        // A lagging follower may lack the last writes.
        assert!(newest.get() <= last && newest.get() > source.hash.revision);
        assert!(count > 1 || newest.get() == last, "{release:?}: {newest}");
        assert_eq!(deep, OnDemand::Found(()));
    }
    cluster.spawn_all();
    cluster.await_health();
    for node in &cluster.nodes {
        let (kv, revision) = client(node).get(b"new", true, D).await.unwrap();
        assert_eq!((kv.unwrap().mod_revision, revision), (last, last));
    }
}

#[tokio::test]
#[ignore = "long: builds later etcd versions"]
async fn restored_member_starts_on_every_version() {
    for from in [Release::V3_4_34, Release::V3_6_15] {
        let source = source(from).await;
        for release in ALL {
            they_start(release, 1, &source).await;
        }
    }
}

#[tokio::test]
#[ignore = "long: builds later etcd versions"]
async fn separately_restored_members_form_a_cluster_on_every_version() {
    let source = source(Release::V3_5_27).await;
    for release in ALL {
        they_start(release, 3, &source).await;
    }
}

/// Returns the last segment of a member's WAL.
fn last_segment(dir: &DataDir) -> PathBuf {
    let names = fs::read_dir(wal_dir(&dir.path)).unwrap();
    let paths = names.map(|entry| entry.unwrap().path());
    let segments = paths.filter(|path| path.extension().is_some_and(|it| it == "wal"));
    segments.max().unwrap()
}

/// Returns the number of used bytes in a segment.
fn used(path: &Path) -> usize {
    let bytes = fs::read(path).unwrap();
    bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1
}

fn newest(dir: &DataDir) -> OnDemand<i64> {
    let data = dir.inspect(&[Probe::Log]).unwrap().data;
    let LocalData::Readable { log, .. } = data else {
        panic!("{data:?}");
    };
    match log {
        OnDemand::Found(newest) => OnDemand::Found(newest.get()),
        OnDemand::Broken(why) => OnDemand::Broken(why),
        OnDemand::NotYet => OnDemand::NotYet,
    }
}

/// Returns a stopped member whose WAL no longer starts at index 0, and its revision.
async fn member_with_a_purged_wal(release: Release) -> (Cluster, i64) {
    let mut cluster = Cluster::start_with(&[release], "http", &["--snapshot-count=5".to_owned()]);
    let etcd = client(&cluster.nodes[0]);
    let dir = DataDir::new(&cluster.nodes[0].data).unwrap();

    let first_segment = last_segment(&dir);
    while last_segment(&dir) == first_segment {
        etcd.put(b"large", &vec![b'v'; 1 << 20], None, D)
            .await
            .unwrap();
    }
    // These writes cause a raft snapshot in the second segment.
    let mut revision = 0;
    for _ in 0..20 {
        revision = etcd.put(b"key", b"value", None, D).await.unwrap();
    }
    drop(etcd);
    cluster.nodes[0].stop();

    fs::remove_file(first_segment).unwrap();
    (cluster, revision)
}

/// etcd 3.8 leaves the same directory, because it writes no `.snap` files.
#[tokio::test(flavor = "multi_thread")]
async fn data_without_snap_files_is_classified_as_by_etcd() {
    for (release, starts) in [(Release::V3_6_15, false), (Release::V3_7_2, true)] {
        let (mut cluster, revision) = member_with_a_purged_wal(release).await;
        let dir = DataDir::new(&cluster.nodes[0].data).unwrap();
        assert_eq!(newest(&dir), OnDemand::Found(revision));

        for entry in fs::read_dir(snap_dir(&dir.path)).unwrap() {
            let path = entry.unwrap().path();
            if path
                .extension()
                .is_some_and(|extension| extension == "snap")
            {
                fs::remove_file(path).unwrap();
            }
        }
        let verdict = newest(&dir);

        let (initial, token) = (cluster.initial(), cluster.token().to_owned());
        let node = &mut cluster.nodes[0];
        if starts {
            assert_eq!(verdict, OnDemand::Found(revision));
            assert!(dir.raft_state_of().unwrap().is_some());

            node.begin(&initial, "existing", &token);
            node.await_health();
            let written = client(node).put(b"key", b"later", None, D).await.unwrap();
            assert_eq!(written, revision + 1);
        } else {
            assert!(matches!(verdict, OnDemand::Broken(_)), "{verdict:?}");

            node.begin(&initial, "existing", &token);
            node.await_end();
        }
    }
}

/// A volume that was set back would otherwise appear to have as many later revisions as it has such requests.
#[tokio::test(flavor = "multi_thread")]
async fn requests_that_change_no_key_do_not_raise_the_revision() {
    let mut cluster = Cluster::start(&[Release::V3_4_34]);
    let etcd = client(&cluster.nodes[0]);
    let last = etcd.put(b"key", b"value", None, D).await.unwrap();
    for _ in 0..20 {
        etcd.delete(Keys::One(b"missing"), D).await.unwrap();
    }
    drop(etcd);
    cluster.nodes[0].signal(Signal::SIGTERM);
    cluster.nodes[0].await_end();

    let dir = DataDir::new(&cluster.nodes[0].data).unwrap();
    let wal = dir.inspect(&[Probe::Log]).unwrap().log.unwrap();
    assert_eq!(wal.pending.revisions, 20);

    let last = Revision::new(last).unwrap();
    assert_eq!(newest(&dir), OnDemand::Found(last.get()));
    assert_eq!(dir.rebuilt().unwrap(), OnDemand::Found(last));
    assert_eq!(dir.reaches(last.next()).unwrap(), Some(false));
}

#[tokio::test(flavor = "multi_thread")]
async fn start_counts_only_the_unapplied_requests_that_change_a_key() {
    let mut cluster = Cluster::start(&[Release::V3_5_27]);
    let dir = DataDir::new(&cluster.nodes[0].data).unwrap();
    let etcd = client(&cluster.nodes[0]);
    etcd.put(b"key", b"applied", None, D).await.unwrap();
    // A defragmentation commits the database, and nothing writes to it afterwards.
    etcd.defragment(D).await.unwrap();
    let earlier_database = fs::read(dir.database()).unwrap();

    let last = etcd.put(b"key", b"pending", None, D).await.unwrap();
    for _ in 0..20 {
        etcd.delete(Keys::One(b"missing"), D).await.unwrap();
    }
    drop(etcd);
    cluster.nodes[0].signal(Signal::SIGTERM);
    cluster.nodes[0].await_end();
    fs::write(dir.database(), earlier_database).unwrap();

    assert_eq!(newest(&dir), OnDemand::Found(last + 20));
    let data = dir.inspect_for_start(&[Probe::Log]).unwrap().data;
    let LocalData::Readable { log, .. } = data else {
        panic!("{data:?}");
    };
    assert_eq!(log, OnDemand::Found(Revision::new(last).unwrap()));
}

#[tokio::test]
async fn torn_and_corrupt_wals_are_classified_as_by_etcd() {
    let mut cluster = Cluster::start(&[Release::V3_5_27]);
    let etcd = client(&cluster.nodes[0]);
    let mut last = 0;
    for n in 0..10_u8 {
        last = etcd.put(&[b'k', n], &[b'v'; 2_000], None, D).await.unwrap();
    }
    cluster.nodes[0].kill();
    let dir = DataDir::new(&cluster.nodes[0].data).unwrap();
    assert_eq!(newest(&dir), OnDemand::Found(last));

    // The record of the last put.
    let segment = last_segment(&dir);
    let file = fs::OpenOptions::new()
        .read(true)
        .write(true)
        .open(&segment)
        .unwrap();
    let whole = fs::read(&segment).unwrap();
    let end = used(&segment);
    let value = whole[..end]
        .windows(2_000)
        .rposition(|it| it == [b'v'; 2_000])
        .unwrap();
    let (from, to) = (
        value.next_multiple_of(512),
        value.next_multiple_of(512) + 512,
    );

    // A changed byte in the value is corruption.
    file.write_all_at(b"w", value as u64 + 7).unwrap();
    let OnDemand::Broken(why) = newest(&dir) else {
        panic!();
    };
    assert!(why.contains("does not match its checksum"), "{why}");
    cluster.spawn_all();
    cluster.nodes[0].await_end();
    cluster.nodes[0].kill();
    let OnDemand::Broken(_) = newest(&dir) else {
        panic!();
    };

    // A sector that never reached the disk is a torn write.
    file.write_all_at(&whole[value..value + 2_000], value as u64)
        .unwrap();
    assert_eq!(newest(&dir), OnDemand::Found(last));
    file.write_all_at(&vec![0; to - from], from as u64).unwrap();
    let inspection = dir.inspect(&[Probe::Log]).unwrap();
    let LocalData::Readable { database, log, .. } = inspection.data else {
        panic!("{inspection:?}");
    };
    match log {
        OnDemand::Found(newest) => {
            assert!(matches!(inspection.log.unwrap().end, End::Torn { .. }));
            assert!(database <= newest && newest.get() == last - 1);
            cluster.spawn_all();
            cluster.await_health();
            let again = client(&cluster.nodes[0]);
            let (_, revision) = again.get(b"k", true, D).await.unwrap();
            assert_eq!(revision, newest.get());
            assert!(segment.with_extension("wal.broken").exists());
        }
        // The database was committed just before the kill.
        OnDemand::Broken(why) => {
            assert_eq!(database.get(), last);
            assert!(why.contains("the WAL is truncated"), "{why}");
        }
        OnDemand::NotYet => panic!("the log was asked for"),
    }
}

/// The peers are lost while a write is in flight, so it is in the WAL but not known to be committed. It may have been
/// acknowledged and must be kept. etcd's `--force-new-cluster` would drop it.
#[tokio::test]
#[ignore = "long: waits for real etcd"]
async fn survivor_keeps_its_entire_wal() {
    for release in ALL {
        let mut cluster = Cluster::start(&[release; 3]);
        cluster.await_health();
        let first = client(&cluster.nodes[0]).status(D).await.unwrap();
        let (mut leader, mut ids) = (0, Vec::new());
        for (at, node) in cluster.nodes.iter().enumerate() {
            let own = client(node).status(D).await.unwrap().id;
            ids.push(own);
            if own == first.leader {
                leader = at;
            }
        }
        let etcd = client(&cluster.nodes[leader]);
        for n in 0..30 {
            let key = format!("k{n}");
            etcd.put(key.as_bytes(), b"v", None, D).await.unwrap();
        }
        let others: Vec<usize> = (0..3).filter(|at| *at != leader).collect();
        for at in &others {
            cluster.nodes[*at].signal(Signal::SIGSTOP);
        }
        let late = etcd.put(b"late", b"x", None, Duration::from_secs(1)).await;
        assert!(late.is_err(), "nobody has acknowledged it");
        cluster.nodes.iter_mut().for_each(Node::kill);

        let dir = DataDir::new(&cluster.nodes[leader].data).unwrap();
        let raft_state = dir.raft_state_of().unwrap().unwrap();
        assert_eq!(raft_state.member, ids[leader]);
        let mut expected: Vec<_> = others.iter().map(|at| ids[*at]).collect();
        expected.sort_unstable();
        assert_eq!(dir.make_single_member().unwrap(), expected, "{release:?}");
        // The conversion is idempotent.
        assert_eq!(dir.make_single_member().unwrap(), expected);
        cluster.restart(leader, release);
        let etcd = client(&cluster.nodes[leader]);
        let listed = etcd.member_list(D).await.unwrap();
        assert_eq!(listed.len(), 1, "{release:?}: {listed:?}");
        assert_eq!(listed[0].id, ids[leader]);
        for key in ["k0", "k29", "late"] {
            let (found, _) = etcd.get(key.as_bytes(), true, D).await.unwrap();
            assert!(found.is_some(), "{release:?}: {key}");
        }
        etcd.put(b"after", b"y", None, D).await.unwrap();
        // A removed member is rejected.
        let old = others[0];
        let (initial, token) = (cluster.initial(), cluster.token().to_owned());
        cluster.nodes[old].begin(&initial, "existing", &token);
        cluster.nodes[old].await_end();
        // A new member can join, and receives all data.
        let mut spare = cluster.spare(release);
        let urls = [spare.peer_url.clone()];
        etcd.member_add_learner(&urls, D).await.unwrap();
        let own = &cluster.nodes[leader];
        let initial = format!(
            "{}={},{}={}",
            own.name, own.peer_url, spare.name, spare.peer_url
        );
        spare.begin(&initial, "existing", cluster.token());
        let joined = client(&spare);
        let mut has = false;
        for _ in 0..200 {
            has = joined
                .get(b"after", false, D)
                .await
                .is_ok_and(|it| it.0.is_some());
            if has {
                break;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        assert!(has, "{release:?}");
    }
}

/// A record that was partially written during a machine crash is ignored.
#[tokio::test]
async fn survivor_with_a_torn_wal_is_converted() {
    let mut cluster = Cluster::start(&[Release::V3_5_27; 3]);
    cluster.await_health();
    let etcd = client(&cluster.nodes[1]);
    etcd.put(b"k", b"v", None, D).await.unwrap();
    cluster.nodes.iter_mut().for_each(Node::kill);
    let data = &cluster.nodes[1].data;
    let dir = DataDir::new(data).unwrap();
    let clean = dir
        .raft_state_of()
        .unwrap()
        .unwrap()
        .single_member_records()
        .unwrap();
    let segment = data.join("member/wal").join(clean.segment.to_string());
    let file = fs::OpenOptions::new().write(true).open(segment).unwrap();
    file.set_len(clean.offset).unwrap();
    file.write_all_at(&[0x55, 1, 0, 0, 0, 0, 0, 0, 8], clean.offset)
        .unwrap();
    let removed = dir.make_single_member().unwrap();
    assert_eq!(removed.len(), 2);
    cluster.restart(1, Release::V3_5_27);
    let (found, _) = client(&cluster.nodes[1]).get(b"k", true, D).await.unwrap();
    assert!(found.is_some());
}

/// The kind of corruption in a WAL that is already applied to the database.
#[derive(Clone, Copy, Debug)]
enum Damage {
    Value,
    Length,
    Sector,
    All,
}

impl Damage {
    fn apply(self, dir: &DataDir) {
        let segment = last_segment(dir);
        let bytes = fs::read(&segment).unwrap();
        let value = bytes.windows(2_000).position(|it| it == [b'f'; 2_000]);
        let value = value.unwrap();
        let file = fs::OpenOptions::new().write(true).open(&segment).unwrap();
        match self {
            Self::Value => file.write_all_at(b"x", value as u64 + 9).unwrap(),
            Self::Length => {
                let length = |at: usize| u16::from_le_bytes([bytes[at], bytes[at + 1]]);
                let mut places = (value - 100..value).filter(|at| at % 8 == 0);
                let begins = places.find(|at| (2_000..2_100).contains(&length(*at)));
                file.write_all_at(&[0xff], begins.unwrap() as u64).unwrap();
            }
            Self::Sector => {
                let at = value.next_multiple_of(512) as u64;
                file.write_all_at(&[0x5a; 512], at).unwrap();
            }
            Self::All => fs::remove_dir_all(wal_dir(&dir.path)).unwrap(),
        }
    }
}

#[tokio::test]
#[ignore = "long: builds later etcd versions"]
async fn rebuild_of_a_corrupt_wal_keeps_every_write() {
    for (release, damage) in [
        (Release::V3_4_34, Damage::Value),
        (Release::V3_5_27, Damage::Value),
        (Release::V3_5_27, Damage::Length),
        (Release::V3_5_27, Damage::Sector),
        (Release::V3_5_27, Damage::All),
        (Release::V3_6_15, Damage::Value),
        (Release::V3_7_2, Damage::Value),
    ] {
        let mut cluster = Cluster::start(&[release]);
        let etcd = client(&cluster.nodes[0]);
        let before = etcd.status(D).await.unwrap();
        etcd.put(b"first", &[b'f'; 2_000], None, D).await.unwrap();
        for n in 0..100_u8 {
            etcd.put(&[b'k', n], b"v", None, D).await.unwrap();
        }
        // Wait until these writes are committed to the database.
        tokio::time::sleep(Duration::from_millis(300)).await;
        let mut last = etcd.put(b"late", b"v", None, D).await.unwrap();
        if matches!(damage, Damage::All) {
            tokio::time::sleep(Duration::from_millis(300)).await;
        } else {
            for n in 0..20_u8 {
                last = etcd.put(&[b'l', n], b"v", None, D).await.unwrap();
            }
        }
        cluster.nodes[0].kill();
        let dir = DataDir::new(&cluster.nodes[0].data).unwrap();
        damage.apply(&dir);
        let reaches = dir.rebuilt().unwrap();
        let staged = dir.stage_rebuild().unwrap();
        let aside = staged.swap_in(now()).unwrap().unwrap();
        assert!(database_of(&aside).exists());
        let OnDemand::Found(reaches) = reaches else {
            panic!("{release:?} {damage:?}: {reaches:?}");
        };
        assert_eq!(reaches.get(), last, "{release:?} {damage:?}");
        assert_eq!(newest(&dir), OnDemand::Found(last));
        cluster.restart(0, release);
        let etcd = client(&cluster.nodes[0]);
        let after = etcd.status(D).await.unwrap();
        assert_eq!((after.id, after.cluster), (before.id, before.cluster));
        for key in [&b"first"[..], &[b'k', 99], b"late"] {
            let (found, revision) = etcd.get(key, true, D).await.unwrap();
            assert!(
                found.is_some() && revision == last,
                "{release:?} {damage:?}"
            );
        }
        // New writes survive a crash.
        let next = etcd.put(b"new", b"v", None, D).await.unwrap();
        assert_eq!(next, last + 1);
        cluster.nodes[0].kill();
        cluster.restart(0, release);
        let (found, _) = client(&cluster.nodes[0])
            .get(b"new", true, D)
            .await
            .unwrap();
        assert!(found.is_some(), "{release:?} {damage:?}");
    }
}
