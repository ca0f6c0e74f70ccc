use serde_json::{Value, json};

use super::*;

fn add(export: &mut Export, path: &str, object: &Value) -> Exported {
    let key = ObjectKey::parse("/", path.as_bytes()).unwrap();
    let decoded = Decoded {
        object: object.clone(),
        problems: Vec::new(),
        was_encrypted: false,
    };
    export.add(&key, decoded).unwrap()
}

fn exported(path: &str, object: &Value) -> Exported {
    add(&mut Export::new(Secrets::Shown, false), path, object)
}

fn controlled_by(api_version: &str, kind: &str) -> Value {
    let owner = json!({ "apiVersion": api_version, "kind": kind, "controller": true });
    json!({ "metadata": { "ownerReferences": [owner] } })
}

#[test]
fn owned_data_is_kept_and_derived_objects_are_omitted_without_warnings() {
    let of_operator = controlled_by("x.io/v1", "Database");
    for (path, object, is_kept) in [
        ("/secrets/a/b", &of_operator, true),
        ("/configmaps/a/b", &of_operator, true),
        ("/x.io/users/a/b", &of_operator, true),
        ("/statefulsets/a/b", &of_operator, false),
        ("/x.io/endpoints/a/b", &controlled_by("v1", "Pod"), false),
    ] {
        let found = exported(path, object);
        assert_eq!(found.manifest.is_some(), is_kept, "{path}");
        assert_eq!(found.warnings, []);
    }
}

#[test]
fn finished_work_and_hooks_are_exported_only_by_name() {
    let failed = json!({ "conditions": [{ "type": "Failed", "status": "True" }] });
    let applied = json!({ "managedFields": [{ "operation": "Apply" }] });
    let hook = json!({ "annotations": { "helm.sh/hook": "pre-delete" } });
    for (path, object, warning) in [
        ("/jobs/a/b", json!({ "status": failed }), None),
        ("/jobs/a/b", json!({ "metadata": hook }), None),
        (
            "/pods/a/b",
            json!({ "status": { "phase": "Succeeded" } }),
            None,
        ),
        (
            "/jobs/a/b",
            json!({ "metadata": applied, "status": failed }),
            Some(ExportWarning::RunsAtNextDeployment),
        ),
        (
            "/x.io/restores/a/b",
            json!({ "status": { "finishedAt": "2026-01-01T00:00:00Z" } }),
            Some(ExportWarning::FinishedTask),
        ),
    ] {
        let omitted = exported(path, &object);
        assert_eq!(omitted.manifest, None, "{object}");
        assert_eq!(omitted.warnings, warning.as_slice());

        let named = add(&mut Export::new(Secrets::Shown, true), path, &object);
        assert!(named.manifest.is_some());
    }
}

#[test]
fn status_is_kept_only_where_it_can_be_ordinary_data() {
    let written_to = |subresource: Option<&str>| {
        let managers = json!([{ "manager": "controller", "subresource": subresource }]);
        json!({ "metadata": { "managedFields": managers }, "status": { "phase": "Synced" } })
    };

    for (path, object, is_kept) in [
        ("/x.io/applications/a/b", written_to(None), true),
        ("/x.io/applications/a/b", written_to(Some("status")), false),
        ("/deployments/a/b", written_to(None), false),
        (&format!("/{CRDS}/things.x.io"), written_to(None), false),
        (&format!("/{API_SERVICES}/v1.x.io"), written_to(None), false),
    ] {
        let manifest = exported(path, &object).manifest.unwrap();
        assert_eq!(
            manifest.get("status").is_some(),
            is_kept,
            "{path}: {object}"
        );
    }
}

#[test]
fn a_restore_task_is_not_exported() {
    let task = ObjectKey::parse("/", b"/druid.gardener.cloud/etcdopstasks/a/b").unwrap();
    assert!(Export::new(Secrets::Shown, false).ignores(&task));
}

#[test]
fn an_unserved_version_is_converted_unless_that_needs_a_webhook() {
    let versions = json!([{ "name": "v1", "served": false }, { "name": "v2", "served": true }]);
    for (strategy, expected, warnings) in [("None", "x.io/v2", 0), ("Webhook", "x.io/v1", 1)] {
        let spec = json!({ "group": "x.io", "versions": versions, "conversion": { "strategy": strategy } });
        let mut export = Export::new(Secrets::Shown, false);
        add(
            &mut export,
            &format!("/{CRDS}/things.x.io"),
            &json!({ "spec": spec }),
        );

        let thing = add(
            &mut export,
            "/x.io/things/a",
            &json!({ "apiVersion": "x.io/v1" }),
        );
        assert_eq!(thing.manifest.unwrap()["apiVersion"], expected);
        assert_eq!(thing.warnings.len(), warnings);
    }
}
