//! One upgrade meets a sequence of blockers. The blockers overlap, so no member may restart until the last is removed.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use test_support::operator::audit::Mark;
use test_support::operator::etcd::Address;
use test_support::operator::namespace::{Namespace, condition, enabled, text};
use test_support::operator::writer::Writer;
use test_support::operator::{NEW, Operator, STATUS_LAG, eventually};

/// The upper bound for a write gap while no member restarts, even on a busy machine.
const UNTOUCHED: Duration = Duration::from_secs(3);

/// Makes a backup store read-only until dropped.
pub(super) struct Closed(PathBuf);

impl Closed {
    pub(super) fn new(bucket: PathBuf) -> Self {
        allow(&bucket, 0o500);
        Self(bucket)
    }
}

impl Drop for Closed {
    fn drop(&mut self) {
        allow(&self.0, 0o700);
    }
}

/// Sets the mode of a directory and its subdirectories.
fn allow(directory: &Path, mode: u32) {
    std::fs::set_permissions(directory, PermissionsExt::from_mode(mode)).unwrap();
    for entry in std::fs::read_dir(directory).unwrap().flatten() {
        if entry.path().is_dir() {
            allow(&entry.path(), mode);
        }
    }
}

#[test]
#[ignore = "slow: frozen etcd and sidecar processes fail the kubelet's probes and the real preflight"]
fn an_upgrade_restarts_no_member_while_blocked_and_resumes_afterwards() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "obstacles");
    ns.ready("main", &ns.spec("main"));
    assert_quorum_loss_is_reported_promptly(&ns);
    let (before, since) = (ns.pods("main"), ns.mark());
    let assert_no_restart = || {
        assert_eq!(ns.pods("main"), before);
        assert_eq!(ns.first_restart(since), None);
    };
    let signal_sidecars = |signal| before.keys().for_each(|it| ns.signal_sidecar(it, signal));

    let failed = three_failed_snapshots_halt_it(&ns);
    assert_no_restart();

    signal_sidecars(Signal::SIGSTOP);
    acknowledge_the_halt(&ns);
    it_waits_for_a_sidecar_that_can_verify(&ns);
    assert_eq!(ns.tasks(), failed);
    assert_no_restart();

    ns.signal_etcd("main-1", Signal::SIGSTOP);
    ns.await_unready("main-1");
    signal_sidecars(Signal::SIGCONT);
    let writer = Writer::start(Address::plain(ns.client("main")));
    the_others_serve_while_it_waits_for("main-1", &ns, &writer);
    assert_no_restart();

    ns.signal_etcd("main-1", Signal::SIGCONT);
    kill_the_operator_at_each_step(&ns, since);
    ns.await_phase("main", 2, NEW, "Succeeded");
    ns.restarted_once("main", &before, since);
    let mut tasks = ns.tasks();
    tasks.retain(|name, _| !failed.contains_key(name));
    assert_eq!(
        tasks,
        [(SNAPSHOT.to_owned(), "Succeeded".to_owned())].into()
    );
    writer.finish();
}

/// The task of the attempt after the halt.
const SNAPSHOT: &str = "main-upgrade-2-try-1";

fn assert_quorum_loss_is_reported_promptly(ns: &Namespace) {
    let reported = |all: &str, quorum: &str| {
        ns.until("main", "reports member readiness", |it| {
            let output = [condition(it, "AllMembersReady"), condition(it, "Ready")];
            (output == [all, quorum]).then_some(())
        });
    };
    ns.signal_etcd("main-2", Signal::SIGSTOP);
    ns.await_unready("main-2");
    reported("False", "True");
    // Two of three members keep the quorum indefinitely.
    std::thread::sleep(STATUS_LAG);
    assert_eq!(condition(&ns.etcd("main"), "Ready"), "True");

    ns.signal_etcd("main-1", Signal::SIGSTOP);
    ns.await_unready("main-1");
    let since = Instant::now();
    reported("False", "False");
    let took = since.elapsed();
    eprintln!("reported {took:?} after the pods were not ready");
    assert!(took < STATUS_LAG, "{took:?}");

    ns.signal_etcd("main-1", Signal::SIGCONT);
    ns.signal_etcd("main-2", Signal::SIGCONT);
    eventually("all pods are ready", || {
        let pods = ns.list("pods");
        let ready = |it: &Value| condition(it, "Ready") == "True";
        pods.iter().all(ready).then_some(())
    });
    let since = Instant::now();
    reported("True", "True");
    let took = since.elapsed();
    eprintln!("reported {took:?} after the pods were ready");
    assert!(took < STATUS_LAG, "{took:?}");
}

/// Returns the tasks.
fn three_failed_snapshots_halt_it(ns: &Namespace) -> BTreeMap<String, String> {
    let closed = Closed::new(ns.bucket("main"));
    ns.patch("main", &enabled(true));
    eventually("the third snapshot has failed", || {
        (ns.tasks().get("main-upgrade-1-try-3")? == "Failed").then_some(())
    });
    let failed = Instant::now();
    let upgrade = ns.await_phase("main", 1, NEW, "Blocked");
    let took = failed.elapsed();
    eprintln!("reported {took:?} after the third failure");
    assert!(took < STATUS_LAG, "{took:?}");
    assert_eq!(upgrade["attempts"], 3);
    assert_eq!(upgrade["reason"], "SnapshotFailed");
    let etcd = ns.etcd("main");
    assert_eq!(condition(&etcd, "UpgradeComplete"), "False");
    assert_eq!(condition(&etcd, "Ready"), "True");
    ns.await_event("Warning", "UpgradeHalted");
    let halted = "druid_upgrade_halted{etcd_namespace=\"obstacles\",etcd=\"main\"} 1";
    eventually("metrics report the halt", || {
        ns.operator.metrics()?.contains(halted).then_some(())
    });
    let tasks = ns.tasks();
    assert_eq!(tasks.len(), 3, "{tasks:?}");
    assert!(tasks.values().all(|it| it == "Failed"), "{tasks:?}");

    // Fixing the cause does not clear the halt.
    drop(closed);
    std::thread::sleep(Duration::from_secs(6));
    assert_eq!(ns.etcd("main")["status"]["upgrade"]["phase"], "Blocked");
    assert_eq!(ns.tasks(), tasks);
    tasks
}

fn acknowledge_the_halt(ns: &Namespace) {
    let annotation = "druid.gardener.cloud/acknowledge-upgrade-halt";
    ns.patch(
        "main",
        &json!({ "metadata": { "annotations": { annotation: "1" } } }),
    );
}

/// Preflight checks that a snapshot can be verified before it is taken.
fn it_waits_for_a_sidecar_that_can_verify(ns: &Namespace) {
    let why = ns.until("main", "reports why it waits", |it| {
        let upgrade = &it["status"]["upgrade"];
        let waits = upgrade["reason"] == "PreflightUnknown";
        waits.then(|| text(&upgrade["message"]))
    });
    assert!(why.contains("the sidecar did not respond"), "{why}");
}

fn the_others_serve_while_it_waits_for(member: &str, ns: &Namespace, writer: &Writer) {
    writer.gap();
    let why = ns.until("main", "is refused", |it| {
        let upgrade = &it["status"]["upgrade"];
        (upgrade["phase"] == "Refused").then(|| upgrade.clone())
    });
    assert!(
        why["reason"].is_string() && text(&why["message"]).contains(member),
        "{why}"
    );
    std::thread::sleep(Duration::from_secs(6));
    writer.await_more();
    // Restarting another member would block writes for longer than an election.
    let gap = writer.gap();
    assert!(gap < UNTOUCHED, "{gap:?}");
}

/// Kills the operator after the snapshot request and after each of the first two restarts.
fn kill_the_operator_at_each_step(ns: &Namespace, since: Mark) {
    for done in 0..3 {
        eventually("the upgrade progresses", || {
            let asked = ns.tasks().contains_key(SNAPSHOT);
            (asked && ns.restarts_since(since).len() >= done).then_some(())
        });
        ns.operator.kill();
    }
}
