//! The probe write before 3.5 and the raft snapshot before 3.7.

use super::*;

#[test]
fn no_member_leaves_3_4_before_one_probe_write_and_a_rollback_needs_none() {
    case(true, async |it| {
        it.edit(0, |it| {
            it["spec"]["upgrade"] = json!({ "enabled": true, "paused": true });
        });
        it.wait(20).await;
        assert_eq!(it.cluster().wal.probe_writes, 0);
        it.cluster().wal.is_failing = true;
        it.edit(0, |it| it["spec"]["upgrade"]["paused"] = json!(false));
        it.wait(20).await;
        assert_eq!(it.versions("a"), [BASE; 3]);
        let status = it.get("etcds", "a")["status"]["upgrade"].to_string();
        assert!(status.contains("the probe write"), "{status}");
        it.cluster().wal.is_failing = false;
        it.wait(20).await;
        assert_eq!(it.versions("a"), [NEXT; 3]);
        assert_eq!(it.cluster().wal.probe_writes, 1);
        it.cluster().wal.is_failing = true;
        it.perform(Action::Upgrade(0, false));
        it.wait(20).await;
        assert_eq!(it.versions("a"), [BASE; 3]);
    });
}

#[test]
fn every_upgrade_to_3_7_forces_a_raft_snapshot_and_is_refused_after_three_failures() {
    case(true, async |it| {
        for minor in [7, 5] {
            it.perform(Action::Series(1, minor));
            it.wait(40).await;
            assert_eq!(it.cluster().wal.snapshot_tries, 1);
        }
        it.cluster().wal.is_failing = true;
        it.perform(Action::Series(1, 7));
        it.wait(90).await;
        assert_eq!(it.versions("b"), [Version::new(3, 6, 15)]);
        assert_eq!(it.cluster().wal.snapshot_tries, 1 + 3);
        let etcd = it.get("etcds", "b");
        assert_eq!(etcd["status"]["upgrade"]["reason"], "RaftSnapshotRequired");
        it.cluster().wal.is_failing = false;
        it.edit(1, |it| {
            it["metadata"]["annotations"] = json!({ "druid.gardener.cloud/repair": "" });
        });
        it.wait(20).await;
        assert_eq!(it.versions("b"), [Version::new(3, 7, 2)]);
    });
}
