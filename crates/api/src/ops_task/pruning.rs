//! Tasks under etcd-druid's CRD, which Gardener can reinstall at any time. That CRD prunes `status.result`,
//! `status.failedAttempts`, and every `spec.config` except `onDemandSnapshot`.
//!
//! A client puts any other config into the annotation [`names::TASK_CONFIG`], beside a placeholder in `spec.config`.
//! With every status write, the operator appends the config and the prunable status fields to
//! `status.lastOperation.runID`, a string that both CRDs keep. An annotation would be the wrong place for that copy:
//! it needs a second write, and whoever edits or replaces the task could change a recovery that is in progress.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use serde_with_macros::skip_serializing_none;
use thiserror::Error;

use super::{
    EtcdOpsTask, EtcdOpsTaskConfig, EtcdOpsTaskStatus, OnDemandSnapshot, TaskResult, a_minute,
    quarter_of_an_hour,
};
use crate::names;

/// The snapshot type of the placeholder. An operator that ignores the annotation takes a harmless delta snapshot.
const PLACEHOLDER_TYPE: &str = "delta";

/// What follows the task's UID and a space in `status.lastOperation.runID`.
#[skip_serializing_none]
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Preserved {
    config: Option<EtcdOpsTaskConfig>,
    failed_attempts: Option<i64>,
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
    pub fn is_placeholder(&self) -> bool {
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
