//! The snapshotter of a running member whose database is corrupt.

use std::num::NonZeroUsize;

use druid_etcd::data_dir::DataDir;
use druid_etcd_format::scan::scan;
use druid_sidecar_core::maintenance::integrity::ScanReport;
use druid_upgrade::etcd::member::MemberId;
use test_support::damage::Damage;

use super::*;
use crate::snapshots::Notice;

/// Starts the snapshotter, and corrupts the member after the first full snapshot. Returns the member's revision too.
async fn corrupted(
    damage: Damage,
    change: impl FnOnce(&mut SnapshotterOptions),
) -> (Fixture, DataDir, i64) {
    let cluster = Cluster::start(&[Release::V3_5_27]);
    let dir = DataDir::new(&cluster.nodes[0].data).unwrap();
    let fixture = Fixture::on(cluster, tempfile::tempdir().unwrap(), |options| {
        options.data_dir = Some(dir.clone());
        change(options);
    })
    .await;
    fixture.based().await;

    let mut revision = 0;
    for number in 0..40 {
        let key = format!("key-{number}");
        revision = fixture
            .etcd
            .put(key.as_bytes(), &[7; 900], None, D)
            .await
            .unwrap();
    }
    assert!(matches!(
        fixture.handle.delta(TIMEOUT).await,
        Answer::Taken(_)
    ));

    // A snapshot stream makes etcd commit its pending writes to the file.
    fixture
        .etcd
        .snapshot(D)
        .await
        .unwrap()
        .next(D)
        .await
        .unwrap();
    damage.apply(&dir.database());
    (fixture, dir, revision)
}

#[tokio::test(flavor = "multi_thread")]
async fn member_does_not_repeat_its_own_corrupt_snapshot() {
    let (fixture, ..) = corrupted(Damage::Record, |options| {
        options.config.collection_period = Some(SignedDuration::from_millis(100));
        options.retention.fulls = FullSnapshotPolicy::LimitBased(NonZeroUsize::MIN);
    })
    .await;
    assert!(matches!(
        fixture.handle.full(false, TIMEOUT).await,
        Answer::Taken(_)
    ));

    let mut notices = fixture.handle.notices();
    let mut collections = 0;
    while collections < 5 {
        let notice = tokio::time::timeout(TIMEOUT, notices.recv())
            .await
            .unwrap()
            .unwrap();
        assert!(!matches!(notice, Notice::Full { .. }), "{notice:?}");
        collections += usize::from(
            matches!(notice, Notice::Collected(Ok(round)) if round.corrupt_base.is_some()),
        );
    }

    assert!(!fixture.handle.state().borrow().full_running);
    assert_eq!(fixture.listing().await.bases().count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_full_snapshot_hides_a_known_loss_of_revisions() {
    let (fixture, dir, revision) = corrupted(Damage::LostRows, |_| {}).await;
    let findings = scan(std::fs::read(dir.database()).unwrap().as_slice())
        .unwrap()
        .findings;
    dir.record_scan_report(ScanReport::from_findings(MemberId(1), &findings).as_ref())
        .unwrap();

    let missing = findings.missing_revision().unwrap().get();
    fixture.etcd.compact(missing - 1, false, D).await.unwrap();
    assert!(matches!(
        fixture.handle.full(false, TIMEOUT).await,
        Answer::Taken(_)
    ));

    fixture.etcd.compact(missing, false, D).await.unwrap();
    let refused = fixture.handle.full(false, TIMEOUT).await;
    assert!(
        matches!(&refused, Answer::Refused(why) if why.to_string().contains("would hide")),
        "{refused:?}"
    );

    fixture.etcd.put(b"later", b"value", None, D).await.unwrap();
    let Answer::Taken(delta) = fixture.handle.delta(TIMEOUT).await else {
        panic!("the delta snapshots have stopped");
    };
    assert_eq!(delta.key.name.last().get(), revision + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn restarted_snapshotter_continues_after_a_corrupt_snapshot_with_users() {
    let (fixture, ..) = corrupted(Damage::Record, |_| {}).await;
    fixture.etcd.auth_enable("secret", D).await.unwrap();
    let login = Login::new("root".to_owned(), "secret".to_owned());
    let etcd = fixture.etcd.clone().with_login(Some(&login));
    let (cluster, root, _) = fixture.stop().await;

    // The new users cause a full snapshot.
    let fixture = Fixture::through(cluster, etcd.clone(), root, |_| {}).await;
    taken(fixture.handle.full(false, TIMEOUT).await);
    let (cluster, root, before) = fixture.stop().await;

    // Another full snapshot would be corrupt too, and would take the place of the delta.
    let last = put(&etcd, "later", "1").await;
    let fixture = Fixture::through(cluster, etcd, root, |_| {}).await;
    fixture.handle.delta(TIMEOUT).await;
    let mut state = fixture.handle.state();
    state.wait_for(|it| !it.full_running).await.unwrap();
    let (_cluster, _root, after) = fixture.stop().await;

    assert_eq!(after.bases().count(), before.bases().count());
    assert_eq!(after.newest().unwrap().to.get(), last);
}
