//! The restore task: a mistake is found, rolled back under running clients, and the restore is undone.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use druid_api::{EtcdOpsTask, RestoreResult};
use futures_util::StreamExt as _;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::runtime::reflector::{self, Store};
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Api, Client, ResourceExt as _};
use serde_json::{Value, json};
use test_support::druid_binary;
use testbed::cluster::{ClientWeight, ControlPlane};
use tokio::runtime::Runtime;

use super::docs::{Shell, backed_up};
use super::recovery::{await_end, await_recovered, volume};
use super::tasks::{await_success, create, create_with, task};
use test_support::operator::etcd::{self, Address};
use test_support::operator::namespace::{Namespace, TASKS, text};
use test_support::operator::writer::Writer;
use test_support::operator::{Operator, eventually};
use test_support::workdir::files;

fn restore(ns: &Namespace, name: &str, config: &Value) {
    let confirmed = json!({ "druid.gardener.cloud/confirm-restore": "true" });
    create_with(ns, name, &confirmed, &json!({ "restore": config }));
}

/// Returns the result of the only restore that has completed.
fn result(ns: &Namespace) -> RestoreResult {
    let tasks = ns.list(TASKS).into_iter();
    let tasks = tasks.map(|it| {
        serde_json::from_value::<EtcdOpsTask>(it)
            .unwrap()
            .restored()
    });
    let mut results = tasks.filter_map(|it| it.status?.result?.restore);
    *results.find(|it| it.undo.is_some()).unwrap()
}

/// Returns the cache of an informer, which lists again only if the API server ends its watch with an error.
fn informer(runtime: &Runtime, server: &ControlPlane) -> Store<ConfigMap> {
    let client = runtime.block_on(async {
        Client::try_from(server.layout().client_config().await.unwrap()).unwrap()
    });
    let (cache, writer) = reflector::store();
    let events = watcher(
        Api::<ConfigMap>::namespaced(client, "shop"),
        watcher::Config::default(),
    )
    .reflect(writer);
    runtime.spawn(events.for_each(|_| tokio::time::sleep(Duration::from_millis(50))));
    cache
}

fn revision_before_the_deletions(ns: &Namespace) -> i64 {
    eventually("the history shows the deletions", || {
        let output = Command::new(druid_binary())
            .arg("history")
            .arg(ns.bucket("main").join(format!("{}--main", ns.name)))
            .args(["--prefix", "/registry/configmaps/shop/", "-o", "json"])
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        let history: Value = serde_json::from_slice(&output.stdout).unwrap();
        history["bursts"][0]["restore_revision"].as_i64()
    })
}

#[test]
fn deleted_objects_return_under_a_running_api_server_and_the_restore_can_be_undone() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "restore");
    let (writer, shell) = (backed_up(&ns), Shell::new(&ns));
    let directory = tempfile::tempdir().unwrap();
    let url = format!("http://{}:2379", ns.client("main"));
    let _weight = ClientWeight::acquire().unwrap();
    let server = ControlPlane::start_with_etcd(directory.path(), url, &[]).unwrap();
    let kubectl = |line: &str| {
        eventually(line, || {
            let output = server
                .kubectl()
                .args(["-n", "shop"])
                .args(line.split(' '))
                .output()
                .unwrap();
            let exists = String::from_utf8_lossy(&output.stderr).contains("already exists");
            (output.status.success() || exists).then_some(())
        });
    };
    let runtime = Runtime::new().unwrap();
    let cache = informer(&runtime, &server);
    let await_watched = |names: &str| {
        eventually(&format!("the watcher has exactly {names}"), || {
            let cached: BTreeSet<String> = cache.state().iter().map(|it| it.name_any()).collect();
            cached.iter().eq(names.split(' ')).then_some(())
        });
        kubectl(&format!("get configmap {names}"));
    };
    kubectl("create namespace shop");
    for name in 'a'..='f' {
        kubectl(&format!("create configmap {name}"));
    }
    await_watched("a b c d e f");
    kubectl("delete configmaps --all");
    kubectl("create configmap later");
    await_watched("later");

    shell.run("kubectl druid snapshot main --delta --wait", 0);
    let revision = revision_before_the_deletions(&ns);
    shell.run(
        &format!("kubectl druid restore main --to-revision {revision} --confirm --wait"),
        0,
    );
    println!("no write was acknowledged for {:?}", writer.gap());
    let restored = result(&ns);
    assert_eq!(restored.revision, revision);
    assert!(
        restored.last_write.is_some() && restored.next_write.is_some(),
        "{restored:?}"
    );
    await_watched("a b c d e f");
    kubectl("create configmap new");
    await_watched("a b c d e f new");
    assert_recreated_task_is_rejected(&ns);

    shell.run(&restored.undo.unwrap(), 0);
    await_watched("later");
    await_recovered(&ns);
    assert_undo_lost_nothing(writer);
}

/// Recreates the restore task as a GitOps controller would, the second time as after the loss of the namespace.
fn assert_recreated_task_is_rejected(ns: &Namespace) {
    let tasks = ns.list(TASKS);
    let task = tasks
        .iter()
        .find(|it| it["spec"]["config"]["restore"].is_object())
        .unwrap();
    let name = task["metadata"]["name"].as_str().unwrap();
    let recreate = || {
        restore(ns, name, &task["spec"]["config"]["restore"]);
        let message = await_end(ns, name, "Rejected", "ERR_TASK_REPEATED");
        ns.kubectl(&["delete", TASKS, name]);
        message
    };

    ns.kubectl(&["delete", TASKS, name]);
    let message = recreate();
    assert!(message.contains("ConfigMap main-druid-tasks"), "{message}");

    // A late reconcile of the deleted task can record it in a new ConfigMap.
    eventually("the backup store rejects the task", || {
        let config_map = "configmap/main-druid-tasks";
        ns.kubectl(&["delete", config_map, "--ignore-not-found"]);
        recreate().contains("the backup store").then_some(())
    });
}

/// Only the writes between the restore and its undo may be missing. They have bumped revisions.
fn assert_undo_lost_nothing(writer: Writer) {
    let last = writer.last();
    writer.finish_but(Some(&(1_000_000_000, last)));
}

#[test]
#[ignore = "slow: sidecars check the store and the volume, and etcd restarts on its old data after a failure"]
fn rejected_deleted_and_failed_restores_lose_no_write() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "restore-fails");
    let writer = backed_up(&ns);

    assert_bad_input_stops_no_member(&ns, &Shell::new(&ns));
    assert_deleted_task_releases_the_members(&ns);
    writer.await_more();
    assert_members_restart_after_a_failure_with_a_stored_snapshot(&ns);
    writer.finish();
}

fn assert_bad_input_stops_no_member(ns: &Namespace, shell: &Shell) {
    let pods = ns.pods("main");
    shell.run("kubectl druid restore main --to-revision 2", 1);
    create(ns, "unconfirmed", &json!({ "restore": { "revision": 2 } }));
    await_end(ns, "unconfirmed", "Rejected", "ERR_UNSUPPORTED_CONFIG");

    for (name, config, cause) in [
        (
            "future",
            json!({ "time": "2999-01-01T00:00:00Z" }),
            "future",
        ),
        ("past", json!({ "time": "2001-01-01T00:00:00Z" }), "2001"),
        ("revision", json!({ "revision": 99_999_999 }), "99999999"),
        ("timeline", json!({ "timeline": "7" }), "timeline 7"),
    ] {
        restore(ns, name, &config);
        let message = await_end(ns, name, "Rejected", "ERR_RESTORE_REFUSED");
        assert!(message.contains(cause), "{message}");
    }

    // A sparse file makes one member's WAL larger than any free space.
    let large =
        tempfile::NamedTempFile::new_in(volume(ns, "main-2").join("new.etcd/member/wal")).unwrap();
    large.as_file().set_len(1 << 43).unwrap();
    restore(ns, "volume", &json!({ "revision": 2 }));
    let message = await_end(ns, "volume", "Rejected", "ERR_RESTORE_REFUSED");
    assert!(message.contains("main-2: the restore needs"), "{message}");
    drop(large);
    assert_eq!(ns.pods("main"), pods);
}

fn assert_deleted_task_releases_the_members(ns: &Namespace) {
    restore(ns, "deleted", &json!({ "revision": 2 }));
    eventually("the members are stopping", || {
        ns.member_pods()
            .into_iter()
            .find(|it| !it["metadata"]["deletionTimestamp"].is_null())
    });
    ns.kubectl(&["delete", TASKS, "deleted", "--timeout=180s"]);
    await_recovered(ns);
}

fn assert_members_restart_after_a_failure_with_a_stored_snapshot(ns: &Namespace) {
    restore(ns, "locked", &json!({ "timeline": "1" }));
    // A shared lock, which is granted when etcd stops, fails only the last step: the swap of the data directory.
    let locks = ["main-0", "main-1", "main-2"].map(|pod| {
        let database = File::open(volume(ns, pod).join("new.etcd/member/snap/db")).unwrap();
        eventually("etcd stops", || database.try_lock_shared().ok());
        database
    });
    await_end(ns, "locked", "Failed", "ERR_RESTORE");
    let is_bumped = |it: &PathBuf| it.to_string_lossy().contains("Full-00000000-1000");
    assert!(files(&ns.bucket("main")).keys().any(is_bumped));

    drop(locks);
    await_recovered(ns);
}

/// Requires Gardener's conditions, and kills the operator.
pub(super) fn restore_a_single_member_through_the_relay(ns: &Namespace) {
    let mut spec = ns.gardener_spec("main");
    spec["replicas"] = json!(1);
    // The operator reaches only the default port.
    spec["backup"]["port"] = json!(8081);
    ns.ready("main", &spec);
    let (address, shell) = (Address::plain(ns.client("main")), Shell::new(ns));
    let writer = Writer::start(address.clone());
    let mistakes = || {
        let read =
            || etcd::block(async { etcd::beginning(&address.channel(), "mistake").await.ok() });
        eventually("the key is read", read).len()
    };
    shell.run(
        "kubectl druid snapshot main --delta --wait; date -u +%FT%T.%NZ > time",
        0,
    );
    etcd::block(async { etcd::put(&address.channel(), "mistake", "1").await.unwrap() });
    shell.run(
        "kubectl druid restore main --to-time $(cat time) --confirm",
        0,
    );
    let name = ns
        .tasks()
        .into_keys()
        .find(|it| it.contains("restore"))
        .unwrap();
    eventually("the member is stopping", || {
        let step = text(&task(ns, &name)["status"]["lastOperation"]["description"]);
        step.starts_with("Waiting for").then_some(())
    });
    ns.operator.kill();
    await_success(ns, &name);
    assert_eq!(mistakes(), 0);
    shell.run(&result(ns).undo.unwrap(), 0);
    assert_eq!(mistakes(), 1);
    assert_undo_lost_nothing(writer);
}

/// Restores the latest revision, which forks the backup store and must lose no write.
pub(super) fn restore_the_own_timeline(ns: &Namespace, shell: &Shell) {
    shell.run(
        "kubectl druid restore main --timeline 1 --confirm --wait",
        0,
    );
    await_recovered(ns);
    shell.run("kubectl druid restore-plan main", 0);
}
