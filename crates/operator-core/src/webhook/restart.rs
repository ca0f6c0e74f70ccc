//! Recognizes the update of a StatefulSet that `kubectl rollout restart` and Argo CD's restart action send.

use druid_api::names::RESTARTED_AT;
use serde_json::Value;

/// The API server changes these fields in every update of the spec.
const SERVER_METADATA: [&str; 3] = ["generation", "managedFields", "resourceVersion"];

/// Returns whether an update sets a new restart time in the pod template, and changes nothing else.
pub(super) fn is_restart(mut old: Value, mut new: Value) -> bool {
    let old_time = take_restart_time(&mut old);
    let new_time = take_restart_time(&mut new);
    remove_server_metadata(&mut old);
    remove_server_metadata(&mut new);

    new_time.is_some() && new_time != old_time && old == new
}

fn take_restart_time(stateful_set: &mut Value) -> Option<Value> {
    let metadata = stateful_set
        .pointer_mut("/spec/template/metadata")?
        .as_object_mut()?;
    let annotations = metadata.get_mut("annotations")?.as_object_mut()?;
    let time = annotations.remove(RESTARTED_AT);

    // The API server omits an empty map, so the other version may have none.
    if annotations.is_empty() {
        metadata.remove("annotations");
    }
    time
}

fn remove_server_metadata(object: &mut Value) {
    if let Some(Value::Object(metadata)) = object.get_mut("metadata") {
        metadata.retain(|field, _| !SERVER_METADATA.contains(&field.as_str()));
    }
}
