//! Tests that the wire types round-trip every stored object, and that the CRDs match etcd-druid's.
#![allow(
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test that cannot read fails"
)]

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use druid_api::{Etcd, EtcdCopyBackupsTask, EtcdOpsTask, EtcdSpec, Kind};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

fn files_under(directory: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files_under(&path, found);
        } else {
            found.push(path);
        }
    }
}

fn there_and_back<T: DeserializeOwned + Serialize>(stored: &Value, what: &Path) {
    let read: T = serde_json::from_value(stored.clone())
        .unwrap_or_else(|error| panic!("{}: {error}", what.display()));
    let written = serde_json::to_value(read).unwrap();
    assert_eq!(&written, stored, "{}", what.display());
}

#[test]
fn etcd_druid_objects_round_trip() {
    let goldens =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../operator-core/tests/etcd-druid-output");
    let mut files = Vec::new();
    files_under(&goldens, &mut files);
    let mut read = [0, 0, 0];
    for path in files {
        let name = path.file_name().unwrap().to_string_lossy();
        let options = serde_saphyr::options! { strict_booleans: true };
        let parsed = || -> Value {
            let text = std::fs::read_to_string(&path).unwrap();
            serde_saphyr::from_str_with_options(&text, options).unwrap()
        };
        match name.split('-').next() {
            Some("Etcd") => {
                there_and_back::<Etcd>(&parsed(), &path);
                read[0] += 1;
            }
            Some("EtcdCopyBackupsTask") => {
                there_and_back::<EtcdCopyBackupsTask>(&parsed(), &path);
                read[1] += 1;
            }
            Some("EtcdOpsTask") => {
                there_and_back::<EtcdOpsTask>(&parsed(), &path);
                read[2] += 1;
            }
            Some(_) | None => {}
        }
    }
    assert!(read[0] > 108 && read[1] > 28 && read[2] > 15, "{read:?}");
}

#[test]
fn unusual_object_deserializes() {
    let etcd = json!({
        "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "Etcd",
        "metadata": { "name": "odd" },
        "spec": {
            "labels": {}, "replicas": 5_000_000_000_i64,
            "etcd": { "metrics": "everything", "quota": 8_589_934_592_i64, "unheardOf": { "a": 1 } },
            "backup": { "deltaSnapshotPeriod": "soon", "fullSnapshotSchedule": "* * * * 9" },
        },
        "status": {
            "members": [{
                "name": "odd-0", "role": "King", "status": "Fine", "reason": "",
                "lastTransitionTime": "yesterday",
            }],
            "upgrade": { "phase": "Levitating", "to": "four", "reason": "NeverHeardOf" },
        },
    });
    let read: Etcd = serde_json::from_value(etcd).unwrap();
    assert_eq!(read.spec.replicas.0, 5_000_000_000);
    assert_eq!(read.spec.etcd.quota.unwrap().0, "8589934592");
    let task = json!({
        "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "EtcdOpsTask",
        "metadata": { "name": "odd" },
        "spec": { "config": { "unheardOf": {} } },
        "status": { "state": "Levitating" },
    });
    let read: EtcdOpsTask = serde_json::from_value(task).unwrap();
    assert_eq!(read.spec.config, druid_api::EtcdOpsTaskConfig::default());
    assert_eq!(read.spec.ttl_seconds_after_finished.0, 3600);
}

/// The template hash and the stored state are derived from the serialized spec.
#[test]
fn omitted_fields_serialize_like_empty_ones() {
    let spec: EtcdSpec = serde_json::from_value(json!({ "replicas": 3 })).unwrap();
    let explicit = json!({ "replicas": 3, "labels": {}, "etcd": {}, "backup": {} });
    assert_eq!(json!(spec), explicit);
}

/// Collects the types, bounds, defaults and validation messages of each field.
fn facts(field: &str, schema: &Value, found: &mut BTreeSet<String>) {
    for (key, value) in schema.as_object().unwrap() {
        match (key.as_str(), value) {
            ("description", _) => {}
            ("properties", Value::Object(fields)) => {
                for (name, inner) in fields {
                    facts(&format!("{field}.{name}"), inner, found);
                }
            }
            ("items", inner) => facts(&format!("{field}[]"), inner, found),
            ("additionalProperties", Value::Object(_)) => {
                facts(&format!("{field}{{}}"), value, found);
            }
            ("x-kubernetes-validations", Value::Array(rules)) => {
                for rule in rules {
                    let below = rule["fieldPath"].as_str().unwrap_or_default();
                    found.insert(format!("{field}{below} rule {}", rule["message"]));
                }
            }
            ("required" | "enum", Value::Array(names)) => {
                let mut names = names.clone();
                names.sort_by_key(Value::to_string);
                found.insert(format!("{field} {key} {}", Value::from(names)));
            }
            (_, _) => drop(found.insert(format!("{field} {key} {value}"))),
        }
    }
}

#[test]
fn etcd_schema_has_all_etcd_druid_fields_and_bounds() {
    let definition = Kind::Etcd.definition().unwrap();
    let schema = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    let mut ours = BTreeSet::new();
    facts("Etcd", schema, &mut ours);
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../operator-core/tests/etcd-druid-output/schema-v0.40.txt");
    let theirs = std::fs::read_to_string(path).unwrap();
    let theirs: BTreeSet<_> = theirs.lines().map(str::to_owned).collect();
    let among = |it: &String, all: &[&str]| all.iter().any(|part| it.contains(part));
    let missing = theirs.difference(&ours);
    let missing: Vec<_> = missing.filter(|it| !among(it, &OTHERWISE)).collect();
    assert!(missing.is_empty(), "{missing:#?}");
    let more = ours.difference(&theirs);
    let more: Vec<_> = more.filter(|it| !among(it, &MORE)).collect();
    assert!(more.is_empty(), "{more:#?}");
}

/// Intended differences from etcd-druid's CRD.
const OTHERWISE: [&str; 6] = [
    // `labels`, `etcd` and `backup` have defaults instead.
    "Etcd.spec required ",
    // Merge strategies of lists and maps, and defaults that the API server applies to pods anyway.
    " x-kubernetes-list-",
    " x-kubernetes-map-type ",
    " default ",
    // Validation rules whose messages differ.
    "field cannot be added or removed dynamically",
    // Added in Kubernetes 1.35.
    ".podCertificate.userAnnotations",
];

/// Intended additions to etcd-druid's CRD.
const MORE: [&str; 32] = [
    r#"Etcd.spec required ["replicas"]"#,
    "Etcd.spec.labels default {}",
    "Etcd.spec.etcd default {}",
    "Etcd.spec.backup default {}",
    "Etcd required ",
    "Etcd.status default ",
    "Etcd.spec.auth",
    "Etcd.spec.etcd.serverOnlyTLS",
    ".sseKMSKeyID",
    "Etcd.spec.backup.encryption",
    "Etcd.spec.backup.secondaryS",
    "EtcdCopyBackupsTask.spec.encryption",
    "EtcdCopyBackupsTask.spec.env",
    "EtcdCopyBackupsTask.spec.serviceAccountName",
    "Etcd.spec.backup.restoreWindow",
    "Etcd.spec.backup.verificationSchedule",
    "Etcd.spec.bootstrap",
    "Etcd.spec.etcd.config",
    "Etcd.spec.maintenance",
    "Etcd.spec.tls",
    "Etcd.spec.imagePullSecrets",
    "Etcd.spec.persistentVolumeClaimRetentionPolicy",
    "Etcd.spec.etcd.additionalAdvertisePeerURLs",
    "additionalAdvertisePeerURLs member name",
    "Etcd.spec.replicas rule ",
    "Etcd.spec.upgrade",
    "Etcd.status.bootstrap",
    "Etcd.status.observedSpec",
    "Etcd.status.upgrade",
    "Etcd.status.version",
    "is an immutable field.",
    ".volumeClaimTemplate.metadata.",
];
