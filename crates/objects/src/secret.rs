//! Hides the values of confidential objects: Secrets, their equivalents in other APIs, and whatever the cluster's
//! administrator chose to encrypt at rest.
//!
//! Annotations are hidden too, because `kubectl apply` and other tools copy the whole object into one. The placeholders
//! are not valid base64, so the API server rejects a Secret that has one as its value.

use serde_json::Value;

use crate::decode::Decoded;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Secrets {
    Hidden,
    Shown,
}

impl Secrets {
    pub(crate) fn hides(self, decoded: &Decoded) -> bool {
        self == Self::Hidden && (decoded.was_encrypted || is_secret(&decoded.object))
    }

    pub fn redact(self, decoded: &mut Decoded) {
        if self.hides(decoded) {
            hide_content(&mut decoded.object, &Value::Null);
        }
    }
}

/// Returns whether an object is a Secret, or has the form of one, like Gardener's `InternalSecret`. A kind that only
/// refers to secrets, like `ExternalSecret`, has a spec instead.
pub fn is_secret(object: &Value) -> bool {
    let kind = object["kind"].as_str().unwrap_or_default();
    kind.ends_with("Secret") && object.get("spec").is_none()
}

/// Keeps the field names and the identity of an object, and marks the values that differ from those in `earlier`.
pub(crate) fn hide_content(object: &mut Value, earlier: &Value) {
    for (name, value) in object.as_object_mut().into_iter().flatten() {
        match name.as_str() {
            "apiVersion" | "kind" | "type" | "immutable" => {}
            "metadata" => {
                if let Some(annotations) = value.get_mut("annotations") {
                    hide_values(annotations, &earlier["metadata"]["annotations"]);
                }
            }
            _ => hide_values(value, &earlier[name]),
        }
    }
}

fn hide_values(value: &mut Value, earlier: &Value) {
    match value {
        Value::Object(map) => {
            for (name, field) in map {
                hide_values(field, &earlier[name]);
            }
        }
        Value::Array(list) => {
            for (index, item) in list.iter_mut().enumerate() {
                hide_values(item, &earlier[index]);
            }
        }
        Value::Bool(_) | Value::Number(_) | Value::String(_) => {
            let is_changed = !earlier.is_null() && earlier != value;
            let placeholder = if is_changed {
                "<hidden, changed>"
            } else {
                "<hidden>"
            };
            *value = placeholder.into();
        }
        Value::Null => {}
    }
}
