//! Compares offline compaction and replay of real databases with etcd's own results.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use druid_backup_core::delta::{Change, Decoder, Encoder, Event};
use druid_backup_core::replay::{LiveRowScan, Plan, Replay, SelectingSink};
use druid_common::files::read_at::FileAt;
use druid_etcd::{Client, Keys};
use druid_etcd_format::Revision;
use druid_etcd_format::bolt::{PageSize, Writer, length, walk};
use druid_etcd_format::mvcc::{KeyValue, RowKey};
use jiff::Timestamp;

use test_support::etcd::{Cluster, Release};

const D: Duration = Duration::from_secs(10);

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// Returns the rows of a bucket.
fn rows(database: &FileAt, bucket: &str) -> Rows {
    let mut rows = Rows::new();
    walk(database, |row| {
        if row.bucket == bucket.as_bytes() {
            rows.insert(row.key.to_vec(), row.value.to_vec());
        }
        Ok::<(), Infallible>(())
    })
    .unwrap();
    rows
}

/// One member and its database.
struct One {
    cluster: Cluster,
    release: Release,
}

impl One {
    fn start(release: Release) -> Self {
        let cluster = Cluster::start(&[release]);
        Self { cluster, release }
    }

    /// Returns a client. Drop it promptly, because a stopping member waits for open connections.
    fn client(&self) -> Client {
        let url = self.cluster.nodes[0].client_url.parse().unwrap();
        Client::new(url, None).unwrap()
    }

    fn path(&self) -> PathBuf {
        self.cluster.nodes[0].data.join("member/snap/db")
    }

    /// Stops the member and copies its database.
    fn stop(&mut self, copy: &str) -> FileAt {
        self.cluster.nodes[0].stop();
        let path = self.cluster.nodes[0].data.join(copy);
        fs::copy(self.path(), &path).unwrap();
        FileAt::open(&path).unwrap()
    }

    fn restart(&mut self) {
        self.cluster.restart(0, self.release);
    }

    /// Restarts the member with another database.
    fn restart_with(&mut self, mut writer: Writer) {
        let end = writer.finish();
        fs::write(self.path(), [&end.metas[..], writer.out()].concat()).unwrap();
        self.restart();
    }

    /// Runs puts, deletes, transactions and lease operations. Returns the revision.
    async fn load(&self, round: u8) -> i64 {
        let etcd = self.client();
        let lease = etcd.lease_grant(600, D).await.unwrap();
        let ended = etcd.lease_grant(600, D).await.unwrap();
        for number in 0..40_u8 {
            let key = format!("key/{}", number % 15);
            let value = vec![round ^ number; usize::from(number) * 200];
            let lease = [None, Some(lease), Some(ended)][usize::from(number) % 3];
            etcd.put(key.as_bytes(), &value, lease, D).await.unwrap();
        }
        let pair = |number| (vec![b'p', number], vec![round]);
        let pairs: Vec<_> = (0..20).map(pair).collect();
        etcd.txn_put(&pairs, D).await.unwrap();
        etcd.delete(Keys::Range(b"key/1", b"key/13"), D)
            .await
            .unwrap();
        etcd.put(b"key/12", b"again", None, D).await.unwrap();
        etcd.lease_revoke(ended, D).await.unwrap();
        etcd.delete(Keys::Range(&[b'p', 3], &[b'p', 6]), D)
            .await
            .unwrap()
            .1
    }

    async fn hash(&self, at: i64) -> u32 {
        self.client().hash_kv(at, D).await.unwrap().hash
    }
}

async fn compaction_without_etcd(release: Release, ends_with_a_deletion: bool) {
    let mut one = One::start(release);
    let mut revision = one.load(1).await;
    if !ends_with_a_deletion {
        revision = one.client().put(b"last", b"x", None, D).await.unwrap();
    }
    let before = one.stop("before");
    let mut writer = Writer::new(PageSize::DEFAULT);
    let report = compact(&before, &mut writer);
    assert_eq!(report.revision.get(), revision);

    one.restart();
    one.client().compact(revision, true, D).await.unwrap();
    one.client().defragment(D).await.unwrap();
    let of_etcd = rows(&one.stop("after"), "key");
    // Until it restarts, etcd 3.5 returns the hash that it computed before the compaction.
    one.restart();
    let hash = one.hash(revision).await;
    one.stop("again");
    one.restart_with(writer);
    assert_eq!(one.hash(revision).await, hash, "{release:?}");
    let of_ours = rows(&FileAt::open(&one.path()).unwrap(), "key");
    assert!((of_ours.len() as u64) < report.rows);
    let at_the_end = |row: &[u8]| {
        let row = RowKey::parse(row).unwrap();
        row.is_tombstone() && row.main().get() == revision
    };
    let kept = of_etcd.keys().filter(|row| at_the_end(row)).count();
    assert_eq!(kept, if ends_with_a_deletion { 3 } else { 0 });
    assert_eq!(of_ours, of_etcd, "{release:?}");
    let next = one.client().put(b"next", b"x", None, D).await.unwrap();
    assert_eq!(next, revision + 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: waits for real etcd"]
async fn offline_compaction_matches_etcd() {
    for release in [Release::V3_4_34, Release::V3_5_27] {
        for ends_with_a_deletion in [true, false] {
            compaction_without_etcd(release, ends_with_a_deletion).await;
        }
    }
}

/// Encodes the rows after a revision as a delta snapshot.
fn delta(history: &Rows, after: i64) -> Vec<u8> {
    let (mut encoder, mut out) = (Encoder::new(), Vec::new());
    for (row, record) in history {
        let row = RowKey::parse(row).unwrap();
        let kv = KeyValue::decode(record).unwrap();
        if row.main().get() <= after {
            continue;
        }
        let change = if row.is_tombstone() {
            Change::Delete
        } else {
            Change::Put {
                created: Revision::new(kv.create_revision).unwrap(),
                version: kv.version,
                value: kv.value,
                lease: kv.lease,
                lease_ttl: (kv.lease != 0).then_some(600),
            }
        };
        let event = Event {
            key: kv.key,
            revision: row.main(),
            change,
            time: Timestamp::UNIX_EPOCH,
            is_late: false,
        };
        encoder.push(&event, &mut out).unwrap();
    }
    encoder.finish(&mut out).unwrap();
    out
}

async fn replay_without_etcd(release: Release) {
    let mut one = One::start(release);
    let base_revision = one.load(1).await;
    let base = one.stop("base");
    one.restart();
    let revision = one.load(2).await;
    let hash = one.hash(revision).await;
    let live = one.stop("live");

    let history = rows(&live, "key");
    let mut plan = Plan {
        members: rows(&live, "members"),
        consistent_index: 0,
        ..Plan::without_members()
    };
    let index = &rows(&live, "meta")[&b"consistent_index"[..]];
    plan.consistent_index = u64::from_be_bytes(index.as_slice().try_into().unwrap());
    let mut writer = Writer::new(PageSize::DEFAULT);
    let mut replay = Replay::begin(&base, plan, None, &mut writer).unwrap();
    assert_eq!(replay.revision().get(), base_revision);
    // The delta also contains older events.
    let mut decoder = Decoder::new(Decoder::LIMIT);
    decoder.feed(&delta(&history, base_revision - 5));
    replay.start_delta();
    while let Some(event) = decoder.next_event().unwrap() {
        replay.apply(&event, &mut writer).unwrap();
    }
    decoder.finish().unwrap();
    let report = replay.finish(&mut writer).unwrap();
    assert_eq!(report.revision.get(), revision);
    assert!(report.skipped >= 5);

    let leases_of_base = rows(&base, "lease").len() as u64;
    one.restart_with(writer);
    assert_eq!(one.hash(revision).await, hash, "{release:?}");
    let restored = one.stop("restored");
    assert_eq!(rows(&restored, "key"), history);
    // The lease of the second load matches etcd's record.
    let leases = rows(&restored, "lease");
    for (id, lease) in rows(&live, "lease") {
        assert_eq!(leases.get(&id), Some(&lease));
    }
    assert_eq!(leases.len() as u64, leases_of_base + report.leases_added);
}

#[tokio::test(flavor = "multi_thread")]
async fn offline_replay_produces_the_same_rows_as_etcd() {
    for release in [Release::V3_4_34, Release::V3_5_27] {
        replay_without_etcd(release).await;
    }
}

/// A restored database that is larger than the original can exceed the quota.
#[tokio::test(flavor = "multi_thread")]
async fn rewritten_database_is_no_larger_than_a_defragmented_one() {
    for (release, value_bytes) in [(Release::V3_4_34, 4200), (Release::V3_5_27, 9000)] {
        let mut one = One::start(release);
        for batch in 0..10 {
            let pairs: Vec<_> = (0..30)
                .map(|key| (vec![batch, key], vec![key; value_bytes]))
                .collect();
            one.client().txn_put(&pairs, D).await.unwrap();
        }
        one.client().defragment(D).await.unwrap();
        let original = one.stop("original");
        let mut writer = Writer::new(PageSize::DEFAULT);
        compact(&original, &mut writer);
        let of_etcd = length(&fs::read(one.path()).unwrap()).unwrap();
        let rewritten = writer.out().len() as u64;
        assert!(rewritten <= of_etcd, "{release:?}: {rewritten} > {of_etcd}");

        // etcd must also be able to modify the larger leaves.
        one.restart_with(writer);
        let deleted = one
            .client()
            .delete(Keys::Range(&[1, 1], &[4, 2]), D)
            .await
            .unwrap();
        let revision = one.client().put(b"last", b"x", None, D).await.unwrap();
        one.client().compact(revision, true, D).await.unwrap();
        assert_eq!(deleted.0, 91);
        assert_eq!(rows(&one.stop("compacted"), "key").len(), 300 - 91 + 1);
    }
}

/// Writes a compacted database for the same member.
fn compact(database: &FileAt, writer: &mut Writer) -> druid_backup_core::replay::ReplayReport {
    let plan = Plan {
        members: rows(database, "members"),
        consistent_index: druid_backup_core::database::consistent_index(database).unwrap(),
        ..Plan::without_members().compacted(None)
    };
    let mut scan = LiveRowScan::new(plan.retained).unwrap();
    let revision = Replay::begin(database, plan.clone(), None, &mut scan)
        .unwrap()
        .revision();
    let mut sink = SelectingSink::new(writer, scan.finish(revision));
    Replay::begin(database, plan, None, &mut sink)
        .unwrap()
        .finish(&mut sink)
        .unwrap()
}
