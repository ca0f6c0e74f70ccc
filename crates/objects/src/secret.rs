//! Hides the values of Secrets. Annotations are hidden too, because `kubectl apply` and other tools copy the whole Secret
//! into one. The placeholders are not valid base64, so the API server rejects a Secret that has one as its value.

use serde_json::Value;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Secrets {
    Hidden,
    Shown,
}

impl Secrets {
    pub(crate) fn hides(self, object: &Value) -> bool {
        self == Self::Hidden && object["kind"] == "Secret" && object["apiVersion"] == "v1"
    }

    pub fn redact(self, object: &mut Value) {
        self.redact_changes(object, &Value::Null);
    }

    /// Marks the values that differ from those in `earlier`.
    pub(crate) fn redact_changes(self, object: &mut Value, earlier: &Value) {
        if !self.hides(object) {
            return;
        }
        for pointer in ["/data", "/stringData", "/metadata/annotations"] {
            for (name, value) in object
                .pointer_mut(pointer)
                .and_then(Value::as_object_mut)
                .into_iter()
                .flatten()
            {
                *value = match earlier.pointer(pointer).and_then(|it| it.get(name)) {
                    Some(earlier) if earlier != value => "<hidden, changed>".into(),
                    Some(_) | None => "<hidden>".into(),
                };
            }
        }
    }
}
