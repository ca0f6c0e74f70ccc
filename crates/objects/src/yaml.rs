//! Writes YAML that kubectl reads back exactly, and that cannot control a terminal.
//!
//! serde-saphyr does not escape bidirectional overrides, and kubectl's parser has its own rules for strings that resemble
//! numbers, times and booleans. This writer therefore quotes every string that is not plainly text.

use druid_util::lines::{escape_json, is_command};
use serde_json::Value;

const KEYWORDS: [&str; 9] = ["false", "n", "no", "null", "off", "on", "true", "y", "yes"];
/// The characters that YAML requires to be escaped, besides control characters.
const UNPRINTABLE: [char; 3] = ['\u{feff}', '\u{fffe}', '\u{ffff}'];
/// YAML limits the length of a key without the `?` indicator to 1024 characters.
const MAX_IMPLICIT_KEY_BYTES: usize = 1000;

pub fn to_yaml(value: &Value) -> String {
    let mut text = String::new();
    write(value, "\n", &mut text);
    text + "\n"
}

/// Appends a value to the current line. `newline` starts another line at the same indentation.
fn write(value: &Value, newline: &str, out: &mut String) {
    let separator = |index| if index == 0 { "" } else { newline };
    let deeper = &format!("{newline}  ");
    match value {
        Value::Object(map) if !map.is_empty() => {
            for (index, (key, value)) in map.iter().enumerate() {
                out.push_str(separator(index));
                match scalar(key) {
                    key if key.len() > MAX_IMPLICIT_KEY_BYTES => {
                        out.extend(["? ", &key, newline, ":"]);
                    }
                    key => out.extend([&key, ":"]),
                }
                let (start, newline) = match (value.as_object(), value.as_array()) {
                    (Some(map), _) if !map.is_empty() => (deeper.as_str(), deeper.as_str()),
                    (_, Some(list)) if !list.is_empty() => (newline, newline),
                    _ => (" ", deeper.as_str()),
                };
                out.push_str(start);
                write(value, newline, out);
            }
        }
        Value::Array(list) if !list.is_empty() => {
            for (index, item) in list.iter().enumerate() {
                out.extend([separator(index), "- "]);
                write(item, deeper, out);
            }
        }
        Value::String(text) if fits_block(text) => {
            out.push_str(if text.ends_with('\n') { "|" } else { "|-" });
            out.extend(
                text.lines()
                    .flat_map(|it| [if it.is_empty() { "\n" } else { newline }, it]),
            );
        }
        Value::String(text) => out.push_str(&scalar(text)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_) => {
            out.push_str(&value.to_string());
        }
    }
}

/// Returns whether a literal block keeps the text without further indicators.
fn fits_block(text: &str) -> bool {
    let body = text.strip_suffix('\n').unwrap_or(text);
    let needs_escape = |it| is_command(it) && !"\t\n".contains(it) || UNPRINTABLE.contains(&it);
    text.contains('\n') && !body.is_empty() && body.trim() == body && !body.contains(needs_escape)
}

fn scalar(text: &str) -> String {
    let is_plain = text.starts_with(|it: char| it.is_ascii_alphabetic() || it == '/')
        && text
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || "+-./:=@_".contains(it))
        && !text.ends_with(':')
        && !KEYWORDS.iter().any(|it| it.eq_ignore_ascii_case(text));
    if is_plain {
        return text.to_owned();
    }
    let quoted = escape_json(&Value::from(text).to_string());
    UNPRINTABLE.into_iter().fold(quoted, |text, it| {
        text.replace(it, &format!("\\u{:x}", u32::from(it)))
    })
}
