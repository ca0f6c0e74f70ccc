//! Encrypted backups. The slow test follows `docs/guides/encryption.md`, and upgrades, recovers and clones under write load.

use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};

use super::docs::Shell;
use super::queries::assert_backups_can_be_queried;
use super::recovery::{TIMEOUT, await_loss, await_recovered, destroy, leader, others, recover};
use super::tasks::{await_success, create};
use super::tls::managed::refresh_volumes;
use crate::encryption::{has_age, reveals};
use test_support::docs::blocks;
use test_support::operator::etcd::{self, Address};
use test_support::operator::namespace::{Namespace, condition, enabled, text};
use test_support::operator::writer::Writer;
use test_support::operator::{NEW, Operator, eventually};
use test_support::wait::poll;
use test_support::workdir::{druid, files, json, succeed};

const MARKER: &str = "must-stay-secret";

fn inspect(store: &Path) -> Value {
    json(&succeed(druid(&["inspect", "-o=json"]).arg(store)))
}

/// Waits until the newest full snapshot is encrypted, and the snapshots have this many sets of recipients.
fn await_keys(store: &Path, sets: usize) {
    // This follows a whole rolling update, or the kubelet's update of the Secret volume.
    let pause = Duration::from_secs(1);
    poll(TIMEOUT, pause, "a full snapshot has the new key", || {
        let report = store.exists().then(|| inspect(store))?;
        let (keys, base) = (report["keys"].as_array()?, &report["restore"]["base"]);
        let snapshots = report["snapshots"].as_array()?;
        let base = snapshots.iter().find(|it| it["key"] == *base)?;
        let is_new = text(&base["created"]) >= text(&keys.last()?["oldest"]);
        (keys.len() == sets && base["codec"] == "age" && is_new).then_some(())
    });
}

fn create_with_secondary_store(ns: &Namespace) {
    let mut spec = ns.spec("main");
    spec["backup"]["deltaSnapshotPeriod"] = json!("2s");
    spec["backup"]["maxBackupsLimitBasedGC"] = json!(100);
    spec["backup"]["deltaSnapshotRetentionPeriod"] = json!("1h");
    spec["backup"]["secondaryStore"] = ns.spec("second")["backup"]["store"].take();
    spec["backup"]["secondarySyncPeriod"] = json!("5s");
    ns.ready("main", &spec);
    ns.until("main", "is backed up", |it| {
        (condition(it, "BackupReady") == "True").then_some(())
    });
}

fn write_marker(ns: &Namespace) {
    let address = Address::plain(ns.client("main"));
    eventually("the marker is written", || {
        etcd::block(async { etcd::put(&address.channel(), MARKER, MARKER).await.ok() })
    });
}

fn assert_clone_has_the_marker(ns: &Namespace, shell: &Shell) {
    shell.run("kubectl druid snapshot main --delta --wait", 0);
    let (mut spec, keys) = (
        ns.single("clone"),
        json!({ "secretRef": { "name": "main-backup-key" } }),
    );
    let store = ns.spec("main")["backup"]["store"].take();
    spec["bootstrap"] = json!({ "restore": { "store": store, "encryption": keys } });
    spec["backup"]["encryption"] = keys;
    spec["upgrade"]["enabled"] = json!(true);
    ns.ready("clone", &spec);
    let address = Address::plain(ns.client("clone"));
    let found = eventually("the marker is read", || {
        etcd::block(async { etcd::beginning(&address.channel(), MARKER).await.ok() })
    });
    assert_eq!(found, [(MARKER.to_owned(), MARKER.to_owned())]);
}

#[test]
fn encrypted_backup_is_queried_and_restored_into_a_clone() {
    let Some(operator) = Operator::shared().filter(|_| has_age()) else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "encrypted-clone");
    let shell = Shell::new(&ns);
    shell.run("age-keygen -o key.txt && kubectl create secret generic main-backup-key --from-file=key.txt", 0);
    let mut spec = ns.single("main");
    spec["backup"]["encryption"] = json!({ "secretRef": { "name": "main-backup-key" } });
    ns.ready("main", &spec);
    write_marker(&ns);
    shell.run("kubectl druid snapshot main --full --wait", 0);
    assert_backups_can_be_queried(&ns, &shell);
    assert_clone_has_the_marker(&ns, &shell);
    for bucket in ["main", "clone"].map(|it| ns.bucket(it)) {
        assert!(!files(&bucket).is_empty());
        assert!(!reveals(&bucket, MARKER.as_bytes()), "{}", bucket.display());
    }
}

#[test]
#[ignore = "slow: the kubelet delivers a rotated key to running sidecars, which then restore with both keys"]
fn encrypted_etcd_is_upgraded_recovered_and_cloned_and_its_key_is_rotated() {
    let Some(operator) = Operator::shared().filter(|_| has_age()) else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "encryption");
    let (shell, mut guide) = (Shell::new(&ns), blocks("guides/encryption.md").into_iter());
    create_with_secondary_store(&ns);
    let [store, secondary] =
        ["main", "second"].map(|it| ns.bucket(it).join(format!("{}--{it}", ns.name)));

    shell.follow(guide.next());
    await_keys(&store, 1);
    eventually("all members have the key", || {
        let pods = ns.member_pods();
        let has_key = |it: &&Value| it.to_string().contains("--encryption-key");
        (pods.iter().filter(has_key).count() == 3).then_some(())
    });
    ns.await_ready("main");
    let finalizers = ns.kubectl(&[
        "get",
        "secret",
        "main-backup-key",
        "-o=jsonpath={.metadata.finalizers}",
    ]);
    assert!(finalizers.contains("gardener.cloud"), "{finalizers}");
    write_marker(&ns);
    let writer = Writer::start(Address::plain(ns.client("main")));

    // As a CRD would prune it.
    ns.patch(
        "main",
        &json!({ "spec": { "backup": { "encryption": null } } }),
    );
    ns.patch("main", &enabled(true));
    ns.await_release("main", NEW);
    ns.await_ready("main");

    shell.follow(guide.next());
    refresh_volumes(&ns, "rotated");
    await_keys(&store, 2);
    writer.await_more();

    let survivor = leader(&ns);
    destroy(&ns, &others(&survivor));
    await_loss(&ns);
    recover(&ns, "recover", &json!({}));
    let status = await_success(&ns, "recover");
    assert!(status["result"]["backupRevision"].is_i64(), "{status:#}");
    await_recovered(&ns);
    writer.await_more();
    writer.finish();

    shell.run("kubectl druid snapshot main --delta --wait", 0);
    create(&ns, "compact", &json!({ "onDemandSnapshotCompaction": {} }));
    await_success(&ns, "compact");
    assert_clone_has_the_marker(&ns, &shell);
    eventually("the secondary store has caught up", || {
        (inspect(&secondary)["restore"]["base"] == inspect(&store)["restore"]["base"]).then_some(())
    });
    for bucket in ["main", "second", "clone"].map(|it| ns.bucket(it)) {
        assert!(!files(&bucket).is_empty());
        // Deltas have their keys in base64.
        for text in [MARKER, "written/", "d3JpdHRl"] {
            assert!(
                !reveals(&bucket, text.as_bytes()),
                "{text} in {}",
                bucket.display()
            );
        }
    }
    let verify = "druid verify --encryption-key key.txt --newest";

    shell.run(&format!("{verify} {}", secondary.display()), 0);
    shell.follow(guide);
}
