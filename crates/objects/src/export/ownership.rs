//! Carries an object's field managers, owners and last applied configuration from the export to its recreation.
//!
//! Two of these cannot stay in their places, because the manifest must also work with `kubectl create`:
//!
//! - A recreated owner has a new UID, so the garbage collector would delete an object with the old references.
//! - kubectl would replace the last applied configuration with the whole manifest. The next `kubectl apply` would then
//!   remove every field that a controller had set, such as a PVC's volume name.
//!
//! They move to an additional entry of `managedFields`, whose `fieldsV1` may be any JSON. That entry has no operation,
//! and the API server ignores a list with such an entry. An annotation would be stored instead: it would count toward
//! the size limit of annotations, and `kubectl describe` would print a Secret's values from it.

use serde_json::{Map, Value, json};

const EXPORT_MANAGER: &str = "druid-export";
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The metadata that can be restored only after an object has been created.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ownership {
    pub managed_fields: Vec<Value>,
    pub owner_references: Vec<Value>,
}

impl Ownership {
    /// Removes the ownership from a manifest, and moves the last applied configuration back to its annotation.
    pub fn unpack(manifest: &mut Value) -> Self {
        let mut ownership = Self {
            managed_fields: Vec::new(),
            owner_references: take_list(manifest, "/metadata", "ownerReferences"),
        };

        for mut entry in take_list(manifest, "/metadata", "managedFields") {
            if entry["manager"] != EXPORT_MANAGER {
                ownership.managed_fields.push(entry);
                continue;
            }

            let owners = take_list(&mut entry, "/fieldsV1", "owners");
            ownership.owner_references.extend(owners);

            if let Some(configuration) = take(&mut entry, "/fieldsV1", "lastApplied")
                && let annotations @ (Value::Null | Value::Object(_)) =
                    &mut manifest["metadata"]["annotations"]
            {
                annotations[LAST_APPLIED] = configuration;
            }
        }
        ownership
    }
}

pub(super) fn pack(object: &mut Value) {
    let mut entries = take_list(object, "/metadata", "managedFields");
    // An export has no status that was written through its subresource.
    entries.retain(|entry| entry["subresource"] != "status");

    let mut moved = Map::new();
    if let Some(owners) = take(object, "/metadata", "ownerReferences") {
        moved.insert("owners".to_owned(), owners);
    }
    if let Some(configuration) = take(object, "/metadata/annotations", LAST_APPLIED) {
        moved.insert("lastApplied".to_owned(), configuration);
    }
    if !moved.is_empty() {
        entries.push(json!({ "manager": EXPORT_MANAGER, "fieldsV1": moved }));
    }

    if !entries.is_empty() {
        object["metadata"]["managedFields"] = entries.into();
    }
}

/// Returns the content of the export's own entry.
pub(super) fn export_fields(manifest: &Value) -> Option<&Value> {
    let mut entries = manifest["metadata"]["managedFields"].as_array()?.iter();
    entries
        .find(|entry| entry["manager"] == EXPORT_MANAGER)?
        .get("fieldsV1")
}

/// Like [`export_fields`], but adds the entry if it is missing.
pub(super) fn export_fields_mut(manifest: &mut Value) -> Option<&mut Map<String, Value>> {
    let has_entry = export_fields(manifest).is_some();
    let metadata = manifest.get_mut("metadata")?.as_object_mut()?;
    let entries = metadata
        .entry("managedFields")
        .or_insert(json!([]))
        .as_array_mut()?;
    if !has_entry {
        entries.push(json!({ "manager": EXPORT_MANAGER, "fieldsV1": {} }));
    }

    let entry = entries
        .iter_mut()
        .find(|entry| entry["manager"] == EXPORT_MANAGER)?;
    entry.get_mut("fieldsV1")?.as_object_mut()
}

/// Returns whether Helm, or a client-side or server-side apply, has deployed a stored object.
pub(super) fn is_deployed(object: &Value) -> bool {
    let annotations = &object["metadata"]["annotations"];
    let mut entries = object["metadata"]["managedFields"]
        .as_array()
        .into_iter()
        .flatten();

    annotations[LAST_APPLIED].is_string()
        || annotations["meta.helm.sh/release-name"].is_string()
        || entries.any(|entry| entry["operation"] == "Apply")
}

fn take(object: &mut Value, pointer: &str, field: &str) -> Option<Value> {
    object.pointer_mut(pointer)?.as_object_mut()?.remove(field)
}

fn take_list(object: &mut Value, pointer: &str, field: &str) -> Vec<Value> {
    match take(object, pointer, field) {
        Some(Value::Array(list)) => list,
        _ => Vec::new(),
    }
}
