//! The bodies of the requests. Each change of a live object has its `resourceVersion`, so the API server rejects the
//! change if a controller has written or replaced the object in the meantime.

use serde_json::{Value, json};

use super::manifest::{Manifest, items};

/// The field manager of all writes. Its entry in `managedFields` marks an object as incomplete.
pub(crate) const MANAGER: &str = "kubectl-druid-recreate";

/// An owner reference of the export, redirected to the object that has the owner's name now.
#[derive(Debug)]
pub(crate) struct FoundOwner {
    old_uid: Value,
    reference: Value,
}

impl FoundOwner {
    pub(crate) fn new(exported: &Value, owner: &Value) -> Self {
        let mut reference = exported.clone();
        let identity =
            json!({ "apiVersion": owner["apiVersion"], "uid": owner["metadata"]["uid"] });
        json_patch::merge(&mut reference, &identity);
        Self {
            old_uid: exported["uid"].clone(),
            reference,
        }
    }
}

pub(crate) fn is_marked(live: &Value) -> bool {
    managers(live)
        .iter()
        .any(|entry| entry["manager"] == MANAGER)
}

pub(crate) fn creation(manifest: &Manifest, api_version: &str) -> Value {
    let mut object = manifest.object.clone();
    object["apiVersion"] = api_version.into();
    object["metadata"]["managedFields"] = json!([mark(api_version)]);
    object
}

/// Keeps the owners and finalizers of the live object, and the managers of its status.
pub(crate) fn replacement(manifest: &Manifest, api_version: &str, live: &Value) -> Value {
    let mut object = creation(manifest, api_version);
    for field in ["finalizers", "ownerReferences", "resourceVersion"] {
        object["metadata"][field] = live["metadata"][field].clone();
    }

    let status_managers = managers(live)
        .iter()
        .filter(|entry| entry["subresource"] == "status");
    object["metadata"]["managedFields"] = status_managers
        .cloned()
        .chain([mark(api_version)])
        .collect();
    object
}

/// The API server drops an entry without fields, for example that of an empty ConfigMap. The mark therefore claims an
/// annotation that the object does not have, and that no other manager takes over.
fn mark(api_version: &str) -> Value {
    json!({
        "manager": MANAGER,
        "operation": "Update",
        "apiVersion": api_version,
        "fieldsType": "FieldsV1",
        "fieldsV1": { "f:metadata": { "f:annotations": { "f:druid.gardener.cloud/recreating": {} } } },
    })
}

/// Returns the merge patch that adds the missing owners. A controller that has adopted the object keeps it.
pub(crate) fn owners_patch(live: &Value, owners: &[FoundOwner]) -> Option<Value> {
    let current = items(&live["metadata"]["ownerReferences"]);
    let has_controller = current
        .iter()
        .any(|reference| reference["controller"] == true);

    let mut references = current.to_vec();
    for FoundOwner { reference, .. } in owners {
        let is_present = current.iter().any(|other| other["uid"] == reference["uid"]);
        let is_second_controller = has_controller && reference["controller"] == true;
        if !is_present && !is_second_controller {
            references.push(reference.clone());
        }
    }

    (references != current).then(|| metadata_patch(live, "ownerReferences", &references))
}

/// Returns the merge patch that restores the exported managers and removes the mark. It must change nothing else,
/// because the API server would assign that change to [`MANAGER`] again.
pub(crate) fn managers_patch(manifest: &Manifest, live: &Value, owners: &[FoundOwner]) -> Value {
    let mut entries = manifest.ownership.managed_fields.clone();
    for entry in &mut entries {
        rename_owner_fields(entry, owners);
        // The object may have been created in another version than the stored one.
        if entry["apiVersion"] == manifest.api_version {
            entry["apiVersion"] = live["apiVersion"].clone();
        }
    }

    // Controllers keep the fields that they have written since the creation.
    for recent in managers(live) {
        match entries
            .iter_mut()
            .find(|entry| is_same_manager(entry, recent))
        {
            Some(entry) => json_patch::merge(entry, recent),
            None => entries.push(recent.clone()),
        }
    }
    entries.retain(|entry| entry["manager"] != MANAGER);

    // One empty entry is the documented way to clear the list.
    if entries.is_empty() {
        entries.push(json!({}));
    }
    metadata_patch(live, "managedFields", &entries)
}

/// A manager's fields identify an owner reference by the owner's UID.
fn rename_owner_fields(entry: &mut Value, owners: &[FoundOwner]) {
    let Some(Value::Object(fields)) = entry.pointer_mut("/fieldsV1/f:metadata/f:ownerReferences")
    else {
        return;
    };

    let key = |uid: &Value| format!("k:{}", json!({ "uid": uid }));
    for owner in owners {
        if let Some(field) = fields.remove(&key(&owner.old_uid)) {
            fields.insert(key(&owner.reference["uid"]), field);
        }
    }
}

/// The API server keeps one entry for a manager's applies, and one per API version for its updates.
fn is_same_manager(left: &Value, right: &Value) -> bool {
    let is_equal = |field: &str| left[field] == right[field];
    is_equal("manager")
        && is_equal("operation")
        && is_equal("subresource")
        && (left["operation"] == "Apply" || is_equal("apiVersion"))
}

fn managers(live: &Value) -> &[Value] {
    items(&live["metadata"]["managedFields"])
}

fn metadata_patch(live: &Value, field: &str, list: &[Value]) -> Value {
    json!({ "metadata": { "resourceVersion": live["metadata"]["resourceVersion"], field: list } })
}
