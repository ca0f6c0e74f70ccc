//! Recovery from permanent quorum loss: two of three volumes are destroyed under write load.

mod ahead_of_wal;
mod damaged;
mod five;
mod joined;
mod old_volumes;
#[path = "../../../crates/operator/src/etcds/simulation/outage.rs"]
mod outage;
mod released;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::operator_node::docs::{Shell, backed_up};
use crate::operator_node::tasks::{await_success, create, create_with, task};
use test_support::docs::blocks;
use test_support::operator::etcd::{self, Address, Tls};
use test_support::operator::namespace::{Namespace, text};
use test_support::operator::writer::Writer;
use test_support::operator::{Operator, eventually};
use test_support::wait::poll;

/// Long enough for a recovery in which the operator is replaced at every step, or an instruction is repeated.
pub(crate) const TIMEOUT: Duration = Duration::from_mins(8);

pub(crate) fn recover(ns: &Namespace, name: &str, config: &Value) {
    let confirmed = json!({ "druid.gardener.cloud/confirm-recovery": "true" });
    create_with(
        ns,
        name,
        &confirmed,
        &json!({ "recoverFromQuorumLoss": config }),
    );
}

/// Waits until a task reaches `state`, asserts the error code, and returns the error description.
pub(crate) fn await_end(ns: &Namespace, name: &str, state: &str, code: &str) -> String {
    let status = eventually(&format!("task {name} is {state}"), || {
        let status = task(ns, name)["status"].clone();
        let is = text(&status["state"]);
        assert!(is != "Succeeded", "{status:#}");
        (is == state).then_some(status)
    });
    let error = &status["lastErrors"][0];
    assert_eq!(error["code"], code, "{status:#}");
    text(&error["description"])
}

/// The directory behind a pod's volume, on this machine.
pub(crate) fn volume(ns: &Namespace, pod: &str) -> PathBuf {
    let (etcd, _) = pod.rsplit_once('-').unwrap();
    claim_directory(ns, &format!("{etcd}-{pod}"))
}

pub(crate) fn claim_directory(ns: &Namespace, claim: &str) -> PathBuf {
    let claim = ns.operator.cluster.get(ns.name, "pvc", claim);
    let name = text(&claim["spec"]["volumeName"]);
    let volume = ns.kubectl(&["get", "pv", &name, "-o", "json"]);
    let volume: Value = serde_json::from_str(&volume).unwrap();
    let path = text(&volume["spec"]["hostPath"]["path"]);
    let layout = ns.operator.cluster.layout();
    layout.directory().join(path.trim_start_matches('/'))
}

/// Destroys the data of these members. All are stopped first, so that they fail at the same time.
pub(crate) fn destroy(ns: &Namespace, pods: &[&str]) {
    for pod in pods {
        ns.signal_etcd(pod, Signal::SIGSTOP);
    }
    for pod in pods {
        let volume = volume(ns, pod);
        for entry in std::fs::read_dir(&volume).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                std::fs::remove_dir_all(path).unwrap();
            } else {
                std::fs::remove_file(path).unwrap();
            }
        }
    }
    for pod in pods {
        ns.signal_etcd(pod, Signal::SIGKILL);
    }
}

pub(crate) fn leader(ns: &Namespace) -> String {
    leader_by(ns, None)
}

fn leader_by(ns: &Namespace, tls: Option<&Tls>) -> String {
    eventually("a leader is elected", || {
        let mut pods = ns.pods("main").into_keys();
        pods.find(|it| {
            let address = Address {
                ip: ns.operator.cluster.pod(ns.name, it),
                tls: tls.cloned(),
            };
            etcd::leads(&address).is_ok_and(|leads| leads)
        })
    })
}

pub(crate) fn others<'a>(of: &str) -> Vec<&'a str> {
    let all = ["main-0", "main-1", "main-2"];
    all.into_iter().filter(|it| *it != of).collect()
}

/// Waits until the outage is reported.
pub(crate) fn await_loss(ns: &Namespace) {
    poll(
        outage::REPORTED_WITHIN.unsigned_abs(),
        Duration::from_millis(350),
        "the outage is reported",
        || outage::require_reported(&ns.etcd("main"), druid_common::clock::now()).ok(),
    );
}

/// Returns whether no Lease carries a recovery instruction.
fn are_free(ns: &Namespace) -> bool {
    let reported = |lease: &Value| {
        let annotations = lease["metadata"]["annotations"].to_string();
        annotations.contains("recovery")
    };
    !ns.list("leases").iter().any(reported)
}

pub(crate) fn await_free(ns: &Namespace) {
    eventually("all recovery instructions are removed", || {
        are_free(ns).then_some(())
    });
}

/// Waits until all members are ready and released. The task itself verifies membership and data consistency.
pub(crate) fn await_recovered(ns: &Namespace) {
    ns.await_ready("main");
    await_free(ns);
}

#[test]
fn the_guide_recovers_a_cluster_from_its_only_surviving_member() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "survivor");
    let (writer, shell) = (backed_up(&ns), Shell::new(&ns));

    // Nothing is changed while there is a quorum.
    let pods = ns.pods("main");
    recover(&ns, "early", &json!({}));
    await_end(&ns, "early", "Rejected", "ERR_QUORUM_NOT_LOST");
    assert_eq!(ns.pods("main"), pods);
    writer.await_more();

    let survivor = leader(&ns);
    destroy(&ns, &others(&survivor));
    await_loss(&ns);
    // Recovery requires confirmation.
    create(&ns, "unconfirmed", &json!({ "recoverFromQuorumLoss": {} }));
    let output = await_end(&ns, "unconfirmed", "Rejected", "ERR_UNSUPPORTED_CONFIG");
    assert!(
        output.contains("druid.gardener.cloud/confirm-recovery"),
        "{output}"
    );

    let mut guide = blocks("runbooks/quorum-loss.md").into_iter();
    shell.follow(guide.next());
    writer.gap();
    let began = Instant::now();
    shell.follow(guide.next());
    let mut tasks = ns.tasks().into_iter();
    let (name, _) = tasks.find(|(_, state)| state != "Rejected").unwrap();
    let status = await_success(&ns, &name);
    println!(
        "recovered within {:?}; no write was acknowledged for {:?}",
        began.elapsed(),
        writer.gap()
    );
    let result = &status["result"];
    assert_eq!(text(&result["recoveredFrom"]), survivor, "{status:#}");
    assert_eq!(result["recoveredWith"], "Member", "{status:#}");
    assert!(result["backupVersion"].is_null(), "{result:#}");
    assert!(
        result["backupRevision"].as_i64().unwrap() >= 1,
        "{status:#}"
    );
    shell.follow(guide.chain(blocks("reference/recovery-task.md")));
    await_recovered(&ns);
    // The leader had every acknowledged write.
    writer.finish();
    let volume = volume(&ns, &survivor);
    let aside = std::fs::read_dir(volume).unwrap();
    let aside = aside.filter(|it| {
        let name = it.as_ref().unwrap().file_name();
        name.to_string_lossy().contains(".before-")
    });
    assert_eq!(aside.count(), 1, "the data from before the bump is kept");
    assert!(
        result["recoveredRevision"].as_i64() > Some(1_000_000_000),
        "{status:#}"
    );
}

#[test]
#[ignore = "slow: sidecars judge etcd's files: a short WAL, old volumes, a broken disk and a damaged delta"]
fn a_cluster_recovers_from_a_power_loss_from_old_volumes_and_from_a_damaged_backup() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "damaged");
    let (writer, shell) = (backed_up(&ns), Shell::new(&ns));

    // Each writer uses the same keys, so only the first one can prove that a recovery has lost no write.
    ahead_of_wal::recover_with_every_write(&ns, &shell, writer);
    old_volumes::recover_from_the_backup(&ns, &shell);
    damaged::recover_the_intact_snapshots_on_the_working_disks(&ns, &shell);
}
