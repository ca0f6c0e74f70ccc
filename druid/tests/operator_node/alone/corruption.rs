//! One record of the leader is corrupt when the feature gate is enabled. No member restarts, `doctor` names the leader, and
//! its remedy leads to an upgrade and a rollback without a lost write. The remedy for a corrupt majority loses no write either.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use druid_common::files::read_at::FileAt;
use druid_etcd_format::bolt;
use druid_etcd_format::mvcc::{KeyValue, bucket};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::operator_node::docs::Shell;
use crate::operator_node::recovery::{leader, volume};
use test_support::damage::{Damage, Layout};
use test_support::operator::etcd::{self, Address};
use test_support::operator::namespace::{Namespace, condition, text};
use test_support::operator::writer::Writer;
use test_support::operator::{NEW, OLD, Operator, eventually};

/// The phase and the reason with which an upgrade stops.
type Stop = [&'static str; 2];

const REFUSED: Stop = ["Refused", "HashMismatch"];
const HALTED: Stop = ["Blocked", "SnapshotFailed"];
/// A scan has found the corruption before the upgrade has.
const ALREADY_KNOWN: Stop = ["Refused", "MemberDatabaseCorrupt"];

/// Creates an Etcd that follows the feature gate, and has an intact full snapshot.
fn start(ns: &Namespace, replicas: u8) -> Writer {
    let mut spec = ns.spec("main");
    spec.as_object_mut().unwrap().remove("upgrade");
    spec["replicas"] = json!(replicas);
    spec["etcd"]["heartbeatDuration"] = json!("2s");
    ns.ready("main", &spec);
    ns.until("main", "is backed up", |it| {
        (condition(it, "BackupReady") == "True").then_some(())
    });

    // These keys and leases fill several pages, which later writes do not change.
    let address = Address::plain(ns.client("main"));
    etcd::block(async {
        let channel = address.channel();
        for number in 0..60 {
            let key = format!("cold/{number}");
            etcd::put(&channel, &key, &"v".repeat(900)).await.unwrap();
        }
        for _ in 0..100 {
            etcd::grant_lease(&channel).await.unwrap();
        }
    });

    // Only a record that nothing reads can be corrupt without crashing etcd, so the backup must have it first.
    Shell::new(ns).run("kubectl druid snapshot main --delta --wait", 0);
    Writer::start(address)
}

fn corrupt_key(database: &Path) {
    Damage::Record.apply(database);
}

/// The members' hashes do not cover leases.
fn corrupt_lease(database: &Path) {
    let layout = Layout::of(&fs::read(database).unwrap());
    let leaf = layout.bucket(bucket::LEASE).last().unwrap();
    let first_tag = leaf.elements[0].value.start as u64;

    let file = File::options().write(true).open(database).unwrap();
    file.write_all_at(&[0x0b], first_tag).unwrap();
}

/// Returns the commands that `doctor` prints for the corrupt member.
fn remedy(shell: &Shell, pod: &str) -> Vec<String> {
    let report = shell.output("kubectl druid doctor main -o json || test $? = 3");
    let report: Value = serde_json::from_str(&report).unwrap();

    let finding = &report["findings"][0];
    assert_eq!(finding["code"], "MemberCorrupt");
    assert!(text(&finding["what"]).contains(&format!("of {pod} is corrupt")));

    let steps = finding["remedy"].as_array().unwrap();
    steps.iter().map(|step| text(&step["command"])).collect()
}

/// Restores the store outside the cluster, and returns the value of each key.
fn restored_keys(ns: &Namespace, shell: &Shell) -> BTreeMap<String, String> {
    shell.run("kubectl druid snapshot main --delta --wait", 0);
    let prefix = text(&ns.spec("main")["backup"]["store"]["prefix"]);
    let store = ns.bucket("main").join(prefix);
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let restore = format!(
        "druid restore {} --bump-revision=0 --data-dir {}",
        store.display(),
        data.display()
    );
    shell.run(&restore, 0);

    let mut keys = BTreeMap::new();
    let database = FileAt::open(&data.join("member/snap/db")).unwrap();
    let walked = bolt::walk(database, |row| {
        if row.bucket == bucket::KEY {
            let record = KeyValue::decode(row.value).unwrap();
            let [key, value] = [record.key, record.value].map(String::from_utf8_lossy);
            keys.insert(key.into_owned(), value.into_owned());
        }
        Ok::<_, Infallible>(())
    });
    walked.unwrap();
    keys
}

fn remedy_of_doctor_repairs_the_leader(
    namespace: &'static str,
    replicas: u8,
    corrupt_record: fn(&Path),
    stopped: Stop,
) {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _alone = Operator::alone();
    let ns = Namespace::new(operator, namespace);
    let (writer, shell) = (start(&ns, replicas), Shell::new(&ns));

    let (corrupt, pods) = (leader(&ns), ns.pods("main"));
    corrupt_record(&volume(&ns, &corrupt).join("new.etcd/member/snap/db"));
    ns.operator.install(true);

    ns.until("main", "stops the upgrade and reports the member", |it| {
        let upgrade = &it["status"]["upgrade"];
        let has_stopped = [stopped, ALREADY_KNOWN]
            .iter()
            .any(|[phase, reason]| upgrade["phase"] == *phase && upgrade["reason"] == *reason);
        (has_stopped && condition(it, "MemberDataIntact") == "False").then_some(())
    });
    assert!(
        ns.await_event("Warning", "DatabaseCorrupt")
            .to_string()
            .contains(&corrupt)
    );
    writer.await_more();
    assert_eq!(ns.pods("main"), pods);

    for command in remedy(&shell, &corrupt) {
        shell.run(&command, 0);
    }
    ns.await_release("main", NEW);
    assert_eq!(ns.versions("main", None), [NEW.to_owned()].into());
    assert_eq!(condition(&ns.etcd("main"), "MemberDataIntact"), "True");

    ns.operator.install(false);
    ns.await_release("main", OLD);
    assert_eq!(ns.versions("main", None), [OLD.to_owned()].into());

    let written = writer.finish_and_list();
    let restored = restored_keys(&ns, &shell);
    let lost: Vec<_> = written
        .iter()
        .filter(|(key, value)| restored.get(*key) != Some(value))
        .collect();
    assert!(lost.is_empty(), "of {}: {lost:?}", written.len());
    assert_eq!(
        restored
            .keys()
            .filter(|key| key.starts_with("cold/"))
            .count(),
        60
    );
}

#[test]
fn corrupt_single_member_is_restored_before_the_upgrade() {
    remedy_of_doctor_repairs_the_leader("corrupt-single", 1, corrupt_key, HALTED);
}

#[test]
#[ignore = "slow: etcd's hashes reveal a corrupt key of a serving leader, which is then replaced"]
fn leader_with_a_corrupt_key_is_replaced_before_the_upgrade() {
    remedy_of_doctor_repairs_the_leader("corrupt-key", 3, corrupt_key, REFUSED);
}

#[test]
#[ignore = "slow: etcd's hashes miss a corrupt lease, so only the leader's snapshot reveals it"]
fn leader_with_a_corrupt_lease_is_replaced_before_the_upgrade() {
    remedy_of_doctor_repairs_the_leader("corrupt-lease", 3, corrupt_lease, HALTED);
}

/// Corrupts the members, and waits until their scans have reported it.
fn corrupt_and_scan(ns: &Namespace, pods: &[String]) {
    for pod in pods {
        corrupt_lease(&volume(ns, pod).join("new.etcd/member/snap/db"));
    }

    let settings = json!({ "hashCheckInterval": "5s" }).to_string();
    let annotations = json!({ "druid.gardener.cloud/maintenance": settings });
    ns.patch(
        "main",
        &json!({ "metadata": { "annotations": annotations } }),
    );
    eventually("the scans report the members", || {
        let is_reported = |lease: &&Value| {
            lease["metadata"]["annotations"]["druid.gardener.cloud/database-scan"].is_string()
        };
        (ns.list("leases").iter().filter(is_reported).count() == pods.len()).then_some(())
    });
}

#[test]
#[ignore = "slow: a corrupt majority acknowledges writes that the intact member lacks when the restore starts"]
fn restore_of_a_corrupt_majority_lets_the_intact_member_catch_up() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _alone = Operator::alone();
    let ns = Namespace::new(operator, "corrupt-majority");
    let (writer, shell) = (start(&ns, 3), Shell::new(&ns));

    let (leader, before) = (leader(&ns), ns.pods("main"));
    let intact = before.keys().find(|pod| **pod != leader).unwrap();
    let corrupt: Vec<_> = before
        .keys()
        .filter(|pod| *pod != intact)
        .cloned()
        .collect();
    corrupt_and_scan(&ns, &corrupt);

    // The first step is the write stop, which has no command. The writer ignores it, so the stop order must save its writes.
    let commands = remedy(&shell, &corrupt[0]);
    let [write_stop, restore] = commands.as_slice() else {
        panic!("{commands:?}");
    };
    assert_eq!(write_stop, "");

    ns.signal_etcd(intact, Signal::SIGSTOP);
    ns.await_unready(intact);
    writer.await_more();

    std::thread::scope(|scope| {
        scope.spawn(|| shell.run(restore, 0));

        eventually("a corrupt member has stopped", || {
            let pods = ns.pods("main");
            let is_replaced = |pod| pods.get(pod).is_some_and(|it| it.uid != before[pod].uid);
            corrupt.iter().any(is_replaced).then_some(())
        });
        let pod = ns.operator.cluster.get(ns.name, "pod", intact);
        assert_eq!(pod["metadata"]["uid"], before[intact].uid);
        assert_eq!(pod["metadata"]["deletionTimestamp"], Value::Null);
        ns.signal_etcd(intact, Signal::SIGCONT);
    });

    ns.await_ready("main");
    writer.finish();
}
