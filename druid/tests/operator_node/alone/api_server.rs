//! The feature gate upgrades the Etcd of a kube-apiserver, and rolls it back.

mod benchmark;
mod drains;

use std::time::{Duration, Instant};

use druid_operator_core::etcds::in_place::Patched;
use druid_operator_core::etcds::ready;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use nix::sys::signal::Signal;
use serde_json::json;

use crate::operator_node::gate::assert_snapshot_came_first;
use crate::operator_node::tls::managed::{credentials, refresh_volumes};
use test_support::cluster::Cluster;
use test_support::operator::api_server::{ApiServer, Report};
use test_support::operator::etcd::{self, Address, Tls};
use test_support::operator::namespace::{Namespace, condition};
use test_support::operator::{NEW, OLD, Operator, eventually};
use test_support::wait::{TIMEOUT, poll};

/// A low rate, because other tests share the CPUs.
const WRITES_PER_SECOND: u32 = 10;

#[test]
fn the_gate_upgrades_and_rolls_back_without_interrupting_an_api_server() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _alone = Operator::alone();
    let ns = Namespace::new(operator, "api-server");
    let tls = create_etcd(&ns);
    let mut server = ApiServer::start(&ns, "main", Some(tls.clone()), WRITES_PER_SECOND);

    let mut reports = Vec::new();
    let mut refused_evictions = 0;
    for (attempt, version) in [(1, NEW), (2, OLD)] {
        let before = ns.pods("main");
        let since = ns.mark();

        let report = server.measure(|| {
            std::thread::scope(|scope| {
                let change = scope.spawn(|| change_version(&ns, attempt, version));
                refused_evictions += assert_no_second_eviction(&ns, || change.is_finished());
            });
        });
        println!("to {version}: {report}");
        reports.push(report);

        ns.restarted_once("main", &before, since);
        assert_eq!(ns.versions("main", Some(&tls)), [version.to_owned()].into());
        if version == NEW {
            assert_snapshot_came_first(&ns, &ns.etcd("main")["status"]["upgrade"], since);
        }
    }

    server.finish();
    assert_uninterrupted(&reports[0], &reports[1]);

    assert!(
        refused_evictions > 0,
        "no pod stayed Ready while its etcd stopped"
    );
    eventually("the budget allows an eviction again", || {
        ns.pods("main")
            .keys()
            .all(|pod| can_evict(&ns, pod))
            .then_some(())
    });
}

fn assert_uninterrupted(upgrade: &Report, rollback: &Report) {
    for report in [upgrade, rollback] {
        assert!(report.ended_watches.is_empty(), "{report}");
        assert_eq!(report.lost_leader_elections, 0, "{report}");
    }

    let transfers = upgrade.transfers.len() + rollback.transfers.len();
    assert!(transfers > 0, "no leadership transfer was observed");

    // etcd 3.4 with TLS aborts its requests in flight when it stops. The limit is a second of writes per member.
    assert_failures_outside_transfer(upgrade, 3 * WRITES_PER_SECOND as usize);
    assert_failures_outside_transfer(rollback, 0);

    // A stopping member waits a fixed time for kube-proxy, which can take longer on a crowded machine. Members that do
    // not wait at all refuse connections in both directions.
    let refused = if std::env::var_os(testbed::CROWDED).is_some() {
        upgrade
            .refused_connections
            .min(rollback.refused_connections)
    } else {
        upgrade.refused_connections + rollback.refused_connections
    };
    assert_eq!(refused, 0, "{upgrade}\n{rollback}");
}

fn assert_failures_outside_transfer(report: &Report, limit: usize) {
    // On an overloaded machine, a member can miss heartbeats and start an election, which drops writes too.
    let had_unplanned_election = report.leader_changes > report.transfers.len();
    if !had_unplanned_election {
        assert!(report.failed_outside_transfer.len() <= limit, "{report}");
    }
}

/// The other tests expect zeros, which a fixture that no longer recognizes a log message would report too.
#[test]
#[ignore = "slow: a real kube-apiserver and kube-controller-manager log the failures that the report counts"]
fn the_report_shows_a_crash_and_a_quorum_loss() {
    /// Longer than etcd's request timeout and kube-controller-manager's renew deadline.
    const OUTAGE: Duration = Duration::from_secs(20);

    let Some(operator) = Operator::shared() else {
        return;
    };
    let _alone = Operator::alone();
    let ns = Namespace::new(operator, "api-server-outage");
    ns.ready("main", &ns.spec("main"));
    let mut server = ApiServer::start(&ns, "main", None, WRITES_PER_SECOND);

    // The Service selects a member at random, so a connection is certain to be refused only if all of them crash.
    let crash = server.measure(|| {
        for pod in ["main-0", "main-1", "main-2"] {
            ns.signal_etcd(pod, Signal::SIGKILL);
        }
        eventually("all members have restarted", || {
            let pods = ns.pods("main");
            pods.values().all(|pod| pod.restarts > 0).then_some(())
        });
        ns.await_ready("main");
    });
    println!("{crash}");
    assert!(crash.refused_connections > 0);

    let report = server.measure(|| {
        for pod in ["main-1", "main-2"] {
            ns.signal_etcd(pod, Signal::SIGSTOP);
        }
        std::thread::sleep(OUTAGE);
        for pod in ["main-1", "main-2"] {
            ns.signal_etcd(pod, Signal::SIGKILL);
        }
        ns.await_ready("main");
    });
    println!("{report}");

    assert!(!report.failed_outside_transfer.is_empty());
    assert_eq!(report.lost_leader_elections, 1);
    assert!(report.leader_changes > report.transfers.len());

    // Watches can end while the API server reconnects.
    println!("{}", server.measure(|| std::thread::sleep(OUTAGE)));
    server.finish();
}

/// Creates the Etcd `main`, which has managed TLS and follows the feature gate. Returns the client's credentials.
fn create_etcd(ns: &Namespace) -> Tls {
    let mut spec = ns.spec("main");
    spec["upgrade"] = json!({});
    spec["tls"] = json!({ "managed": true });
    ns.ready("main", &spec);

    // The Service's name does not resolve on the host, so the API server verifies the IP address.
    let service_ip = ns.client("main").to_string();
    ns.patch(
        "main",
        &json!({ "spec": { "tls": { "dnsNames": [service_ip] } } }),
    );
    ns.await_ready("main");
    refresh_volumes(ns, "reissued");

    let tls = Tls {
        name: service_ip,
        ..credentials(ns, "main-client-tls")
    };
    for pod in ns.pods("main").keys() {
        let member = Address {
            ip: ns.operator.cluster.pod(ns.name, pod),
            tls: Some(tls.clone()),
        };
        eventually(&format!("{pod} serves the new certificate"), || {
            etcd::version(&member).ok()
        });
    }

    ns.until("main", "is backed up", |etcd| {
        (condition(etcd, "BackupReady") == "True").then_some(())
    });
    tls
}

/// Restarts the operator with the feature gate for `version`, and waits until the Etcd runs that version.
fn change_version(ns: &Namespace, attempt: i64, version: &str) {
    let started = Instant::now();
    ns.operator.install(version == NEW);
    eprintln!("restarting the operator took {:.1?}", started.elapsed());

    // On a busy machine, a snapshot and three graceful stops can exceed the usual timeout.
    let image = Cluster::image(version);
    poll(
        2 * TIMEOUT,
        Duration::from_secs(1),
        &format!("all pods have {image}"),
        || {
            ns.pods("main")
                .values()
                .all(|pod| pod.image == image)
                .then_some(())
        },
    );
    ns.await_phase("main", attempt, version, "Succeeded");
}

/// A pod stays Ready for a moment after its in-place restart has begun. A drain must not evict a second member in that
/// time. Returns the number of refused evictions.
fn assert_no_second_eviction(ns: &Namespace, is_done: impl Fn() -> bool) -> usize {
    let mut refusals = 0;
    while !is_done() {
        if let Some(stopping) = stopping_but_ready(ns) {
            let other = if stopping == "main-0" {
                "main-1"
            } else {
                "main-0"
            };
            let is_allowed = can_evict(ns, other);
            if stopping_but_ready(ns).as_ref() == Some(&stopping) {
                assert!(!is_allowed, "{other} can be evicted while {stopping} stops");
                refusals += 1;
            }
        }
        std::thread::sleep(Duration::from_millis(200));
    }
    refusals
}

fn can_evict(ns: &Namespace, pod: &str) -> bool {
    ns.operator.cluster.admin().evict(ns.name, pod, true)
}

fn stopping_but_ready(ns: &Namespace) -> Option<String> {
    ns.member_pods().into_iter().find_map(|pod| {
        let pod: Pod = serde_json::from_value(pod).unwrap();
        (ready(&pod) && Patched::of(&pod).is_pending(&pod)).then(|| pod.name_any())
    })
}
