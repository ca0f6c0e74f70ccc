//! Builds the merge patches that change finalizers.
//!
//! A merge patch replaces the whole list. Each patch therefore names the resource version that it is based on, so that it
//! cannot drop a finalizer that another controller has added since.

use kube::api::ObjectMeta;
use serde_json::{Value, json};

pub(crate) fn has(metadata: &ObjectMeta, finalizer: &str) -> bool {
    let mut finalizers = metadata.finalizers.iter().flatten();
    finalizers.any(|name| name == finalizer)
}

pub(crate) fn addition(metadata: &ObjectMeta, finalizer: &str) -> Value {
    let mut finalizers = others(metadata, finalizer);
    finalizers.push(finalizer.to_owned());
    replacement(metadata.resource_version.as_deref(), &finalizers)
}

pub(crate) fn removal(metadata: &ObjectMeta, finalizer: &str) -> Value {
    let finalizers = others(metadata, finalizer);
    replacement(metadata.resource_version.as_deref(), &finalizers)
}

pub(crate) fn replacement(resource_version: Option<&str>, finalizers: &[String]) -> Value {
    json!({ "metadata": { "resourceVersion": resource_version, "finalizers": finalizers } })
}

fn others(metadata: &ObjectMeta, finalizer: &str) -> Vec<String> {
    let mut finalizers = metadata.finalizers.clone().unwrap_or_default();
    finalizers.retain(|name| name != finalizer);
    finalizers
}
