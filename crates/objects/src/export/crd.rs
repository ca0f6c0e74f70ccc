//! Converts a CRD from `v1beta1`, in which the API server stores it, to `v1`, the only version that is served.

use serde_json::{Value, json};

/// `v1beta1` has these fields once, if they are equal in all versions. Each is paired with its name in a version.
const SHARED_FIELDS: [(&str, &str); 4] = [
    ("additionalPrinterColumns", "additionalPrinterColumns"),
    ("selectableFields", "selectableFields"),
    ("subresources", "subresources"),
    ("validation", "schema"),
];

pub(super) fn convert_to_v1(crd: &mut Value) {
    crd["apiVersion"] = "apiextensions.k8s.io/v1".into();
    let Value::Object(spec) = &mut crd["spec"] else {
        return;
    };
    spec.remove("version");
    let shared = SHARED_FIELDS.map(|(old, new)| Some((new.to_owned(), spec.remove(old)?)));
    for version in maps(spec.get_mut("versions")) {
        version.extend(shared.iter().flatten().cloned());
        for column in maps(version.get_mut("additionalPrinterColumns")) {
            if let Some(path) = column.remove("JSONPath") {
                column.insert("jsonPath".to_owned(), path);
            }
        }
    }
    if let Some(Value::Object(conversion)) = spec.get_mut("conversion")
        && let Some(client) = conversion.remove("webhookClientConfig")
    {
        let versions = conversion.remove("conversionReviewVersions");
        conversion.insert(
            "webhook".to_owned(),
            json!({ "clientConfig": client, "conversionReviewVersions": versions }),
        );
    }
}

fn maps(list: Option<&mut Value>) -> impl Iterator<Item = &mut serde_json::Map<String, Value>> {
    list.and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
        .filter_map(Value::as_object_mut)
}
