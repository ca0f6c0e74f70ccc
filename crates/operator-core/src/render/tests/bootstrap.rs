//! Tests `spec.bootstrap` and `spec.backup.restoreWindow`.

use super::*;
use crate::etcds::template_hash;

fn store(provider: &str, prefix: &str) -> Value {
    json!({ "provider": provider, "container": "bucket", "prefix": prefix, "secretRef": { "name": prefix } })
}

fn cloned(provider: &str, changes: &[(&str, Value)]) -> api::Etcd {
    let stores = [
        ("/spec/backup/store", store(provider, "own")),
        ("/spec/bootstrap/restore/store", store(provider, "source")),
    ];
    with(&[&stores, changes].concat())
}

fn pod(etcd: &api::Etcd, source_path: &str) -> Result<Value, SpecErrors> {
    let host_paths = HostPaths {
        by_secret: [
            ("own".to_owned(), None),
            ("source".to_owned(), Some(source_path.to_owned())),
        ]
        .into(),
        allowed: Some(vec![BUCKETS.to_owned()]),
        ..HostPaths::default()
    };
    let set = render(&Spec::parse(etcd)?, &host_paths, stateful_set)?;
    Ok(json!(set)["spec"]["template"]["spec"].take())
}

fn assert_sidecar_has(pod: &Value, list: &str, entry: &Value) {
    let all = pod["containers"][1][list].as_array().unwrap();
    assert!(all.contains(entry), "{entry} in {all:?}");
}

#[test]
fn the_source_has_its_own_credentials_and_flags() {
    let target = [
        (
            "/spec/bootstrap/restore/time",
            json!("2026-01-02T15:04:05+01:00"),
        ),
        ("/spec/bootstrap/restore/timeline", json!("2")),
    ];
    let pod = pod(&cloned("S3", &target), BUCKETS).unwrap();
    for flag in [
        "--source-store-prefix=source",
        "--bootstrap-time=2026-01-02T14:04:05Z",
        "--bootstrap-timeline=2",
    ] {
        assert_sidecar_has(&pod, "args", &json!(flag));
    }
    let path = "/var/source-etcd-backup";
    assert_sidecar_has(
        &pod,
        "env",
        &json!({ "name": "SOURCE_AWS_APPLICATION_CREDENTIALS", "value": path }),
    );
    assert!(
        pod["volumes"]
            .to_string()
            .contains(r#""secretName":"source""#)
    );
}

#[test]
fn a_local_source_is_read_only_and_limited_to_the_allowed_host_paths() {
    let etcd = cloned("Local", &[]);
    let allowed = pod(&etcd, BUCKETS).unwrap();
    let mount = json!({ "name": "bootstrap-source-store", "mountPath": "/var/source-bucket", "readOnly": true });
    assert_sidecar_has(&allowed, "volumeMounts", &mount);
    assert!(!allowed["initContainers"].to_string().contains("source"));
    assert_eq!(
        codes_and_fields(&pod(&etcd, "/elsewhere").unwrap_err()),
        [("HostPath", "spec.bootstrap.restore.store.secretRef.name")]
    );
}

#[test]
fn a_used_source_leaves_no_trace() {
    let plain = with(&[("/spec/backup/store", store("S3", "own"))]);
    for phase in ["Starting", "Completed", "Skipped", "OfALaterVersion"] {
        let etcd = cloned("S3", &[("/status/bootstrap/phase", json!(phase))]);
        assert_eq!(pod(&etcd, BUCKETS).unwrap(), pod(&plain, BUCKETS).unwrap());
        assert_eq!(secret_references(&etcd), secret_references(&plain));
    }
}

#[test]
fn an_invalid_source_prevents_all_rendering() {
    let both =
        json!({ "store": store("S3", "source"), "revision": 5, "time": "2026-01-02T15:04:05Z" });
    let existing = json!({ "clientEndpoints": [], "members": [] });
    for (path, value, code) in [
        ("bootstrap/restore", both, "MutuallyExclusive"),
        ("bootstrap/restore/revision", json!(0), "Number"),
        ("bootstrap/restore/time", json!("15m ago"), "RestoreTime"),
        ("bootstrap/restore/timeline", json!("latest"), "Timeline"),
        (
            "bootstrap/restore/store/provider",
            Value::Null,
            "UnknownProvider",
        ),
        (
            "bootstrap/restore/store/container",
            Value::Null,
            "NoContainer",
        ),
        ("backup/store", store("aws", "/source/"), "SameStore"),
        (
            "backup/env",
            json!([{ "name": "SOURCE_STORAGE_CONTAINER" }]),
            "Taken",
        ),
        (
            "etcd/bootstrapWithExistingCluster",
            existing,
            "MutuallyExclusive",
        ),
        (
            "externallyManagedMemberAddresses",
            json!(["a"]),
            "MutuallyExclusive",
        ),
    ] {
        let problems =
            Spec::parse(&cloned("S3", &[(&format!("/spec/{path}"), value)])).unwrap_err();
        assert_eq!(problems.0[0].code(), code, "{path}");
    }
    assert_eq!(
        Spec::problems(&cloned("ECS", &[]))[0].code(),
        "TwoCredentials"
    );
}

#[test]
fn the_restore_window_is_validated_and_changes_the_member_template() {
    let of = |window| {
        with(&[
            ("/spec/backup/store", store("S3", "own")),
            ("/spec/backup/restoreWindow", window),
        ])
    };
    let (day, none) = (of(json!("24h")), of(Value::Null));
    assert_sidecar_has(
        &pod(&day, BUCKETS).unwrap(),
        "args",
        &json!("--restore-window=24h0m0s"),
    );
    assert_ne!(
        template_hash(&day.spec).unwrap(),
        template_hash(&none.spec).unwrap()
    );
    assert_eq!(
        Spec::problems(&of(json!("1d")))[0].field(),
        "spec.backup.restoreWindow"
    );
}
