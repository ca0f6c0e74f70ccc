//! The upgrade and the rollback of a production-size database, with default settings. The tests have a node of their
//! own, because they change the feature gate and saturate the disk.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::json;
use test_support::cluster::Cluster;
use test_support::etcd::{hashes_in_etcd, http_get};
use test_support::operator::etcd::{self, Address};
use test_support::operator::namespace::{Namespace, text};
use test_support::operator::writer::Writer;
use test_support::operator::{NEW, OLD, Operator};
use test_support::wait::poll;

/// Enough data for the sidecars to compute the hashes.
pub(super) const OFFLOADED_BYTES: u64 = 9 << 20;

/// Asserts that no running member has blocked its clients with `HashKV`.
pub(super) fn assert_no_hash_in_etcd(ns: &Namespace, etcd: &str) {
    for pod in ns.pods(etcd).keys() {
        let url = format!("http://{}:2379", ns.operator.cluster.pod(ns.name, pod));
        assert_eq!(
            hashes_in_etcd(&http_get(&url, "/metrics").unwrap()),
            0,
            "{pod}"
        );
    }
}

#[test]
#[ignore = "slow: real snapshots, hashes and restarts of 2 GiB fit in the default timeouts"]
fn three_members_of_2_gib_are_upgraded_and_rolled_back() {
    upgrade_and_roll_back(3, 2 << 30);
}

#[test]
#[ignore = "a benchmark, see docs/development.md"]
fn single_member_of_6_gib_is_upgraded_and_rolled_back() {
    upgrade_and_roll_back(1, 6 << 30);
}

fn upgrade_and_roll_back(replicas: u16, bytes: u64) {
    let _alone = Operator::alone();
    let Some(cluster) = Cluster::node() else {
        return;
    };
    let ns = Namespace::new(Arc::new(Operator::on(cluster)), "large");
    ns.operator.install(false);
    let mut spec = ns.spec("main");
    spec.as_object_mut().unwrap().remove("upgrade");
    spec["replicas"] = json!(replicas);
    ns.ready("main", &spec);
    let address = Address::plain(ns.client("main"));
    etcd::fill(&address, bytes);
    ns.await_ready("main");
    let writer = Writer::start(address.clone());
    for (attempt, to) in [(1, NEW), (2, OLD)] {
        let (before, since, term) = (ns.pods("main"), ns.mark(), etcd::term(&address).unwrap());
        let (started, mut shown) = (Instant::now(), String::new());
        writer.gap();
        ns.operator.install(to == NEW);
        poll(
            Duration::from_mins(30),
            Duration::from_millis(500),
            to,
            || {
                let upgrade = ns.etcd("main")["status"]["upgrade"].take();
                let line = format!("{}: {}", text(&upgrade["phase"]), text(&upgrade["message"]));
                if line != shown {
                    eprintln!("{:.0?} {line}", started.elapsed());
                    shown = line;
                }
                let has_ended =
                    upgrade["phase"] == "Succeeded" || !upgrade["record"]["halt"].is_null();
                (upgrade["to"] == to && has_ended).then_some(())
            },
        );
        ns.await_phase("main", attempt, to, "Succeeded");
        let took = started.elapsed();
        writer.await_more();
        eprintln!("to {to}: {took:.0?}, longest stall {:.0?}", writer.gap());
        ns.restarted_once("main", &before, since);
        assert_eq!(ns.versions("main", None), [to.to_owned()].into());
        assert_eq!(etcd::term(&address).unwrap(), term + 1);
        assert_no_hash_in_etcd(&ns, "main");
    }
    assert_eq!(ns.tasks()["main-upgrade-1-try-1"], "Succeeded");
    writer.finish();
}
