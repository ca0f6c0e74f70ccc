//! Parses and checks the whole input before any object is created. No error quotes a value.

use std::collections::BTreeMap;

use druid_common::text::{YamlError, kubernetes_manifests};
use druid_objects::{EXPORT_END, ExportNotes, NOTES_FIELD, Ownership, is_truncated};
use serde_json::Value;
use thiserror::Error;

use super::manifest::{Manifest, ObjectId};

#[derive(Debug, PartialEq, Eq, Error)]
pub(crate) enum InputError {
    #[error("the input has no objects; check the messages and the exit code of the export")]
    Empty,
    #[error(
        "the export is cut off; repeat the export, or if you have removed its last line, append \"{EXPORT_END}\""
    )]
    Truncated,
    #[error(
        "the export is incomplete; follow the remedies that it printed and repeat it, or add --allow-incomplete"
    )]
    Incomplete,
    #[error(
        "the export is from another cluster than {server}; select its cluster with --kubeconfig or --context, or add --allow-other-cluster"
    )]
    OtherCluster { server: String },
    #[error(
        "the input is not valid YAML or JSON: {0}; correct it, and separate YAML documents with ---"
    )]
    Syntax(#[from] YamlError),
    #[error("the field {NOTES_FIELD} is invalid; undo your edits of it, or repeat the export")]
    InvalidNotes,
    #[error(
        "object {number} of the input has no {field}; use the output of `druid objects --export`"
    )]
    MissingField { number: usize, field: &'static str },
    #[error(
        "{0} has a resourceVersion, so it is not from an export; add --export to `druid objects`"
    )]
    NotExported(ObjectId),
    #[error("the input has two different manifests for {0}; remove one")]
    Duplicate(ObjectId),
    #[error(
        "{0} is not in the namespace that -n specifies; omit -n, or change the namespace in the manifests"
    )]
    OtherNamespace(ObjectId),
    #[error(
        "--overwrite {name} matches {count} objects of the input; specify exactly one as KIND/NAME, such as configmap/settings"
    )]
    Overwrite { name: String, count: usize },
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Input {
    pub(crate) manifests: Vec<Manifest>,
    pub(crate) notes: ExportNotes,
}

/// `namespace` and `overwrite` are the values of the flags.
pub(crate) fn parse(
    text: &str,
    namespace: Option<&str>,
    overwrite: &[String],
) -> Result<Input, InputError> {
    if is_truncated(text) {
        return Err(InputError::Truncated);
    }

    let mut notes = ExportNotes::from_comments(text);
    let mut objects = Vec::new();
    for document in kubernetes_manifests(text)? {
        notes
            .read_field(&document)
            .map_err(|_| InputError::InvalidNotes)?;
        objects.extend(unwrap_list(document));
    }

    let mut manifests = Vec::new();
    let mut positions = BTreeMap::new();
    for (number, object) in (1..).zip(objects) {
        let manifest = parse_object(object, number)?;
        require_namespace(&manifest.id, namespace)?;

        // Concatenated exports may overlap.
        let position = *positions
            .entry(manifest.id.clone())
            .or_insert(manifests.len());
        match manifests.get(position) {
            None => manifests.push(manifest),
            Some(earlier) if *earlier == manifest => {}
            Some(_) => return Err(InputError::Duplicate(manifest.id)),
        }
    }
    if manifests.is_empty() {
        return Err(InputError::Empty);
    }

    for name in overwrite {
        allow_overwrite(&mut manifests, name)?;
    }
    Ok(Input { manifests, notes })
}

fn unwrap_list(mut document: Value) -> Vec<Value> {
    if document["kind"] == "List" {
        document = document["items"].take();
    }
    if let Value::Array(objects) = document {
        objects
    } else {
        vec![document]
    }
}

fn parse_object(mut object: Value, number: usize) -> Result<Manifest, InputError> {
    let missing = |field| InputError::MissingField { number, field };
    let api_version = non_empty(&object["apiVersion"]).ok_or(missing("apiVersion"))?;
    let kind = non_empty(&object["kind"]).ok_or(missing("kind"))?;
    let metadata = &object["metadata"];
    let name = non_empty(&metadata["name"]).ok_or(missing("metadata.name"))?;
    let id = ObjectId::new(api_version, kind, non_empty(&metadata["namespace"]), name);

    // A plain listing includes finished Jobs, and may have placeholders for hidden values.
    if non_empty(&metadata["resourceVersion"]).is_some() {
        return Err(InputError::NotExported(id));
    }

    Ok(Manifest {
        id,
        api_version: api_version.to_owned(),
        ownership: Ownership::unpack(&mut object),
        object,
        may_overwrite: false,
    })
}

fn non_empty(value: &Value) -> Option<&str> {
    value.as_str().filter(|text| !text.is_empty())
}

fn require_namespace(id: &ObjectId, required: Option<&str>) -> Result<(), InputError> {
    match (&id.namespace, required) {
        (Some(found), Some(required)) if found != required => {
            Err(InputError::OtherNamespace(id.clone()))
        }
        _ => Ok(()),
    }
}

fn allow_overwrite(manifests: &mut [Manifest], name: &str) -> Result<(), InputError> {
    let mut named: Vec<_> = manifests
        .iter_mut()
        .filter(|manifest| manifest.id.is_named(name))
        .collect();
    let [manifest] = named.as_mut_slice() else {
        return Err(InputError::Overwrite {
            name: name.to_owned(),
            count: named.len(),
        });
    };

    manifest.may_overwrite = true;
    Ok(())
}
