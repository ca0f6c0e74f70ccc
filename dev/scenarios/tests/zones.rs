//! Node failures under write load, with one member in each of three zones. `cargo xtask chaos --scenario` fails if a
//! write is lost, a second cluster acknowledges writes or the cluster does not recover. Timings are not checked.
#![allow(clippy::unwrap_used, reason = "a failed setup fails the test")]

use std::path::Path;
use std::process::Command;

fn run_scenario(name: &str) {
    let scenarios = Path::new(env!("CARGO_BIN_EXE_scenarios"));
    let output = Command::new(scenarios)
        .args([
            "chaos",
            "--scenario",
            name,
            "--writes-per-second=30",
            "--druid",
        ])
        .arg(scenarios.with_file_name("druid"))
        .output()
        .unwrap();
    let [log, errors] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
    if errors.contains("this machine cannot run containers") {
        return test_support::skip(errors);
    }
    assert!(output.status.success(), "{log}{errors}");
}

#[test]
#[ignore = "slow: the eviction API enforces the PodDisruptionBudget while kubelets restart members"]
fn draining_each_node_during_an_upgrade_loses_no_write() {
    run_scenario("drain");
}

#[test]
fn powering_off_the_leader_during_an_upgrade_loses_no_write() {
    run_scenario("power-off");
}

#[test]
#[ignore = "slow: etcd replaces a leader whose packets are dropped, and Kubernetes evicts its pod"]
fn partitioning_the_leader_loses_no_write() {
    run_scenario("partition");
}

#[test]
#[ignore = "slow: the scheduler and a new kubelet replace a member whose node and local volume are gone"]
fn replacing_the_member_of_a_lost_node_loses_no_write() {
    run_scenario("lose-node");
}

#[test]
#[ignore = "slow: two kubelets return with the old cluster's data after a quorum-loss recovery"]
fn recovering_from_two_lost_nodes_that_return_loses_no_write() {
    run_scenario("lose-quorum");
}
