//! Recovery with TLS after three of five volumes are destroyed and the backup is corrupted. The first task that allows
//! data loss is deleted while in progress.

use std::path::Path;
use std::time::Duration;

use serde_json::json;

use super::{
    TIMEOUT, are_free, await_end, await_loss, await_recovered, destroy, leader_by, recover,
};
use crate::operator_node::tasks::{succeeded, task};
use crate::operator_node::tls::on_all_paths;
use test_support::operator::etcd::Address;
use test_support::operator::namespace::{Namespace, TASKS, text};
use test_support::operator::writer::Writer;
use test_support::operator::{Operator, eventually};
use test_support::wait::within;

/// Truncates every file in the directory tree to half its length.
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
#[ignore = "slow: two etcd survivors with TLS restart after a deleted task, and one seeds five members"]
fn two_of_five_recover_without_a_backup_if_data_loss_is_allowed_even_after_a_deleted_task() {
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

    // Data loss has not been allowed yet.
    let uids = || ns.pods("main").into_iter().map(|(name, it)| (name, it.uid));
    let pods: Vec<_> = uids().collect();
    recover(&ns, "careful", &json!({}));
    await_end(&ns, "careful", "Rejected", "ERR_BACKUP_NOT_VERIFIED");
    assert_eq!(uids().collect::<Vec<_>>(), pods);

    let allowed = json!({ "allowDataLoss": true });
    recover(&ns, "deleted", &allowed);
    eventually("the task replaces pods", || {
        let status = task(&ns, "deleted")["status"].clone();
        let description = text(&status["lastOperation"]["description"]);
        description.starts_with("Replacing").then_some(())
    });
    ns.kubectl(&["delete", TASKS, "deleted", "--timeout=180s"]);
    assert!(are_free(&ns));

    recover(&ns, "recover", &allowed);
    // If a pod started during an instruction, the instruction is repeated after scaleDownTimeout.
    let status = within(TIMEOUT, "the second task is over", || {
        std::thread::sleep(Duration::from_millis(300));
        succeeded(&ns, "recover")
    });
    let result = &status["result"];
    // The follower's WAL may be as long as the leader's. The first member wins a tie.
    let first = before.keys().find(|it| !lost.contains(&it.as_str()));
    let seed = text(&result["recoveredFrom"]);
    assert!(seed == survivor || Some(&seed) == first, "{status:#}");
    assert_eq!(result["recoveredWith"], "Member", "{status:#}");
    assert!(result["backupRevision"].is_null(), "{status:#}");
    assert!(!text(&result["possibleLoss"]).is_empty(), "{status:#}");
    await_recovered(&ns);
    // The leader had every acknowledged write.
    writer.finish();
}
