//! A recovery in which the operator dies at every step, and another one is elected each time.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use serde_json::json;

use crate::operator_node::recovery::{
    TIMEOUT, await_loss, destroy, is_whole, leader, others, recover,
};
use crate::operator_node::tasks::{await_success, create, task};
use test_support::operator::etcd::Address;
use test_support::operator::namespace::{Namespace, text};
use test_support::operator::writer::Writer;
use test_support::operator::{Operator, eventually};

/// What is said of each kind of step.
const STEPS: [&str; 7] = [
    "Restores", "The", "Tells", "Replaces", "Goes", "Waits", "Compares",
];

#[test]
fn the_backup_is_restored_over_a_survivor_that_is_behind_it_whoever_dies_at_every_step() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _alone = Operator::alone();
    let ns = Namespace::new(operator, "behind");
    ns.ready("main", &ns.spec("main"));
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
    // If it went on, it would read what the leader had sent it meanwhile.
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
        // What kind of step it is.
        let says = text(&status["lastOperation"]["description"]);
        let verb = says.split(' ').next().unwrap_or_default().to_owned();
        if state == "InProgress" && STEPS.contains(&verb.as_str()) && died.insert(verb) {
            ns.operator.replace();
        }
        std::thread::sleep(Duration::from_millis(100));
    };
    println!("it died at {died:?}; all of it took {:?}", began.elapsed());
    assert!(died.len() >= 5, "{died:?}");
    let result = &status["result"];
    assert_eq!(result["recoveredWith"], "Backup", "{status:#}");
    assert_ne!(text(&result["recoveredFrom"]), survivor, "{status:#}");
    let revision = result["recoveredRevision"].as_i64().unwrap();
    assert!(revision >= covered, "{status:#}");
    is_whole(&ns);
    // What the backup covers is there, and what was written since the cluster serves again.
    writer.finish_but(Some(&(revision, last)));
}
