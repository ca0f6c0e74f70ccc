//! Recognizes the objects that a recovery must not create: those that a controller derives, and finished work.

use serde_json::Value;

use super::manifest::ExportWarning;
use super::ownership::is_deployed;
use crate::key::ObjectKey;

/// The built-in resources that are exported even if a controller owns them. A controller would generate another
/// password or provision an empty volume, and the content of a namespace cannot wait for a controller.
const IRREPLACEABLE: [&str; 5] = [
    "configmaps",
    "namespaces",
    "persistentvolumeclaims",
    "persistentvolumes",
    "secrets",
];
const HOOK_ANNOTATIONS: [&str; 2] = ["helm.sh/hook", "argocd.argoproj.io/hook"];
/// A Job has one of these conditions once its outcome is decided.
const FINAL_CONDITIONS: [&str; 4] = ["Complete", "Failed", "FailureTarget", "SuccessCriteriaMet"];
/// The usual names of the status field in which a task, such as a pipeline run or a restore, records its end.
const COMPLETION_FIELDS: [&str; 3] = ["completionTime", "completionTimestamp", "finishedAt"];

#[derive(Debug)]
pub(super) enum Omission {
    Silent,
    Reported(ExportWarning),
}

/// Returns `None` for an object that belongs in the export.
pub(super) fn omission(key: &ObjectKey<'_>, object: &Value) -> Option<Omission> {
    if is_derived(key, object) {
        return Some(Omission::Silent);
    }

    match key.resource {
        "jobs" | "pods" => workload_omission(object),
        _ if is_extension(key) && has_completion_time(object) => {
            Some(Omission::Reported(ExportWarning::FinishedTask))
        }
        _ => None,
    }
}

/// Returns whether an object is the `ServiceAccount` that Kubernetes creates in each namespace, without any setting.
pub fn is_plain_default_account(object: &Value) -> bool {
    let settings = [
        "/automountServiceAccountToken",
        "/imagePullSecrets",
        "/metadata/annotations",
        "/metadata/labels",
        "/secrets",
    ];

    object["apiVersion"] == "v1"
        && object["kind"] == "ServiceAccount"
        && object["metadata"]["name"] == "default"
        && settings
            .iter()
            .all(|setting| object.pointer(setting).is_none())
}

/// Returns whether a controller recreates an object without any loss.
pub fn is_derived(key: &ObjectKey<'_>, object: &Value) -> bool {
    if IRREPLACEABLE.contains(&key.resource) {
        return false;
    }

    let mut owners = object["metadata"]["ownerReferences"]
        .as_array()
        .into_iter()
        .flatten();
    if is_extension(key) {
        // A custom resource may hold the only copy of its data, unless it describes a pod that is gone.
        return owners.any(|owner| owner["apiVersion"] == "v1" && owner["kind"] == "Pod");
    }
    is_plain_default_account(object) || owners.any(|owner| owner["controller"] == true)
}

/// Custom resources, CRDs and `APIServices` have a group in their keys.
fn is_extension(key: &ObjectKey<'_>) -> bool {
    key.resource.contains('/')
}

fn workload_omission(workload: &Value) -> Option<Omission> {
    // A hook belongs to one deployment, and the next deployment creates its own.
    let annotations = &workload["metadata"]["annotations"];
    if HOOK_ANNOTATIONS
        .iter()
        .any(|name| annotations[name].is_string())
    {
        return Some(Omission::Silent);
    }

    if !has_finished(&workload["status"]) {
        None
    } else if is_deployed(workload) {
        Some(Omission::Reported(ExportWarning::RunsAtNextDeployment))
    } else {
        Some(Omission::Silent)
    }
}

/// Reads the phase of a Pod, or the conditions of a Job.
fn has_finished(status: &Value) -> bool {
    let mut conditions = status["conditions"].as_array().into_iter().flatten();
    matches!(status["phase"].as_str(), Some("Succeeded" | "Failed")) || conditions.any(is_final)
}

fn is_final(condition: &Value) -> bool {
    condition["status"] == "True"
        && FINAL_CONDITIONS
            .iter()
            .any(|name| condition["type"] == *name)
}

fn has_completion_time(object: &Value) -> bool {
    COMPLETION_FIELDS
        .iter()
        .any(|field| object["status"][field].is_string())
}
