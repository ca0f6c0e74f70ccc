//! End-to-end tests of the recovery orders `Hold`, `Alone`, `Restore` and `Join`.

mod corruption;
mod rewind;

use std::fs;

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::{FLAGS, Namespace, kubeconfig, leads, three_with_one_store};
use test_support::etcd::Release::V3_5_27;
use test_support::sidecar::backed::{ask, await_based, call, put, with_store};
use test_support::sidecar::{Pod, get};
use test_support::wait::until;

const INSTRUCTION: &str = "druid.gardener.cloud/recovery";
const REPORT: &str = "druid.gardener.cloud/recovery-report";

impl Namespace {
    /// Writes an order to a member Lease, as the operator does.
    fn instruct(&self, member: &str, order: &str) {
        let instruction = json!({ "task": "t", "order": order }).to_string();
        let annotation = format!("{INSTRUCTION}={instruction}");
        let words = [
            "annotate",
            "--overwrite",
            "lease",
            member,
            &annotation,
            "-n",
            self.name,
        ];
        self.cluster.kubectl(&words);
    }

    fn report(&self, member: &str) -> Value {
        let lease = self.leases().remove(member).unwrap_or_default();
        let text = lease["metadata"]["annotations"][REPORT].as_str();
        text.map_or(Value::Null, |it| serde_json::from_str(it).unwrap())
    }

    fn await_report(&self, member: &str, order: &str, state: &str) -> Value {
        let mut report = Value::Null;
        until(&format!("{member} reports {state} of {order}"), || {
            report = self.report(member);
            report["order"] == order && report["state"] == state
        });
        report
    }
}

fn starts(member: &Pod) -> usize {
    member.log("etcd").matches("etcd was started").count()
}

fn members(of: &Pod) -> usize {
    let list = call(of, "/v3/cluster/member/list", &json!({}));
    list["members"].as_array().unwrap().len()
}

fn has(member: &Pod, key: &str) -> bool {
    use base64::Engine as _;
    let key = base64::engine::general_purpose::STANDARD.encode(key);
    !call(member, "/v3/kv/range", &json!({ "key": key }))["kvs"].is_null()
}

/// Directories that were moved aside.
fn aside(member: &Pod) -> usize {
    let parent = member.data_dir().parent().unwrap().to_owned();
    let names = fs::read_dir(parent).unwrap();
    let names = names.map(|it| it.unwrap().file_name().to_string_lossy().into_owned());
    names.filter(|it| it.contains(".before-")).count()
}

fn again(member: &mut Pod) {
    member.signal_etcd(Signal::SIGTERM);
    member.etcd_ended();
    member.start_etcd();
    member.await_ready();
}

#[test]
fn held_member_waits_and_then_executes_its_order_once() {
    let namespace = Namespace::new("recovery");
    let mut pods = three_with_one_store(&namespace);
    let all = ["a-0", "a-1", "a-2", "a-full-snap", "a-delta-snap"];
    namespace.make(&all);
    pods.members.iter_mut().for_each(Pod::start);
    pods.members.iter().for_each(Pod::await_ready);
    let first = leads(&pods);
    let leader = &pods.members[first];
    put(leader, "a", "1");
    let covered = ask(leader, "/snapshot/full")["lastRevision"].clone();
    put(leader, "b", "2");
    let others: Vec<usize> = (0..3).filter(|it| *it != first).collect();
    pods.members.iter_mut().for_each(Pod::kill);
    // One member has lost its volume, and the other has stale data.
    fs::remove_dir_all(pods.members[others[0]].data_dir()).unwrap();

    let started: Vec<usize> = pods.members.iter().map(starts).collect();
    for name in &all[..3] {
        namespace.instruct(name, "Hold");
    }
    pods.members.iter_mut().for_each(Pod::start);
    let of = |at: usize| namespace.await_report(all[at], "Hold", "holds")["data"].clone();
    assert_eq!(of(others[0])["is"], "nothing");
    let (survivor, behind) = (of(first), of(others[1]));
    assert_eq!(survivor["is"], "data", "{survivor}");
    assert_eq!(survivor["cluster"], behind["cluster"]);
    assert!(survivor["index"].as_u64() >= behind["index"].as_u64());
    assert!(survivor["revision"].as_i64() > covered.as_i64());
    // Any sidecar can report on the backup while etcd is stopped.
    let now: Vec<usize> = pods.members.iter().map(starts).collect();
    assert_eq!(now, started);
    let reply = get(pods.members[others[0]].sidecar, "/backup/restorable").unwrap();
    let restorable: Value = serde_json::from_str(&reply.body).unwrap();
    assert_eq!(restorable["revision"], covered, "{restorable}");
    assert_eq!(restorable["deltas"], 0);
    let reply = get(pods.members[others[0]].sidecar, "/snapshot/latest").unwrap();
    assert!(reply.body.contains(&format!("\"lastRevision\":{covered}")));

    namespace.instruct(all[first], "Alone");
    pods.members[first].await_ready();
    namespace.await_report(all[first], "Alone", "done");
    assert_eq!(members(&pods.members[first]), 1);
    assert!(has(&pods.members[first], "b"));
    put(&pods.members[first], "c", "3");
    for at in others.clone() {
        namespace.instruct(all[at], "Join");
        pods.members[at].await_ready();
        namespace.await_report(all[at], "Join", "done");
        assert!(has(&pods.members[at], "c"));
    }
    assert_eq!(members(&pods.members[first]), 3);
    // The stale data was moved aside, and the survivor's data was not.
    let moved = |pods: &super::Pods| pods.members.iter().map(aside).collect::<Vec<_>>();
    let before = moved(&pods);
    assert_eq!(
        (before[first], before[others[0]], before[others[1]]),
        (0, 0, 1)
    );

    // A restart does not repeat an order that is still in the Lease.
    for member in &mut pods.members {
        again(member);
        assert!(has(member, "c"), "{}", member.name);
    }
    assert_eq!(members(&pods.members[first]), 3);
    assert_eq!(moved(&pods), before);

    // A new volume repeats the order.
    let member = &mut pods.members[others[1]];
    member.signal_etcd(Signal::SIGTERM);
    member.etcd_ended();
    let data = member.data_dir().parent().unwrap().to_owned();
    fs::remove_dir_all(&data).unwrap();
    fs::create_dir(&data).unwrap();
    member.start_etcd();
    member.await_ready();
    assert!(has(member, "c"));
    assert_eq!(members(&pods.members[first]), 3);
}

#[test]
fn restore_order_restores_the_backup_and_moves_the_data_aside() {
    let namespace = Namespace::new("told-restore");
    let mut pods = three_with_one_store(&namespace);
    let all = ["a-0", "a-1", "a-2", "a-full-snap", "a-delta-snap"];
    namespace.make(&all);
    pods.members.iter_mut().for_each(Pod::start);
    pods.members.iter().for_each(Pod::await_ready);
    let first = leads(&pods);
    put(&pods.members[first], "a", "1");
    ask(&pods.members[first], "/snapshot/full");
    put(&pods.members[first], "b", "2");
    pods.members.iter_mut().for_each(Pod::kill);
    // A malformed instruction does not block the start.
    let broken = format!("{INSTRUCTION}=?");
    namespace
        .cluster
        .kubectl(&["annotate", "lease", "a-1", &broken, "-n", namespace.name]);
    namespace.instruct("a-0", "Restore");
    let member = &mut pods.members[0];
    member.start();
    member.await_ready();
    namespace.await_report("a-0", "Restore", "done");
    assert_eq!(members(member), 1);
    assert!(has(member, "a") && !has(member, "b"));
    assert_eq!(aside(member), 1);
    let member = &mut pods.members[1];
    let before = starts(member);
    member.start();
    // Without a valid order, the restored cluster does not replace the data.
    until("it refuses", || {
        member.log("server").contains("has a different cluster ID")
    });
    fs::remove_dir_all(member.data_dir()).unwrap();
    until("it starts as always", || starts(member) > before);
    assert!(
        member
            .log("server")
            .contains("cannot check the Lease for a recovery order")
    );
}

#[test]
fn recovery_report_is_retried_until_it_is_written() {
    let namespace = Namespace::new("unheard");
    let mut pods = with_store(V3_5_27, &FLAGS);
    let dir = pods.dir.path().to_owned();
    let member = &mut pods.members[0];
    member.namespace = namespace.name.to_owned();
    let (cluster, server) = (&namespace.cluster, namespace.cluster.server());
    fs::write(dir.join("token"), cluster.token(namespace.name, "agent")).unwrap();
    let user = json!({ "tokenFile": "token" });
    member.kubeconfig = Some(kubeconfig(cluster, &dir, server, &user));
    namespace.make(&["a-0"]);
    namespace.allow("agent", "get");
    member.start();
    member.await_ready();
    await_based(member);
    put(member, "a", "1");
    ask(member, "/snapshot/full");
    put(member, "b", "2");
    member.kill();

    namespace.instruct("a-0", "Restore");
    member.start();
    member.await_ready();
    assert!(has(member, "a") && !has(member, "b"));
    let log = member.log("server");
    assert!(log.contains("writing the recovery report failed"), "{log}");
    assert_eq!(namespace.report("a-0"), Value::Null);
    namespace.allow("agent", "patch");
    namespace.await_report("a-0", "Restore", "done");
}
