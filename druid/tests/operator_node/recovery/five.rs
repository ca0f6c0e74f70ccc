//! Three of five volumes are destroyed, and the backup is damaged, too. All paths have TLS. The first task
//! that is told to go on with what is left is deleted on the way.

use std::path::Path;
use std::time::Duration;

use serde_json::json;

use super::{TIMEOUT, are_free, await_end, await_loss, destroy, is_whole, leader_by, recover};
use crate::operator_node::tasks::{succeeded, task};
use crate::operator_node::tls::on_all_paths;
use test_support::cluster::within;
use test_support::operator::etcd::Address;
use test_support::operator::namespace::{Namespace, TASKS, text};
use test_support::operator::writer::Writer;
use test_support::operator::{Operator, eventually};

/// Takes away half of every file below a directory.
fn damage(directory: &Path) {
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            damage(&path);
        } else {
            let file = std::fs::File::options().write(true).open(&path).unwrap();
            file.set_len(file.metadata().unwrap().len() / 2).unwrap();
        }
    }
}

#[test]
fn without_a_backup_two_of_five_go_on_if_that_is_allowed_also_after_a_task_that_was_deleted() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "five");
    let mut spec = ns.spec("main");
    spec["replicas"] = json!(5);
    let (_, tls) = on_all_paths(&ns, &mut spec);
    ns.ready("main", &spec);
    let writer = Writer::start(Address {
        ip: ns.client("main"),
        tls: Some(tls.clone()),
    });
    let survivor = leader_by(&ns, Some(&tls));
    let before = ns.pods("main");
    let rest: Vec<&str> = before.keys().map(String::as_str).collect();
    let lost: Vec<&str> = rest
        .into_iter()
        .filter(|it| *it != survivor)
        .take(3)
        .collect();
    destroy(&ns, &lost);
    damage(&ns.bucket("main"));
    await_loss(&ns);

    // Nobody has said yet that something may be lost.
    let uids = || ns.pods("main").into_iter().map(|(name, it)| (name, it.uid));
    let pods: Vec<_> = uids().collect();
    recover(&ns, "careful", &json!({}));
    await_end(&ns, "careful", "Rejected", "ERR_BACKUP_NOT_VERIFIED");
    assert_eq!(uids().collect::<Vec<_>>(), pods);

    let allowed = json!({ "allowDataLoss": true });
    recover(&ns, "deleted", &allowed);
    eventually("members are told to hold", || {
        let status = task(&ns, "deleted")["status"].clone();
        let says = text(&status["lastOperation"]["description"]);
        says.starts_with("Replaces").then_some(())
    });
    ns.kubectl(&["delete", TASKS, "deleted", "--timeout=180s"]);
    assert!(are_free(&ns));

    recover(&ns, "recover", &allowed);
    // One whose pod came while it was told is told again, after scaleDownTimeout.
    let status = within(TIMEOUT, "the second task is over", || {
        std::thread::sleep(Duration::from_millis(300));
        succeeded(&ns, "recover")
    });
    let result = &status["result"];
    // The follower's log may be as long as the leader's, and of equals the first is taken.
    let first = before.keys().find(|it| !lost.contains(&it.as_str()));
    let seed = text(&result["recoveredFrom"]);
    assert!(seed == survivor || Some(&seed) == first, "{status:#}");
    assert_eq!(result["recoveredWith"], "Member", "{status:#}");
    assert!(result["backupRevision"].is_null(), "{status:#}");
    assert!(!text(&result["possibleLoss"]).is_empty(), "{status:#}");
    is_whole(&ns);
    // Who led had every write that was acknowledged.
    writer.finish();
}
