//! Decides what happens to an object that already exists.
//!
//! An object of another client is overwritten only if the user has named it, or if it is the empty `ServiceAccount`
//! that Kubernetes has put into a namespace that the command created.

use druid_objects::is_plain_default_account;
use serde_json::Value;

use super::manifest::Manifest;
use super::writes::is_marked;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Treatment {
    AwaitDeletion,
    Overwrite,
    /// An interrupted run has created the object.
    Resume,
    Keep,
}

pub(crate) fn treatment(manifest: &Manifest, live: &Value, is_namespace_new: bool) -> Treatment {
    let is_by_product = is_namespace_new && is_plain_default_account(live);

    if is_terminating(live) {
        Treatment::AwaitDeletion
    } else if manifest.may_overwrite || is_by_product {
        Treatment::Overwrite
    } else if is_marked(live) {
        Treatment::Resume
    } else {
        Treatment::Keep
    }
}

pub(crate) fn is_terminating(live: &Value) -> bool {
    live["metadata"]["deletionTimestamp"].is_string()
}

/// Returns whether the live object has all values of the manifest. It may have more, such as defaults.
pub(crate) fn has_content(live: &Value, manifest: &Manifest) -> bool {
    let mut fields = manifest.object.as_object().into_iter().flatten();
    fields.all(|(name, wanted)| match name.as_str() {
        // The annotations of a ServiceAccount configure its cloud identity. Elsewhere, controllers keep state in them.
        "metadata" if !manifest.id.is_core("ServiceAccount") => true,
        // A controller keeps changing the status, and the API server may have ignored the exported one.
        "apiVersion" | "status" | "stringData" => true,
        _ => contains(&live[name], wanted),
    })
}

fn contains(live: &Value, wanted: &Value) -> bool {
    match wanted {
        Value::Null => true,
        Value::Object(map) => map.iter().all(|(name, field)| contains(&live[name], field)),
        Value::Array(list) => list
            .iter()
            .enumerate()
            .all(|(index, item)| contains(&live[index], item)),
        Value::Bool(_) | Value::Number(_) | Value::String(_) => live == wanted,
    }
}
