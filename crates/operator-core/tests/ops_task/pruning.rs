//! Tasks under etcd-druid's CRD, which prunes the fields that only druid has.

use druid_api::{EtcdOpsTask, EtcdOpsTaskConfig, EtcdOpsTaskStatus, names};
use druid_operator_core::ops_task::{Kind, Task, Unsupported};
use serde_json::{Value, json};

const RECOVERY: &str = r#"{"recoverFromQuorumLoss":{}}"#;
const LOSSY_RECOVERY: &str = r#"{"recoverFromQuorumLoss":{"allowDataLoss":true}}"#;

fn task(config: &Value, annotations: &Value) -> EtcdOpsTask {
    serde_json::from_value(json!({
        "metadata": { "name": "t", "uid": "u", "annotations": annotations },
        "spec": { "etcdName": "main", "config": config },
    }))
    .unwrap()
}

fn placeholder() -> Value {
    json!({ "onDemandSnapshot": { "type": "delta" } })
}

fn confirmed(config: &str) -> Value {
    json!({ names::TASK_CONFIG: config, names::CONFIRM_RECOVERY: "true" })
}

fn status(state: &str) -> EtcdOpsTaskStatus {
    serde_json::from_value(json!({
        "state": state, "failedAttempts": 4, "result": { "recoveredFrom": "main-1" },
        "lastOperation": {
            "type": "Execution", "state": "InProgress", "description": "d", "runID": "u",
            "lastUpdateTime": "2026-01-01T00:00:00Z",
        },
    }))
    .unwrap()
}

/// The task after a status write, as etcd-druid's CRD returns it.
fn written(mut task: EtcdOpsTask, state: &str) -> EtcdOpsTask {
    task.status = Some(EtcdOpsTaskStatus {
        result: None,
        failed_attempts: None,
        ..task.status_to_store(status(state))
    });
    task.spec.config = EtcdOpsTaskConfig {
        on_demand_snapshot: task.spec.config.on_demand_snapshot,
        ..EtcdOpsTaskConfig::default()
    };
    task
}

fn annotated(mut task: EtcdOpsTask, annotations: Value) -> EtcdOpsTask {
    task.metadata.annotations = serde_json::from_value(annotations).unwrap();
    task
}

#[test]
fn pruned_config_and_status_are_restored() {
    let original = task(&RECOVERY.parse().unwrap(), &Value::Null);
    let restored = written(original.clone(), "InProgress").restored();
    assert_eq!(restored.spec, original.spec);
    assert_eq!(restored.status, Some(status("InProgress")));
    assert_eq!(restored.clone().restored(), restored);
}

#[test]
fn a_task_without_preserved_fields_is_unchanged() {
    let mut old = task(&RECOVERY.parse().unwrap(), &Value::Null);
    old.status = Some(status("Succeeded"));
    assert_eq!(old.clone().restored(), old);
}

#[test]
fn the_annotation_replaces_the_placeholder() {
    let original = task(&LOSSY_RECOVERY.parse().unwrap(), &json!({}));
    let sent = original.clone().with_config_in_annotation();
    assert!(sent.spec.config.is_placeholder());
    assert_eq!(sent.restored().restored(), original);
}

#[test]
fn a_recovery_in_the_annotation_needs_confirmation() {
    let unconfirmed = task(&placeholder(), &json!({ names::TASK_CONFIG: RECOVERY }));
    assert_eq!(Task::of(&unconfirmed).wanted, Err(Unsupported::Unconfirmed));
    let wanted = Task::of(&annotated(unconfirmed, confirmed(RECOVERY))).wanted;
    assert!(matches!(wanted.unwrap().kind, Kind::Recovery(_)));
}

#[test]
fn annotation_edits_do_not_change_an_admitted_task() {
    for state in ["Pending", "InProgress", "Failed"] {
        for before in [confirmed(RECOVERY), Value::Null] {
            let admitted = written(task(&placeholder(), &before), state);
            let config = admitted.effective_config();
            assert_eq!(config, task(&placeholder(), &before).effective_config());
            for after in [confirmed(LOSSY_RECOVERY), confirmed("{"), Value::Null] {
                let edited = annotated(admitted.clone(), after);
                assert_eq!(edited.effective_config(), config, "{state}");
                assert_eq!(written(edited, state).effective_config(), config);
            }
        }
    }
}

#[test]
fn an_invalid_annotation_never_runs_the_placeholder() {
    let full = json!({ "onDemandSnapshot": { "type": "full" } });
    let misspelled = r#"{"onDemandMaintenance":{"etcdCompaction":true,"revision":5}}"#;
    for (config, text, message) in [
        (placeholder(), "{", "EOF while parsing"),
        (placeholder(), "[]", "expected a map"),
        (placeholder(), "{}", "specifies no operation"),
        (placeholder(), r#"{"x":{}}"#, r#"unknown field "x""#),
        (placeholder(), misspelled, "onDemandMaintenance.revision"),
        (placeholder(), &full.to_string(), "belongs in spec.config"),
        (full, RECOVERY, "must be the placeholder"),
    ] {
        let invalid = task(&config, &confirmed(text));
        let error = Task::of(&invalid.clone().restored()).wanted.unwrap_err();
        assert!(error.to_string().contains(message), "{text}: {error}");
        if config == placeholder() {
            let rejected = written(invalid, "Rejected").restored();
            assert_eq!(rejected.spec.config, EtcdOpsTaskConfig::default());
        }
    }
}
