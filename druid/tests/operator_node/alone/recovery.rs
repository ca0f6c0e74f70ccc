//! Recovery while the operator is killed and replaced at every step.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use serde_json::json;

use crate::operator_node::recovery::{
    TIMEOUT, await_loss, await_recovered, destroy, leader, others, recover,
};
use crate::operator_node::tasks::{await_success, create, task};
use test_support::operator::etcd::Address;
use test_support::operator::namespace::{Namespace, text};
use test_support::operator::writer::Writer;
use test_support::operator::{Operator, eventually};

/// The first word of the description of each kind of step.
const STEPS: [&str; 7] = [
    "Running",
    "The",
    "Instructing",
    "Replacing",
    "Recovering",
    "Waiting",
    "Comparing",
];

#[test]
#[ignore = "slow: sidecars compare a lagging WAL with the store while the operator is killed at each step"]
fn recovery_prefers_the_backup_to_a_lagging_survivor_despite_operator_crashes() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _alone = Operator::alone();
    let ns = Namespace::new(operator, "behind");
    ns.ready("main", &ns.spec("main"));
    let _dns = ns.operator.cluster.use_gardener_dns();
    let writer = Writer::start(Address::plain(ns.client("main")));
    let leads = leader(&ns);
    let survivor = others(&leads)[0].to_owned();
    ns.signal_etcd(&survivor, Signal::SIGSTOP);
    let before = writer.count();
    eventually("the survivor is far behind", || {
        (writer.count() > before + 200).then_some(())
    });
    create(
        &ns,
        "full",
        &json!({ "onDemandSnapshot": { "type": "full" } }),
    );
    let covered = await_success(&ns, "full")["result"]["snapshot"]["revision"].as_i64();
    let covered = covered.unwrap();
    writer.await_more();
    destroy(&ns, &others(&survivor));
    // After SIGCONT, the survivor would catch up from the messages in its socket buffers.
    ns.signal_etcd(&survivor, Signal::SIGKILL);
    await_loss(&ns);

    let last = writer.last();
    recover(&ns, "recover", &json!({ "removeVolumes": true }));
    let mut died = BTreeSet::new();
    let began = Instant::now();
    let status = loop {
        let status = task(&ns, "recover")["status"].clone();
        let state = text(&status["state"]);
        if state == "Succeeded" {
            break status;
        }
        assert!(state != "Failed" && state != "Rejected", "{status:#}");
        assert!(began.elapsed() < TIMEOUT, "{status:#}");
        let description = text(&status["lastOperation"]["description"]);
        let verb = description.split(' ').next().unwrap_or_default().to_owned();
        if state == "InProgress" && STEPS.contains(&verb.as_str()) && died.insert(verb) {
            ns.operator.replace();
        }
        std::thread::sleep(Duration::from_millis(100));
    };
    println!(
        "operator killed at {died:?}; recovery took {:?}",
        began.elapsed()
    );
    assert!(died.len() >= 5, "{died:?}");
    let result = &status["result"];
    assert_eq!(result["recoveredWith"], "Backup", "{status:#}");
    assert_ne!(text(&result["recoveredFrom"]), survivor, "{status:#}");
    let revision = result["sourceRevision"].as_i64().unwrap();
    assert!(result["recoveredRevision"].as_i64() > Some(1_000_000_000));
    assert!(revision >= covered, "{status:#}");
    await_recovered(&ns);
    // Writes that the backup covers and writes after the recovery must exist.
    writer.finish_but(Some(&(revision, last)));
}
