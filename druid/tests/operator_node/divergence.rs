//! A value changes in the database of the leader while clients write.

use std::time::{Duration, Instant};

use serde_json::json;

use super::docs::Shell;
use super::recovery::{leader, others, volume};
use test_support::etcd::alter_database;
use test_support::operator::etcd::{self, Address};
use test_support::operator::namespace::{Namespace, condition, text};
use test_support::operator::writer::Writer;
use test_support::operator::{OLD, Operator, eventually};

const KEY: &str = "account";
const VALUE: &str = "the acknowledged balance";
const CONSISTENT: &str = "MemberDataConsistent";

fn address(ns: &Namespace, pod: &str) -> Address {
    Address::plain(ns.operator.cluster.pod(ns.name, pod))
}

fn read(address: &Address) -> String {
    let read = || etcd::block(async { etcd::beginning(&address.channel(), KEY).await.ok() });
    eventually("the value is read", read).remove(0).1
}

fn etcd_restarts(ns: &Namespace, pod: &str) -> i64 {
    let pod = ns.operator.cluster.get(ns.name, "pod", pod);
    let containers = pod["status"]["containerStatuses"].as_array().unwrap();
    let etcd = containers.iter().find(|it| it["name"] == "etcd").unwrap();
    etcd["restartCount"].as_i64().unwrap()
}

fn is_pod_ready(ns: &Namespace, pod: &str) -> bool {
    condition(&ns.operator.cluster.get(ns.name, "pod", pod), "Ready") == "True"
}

/// Starts `main` on the new version, changes the value in its leader, and stores a full snapshot of the wrong data. Returns
/// that member once a comparison has named it.
fn diverge_leader(ns: &Namespace) -> (String, Writer) {
    let mut spec = ns.spec("main");
    spec["upgrade"]["enabled"] = json!(true);
    ns.ready("main", &spec);
    let diverged = leader(ns);
    let leader = address(ns, &diverged);
    etcd::block(async { etcd::put(&leader.channel(), KEY, VALUE).await.unwrap() });
    let writer = Writer::start(Address::plain(ns.client("main")));

    alter_database(&volume(ns, &diverged).join("new.etcd"), VALUE);
    writer.await_more();
    assert_ne!(read(&leader), VALUE);
    Shell::new(ns).run("kubectl druid snapshot main --full --wait", 0);

    let schedule = json!({ "maintenance": { "hashCheckInterval": "5s" } });
    ns.patch("main", &json!({ "spec": schedule }));
    ns.until("main", "names the diverged member", |etcd| {
        (condition(etcd, CONSISTENT) == "False").then_some(())
    });
    (diverged, writer)
}

/// Runs the command in the condition's message, and waits until the data of all members is equal.
fn apply_remedy(ns: &Namespace, diverged: &str) {
    let status = ns.etcd("main")["status"].take();
    let mut conditions = status["conditions"].as_array().unwrap().iter();
    let message = text(&conditions.find(|it| it["type"] == CONSISTENT).unwrap()["message"]);
    let command = message.split('`').nth(1).unwrap();
    Shell::new(ns).run(&format!("{command} --wait"), 0);

    ns.await_ready("main");
    ns.until("main", "is consistent", |etcd| {
        (condition(etcd, CONSISTENT) == "True").then_some(())
    });
    assert_eq!(read(&address(ns, diverged)), VALUE);
}

#[test]
fn diverged_leader_leaves_the_service_and_the_backup_until_it_is_replaced() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "diverged");
    let (diverged, writer) = diverge_leader(&ns);
    let named_at = Instant::now();

    ns.await_unready(&diverged);
    eventually("its connections are closed", || {
        (etcd_restarts(&ns, &diverged) == 1).then_some(())
    });
    eprintln!("the member restarted after {:?}", named_at.elapsed());
    assert_ne!(leader(&ns), diverged);
    let backed_up = Shell::new(&ns).output(&format!("kubectl druid get main {KEY}"));
    assert_eq!(backed_up.trim(), VALUE);

    // The member answers again, so only its mark keeps it out of the Service.
    assert_ne!(read(&address(&ns, &diverged)), VALUE);
    std::thread::sleep(Duration::from_secs(3));
    assert!(!is_pod_ready(&ns, &diverged));
    assert!(others(&diverged).iter().all(|pod| is_pod_ready(&ns, pod)));
    assert_eq!(etcd_restarts(&ns, &diverged), 1);

    apply_remedy(&ns, &diverged);
    writer.finish();
}

#[test]
#[ignore = "slow: a rollback restarts real members beside one that never becomes ready"]
fn diverged_member_blocks_no_rollback() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "diverged-rollback");
    let (diverged, writer) = diverge_leader(&ns);
    ns.await_unready(&diverged);

    ns.patch(
        "main",
        &json!({ "spec": { "upgrade": { "enabled": false } } }),
    );
    ns.until("main", "is rolled back", |etcd| {
        let upgrade = &etcd["status"]["upgrade"];
        (upgrade["to"] == OLD && upgrade["phase"] == "Succeeded").then_some(())
    });
    assert!(!is_pod_ready(&ns, &diverged));

    apply_remedy(&ns, &diverged);
    writer.finish();
}
