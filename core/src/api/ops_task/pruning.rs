//! Tasks under etcd-druid's CRD, which Gardener can reinstall at any time. That CRD prunes `status.result`,
//! `status.failedAttempts`, and every `spec.config` except `onDemandSnapshot`.
//!
//! A client puts any other config into the annotation [`names::TASK_CONFIG`], beside a placeholder in `spec.config`.
//! With every status write, the operator appends the config and the prunable status fields to
//! `status.lastOperation.runID`, a string that both CRDs keep. An annotation would be the wrong place for that copy:
//! it needs a second write, and whoever edits or replaces the task could change a recovery that is in progress.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use thiserror::Error;

use super::{
    EtcdOpsTask, EtcdOpsTaskConfig, EtcdOpsTaskStatus, OnDemandSnapshot, TaskResult, a_minute,
    quarter_of_an_hour,
};
use crate::api::names;

/// The snapshot type of the placeholder. An operator that ignores the annotation takes a harmless delta snapshot.
const PLACEHOLDER_TYPE: &str = "delta";

/// What follows the task's UID and a space in `status.lastOperation.runID`.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Preserved {
    #[serde(skip_serializing_if = "Option::is_none")]
    config: Option<EtcdOpsTaskConfig>,
    #[serde(skip_serializing_if = "Option::is_none")]
    failed_attempts: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    result: Option<TaskResult>,
}

/// Why the annotation [`names::TASK_CONFIG`] is invalid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum InvalidConfigAnnotation {
    /// The value is not a `spec.config` in JSON.
    #[error("{0}")]
    Malformed(String),
    /// The value has a field that `spec.config` does not have.
    #[error("unknown field {0:?}")]
    UnknownField(String),
    /// The value is a config that every CRD accepts.
    #[error("onDemandSnapshot belongs in spec.config")]
    Snapshot,
    /// `spec.config` specifies an operation of its own.
    #[error("spec.config must be the placeholder onDemandSnapshot with type delta")]
    NoPlaceholder,
}

impl EtcdOpsTask {
    /// Restores the fields that the CRD may have pruned. A task with an invalid annotation keeps its placeholder.
    #[must_use]
    pub fn restored(mut self) -> Self {
        let preserved = self.preserved().unwrap_or_default();
        if let Ok(config) = self.effective_config() {
            self.spec.config = config;
            if let Some(annotations) = &mut self.metadata.annotations {
                annotations.remove(names::TASK_CONFIG);
            }
        }
        if let Some(status) = &mut self.status {
            status.result = status.result.take().or(preserved.result);
            status.failed_attempts = status.failed_attempts.or(preserved.failed_attempts);
            if let Some(operation) = &mut status.last_operation
                && let Some(end) = operation.run_id.find(' ')
            {
                operation.run_id.truncate(end);
            }
        }
        self
    }

    /// The config to run. The annotation is read only until the operator first writes the status, so a later edit
    /// has no effect.
    pub fn effective_config(&self) -> Result<EtcdOpsTaskConfig, InvalidConfigAnnotation> {
        let config = &self.spec.config;
        let is_replaceable = config.is_placeholder() || *config == EtcdOpsTaskConfig::default();
        let admitted = self.preserved().and_then(|it| it.config);
        if let Some(admitted) = admitted.filter(|_| is_replaceable) {
            return Ok(admitted);
        }
        let state = self.status.as_ref().and_then(|it| it.state.as_deref());
        let annotations = self.metadata.annotations.as_ref();
        match (annotations.and_then(|it| it.get(names::TASK_CONFIG)), state) {
            (Some(text), None) if is_replaceable => parse(text),
            (Some(_), None) => Err(InvalidConfigAnnotation::NoPlaceholder),
            (None, _) | (_, Some(_)) => Ok(config.clone()),
        }
    }

    /// `status` as it must be written to this task, so that [`Self::restored`] can undo any pruning.
    pub fn status_to_store(&self, mut status: EtcdOpsTaskStatus) -> EtcdOpsTaskStatus {
        // A task with an invalid annotation gets an empty config, so that its placeholder is never run.
        let config = self.effective_config().unwrap_or_default();
        let preserved = Preserved {
            config: Some(config).filter(|it| it.on_demand_snapshot.is_none()),
            failed_attempts: status.failed_attempts,
            result: status.result.clone(),
        };
        if let Some(operation) = &mut status.last_operation
            && preserved != Preserved::default()
        {
            let uid = self.metadata.uid.as_deref().unwrap_or_default();
            operation.run_id = format!("{uid} {}", json!(preserved));
        }
        status
    }

    /// This task in the form that etcd-druid's CRD accepts: the config in the annotation, beside the placeholder.
    #[must_use]
    pub fn with_config_in_annotation(mut self) -> Self {
        let config = json!(self.spec.config).to_string();
        let annotations = self.metadata.annotations.get_or_insert_default();
        annotations.insert(names::TASK_CONFIG.to_owned(), config);
        self.spec.config = EtcdOpsTaskConfig {
            on_demand_snapshot: Some(OnDemandSnapshot {
                kind: PLACEHOLDER_TYPE.to_owned(),
                is_final: None,
                timeout_seconds_delta: a_minute(),
                timeout_seconds_full: quarter_of_an_hour(),
            }),
            ..EtcdOpsTaskConfig::default()
        };
        self
    }

    fn preserved(&self) -> Option<Preserved> {
        let operation = self.status.as_ref()?.last_operation.as_ref()?;
        let (_, json) = operation.run_id.split_once(' ')?;
        serde_json::from_str(json).ok()
    }
}

impl EtcdOpsTaskConfig {
    fn is_placeholder(&self) -> bool {
        let snapshot = self.on_demand_snapshot.as_ref();
        snapshot.is_some_and(|it| it.kind == PLACEHOLDER_TYPE)
    }
}

/// The API server does not validate annotations. A misspelled `compactionRevision` must not compact all history.
fn parse(text: &str) -> Result<EtcdOpsTaskConfig, InvalidConfigAnnotation> {
    let malformed = |it: serde_json::Error| InvalidConfigAnnotation::Malformed(it.to_string());
    let given: serde_json::Map<String, Value> = serde_json::from_str(text).map_err(malformed)?;
    let given = Value::Object(given);
    let config = EtcdOpsTaskConfig::deserialize(&given).map_err(malformed)?;
    let known = serde_json::to_value(&config).map_err(malformed)?;
    if let Some(field) = unknown_field(&given, &known) {
        return Err(InvalidConfigAnnotation::UnknownField(field));
    }
    if config.on_demand_snapshot.is_some() {
        return Err(InvalidConfigAnnotation::Snapshot);
    }
    Ok(config)
}

/// The path of the first field of `given` that `known` lacks.
fn unknown_field(given: &Value, known: &Value) -> Option<String> {
    let mut fields = given.as_object()?.iter().filter(|(_, it)| !it.is_null());
    fields.find_map(|(name, value)| match known.get(name) {
        Some(known) => unknown_field(value, known).map(|inner| format!("{name}.{inner}")),
        None => Some(name.clone()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operator::ops_task::{Kind, Task, Unsupported};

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
}
