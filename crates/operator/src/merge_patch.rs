//! Builds JSON merge patches (RFC 7386).

use serde_json::Value;

/// Returns the merge patch that turns `before` into `after`.
pub(super) fn changes(before: &Value, after: &Value) -> Value {
    let (Value::Object(before), Value::Object(after)) = (before, after) else {
        return after.clone();
    };
    let mut patch = serde_json::Map::new();
    for (name, value) in after {
        match before.get(name) {
            Some(same) if same == value => {}
            Some(old) => drop(patch.insert(name.clone(), changes(old, value))),
            None => drop(patch.insert(name.clone(), value.clone())),
        }
    }
    for name in before.keys().filter(|it| !after.contains_key(*it)) {
        patch.insert(name.clone(), Value::Null);
    }
    Value::Object(patch)
}

/// Like [`changes`], but repeats the unchanged fields, because the stored object may lack some fields of `before`.
pub(super) fn replacement(before: &Value, mut after: Value) -> Value {
    if let (Value::Object(before), Value::Object(after)) = (before, &mut after) {
        for (name, old) in before {
            let new = after.entry(name).or_insert(Value::Null);
            *new = replacement(old, new.take());
        }
    }
    after
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn patch_contains_only_changed_fields() {
        let before = json!({ "a": 1, "b": { "c": 2, "d": 3 }, "e": [1, 2] });
        let after = json!({ "a": 1, "b": { "c": 4 }, "e": [1], "f": { "g": 5 } });
        let patch = json!({ "b": { "c": 4, "d": null }, "e": [1], "f": { "g": 5 } });
        assert_eq!(changes(&before, &after), patch);
        assert_eq!(changes(&Value::Null, &after), after);
    }

    #[test]
    fn replacement_removes_nested_fields_and_repeats_the_others() {
        let before = json!({ "a": 1, "b": { "c": 2, "d": { "e": 3 } } });
        let patch = replacement(&before, json!({ "a": 1, "b": { "c": 2 } }));
        assert_eq!(patch, json!({ "a": 1, "b": { "c": 2, "d": null } }));
    }
}
