//! Shows the change of a value as a unified diff: of YAML for a Kubernetes object, and of escaped text otherwise.

use druid_backup_core::changes::Escaped;
use serde_json::Value;
use similar::TextDiff;

use crate::decode::{decode, has_signature, remove_managed_fields};
use crate::encryption::EncryptionKeys;
use crate::problem::ObjectProblem;
use crate::secret::Secrets;
use crate::yaml::to_yaml;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Patch {
    /// Has no control characters except tabs and line feeds. Empty if no difference is visible, or if a value is unreadable.
    pub text: String,
    pub problems: Vec<ObjectProblem>,
}

/// Compares the earlier and the later value of a key. `None` means that the key does not exist.
pub fn patch(
    key: &[u8],
    values: [Option<&[u8]>; 2],
    keys: &EncryptionKeys,
    secrets: Secrets,
) -> Patch {
    let name = Escaped(key.to_vec()).to_string();
    let mut problems = Vec::new();
    let [earlier, later] = values.map(|value| {
        let value = value.unwrap_or_default();
        match decode(key, value, keys) {
            Ok(mut decoded) => {
                problems.append(&mut decoded.problems);
                remove_managed_fields(&mut decoded.object);
                Ok(decoded.object)
            }
            Err(problem) if has_signature(value) => Err(problem),
            // A corrupt Secret is recognizable only by its key.
            Err(_)
                if !value.is_empty()
                    && secrets == Secrets::Hidden
                    && name.contains("/secrets/") =>
            {
                Err(ObjectProblem::SecretOmitted)
            }
            Err(_) => Ok(Value::Null),
        }
    });
    let (mut earlier, mut later) = match (earlier, later) {
        (Ok(earlier), Ok(later)) => (earlier, later),
        (Err(problem), _) | (_, Err(problem)) => {
            return Patch {
                text: String::new(),
                problems: vec![problem],
            };
        }
    };
    secrets.redact_changes(&mut later, &earlier);
    secrets.redact(&mut earlier);
    let [from, to] = values.map(|it| it.map_or("/dev/null", |_| &name));
    let diff = TextDiff::from_lines(text(&earlier, values[0]), text(&later, values[1]));
    problems.dedup();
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
