//! Generates the CRDs from the wire types.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube_core::CustomResourceExt as _;
use serde_json::{Map, Value, json};

use super::conditions::awaiting_operator;
use super::etcd::ROOT_RULES;
use super::schema::{QUANTITY, Rule};
use super::{Etcd, EtcdCopyBackupsTask, EtcdOpsTask};

const ROOT_SCHEMA: &str = "/spec/versions/0/schema/openAPIV3Schema";

/// A kind of custom resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Etcd,
    EtcdCopyBackupsTask,
    EtcdOpsTask,
}

impl Kind {
    pub const ALL: [Self; 3] = [Self::Etcd, Self::EtcdCopyBackupsTask, Self::EtcdOpsTask];

    /// Returns the CRD, ready to be applied.
    ///
    /// # Errors
    /// Fails if the derived CRD cannot be serialized.
    pub fn definition(self) -> Result<Value, serde_json::Error> {
        match self {
            Self::Etcd => finalize(&Etcd::crd(), &ROOT_RULES).map(with_default_status),
            Self::EtcdCopyBackupsTask => {
                finalize(&EtcdCopyBackupsTask::crd(), &[]).map(with_default_status)
            }
            Self::EtcdOpsTask => finalize(&EtcdOpsTask::crd(), &[]).map(with_default_status),
        }
    }
}

/// Adds the root validation rules to a derived CRD, and adapts its schema to the Kubernetes conventions.
fn finalize(
    definition: &CustomResourceDefinition,
    rules: &[Rule],
) -> Result<Value, serde_json::Error> {
    let mut definition = serde_json::to_value(definition)?;
    if let Some(root) = definition.pointer_mut(ROOT_SCHEMA) {
        normalize_schema(root);
        if !rules.is_empty() {
            root["x-kubernetes-validations"] = json!(rules);
        }
        root["properties"]["apiVersion"] = json!({ "type": "string" });
        root["properties"]["kind"] = json!({ "type": "string" });
        root["properties"]["metadata"] = json!({ "type": "object" });
    }
    Ok(definition)
}

fn with_default_status(mut definition: Value) -> Value {
    if let Some(root) = definition.pointer_mut(ROOT_SCHEMA) {
        root["properties"]["status"]["default"] = json!({ "conditions": [awaiting_operator()] });
    }
    definition
}

/// Fields of Kubernetes types. Their nested descriptions are omitted, because Kubernetes documents them.
const KUBERNETES_FIELDS: [&str; 9] = [
    "affinity",
    "env",
    "labelSelector",
    "resources",
    "selector",
    "tolerations",
    "topologySpreadConstraints",
    "volumeMounts",
    "volumes",
];

/// Objects that server-side apply replaces atomically.
const ATOMIC: [&str; 3] = ["labelSelector", "namespaceSelector", "selector"];

/// Object references inside Kubernetes types. Their `name` is optional and defaults to the empty string.
const REFERENCES: [&str; 6] = [
    "configMap",
    "configMapKeyRef",
    "nodePublishSecretRef",
    "secret",
    "secretKeyRef",
    "secretRef",
];

fn make_name_optional(reference: &mut Value) {
    let Some(Value::Array(required)) = reference.get_mut("required") else {
        return;
    };
    let before = required.len();
    required.retain(|it| it != "name");
    if required.len() == before {
        return;
    }
    if required.is_empty()
        && let Value::Object(reference) = reference
    {
        reference.remove("required");
    }
    reference["properties"]["name"]["default"] = json!("");
}

fn normalize_schema(value: &mut Value) {
    let Value::Object(object) = value else { return };
    normalize_node(object);
    if let Some(Value::Object(properties)) = object.get_mut("properties") {
        for (name, property) in properties {
            normalize_schema(property);
            if KUBERNETES_FIELDS.contains(&name.as_str()) {
                let own = property.get("description").cloned();
                remove_descriptions(property);
                if let Some(own) = own {
                    property["description"] = own;
                }
            }
            if REFERENCES.contains(&name.as_str()) {
                make_name_optional(property);
            }
            if ATOMIC.contains(&name.as_str()) && property["type"] == "object" {
                property["x-kubernetes-map-type"] = json!("atomic");
            }
        }
    }
    for inner in ["items", "additionalProperties"] {
        if let Some(inner) = object.get_mut(inner) {
            normalize_schema(inner);
        }
    }
}

/// Removes `nullable`, because an optional field must not be null, and adds validation to quantities.
fn normalize_node(schema: &mut Map<String, Value>) {
    schema.remove("nullable");
    schema.remove("title");
    if schema.get("x-kubernetes-int-or-string") == Some(&Value::Bool(true)) {
        schema.insert(
            "anyOf".to_owned(),
            json!([{ "type": "integer" }, { "type": "string" }]),
        );
        schema.insert("pattern".to_owned(), json!(QUANTITY));
    }
}

fn remove_descriptions(value: &mut Value) {
    match value {
        Value::Object(object) => {
            for (name, inner) in &mut *object {
                // A property may itself be named `description`.
                if name == "properties" {
                    if let Value::Object(properties) = inner {
                        properties.values_mut().for_each(remove_descriptions);
                    }
                } else {
                    remove_descriptions(inner);
                }
            }
            object.retain(|name, inner| name != "description" || !inner.is_string());
        }
        Value::Array(all) => all.iter_mut().for_each(remove_descriptions),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}
