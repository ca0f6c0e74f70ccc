//! Restore tests against real etcd: no false mismatch on any version, and no success without a comparison.

use std::path::Path;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use druid_api::VerificationResult;
use druid_backup_core::snapshotter::Answer;
use druid_backup_core::verification::{Cause, ScratchBudget, Verdict};
use druid_etcd::data_dir::DataDir;
use druid_etcd::{Client, Keys};
use druid_etcd_format::data_dir::InitialCluster;

use super::super::data_dir::{RestoreOptions, restore};
use super::super::verification::{ComparedMember, RestoreTest};
use super::etcd::{D, TIMEOUT, always, client};
use super::*;
use crate::snapshots::{self, Leadership, SnapshotterHandle};
use crate::tests::options;
use test_support::etcd::{Cluster, Release, alter_database};

/// A member whose snapshots are taken on request.
struct Backed {
    cluster: Cluster,
    etcd: Client,
    root: TempDir,
    handle: SnapshotterHandle,
}

impl Backed {
    async fn start(release: Release) -> Self {
        Self::of(Cluster::start(&[release])).await
    }

    async fn of(cluster: Cluster) -> Self {
        let etcd = client(&cluster.nodes[0]);
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("store")).unwrap();
        let store = Arc::new(Local::new(root.path().join("store")));
        let mut options = options(root.path());
        options.packing = Packing::Plain;
        let (handle, _) = snapshots::start(options, always(&etcd), store);
        handle.set_leadership(Leadership::Leader).await;
        let mut state = handle.state();
        let based = state.wait_for(|it| it.base.is_some());
        tokio::time::timeout(TIMEOUT, based).await.unwrap().unwrap();
        // The snapshotter flushes its watch after the start, which would split the first writes between two deltas.
        assert_eq!(handle.delta(TIMEOUT).await, Answer::Nothing);
        Self {
            cluster,
            etcd,
            root,
            handle,
        }
    }

    async fn put(&self, key: &str, value: &str) -> i64 {
        self.etcd
            .put(key.as_bytes(), value.as_bytes(), None, D)
            .await
            .unwrap()
    }

    /// Writes every kind of row, and returns the revision of the last write, which is a deletion.
    async fn write(&self, round: usize) -> i64 {
        for n in 0..24 {
            self.put(&format!("k{}", n % 20), &"v".repeat(round * n))
                .await;
        }
        let pairs = [2, 0, 1].map(|n| (format!("t{round}{n}").into_bytes(), b"x".to_vec()));
        self.etcd.txn_put(&pairs, D).await.unwrap();
        let lease = self.etcd.lease_grant(600, D).await.unwrap();
        for key in ["leased/b", "leased/a"] {
            self.etcd
                .put(key.as_bytes(), b"1", Some(lease), D)
                .await
                .unwrap();
        }
        if round.is_multiple_of(2) {
            self.etcd.lease_revoke(lease, D).await.unwrap();
        }
        self.etcd.delete(Keys::Prefix(b"k1"), D).await.unwrap();
        self.etcd.revision(D).await.unwrap()
    }

    /// Returns the path of the snapshot.
    fn stored(&self, answer: &Answer) -> PathBuf {
        let Answer::Taken(object) = answer else {
            panic!("{answer:?}");
        };
        self.root.path().join("store").join(object.key.to_string())
    }

    async fn delta(&self) -> PathBuf {
        self.stored(&self.handle.delta(TIMEOUT).await)
    }

    async fn full(&self) -> PathBuf {
        // Two full snapshots of one revision differ only in their second.
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        self.stored(&self.handle.full(false, TIMEOUT).await)
    }

    async fn compact(&self, revision: i64) {
        self.etcd.compact(revision, true, D).await.unwrap();
    }

    fn members(&self) -> Vec<ComparedMember> {
        let members = self.cluster.nodes.iter().map(|node| ComparedMember {
            name: node.name.clone(),
            client: client(node),
        });
        members.collect()
    }

    async fn prepare(&self) -> RestoreTest {
        let location = Location {
            store: Arc::new(Local::new(self.root.path().join("store"))),
            prefix: Prefix::parse("etcd-main").unwrap(),
            address: "the test's".to_owned(),
        };
        let uploaded = self.handle.state().borrow().covered;
        RestoreTest {
            listing: location.listing().await.unwrap(),
            location,
            scratch: self.root.path().to_owned(),
            budget: ScratchBudget::new(0),
            members: self.members(),
            uploaded,
        }
    }

    async fn expect(&self, verdict: Verdict, method: Option<&str>) -> VerificationResult {
        let result = self.prepare().await.run(()).await;
        let found = (Verdict::of(&result), result.method.as_deref());
        assert_eq!(
            found,
            (verdict, method),
            "{:?}: {result:?}",
            self.cluster.nodes[0].release
        );
        result
    }

    async fn expect_equal_hashes(&self) {
        self.expect(Verdict::Verified, Some("HashKV")).await;
    }

    async fn with_source<T>(&self, run: impl FnOnce(&RestoreSource<'_>) -> T) -> T {
        let test = self.prepare().await;
        tokio::task::block_in_place(|| {
            run(&RestoreSource {
                runtime: &tokio::runtime::Handle::current(),
                location: &test.location,
                listing: &test.listing,
                base_choice: BaseChoice::Newest,
                target: Target::Latest,
                loss: Loss::Refused,
                users: Users::Newest { replaced: None },
                spool: &test.scratch,
            })
        })
    }

    async fn compact_snapshots(&self) {
        let now = druid_common::clock::now();
        self.with_source(|it| compact(it, None, now, &Unobserved).map(drop).unwrap())
            .await;
    }
}

/// Replaces a value in a delta, and keeps the checksum valid.
fn alter(delta: &Path, value: &str, other: &str) {
    let bytes = fs::read(delta).unwrap();
    let events = str::from_utf8(&bytes[..bytes.len() - 32]).unwrap();
    let altered = events.replace(
        &BASE64_STANDARD.encode(value),
        &BASE64_STANDARD.encode(other),
    );
    assert_ne!(altered, events);
    fs::write(
        delta,
        [altered.as_bytes(), &Sha256::digest(&altered)[..]].concat(),
    )
    .unwrap();
}

async fn hashes_match_through_every_kind_of_compaction(release: Release) {
    let it = Backed::start(release).await;
    it.expect_equal_hashes().await;
    let deletion = it.write(1).await;
    it.delta().await;
    it.expect_equal_hashes().await;
    // The member is compacted at a tombstone, which is the revision of the backup.
    it.compact(deletion).await;
    it.expect_equal_hashes().await;
    // The member has moved on, and etcd 3.5 and later answer from their cache.
    let put = it.put("later", "1").await;
    it.expect_equal_hashes().await;
    let deletion = it.write(2).await;
    it.delta().await;
    it.expect_equal_hashes().await;
    it.compact(put + 10).await;
    it.expect_equal_hashes().await;
    // The full snapshot has the member's compaction revision.
    it.compact(deletion).await;
    it.full().await;
    it.expect_equal_hashes().await;
    it.write(3).await;
    it.delta().await;
    it.expect_equal_hashes().await;
    // The backup is compacted further than the member.
    it.compact_snapshots().await;
    it.expect(Verdict::Verified, Some("Range")).await;
    it.put("later", "original-value").await;
    let delta = it.delta().await;
    it.expect(Verdict::Verified, Some("Range")).await;
    alter(&delta, "original-value", "tampered-value");
    it.expect(Verdict::Mismatch, Some("Range")).await;
    // Without any key, etcd hashes the rows that it has not removed.
    it.full().await;
    let (before, _) = (
        it.put("last", "1").await,
        it.etcd.delete(Keys::Prefix(b""), D).await.unwrap(),
    );
    it.delta().await;
    it.compact(before).await;
    it.expect(Verdict::Verified, Some("Range")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: waits for real etcd"]
async fn backups_of_3_4_and_3_5_equal_their_cluster() {
    hashes_match_through_every_kind_of_compaction(Release::V3_4_34).await;
    hashes_match_through_every_kind_of_compaction(Release::V3_5_27).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: builds later etcd versions"]
async fn backups_of_3_6_and_3_7_equal_their_cluster() {
    hashes_match_through_every_kind_of_compaction(Release::V3_6_15).await;
    hashes_match_through_every_kind_of_compaction(Release::V3_7_2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_snapshots_fail_until_a_full_snapshot_of_the_same_revision_replaces_them() {
    let it = Backed::start(Release::V3_5_27).await;
    it.put("key", "original-value").await;
    let revision = it.put("key", "overwritten").await;
    let delta = it.delta().await;
    let intact = fs::read(&delta).unwrap();
    fs::write(&delta, &intact[1..]).unwrap();
    it.expect(Verdict::NotRestorable, None).await;
    fs::remove_file(&delta).unwrap();
    it.expect(Verdict::NotRestorable, None).await;
    fs::write(&delta, intact).unwrap();
    alter(&delta, "original-value", "tampered-value");
    it.expect(Verdict::Mismatch, Some("HashKV")).await;
    for _ in 0..2 {
        let full = it.full().await;
        let result = it.expect(Verdict::Verified, Some("HashKV")).await;
        assert!(full.ends_with(result.full_snapshot.unwrap()));
        assert_eq!(
            (result.revision, result.delta_snapshots),
            (Some(revision), Some(0))
        );
        // A restore would fall back to the older snapshots.
        fs::write(full, "corrupt").unwrap();
        let failed = it.expect(Verdict::NotRestorable, None).await;
        let fallback = format!("a restore still reaches revision {revision}");
        assert!(failed.message.contains(&fallback), "{failed:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: three members of real etcd"]
async fn diverged_member_neither_verifies_its_own_snapshot_nor_fails_a_good_one() {
    let it = Backed::of(Cluster::start(&[Release::V3_5_27; 3])).await;
    it.put("key", "original-value").await;
    it.delta().await;
    let source = &it.cluster.nodes[0];
    alter_database(&source.data, "original-value");
    // etcd hashes the latest write from a buffer, until a write follows its commit.
    it.put("next", "").await;
    it.delta().await;

    let good = it.expect(Verdict::Verified, Some("HashKV")).await;
    assert!(good.message.ends_with(&source.name), "{good:?}");

    it.full().await;
    let bad = it.expect(Verdict::Mismatch, Some("HashKV")).await;
    assert!(bad.message.ends_with(&source.name), "{bad:?}");

    let mut twice = it.prepare().await;
    twice.members = vec![twice.members[0].clone(); 2];
    assert_eq!(
        Verdict::of(&twice.run(()).await),
        Verdict::Inconclusive(Cause::Unavailable)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn test_without_a_comparison_is_inconclusive() {
    let mut it = Backed::start(Release::V3_5_27).await;
    it.put("key", "1").await;
    it.delta().await;
    let mut cramped = it.prepare().await;
    cramped.budget = ScratchBudget::new(u64::MAX);
    assert_eq!(
        Verdict::of(&cramped.run(()).await),
        Verdict::Inconclusive(Cause::NoSpace)
    );
    it.compact(it.put("key", "2").await).await;
    it.expect(Verdict::Inconclusive(Cause::Compacted), None)
        .await;
    it.cluster.nodes[0].kill();
    it.expect(Verdict::Inconclusive(Cause::Unavailable), None)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_with_a_revision_bump_equals_its_own_backup_only() {
    let old = Backed::start(Release::V3_5_27).await;
    old.write(1).await;
    old.delta().await;
    let mut cluster = Cluster::prepare(&[Release::V3_5_27], "http", &[]);
    let node = &cluster.nodes[0];
    let members = InitialCluster::parse(&cluster.initial(), cluster.token()).unwrap();
    let identity = members
        .member(&node.name.as_str().into(), &node.peer_url)
        .unwrap();
    let dir = DataDir::new(&node.data).unwrap();
    let options = RestoreOptions {
        bump: 1000
            .try_into()
            .ok()
            .map(druid_backup_core::replay::Bump::By),
        ..RestoreOptions::default()
    };
    old.with_source(|it| {
        restore(
            it,
            &identity,
            options,
            &dir,
            Timestamp::UNIX_EPOCH,
            &Unobserved,
        )
        .map(drop)
        .unwrap();
    })
    .await;
    cluster.spawn_all();
    cluster.await_health();
    let new = Backed::of(cluster).await;
    new.expect_equal_hashes().await;
    new.write(2).await;
    new.delta().await;
    new.expect_equal_hashes().await;
    new.compact_snapshots().await;
    new.expect(Verdict::Verified, Some("Range")).await;
    let mut foreign = new.prepare().await;
    foreign.members = old.members();
    assert_eq!(Verdict::of(&foreign.run(()).await), Verdict::Mismatch);
}
