//! An Etcd with managed TLS and encrypted backups is deleted, and created again on its PVCs.

use serde_json::{Value, json};
use test_support::operator::etcd::{self, Address};
use test_support::operator::namespace::{Namespace, enabled};
use test_support::operator::writer::Writer;
use test_support::operator::{NEW, OLD, Operator, eventually};

use super::docs::Shell;
use super::recovery::await_recovered;
use super::tls::managed::{address, credentials};
use crate::encryption::has_age;

/// Starts the next version, and returns the spec.
pub(super) fn start(ns: &Namespace, shell: &Shell) -> Value {
    let mut spec = encrypted_spec(ns, shell);
    spec["upgrade"] = json!({ "enabled": true });
    ns.ready("main", &spec);
    spec
}

/// Creates the backup keys, and returns a spec for the old version with managed TLS and encrypted backups.
fn encrypted_spec(ns: &Namespace, shell: &Shell) -> Value {
    shell.run("age-keygen -o key.txt && age-keygen -o recovery.txt", 0);
    shell.run("kubectl create secret generic key --from-file=key.txt", 0);
    let recipient = shell.output("age-keygen -y recovery.txt");
    let mut spec = ns.spec("main");
    spec["tls"] = json!({ "managed": true });
    spec["backup"]["encryption"] =
        json!({ "secretRef": { "name": "key" }, "recipients": [recipient.trim()] });
    spec
}

fn client(ns: &Namespace) -> Address {
    address(ns, credentials(ns, "main-client-tls"))
}

/// Asserts the version and the earlier writes, and backs up write number `count`.
pub(super) fn check_and_write(ns: &Namespace, shell: &Shell, count: usize) {
    await_recovered(ns);
    let client = client(ns);
    assert_eq!(
        ns.versions("main", client.tls.as_ref()),
        [NEW.to_owned()].into()
    );
    let keys = eventually("a key is written", || {
        etcd::block(async {
            etcd::put(&client.channel(), &format!("key/{count}"), "")
                .await
                .ok()?;
            etcd::beginning(&client.channel(), "key/").await.ok()
        })
    });
    assert_eq!(keys.len(), count, "{keys:?}");
    shell.run("kubectl druid snapshot main --delta --wait", 0);
}

#[test]
fn an_etcd_is_recreated_on_the_version_of_its_volumes() {
    let Some(operator) = Operator::shared().filter(|_| has_age()) else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "recreated");
    let shell = Shell::new(&ns);
    let mut spec = start(&ns, &shell);
    check_and_write(&ns, &shell, 1);
    ns.kubectl(&["delete", "etcd", "main"]);
    // The pause withholds the rollback that this spec requests.
    spec["upgrade"] = json!({ "enabled": false, "paused": true });
    spec["tls"]["managed"] = json!(false);
    ns.create("main", &spec);
    ns.until("main", "is refused", |it| {
        it["status"]["lastErrors"]
            .to_string()
            .contains("peer URLs such as https")
            .then_some(())
    });
    ns.patch("main", &json!({ "spec": { "tls": { "managed": true } } }));
    check_and_write(&ns, &shell, 2);
    let report = shell.output("! kubectl druid switch-back main");
    assert!(
        report.contains("cannot restore encrypted backups"),
        "{report}"
    );
}

#[test]
#[ignore = "slow: pods with etcd 3.4 refuse volumes of 3.5, and members rejoin on PVCs of a new StorageClass"]
fn a_recreated_etcd_keeps_its_version_despite_old_objects_and_changes_its_storage_class() {
    let Some(operator) = Operator::shared().filter(|_| has_age()) else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "recreated-twice");
    let shell = Shell::new(&ns);
    let mut spec = encrypted_spec(&ns, &shell);
    ns.ready("main", &spec);
    let certificate = credentials(&ns, "main-client-tls");
    assert_eq!(
        ns.versions("main", Some(&certificate)),
        [OLD.to_owned()].into()
    );
    let old_objects = back_up_objects(&ns);

    ns.patch("main", &enabled(true));
    ns.await_release("main", NEW);
    check_and_write(&ns, &shell, 1);

    // The pause withholds the rollback that the old spec requests.
    spec["upgrade"]["paused"] = json!(true);
    assert_old_objects_start_no_member(&ns, &old_objects, &spec);

    ns.kubectl(&["delete", "etcd", "main"]);
    create_storage_class(&ns, "faster");
    spec["storageClass"] = json!("faster");
    ns.ready("main", &spec);
    assert_eq!(
        ns.versions("main", Some(&certificate)),
        [NEW.to_owned()].into()
    );

    let upgraded = json!({ "enabled": true, "paused": false });
    ns.patch("main", &json!({ "spec": { "upgrade": upgraded } }));
    let writer = Writer::start(address(&ns, certificate));
    shell.run(
        "for n in 0 1 2; do kubectl druid replace main main-$n --wait; done",
        0,
    );
    writer.finish();
    check_and_write(&ns, &shell, 2);
    let classes = shell.output("kubectl get pvc -o jsonpath='{.items[*].spec.storageClassName}'");
    assert_eq!(classes, "faster faster faster");
}

/// Recreates the Etcd together with its objects from before the upgrade.
fn assert_old_objects_start_no_member(ns: &Namespace, old_objects: &[Value], spec: &Value) {
    ns.kubectl(&["delete", "etcd", "main"]);
    eventually("the pods are gone", || {
        ns.member_pods().is_empty().then_some(())
    });

    ns.operator.cluster.apply(old_objects);
    ns.create("main", spec);
    ns.until("main", "reports the difference", |etcd| {
        let conditions = etcd["status"]["conditions"].to_string();
        let report =
            "main-0, main-1, main-2: the volume has data of etcd 3.5, but the pod has etcd 3.4";
        conditions.contains(report).then_some(())
    });
}

fn create_storage_class(ns: &Namespace, name: &str) {
    let class = ns.kubectl(&["get", "storageclass", "host-path", "-o", "json"]);
    let mut class: Value = serde_json::from_str(&class).unwrap();
    class["metadata"] = json!({ "name": name });
    ns.operator.cluster.apply(&[class]);
}

/// Returns the Etcd's objects without their UIDs, owners and status, as Velero restores them.
fn back_up_objects(ns: &Namespace) -> Vec<Value> {
    let kinds = "serviceaccounts,configmaps,roles,rolebindings,leases,statefulsets";
    let listed = ns.kubectl(&[
        "get",
        kinds,
        "-l",
        "app.kubernetes.io/part-of=main",
        "-o",
        "json",
    ]);
    let listed: Value = serde_json::from_str(&listed).unwrap();

    let mut objects = listed["items"].as_array().unwrap().clone();
    for object in &mut objects {
        object.as_object_mut().unwrap().remove("status");
        let metadata = object["metadata"].as_object_mut().unwrap();
        metadata.retain(|key, _| {
            ["name", "namespace", "labels", "annotations"].contains(&key.as_str())
        });
    }
    objects
}
