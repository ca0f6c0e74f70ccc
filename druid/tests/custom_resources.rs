//! Tests that the API server validates objects under druid's CRDs as it does under those of etcd-druid v0.37.1 and
//! v0.39.2.

use std::process::Command;

use kube::api::{Api, DeleteParams, DynamicObject, Patch, PatchParams, PostParams};
use kube::{Client, Error};
use serde_json::{Value, json};
use test_support::cluster::Cluster;
use test_support::druid_binary;
use test_support::kube_api::{client, define, goldens, resources, yaml, yaml_files};

#[test]
fn crds_are_printed_by_any_of_their_names() {
    let crds = |names: &[&str]| {
        let mut druid = Command::new(druid_binary());
        druid.arg("crds").args(names).output().unwrap()
    };
    for (names, kinds) in [
        (&["etcds"][..], &["Etcd"][..]),
        (&["eot"], &["EtcdOpsTask"]),
        (
            &["etcdcopybackupstasks.druid.gardener.cloud", "etcd"],
            &["EtcdCopyBackupsTask", "Etcd"],
        ),
    ] {
        let printed = crds(names);
        let text = String::from_utf8(printed.stdout).unwrap();
        let printed: Vec<Value> = serde_saphyr::from_multiple(&text).unwrap();
        let found: Vec<&str> = printed
            .iter()
            .map(|it| it["spec"]["names"]["kind"].as_str().unwrap())
            .collect();
        assert_eq!(found, kinds);
    }
    let refused = crds(&["pods"]);
    assert_eq!(refused.status.code(), Some(64));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("etcdopstasks"));
}

#[tokio::test]
async fn etcd_druid_objects_are_accepted_and_preserved() {
    let cluster = Cluster::shared();
    let client = client(&cluster).await;
    define(&client).await;
    cluster.kubectl(&["create", "namespace", "golden"]);
    let mut taken = 0;
    for folder in ["specs", "specs-copy", "specs-ops"] {
        for path in yaml_files(&goldens().join(folder)) {
            let given = yaml(&path);
            let answer = create(&client, "golden", &given).await;
            let stored = answer.unwrap_or_else(|answer| panic!("{}: {answer}", path.display()));
            assert_eq!(
                stored["spec"],
                defaulted(&given),
                "{}: what is stored is not what was given",
                path.display()
            );
            taken += 1;
        }
    }
    assert_eq!(taken, 54 + 14 + 11);
}

/// The defaults that the CRDs apply.
fn defaulted(given: &Value) -> Value {
    let mut spec = given["spec"].clone();
    if given["kind"] == "EtcdOpsTask" {
        fill(&mut spec, "ttlSecondsAfterFinished", 3600);
        let snapshot = &mut spec["config"]["onDemandSnapshot"];
        fill(snapshot, "timeoutSecondsDelta", 60);
        fill(snapshot, "timeoutSecondsFull", 900);
    }
    spec
}

fn fill(object: &mut Value, key: &str, value: i64) {
    if object[key].is_null() {
        object[key] = json!(value);
    }
}

#[tokio::test]
async fn validation_responses_match_etcd_druid() {
    let cluster = Cluster::shared();
    let client = client(&cluster).await;
    define(&client).await;
    cluster.kubectl(&["create", "namespace", "answers"]);
    let mut cases = Vec::new();
    for file in ["api-server-answers.yaml", "api-server-answers-v0.39.yaml"] {
        let Value::Array(more) = yaml(&goldens().join("rejected").join(file)) else {
            panic!("a list of cases");
        };
        cases.extend(more);
    }
    let mut wrong = Vec::new();
    // druid's CRD has defaults for these fields.
    let is_defaulted =
        |case: &Value| case["case"] == "missing-labels" || case["case"] == "missing-backup";
    for case in cases.iter().filter(|case| !is_defaulted(case)) {
        let expected = json!({
            "code": case["code"], "message": case["message"], "causes": case["causes"],
        });
        let found = answer(&client, case).await;
        if found != expected {
            wrong.push(format!("{}:\n  {expected}\n  {found}", case["case"]));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert_eq!(cases.len(), 57 + 83);
}

#[tokio::test]
async fn managed_certificates_allow_a_source_with_tls_but_no_privileged_common_name() {
    let cluster = Cluster::shared();
    let client = client(&cluster).await;
    define(&client).await;
    cluster.kubectl(&["create", "namespace", "managed-target"]);

    let source = json!({
        "clientEndpoints": ["https://source:2379"],
        "members": [{ "name": "source-0", "peerUrls": ["https://source:2380"] }],
    });
    for (is_managed, common_name, is_accepted) in [
        (false, "source-client-tls", false),
        (true, "root", false),
        (true, "source-client-tls", true),
    ] {
        let spec = json!({
            "replicas": 1,
            "tls": { "managed": is_managed, "clientCommonName": common_name },
            "etcd": { "bootstrapWithExistingCluster": source },
        });
        let created = create(&client, "managed-target", &object("Etcd", &spec)).await;
        assert_eq!(created.is_ok(), is_accepted, "{spec}");
    }
}

#[tokio::test]
async fn omitted_fields_are_stored_as_etcd_druid_requires_them() {
    let cluster = Cluster::shared();
    let client = client(&cluster).await;
    define(&client).await;
    cluster.kubectl(&["create", "namespace", "omitted"]);

    let smallest = object("Etcd", &json!({ "replicas": 3 }));
    let stored = create(&client, "omitted", &smallest).await.unwrap();
    let explicit = json!({ "replicas": 3, "labels": {}, "etcd": {}, "backup": {} });
    assert_eq!(stored["spec"], explicit);

    // A new generation would start a reconcile when a user removes the empty fields from a manifest.
    let etcds = resources(&client, "omitted", "Etcd");
    let params = PatchParams::default();
    let removal = json!({ "spec": { "labels": null, "etcd": null, "backup": null } });
    let patched = etcds.patch("main", &params, &Patch::Merge(&removal)).await;
    assert_eq!(patched.unwrap().metadata.generation, Some(1));

    // This transition rule runs only if the old object has `spec.etcd`.
    let source = json!({
        "clientEndpoints": ["http://source:2379"],
        "members": [{ "name": "source-0", "peerUrls": ["http://source:2380"] }],
    });
    let join = json!({ "spec": { "etcd": { "bootstrapWithExistingCluster": source } } });
    let patched = etcds.patch("main", &params, &Patch::Merge(&join)).await;
    let message = patched.unwrap_err().to_string();
    assert!(message.contains("cannot be added after"), "{message}");
}

/// Sends the request of a case, and returns the response.
async fn answer(client: &Client, case: &Value) -> Value {
    let name = case["case"].as_str().unwrap();
    let (kind, called) = match name.split('-').next() {
        Some("opstask") => ("EtcdOpsTask", "t"),
        Some("copytask") => ("EtcdCopyBackupsTask", "t"),
        Some("transition") => ("Etcd", "trans"),
        Some(_) | None => ("Etcd", "main"),
    };
    let object = |spec: &Value| {
        json!({
            "apiVersion": "druid.gardener.cloud/v1alpha1",
            "kind": kind,
            "metadata": { "name": called },
            "spec": spec,
        })
    };
    let of_kind = resources(client, "answers", kind);
    let (code, answered) = if kind == "Etcd" && called == "trans" {
        let mut stored = create(client, "answers", &object(&case["spec"]["old"]))
            .await
            .unwrap();
        if let Some(conditions) = case["conditions"].as_array() {
            stored = with_conditions(&of_kind, conditions).await;
        }
        stored["spec"] = case["spec"]["new"].clone();
        let changed: DynamicObject = serde_json::from_value(stored).unwrap();
        let answer = of_kind
            .replace(called, &PostParams::default(), &changed)
            .await;
        (200, answer.map(drop).map_err(|error| said(&error)))
    } else {
        let answer = create(client, "answers", &object(&case["spec"])).await;
        // An accepted object is stored unchanged.
        if let Ok(stored) = &answer
            && kind == "Etcd"
        {
            let kept = if case["stored"].is_null() {
                &case["spec"]
            } else {
                &case["stored"]
            };
            assert_eq!(&stored["spec"], kept, "{name}");
        }
        (201, answer.map(drop))
    };
    match of_kind.delete(called, &DeleteParams::default()).await {
        Ok(_) => {}
        Err(Error::Api(status)) if status.code == 404 => {}
        Err(error) => panic!("{name}: {error}"),
    }
    match answered {
        Ok(()) => json!({ "code": code, "message": null, "causes": [] }),
        Err(output) => output,
    }
}

/// Writes conditions as an operator does.
async fn with_conditions(etcds: &Api<DynamicObject>, conditions: &[Value]) -> Value {
    let then = "2026-01-01T00:00:00Z";
    let written = conditions.iter().map(|it| {
        json!({
            "type": it["type"], "status": it["status"], "reason": it["reason"], "message": "",
            "lastTransitionTime": then, "lastUpdateTime": then,
        })
    });
    let status = json!({ "status": { "conditions": written.collect::<Vec<_>>() } });
    let patch = Patch::Merge(&status);
    let params = PatchParams::default();
    let written = etcds.patch_status("trans", &params, &patch).await.unwrap();
    serde_json::to_value(written).unwrap()
}

/// Creates an object. Returns the stored object or the error response.
async fn create(client: &Client, namespace: &str, object: &Value) -> Result<Value, Value> {
    let api = resources(client, namespace, object["kind"].as_str().unwrap());
    let object: DynamicObject = serde_json::from_value(object.clone()).unwrap();
    match api.create(&PostParams::default(), &object).await {
        Ok(stored) => Ok(serde_json::to_value(stored).unwrap()),
        Err(error) => Err(said(&error)),
    }
}

fn said(error: &Error) -> Value {
    let Error::Api(status) = error else {
        panic!("no answer: {error}");
    };
    let causes = status.details.as_ref().map(|details| {
        details
            .causes
            .iter()
            .map(|it| json!({ "field": it.field, "message": it.message, "reason": it.reason }))
            .collect::<Vec<_>>()
    });
    json!({ "code": status.code, "message": status.message, "causes": causes.unwrap_or_default() })
}

/// Each case lists the text expected in the response.
#[tokio::test]
async fn additional_validation_rules_are_enforced() {
    let cluster = Cluster::shared();
    let client = client(&cluster).await;
    define(&client).await;
    cluster.kubectl(&["create", "namespace", "rules"]);
    let delta = json!({ "type": "delta", "isFinal": true });
    let full = json!({ "type": "full", "isFinal": true });
    for (config, refused) in [
        (json!({ "onDemandSnapshot": full }), None),
        (
            json!({ "onDemandSnapshot": delta }),
            Some("isFinal must be false (or omitted) when type is 'delta'"),
        ),
        (
            json!({ "onDemandSnapshot": full, "recoverFromQuorumLoss": {} }),
            Some("must have at most 1 item"),
        ),
        (json!({ "unheardOf": {} }), Some("at least 1 properties")),
        (
            json!({ "onDemandMaintenance": { "etcdCompaction": true } }),
            None,
        ),
        (
            json!({ "onDemandMaintenance": { "etcdCompaction": false } }),
            Some("etcdCompaction or etcdDefragmentation must be true"),
        ),
        (
            json!({ "recoverFromQuorumLoss": { "podReadyTimeout": "soon" } }),
            Some("should match"),
        ),
        (json!({ "onDemandSnapshotCompaction": {} }), None),
    ] {
        let task = object(
            "EtcdOpsTask",
            &json!({ "config": config, "etcdName": "main" }),
        );
        check(&client, &task, refused).await;
    }
    for (replicas, refused) in [
        (9, None),
        (10, Some("etcd.spec.replicas must be at most 9")),
    ] {
        let mut etcd = minimal();
        etcd["spec"]["replicas"] = json!(replicas);
        check(&client, &etcd, refused).await;
    }
    for (backup, refused) in [
        (
            json!({ "deltaSnapshotPeriod": "10m", "garbageCollectionPeriod": "600s" }),
            Some(
                "etcd.spec.backup.garbageCollectionPeriod must be greater than etcd.spec.backup.deltaSnapshotPeriod",
            ),
        ),
        // Clients must handle this value.
        (json!({ "port": 2_147_483_648_i64 }), None),
        // Null omits the field.
        (json!({ "port": null }), None),
        (json!({ "deltaSnapshotMemoryLimit": 104_857_600 }), None),
    ] {
        let mut etcd = minimal();
        etcd["spec"]["backup"] = backup;
        check(&client, &etcd, refused).await;
    }
}

fn object(kind: &str, spec: &Value) -> Value {
    json!({
        "apiVersion": "druid.gardener.cloud/v1alpha1",
        "kind": kind,
        "metadata": { "name": "main" },
        "spec": spec,
    })
}

fn minimal() -> Value {
    let spec = json!({ "labels": { "a": "b" }, "replicas": 3, "etcd": {}, "backup": {} });
    object("Etcd", &spec)
}

async fn check(client: &Client, object: &Value, refused: Option<&str>) {
    match (create(client, "rules", object).await, refused) {
        (Ok(stored), None) => {
            let kind = stored["kind"].as_str().unwrap();
            let api = resources(client, "rules", kind);
            api.delete("main", &DeleteParams::default()).await.unwrap();
        }
        (Err(output), Some(refused)) => {
            let message = output["message"].as_str().unwrap();
            assert!(message.contains(refused), "{message}");
        }
        (answer, refused) => panic!("{object}: {answer:?}, expected {refused:?}"),
    }
}

#[tokio::test]
async fn status_scale_and_columns_are_served() {
    let cluster = Cluster::shared();
    let client = client(&cluster).await;
    define(&client).await;
    cluster.kubectl(&["create", "namespace", "served"]);
    let etcds = resources(&client, "served", "Etcd");
    let mut etcd = minimal();
    etcd["spec"]["upgrade"] = json!({ "enabled": false, "paused": true, "holdLast": true });
    let stored = create(&client, "served", &etcd).await.unwrap();
    assert_eq!(stored["spec"], etcd["spec"]);

    let status = json!({ "status": {
        "ready": true, "replicas": 2, "selector": "a=b",
        "conditions": [{
            "type": "Ready", "status": "True", "reason": "Quorate", "message": "",
            "lastTransitionTime": "2026-11-24T10:20:30Z", "lastUpdateTime": "2026-11-24T10:20:30Z",
        }],
        "upgrade": { "phase": "Rolling", "reason": "ComingUp" },
        "version": "3.4.34,3.5.27",
    }});
    let params = PatchParams::default();
    etcds
        .patch_status("main", &params, &Patch::Merge(&status))
        .await
        .unwrap();
    let scale = etcds.get_scale("main").await.unwrap();
    assert_eq!(scale.spec.unwrap().replicas, Some(3));
    let scaled = scale.status.unwrap();
    assert_eq!(
        (scaled.replicas, scaled.selector),
        (2, Some("a=b".to_owned()))
    );
    let fewer = json!({ "spec": { "replicas": -1 } });
    let answer = etcds
        .patch_scale("main", &params, &Patch::Merge(&fewer))
        .await;
    let message = answer.unwrap_err().to_string();
    assert!(
        message.contains("should be a non-negative integer"),
        "{message}"
    );

    let columns = |kind: &str| {
        let wide = cluster.kubectl(&["get", kind, "-n", "served", "-o", "wide"]);
        let lines: Vec<Vec<String>> = wide
            .lines()
            .map(|line| line.split("  ").filter(|it| !it.is_empty()))
            .map(|words| words.map(|it| it.trim().to_owned()).collect())
            .collect();
        lines
    };
    let etcds = columns("etcds");
    let expected = "NAME,READY,QUORATE,ALL MEMBERS READY,BACKUP READY,CLUSTER ID MISMATCH,AGE,\
                    CLUSTER SIZE,CURRENT REPLICAS,READY REPLICAS,UPGRADE,UPGRADE REASON,VERSION";
    assert_eq!(etcds[0].join(","), expected);
    assert_eq!(etcds[1][..3], ["main", "true", "True"]);
    assert!(etcds[1].ends_with(&["Rolling", "ComingUp", "3.4.34,3.5.27"].map(str::to_owned)));
    let default_columns = cluster.kubectl(&["get", "etcds", "-n", "served"]);
    assert!(default_columns.contains("Rolling"), "{default_columns}");
    let task = json!({ "config": { "onDemandSnapshot": { "type": "full" } }, "etcdName": "main" });
    create(&client, "served", &object("EtcdOpsTask", &task))
        .await
        .unwrap();
    assert_eq!(columns("eot")[0].join(","), "NAME,STATE,ETCD,AGE,PHASE,TTL");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_member_start_timeout_must_be_a_positive_duration() {
    let cluster = Cluster::shared();
    let client = client(&cluster).await;
    define(&client).await;
    cluster.kubectl(&["create", "namespace", "timeout"]);
    for timeout in ["0s", "10", "-1m", "9999999h", "10m"] {
        let mut etcd = minimal();
        etcd["spec"]["upgrade"] = json!({ "memberStartTimeout": timeout });
        let created = create(&client, "timeout", &etcd).await;
        assert_eq!(created.is_ok(), timeout == "10m", "{timeout}");
    }
}
