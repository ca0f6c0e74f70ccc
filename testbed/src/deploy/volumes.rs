//! A ConfigMap in a container.

use serde_json::{Value, json};

pub(super) fn volume(map: &str) -> Value {
    json!({ "name": map, "configMap": { "name": map } })
}

pub(super) fn mount(name: &str, path: &str) -> Value {
    json!({ "name": name, "mountPath": path, "readOnly": true })
}
