//! Shows the change of a value as a unified diff: of YAML for a Kubernetes object, and of escaped text otherwise.

use druid_backup_core::changes::Escaped;
use serde_json::Value;
use similar::TextDiff;

use crate::budget::{Budget, SizeLimit};
use crate::decode::{decode_within, has_signature, remove_managed_fields};
use crate::encryption::EncryptionKeys;
use crate::problem::ObjectProblem;
use crate::secret::{Secrets, hide_content};
use crate::yaml::to_yaml;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Patch {
    /// Has no control characters except tabs and line feeds. Empty if no difference is visible, or if a value is unreadable.
    pub text: String,
    pub problems: Vec<ObjectProblem>,
}

impl Patch {
    fn omitted(problem: ObjectProblem) -> Self {
        Self {
            text: String::new(),
            problems: vec![problem],
        }
    }
}

/// Compares the earlier and the later value of a key. `None` means that the key does not exist.
pub fn patch(
    key: &[u8],
    values: [Option<&[u8]>; 2],
    keys: &EncryptionKeys,
    secrets: Secrets,
    limit: SizeLimit,
) -> Patch {
    let name = Escaped(key.to_vec()).to_string();
    // A corrupt Secret is recognizable only by its key.
    let hides_raw_values = secrets == Secrets::Hidden && name.contains("secrets/");
    // Both objects are in memory at the same time.
    let mut budget = Budget::new(limit);

    let mut objects = [Value::Null, Value::Null];
    let mut problems = Vec::new();
    let mut is_confidential = false;
    for (object, value) in objects.iter_mut().zip(values) {
        let value = value.unwrap_or_default();
        match decode_within(key, value, keys, &mut budget) {
            Ok(decoded) => {
                is_confidential |= secrets.hides(&decoded);
                problems.extend(decoded.problems);
                *object = decoded.object;
                remove_managed_fields(object);
            }
            Err(problem @ ObjectProblem::ObjectTooLarge) => return Patch::omitted(problem),
            Err(problem) if has_signature(value) => return Patch::omitted(problem),
            Err(_) if hides_raw_values && !value.is_empty() => {
                return Patch::omitted(ObjectProblem::SecretOmitted);
            }
            // A value that is no Kubernetes object is compared as text.
            Err(_) => {}
        }
    }
    problems.dedup();

    // Both sides are hidden even if only one was encrypted, because they share most values.
    let [mut earlier, mut later] = objects;
    if is_confidential {
        hide_content(&mut later, &earlier);
        hide_content(&mut earlier, &Value::Null);
    }

    let [from, to] = values.map(|value| value.map_or("/dev/null", |_| &name));
    let diff = TextDiff::from_lines(text(&earlier, values[0]), text(&later, values[1]));
    Patch {
        text: diff.unified_diff().header(from, to).to_string(),
        problems,
    }
}

fn text(object: &Value, stored: Option<&[u8]>) -> String {
    if !object.is_null() {
        return to_yaml(object);
    }
    let lines = stored
        .into_iter()
        .flat_map(|it| it.split(|it| *it == b'\n'));
    lines
        .map(|it| Escaped(it.to_vec()).to_string() + "\n")
        .collect()
}
