//! Finds fields that the operator applied earlier and that the next server-side apply would remove.
//!
//! The API server tracks them in `metadata.managedFields`: `f:NAME` is a field, `k:{...}` is a list item identified by
//! its keys, and `v:VALUE` is an item of a set.

use serde_json::{Map, Value};

use super::difference::Difference;

/// Returns the existing fields that `manager` applied and no longer renders.
pub(super) fn abandoned(existing: &Value, wanted: &Value, manager: &str) -> Vec<Difference> {
    let mut found = Vec::new();
    let entries = existing["metadata"]["managedFields"].as_array();
    for entry in entries.into_iter().flatten() {
        let ours = entry["manager"] == manager
            && entry["operation"] == "Apply"
            && entry.get("subresource").is_none();
        if let (true, Some(fields)) = (ours, entry["fieldsV1"].as_object()) {
            collect_abandoned(fields, existing, wanted, "", &mut found);
        }
    }
    found
}

fn collect_abandoned(
    fields: &Map<String, Value>,
    existing: &Value,
    wanted: &Value,
    path: &str,
    found: &mut Vec<Difference>,
) {
    for (key, inner) in fields {
        let Some((step, now)) = step(key, existing) else {
            // The key refers to the object itself, or to a field that no longer exists.
            continue;
        };
        let path = format!("{path}/{step}");
        match self::step(key, wanted) {
            None => found.push(Difference {
                path,
                theirs: Some(now.clone()),
                ours: None,
            }),
            Some((_, wanted)) => {
                if let Value::Object(inner) = inner {
                    collect_abandoned(inner, now, wanted, &path, found);
                }
            }
        }
    }
}

/// Resolves a `managedFields` key to a path segment and a value.
fn step<'a>(key: &str, value: &'a Value) -> Option<(String, &'a Value)> {
    let (kind, name) = key.split_once(':')?;
    let item = |is_it: &dyn Fn(&Value) -> bool| {
        let at = value.as_array()?.iter().position(is_it)?;
        Some((at.to_string(), value.get(at)?))
    };
    match kind {
        "f" => {
            let step = name.replace('~', "~0").replace('/', "~1");
            Some((step, value.get(name)?))
        }
        "k" => {
            let keys: Map<String, Value> = serde_json::from_str(name).ok()?;
            item(&|it| keys.iter().all(|(key, value)| it.get(key) == Some(value)))
        }
        "v" => {
            let wanted: Value = serde_json::from_str(name).ok()?;
            item(&|it| *it == wanted)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn finds_only_abandoned_fields_of_the_manager() {
        let fields = json!({
            "f:metadata": { "f:annotations": { "f:old/one": {}, "f:kept": {} } },
            "f:spec": {
                "f:gone": {},
                "f:ports": {
                    "k:{\"port\":1,\"protocol\":\"TCP\"}": { ".": {}, "f:name": {}, "f:port": {} },
                    "k:{\"port\":2,\"protocol\":\"TCP\"}": { ".": {}, "f:port": {} },
                },
                "f:finalizers": { "v:\"a\"": {}, "v:\"b\"": {} },
            },
        });
        let existing = json!({
            "metadata": {
                "annotations": { "old/one": "1", "kept": "2", "theirs": "3" },
                "managedFields": [
                    { "manager": "we", "operation": "Apply", "fieldsV1": fields },
                    { "manager": "we", "operation": "Update", "fieldsV1": { "f:data": {} } },
                    { "manager": "they", "operation": "Apply", "fieldsV1": { "f:data": {} } },
                ],
            },
            "data": {},
            "spec": {
                "ports": [
                    { "port": 2, "protocol": "TCP" },
                    { "port": 1, "protocol": "TCP", "name": "one" },
                ],
                "finalizers": ["a", "b"],
            },
        });
        let wanted = json!({
            "metadata": { "annotations": { "kept": "2" } },
            "spec": { "ports": [{ "port": 1, "protocol": "TCP" }], "finalizers": ["b"] },
        });
        let paths = |wanted: &Value| -> Vec<String> {
            let found = abandoned(&existing, wanted, "we").into_iter();
            found.map(|it| it.path).collect()
        };
        assert_eq!(
            paths(&wanted),
            [
                "/metadata/annotations/old~1one",
                "/spec/finalizers/0",
                "/spec/ports/1/name",
                "/spec/ports/0",
            ]
        );
        assert_eq!(paths(&existing), Vec::<String>::new());
    }
}
