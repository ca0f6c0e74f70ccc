//! The API writes and the status lag of an upgrade by feature gate under write load. An idle cluster causes no API writes.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::ffi::OsStrExt as _;
use std::time::Instant;

use serde_json::Value;
use sha2::{Digest as _, Sha256};

use test_support::operator::audit::{self, Mark};
use test_support::operator::etcd::Address;
use test_support::operator::namespace::{Namespace, condition};
use test_support::operator::writer::Writer;
use test_support::operator::{NEW, OLD, Operator, STATUS_LAG, eventually, get};

#[test]
#[ignore = "slow: the pod updates of a real kubelet determine the operator's API writes and status lag"]
fn an_upgrade_by_the_gate_causes_few_api_writes_and_an_idle_cluster_causes_none() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "gate");
    let mut spec = ns.spec("main");
    spec.as_object_mut().unwrap().remove("upgrade");
    ns.ready("main", &spec);
    assert_eq!(ns.versions("main", None), release(OLD));
    ns.is_idle();

    let (before, since) = (ns.pods("main"), ns.mark());
    let writer = Writer::start(Address::plain(ns.client("main")));
    ns.operator.install(true);
    eventually("all members report cluster version 3.5", || {
        let pods = ns.member_pods();
        let agreed = |pod: &Value| {
            let ip = pod["status"]["podIP"].as_str()?.parse().ok()?;
            let output = get(ip, 2379, "/version")?;
            output.contains("\"etcdcluster\":\"3.5.0\"").then_some(())
        };
        (pods.len() == 3 && pods.iter().all(|it| agreed(it).is_some())).then_some(())
    });
    let agreed = Instant::now();
    let upgrade = ns.await_phase("main", 1, NEW, "Succeeded");
    let took = agreed.elapsed();
    println!("reported {took:?} after the end");
    assert!(took < STATUS_LAG, "{took:?}");
    ns.restarted_once("main", &before, since);
    assert_eq!(ns.versions("main", None), release(NEW));
    assert_eq!(condition(&ns.etcd("main"), "UpgradeComplete"), "True");
    assert_snapshot_came_first(&ns, &upgrade, since);
    // An upgrade costs few writes.
    let writes = audit::of_operator(&ns.operator.cluster, since, ns.name);
    println!("{} writes", writes.len());
    assert!(writes.len() <= WRITES, "{writes:#?}");
    ns.is_idle();

    writer.finish();
    ns.operator.install(false);
}

/// An idle machine needs 47 writes: 2 are for the disruption budget, and 6 report a member that is not ready during its
/// graceful shutdown. etcd-druid needs 42. On a busy machine, each additional status update costs two.
const WRITES: usize = 49;

fn release(version: &str) -> BTreeSet<String> {
    BTreeSet::from([version.to_owned()])
}

/// Asserts that the upgrade took one snapshot, and verified it before the first restart.
pub(super) fn assert_snapshot_came_first(ns: &Namespace, upgrade: &Value, since: Mark) {
    let task = format!("main-upgrade-{}-try-1", upgrade["record"]["attempt"]);
    assert_eq!(upgrade["snapshot"]["taskName"], task);
    assert_eq!(ns.tasks(), BTreeMap::from([(task, "Succeeded".to_owned())]));
    assert_snapshot_intact(ns, &upgrade["snapshot"]);
    let verified = upgrade["snapshot"]["verifiedAt"].as_str().unwrap();
    let went = ns.first_restart(since).unwrap();
    let seconds = "2026-01-01T00:00:00".len();
    assert!(verified[..seconds] <= went[..seconds], "{verified} {went}");
}

/// Asserts that the stored snapshot matches its description in the status.
fn assert_snapshot_intact(ns: &Namespace, snapshot: &Value) {
    let name = snapshot["name"].as_str().unwrap();
    let mut directories = vec![ns.bucket("main")];
    let mut found = Vec::new();
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(directory).unwrap().flatten() {
            let path = entry.path();
            if path.is_dir() {
                directories.push(path);
            } else if path
                .file_name()
                .unwrap()
                .as_bytes()
                .ends_with(name.rsplit('/').next().unwrap().as_bytes())
            {
                found.push(path);
            }
        }
    }
    let [path] = found.as_slice() else {
        panic!("{name}: {found:?}");
    };
    let stored = std::fs::read(path).unwrap();
    assert_eq!(snapshot["size"], stored.len());
    let digest = Sha256::digest(&stored);
    let digest: Vec<_> = digest.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(snapshot["sha256"], digest.concat());
    assert!(snapshot["revision"].as_i64().unwrap() > 1, "{snapshot}");
}
