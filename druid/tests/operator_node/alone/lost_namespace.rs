//! A namespace with managed TLS and encrypted backups is lost, and is created again from Git or from an export.

use serde_json::{Value, json};
use test_support::operator::Operator;
use test_support::operator::namespace::{Namespace, text};

use crate::encryption::has_age;
use crate::operator_node::docs::Shell;
use crate::operator_node::recovery::{await_end, await_loss};
use crate::operator_node::recreated::{check_and_write, start};

const CLAIM: &str = "PersistentVolumeClaim";
/// All kinds in the namespace except Events and endpoints, in about the order in which Velero restores them.
const KINDS: &str = "pvc,serviceaccounts,roles,rolebindings,secrets,configmaps,pods,services,controllerrevisions,\
    etcds,eot,jobs,leases,pdb,statefulsets";

fn lose_namespace(ns: &Namespace, shell: &Shell) {
    shell.run(
        &format!(
            "kubectl delete namespace {0} --timeout=180s && kubectl create namespace {0}",
            ns.name
        ),
        0,
    );
}

/// Returns all objects without their status and UIDs.
fn export(ns: &Namespace) -> Vec<Value> {
    let mut list: Value = serde_json::from_str(&ns.kubectl(&["get", KINDS, "-o=json"])).unwrap();
    let mut objects: Vec<Value> = serde_json::from_value(list["items"].take()).unwrap();
    // Like Velero, omit the Jobs and pods that have completed.
    objects.retain(|it| {
        it["status"]["completionTime"].is_null() && it["status"]["phase"] != "Succeeded"
    });
    for it in &mut objects {
        it.as_object_mut().unwrap().remove("status");
        if it["kind"] == CLAIM {
            // These annotations record the binding to the old UID.
            it["metadata"]["annotations"] = json!({});
        }
        let kept = ["name", "namespace", "labels", "annotations", "finalizers"];
        it["metadata"]
            .as_object_mut()
            .unwrap()
            .retain(|name, _| kept.contains(&name.as_str()));
    }
    objects
}

/// Creates the objects that do not exist yet.
fn import(ns: &Namespace, objects: &[Value]) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        &file,
        json!({ "apiVersion": "v1", "kind": "List", "items": objects }).to_string(),
    )
    .unwrap();
    let output = ns
        .operator
        .cluster
        .try_kubectl(&["create", "-f", file.path().to_str().unwrap()]);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        errors
            .lines()
            .all(|it| it.contains("already") || it.starts_with("Warning")),
        "{errors}"
    );
}

/// Checks that the status and `doctor` print the same command for the recovery, and runs it.
fn run_printed_remedy(ns: &Namespace, shell: &Shell) {
    let command = format!("kubectl druid recover main -n {} --confirm --wait", ns.name);

    await_loss(ns);
    ns.until("main", "names the remedy", |etcd| {
        let conditions = etcd["status"]["conditions"].to_string();
        conditions.contains(&command).then_some(())
    });
    let report = shell.execute("kubectl druid doctor main", 3);
    assert!(report.contains(&command), "{report}");

    shell.run(&command, 0);
}

#[test]
#[ignore = "slow: Kubernetes deletes the namespace and rebinds its PVs, and etcd starts on them or the backup"]
fn a_namespace_returns_from_an_export_with_and_without_pvcs_and_from_the_recovery_key() {
    let Some(operator) = Operator::shared().filter(|_| has_age()) else {
        return;
    };
    // Without a gate and a version in the spec, only the PVCs or the restored state show the version.
    let _alone = Operator::alone();
    operator.install(None);
    let ns = Namespace::new(operator, "exported");
    let shell = Shell::new(&ns);
    let mut spec = start(&ns, &shell);
    ns.patch("main", &json!({ "spec": { "upgrade": null } }));
    check_and_write(&ns, &shell, 1);
    shell.run(
        "kubectl druid restore main --timeline 1 --confirm --wait",
        0,
    );
    let task = ns
        .tasks()
        .into_keys()
        .find(|it| it.contains("restore"))
        .unwrap();
    check_and_write(&ns, &shell, 2);

    let objects = export(&ns);
    let patch_volumes = |spec: Value| {
        for claim in objects.iter().filter(|it| it["kind"] == CLAIM) {
            ns.kubectl(&[
                "patch",
                "pv",
                &text(&claim["spec"]["volumeName"]),
                "-p",
                &json!({ "spec": spec }).to_string(),
            ]);
        }
    };
    patch_volumes(json!({ "persistentVolumeReclaimPolicy": "Retain" }));
    lose_namespace(&ns, &shell);
    patch_volumes(json!({ "claimRef": { "uid": null, "resourceVersion": null } }));
    import(&ns, &objects);
    await_end(&ns, &task, "Rejected", "ERR_TASK_REPEATED");
    check_and_write(&ns, &shell, 3);

    let mut objects = export(&ns);
    objects.retain(|it| it["kind"] != CLAIM);
    lose_namespace(&ns, &shell);
    import(&ns, &objects);
    await_end(&ns, &task, "Rejected", "ERR_TASK_REPEATED");
    run_printed_remedy(&ns, &shell);
    check_and_write(&ns, &shell, 4);

    lose_namespace(&ns, &shell);
    shell.run("rm key.txt && age-keygen -o key.txt", 0);
    shell.run(
        "kubectl create secret generic key --from-file=key.txt --from-file=recovery.txt",
        0,
    );
    spec["backup"]["encryption"]["allowUnauthenticated"] = json!(true);
    ns.create("main", &spec);
    run_printed_remedy(&ns, &shell);
    check_and_write(&ns, &shell, 5);
    ns.operator.install(false);
}
