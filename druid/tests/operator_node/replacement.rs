//! Member replacement under write load. The zone tests replace a member whose node is lost.

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::docs::{Shell, backed_up};
use super::recovery::{await_end, leader, others, volume};
use super::restore::restore_the_own_timeline;
use super::tasks::{await_success, create, task};
use test_support::docs::blocks;
use test_support::etcd::alter_database;
use test_support::operator::etcd::{self, Address};
use test_support::operator::namespace::{Namespace, text};
use test_support::operator::writer::Writer;
use test_support::operator::{NEW, Operator, eventually};

const KEY: &str = "marker";
const VALUE: &str = "the value that was acknowledged";
const REFUSED: &str = "ERR_REPLACEMENT_REFUSED";

fn replace(ns: &Namespace, name: &str, pod: &str) {
    create(ns, name, &json!({ "replaceMember": { "member": pod } }));
}

fn address(ns: &Namespace, pod: &str) -> Address {
    Address::plain(ns.operator.cluster.pod(ns.name, pod))
}

fn claim_uid(ns: &Namespace, pod: &str) -> Value {
    ns.operator
        .cluster
        .get(ns.name, "pvc", &format!("main-{pod}"))["metadata"]["uid"]
        .take()
}

fn marker(ns: &Namespace, pod: &str) -> String {
    let address = address(ns, pod);
    let read = || etcd::block(async { etcd::beginning(&address.channel(), KEY).await.ok() });
    eventually("the marker is read", read).remove(0).1
}

/// Changes one byte of a value in the database of a running member.
fn corrupt(ns: &Namespace, pod: &str) {
    let address = address(ns, pod);
    etcd::block(async { etcd::put(&address.channel(), KEY, VALUE).await.unwrap() });
    alter_database(&volume(ns, pod).join("new.etcd"), VALUE);
    // etcd serves the latest write from a cached buffer, until a write follows its commit.
    etcd::block(async { etcd::put(&address.channel(), "next", "").await.unwrap() });
    assert_ne!(marker(ns, pod), VALUE);
}

fn freeze(ns: &Namespace, pod: &str) {
    ns.signal_etcd(pod, Signal::SIGSTOP);
}

#[test]
#[ignore = "slow: etcd's CORRUPT alarm blocks a real cluster while four tasks run, and the runbook replaces another member"]
fn a_diverged_leader_is_replaced_and_the_corrupt_alarm_is_cleared() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "replace");
    let mut spec = ns.spec("main");
    spec["upgrade"]["enabled"] = json!(true);
    ns.ready("main", &spec);
    let diverged = leader(&ns);
    let intact = others(&diverged);
    corrupt(&ns, &diverged);
    let writer = Writer::start(Address::plain(ns.client("main")));
    // A diverged leader accuses a follower.
    etcd::raise_corrupt(&address(&ns, intact[0])).unwrap();
    let (before, claim) = (ns.pods("main"), claim_uid(&ns, &diverged));

    replace(&ns, "typo", "main-7");
    assert!(await_end(&ns, "typo", "Rejected", REFUSED).contains("main-0, main-1, main-2"));
    replace(&ns, "accused", intact[0]);
    assert!(await_end(&ns, "accused", "Rejected", REFUSED).contains("identical data"));
    assert_eq!(ns.pods("main"), before);

    replace(&ns, "first", &diverged);
    replace(&ns, "second", &diverged);
    let result = await_success(&ns, "first")["result"].take();
    assert_eq!(result["clearedAlarms"], json!(["CORRUPT"]), "{result:#}");
    assert_eq!(result["replacement"]["oldClaimUID"], claim);
    assert!(
        text(&result["snapshot"]["name"]).starts_with("Full-"),
        "{result:#}"
    );
    assert!(await_end(&ns, "second", "Rejected", REFUSED).contains("got a new PVC"));
    assert_ne!(claim_uid(&ns, &diverged), claim);
    assert_eq!(marker(&ns, &diverged), VALUE);
    let after = ns.pods("main");
    assert!(
        intact.iter().all(|it| after[*it] == before[*it]),
        "{after:?}"
    );

    Shell::new(&ns).follow(blocks("runbooks/replace-member.md"));
    ns.await_ready("main");
    writer.finish();
}

#[test]
#[ignore = "slow: etcd admits no learner while a second member is down, and the kubelet kills frozen pods"]
fn two_dead_members_of_five_are_replaced_although_a_task_is_deleted() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "replace-two");
    let mut spec = ns.spec("main");
    spec["replicas"] = json!(5);
    ns.ready("main", &spec);
    let writer = Writer::start(address(&ns, "main-0"));
    freeze(&ns, "main-3");
    freeze(&ns, "main-4");
    replace(&ns, "healthy", "main-1");
    assert!(await_end(&ns, "healthy", "Rejected", REFUSED).contains("main-3 does not respond"));

    replace(&ns, "deleted", "main-3");
    eventually("the pod terminates", || {
        let step = text(&task(&ns, "deleted")["status"]["lastOperation"]["description"]);
        step.contains("to terminate").then_some(())
    });
    ns.kubectl(&["delete", "eot", "deleted"]);
    replace(&ns, "first", "main-3");
    assert_eq!(
        await_success(&ns, "first")["result"]["replacement"]["joinBlockedBy"],
        "main-4"
    );
    // One member is dead now, and one is waiting to be added.
    replace(&ns, "second", "main-4");
    await_success(&ns, "second");
    ns.await_ready("main");
    writer.finish();
}

#[test]
#[ignore = "slow: a restored etcd cluster is upgraded, and admits a new member while its versions are mixed"]
fn an_upgrade_after_a_restore_completes_although_its_held_member_is_replaced() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "replace-held");
    let writer = backed_up(&ns);
    // The upgrade then takes its snapshots into a forked store.
    restore_the_own_timeline(&ns, &Shell::new(&ns));

    let hold = |hold: bool| {
        ns.patch(
            "main",
            &json!({ "spec": { "upgrade": { "enabled": true, "holdLast": hold } } }),
        );
    };
    hold(true);
    ns.until("main", "holds the last member", |it| {
        (it["status"]["upgrade"]["reason"] == "HeldLast").then_some(())
    });
    let (held, _) = ns
        .pods("main")
        .into_iter()
        .find(|(_, it)| !it.image.contains(NEW))
        .unwrap();
    freeze(&ns, &held);
    replace(&ns, "early", &held);
    await_success(&ns, "early");
    ns.until("main", "holds the new member", |it| {
        (it["status"]["upgrade"]["reason"] == "HeldLast").then_some(())
    });
    assert!(!ns.pods("main")[&held].image.contains(NEW));
    writer.await_more();

    freeze(&ns, &held);
    hold(false);
    ns.await_refusal("main", &held);
    create(
        &ns,
        "ahead",
        &json!({ "onDemandSnapshot": { "type": "delta" } }),
    );
    replace(&ns, "replace", &held);
    await_success(&ns, "replace");
    ns.await_release("main", NEW);
    await_success(&ns, "ahead");
    writer.finish();
}

/// Requires Gardener's role, which may not delete PVCs.
pub(super) fn replace_a_diverged_member_on_its_volume(ns: &Namespace) {
    ns.ready("main", &ns.gardener_spec("main"));
    corrupt(ns, "main-1");
    let writer = Writer::start(Address::plain(ns.client("main")));
    etcd::raise_corrupt(&address(ns, "main-1")).unwrap();
    Shell::new(ns).run(
        "kubectl druid replace main main-1 --wait --timeout 3m | grep 'PVC was kept'",
        0,
    );
    assert_eq!(marker(ns, "main-1"), VALUE);
    writer.finish();
}
