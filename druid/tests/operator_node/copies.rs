//! Backups are copied from one store to another.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::{Value, json};

use test_support::operator::eventually;
use test_support::operator::namespace::{Namespace, text};

const KIND: &str = "etcdcopybackupstasks.druid.gardener.cloud";

/// Returns the names of all files in the directory tree.
fn files(directory: &Path) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for entry in std::fs::read_dir(directory).into_iter().flatten() {
        let entry = entry.unwrap();
        if entry.file_type().unwrap().is_dir() {
            found.extend(files(&entry.path()));
        } else {
            found.insert(entry.file_name().into_string().unwrap());
        }
    }
    found
}

/// Copies the backups of the Etcd `main`, and keeps the task.
pub(crate) fn a_task_copies_the_backups_into_another_bucket(ns: &Namespace) {
    let spec = ns.spec("main");
    let source = eventually("there is a full snapshot", || {
        let files = files(&ns.bucket("main"));
        let whole = files.iter().any(|it| it.starts_with("Full-"));
        whole.then_some(files)
    });
    let store = &spec["backup"]["store"];
    let mut target = store.clone();
    target["container"] = json!(format!("{}-other", ns.name));
    let task = json!({
        "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "EtcdCopyBackupsTask",
        "metadata": { "name": "copy", "namespace": ns.name },
        "spec": { "sourceStore": store, "targetStore": target },
    });
    ns.operator.cluster.apply(&[task]);
    eventually("all is copied", || {
        let task = ns.operator.cluster.get(ns.name, KIND, "copy");
        let condition = &task["status"]["conditions"][0];
        assert_ne!(condition["type"], "Failed", "{task:#}");
        assert_eq!(task["status"]["lastError"], Value::Null, "{task:#}");
        (text(&condition["type"]) == "Succeeded").then_some(())
    });
    let copied = files(&ns.bucket("other"));
    let full = |files: &BTreeSet<String>| -> BTreeSet<String> {
        let all = files.iter().filter(|it| it.starts_with("Full-"));
        all.cloned().collect()
    };
    assert!(!full(&source).is_empty());
    assert!(
        full(&copied).is_superset(&full(&source)),
        "{copied:?} {source:?}"
    );
}

pub(crate) fn the_task_goes_after_its_job(ns: &Namespace) {
    ns.kubectl(&["delete", KIND, "copy"]);
    assert!(ns.list("jobs.batch").is_empty(), "the Job goes first");
}
