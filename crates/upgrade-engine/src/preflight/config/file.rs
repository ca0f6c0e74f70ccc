//! Reads etcd's configuration file.

use druid_upgrade::settings::catalog::{self, Type};
use druid_upgrade::settings::{Origin, Setting, Value};
use serde_json::{Map, Number, Value as Json};

use super::parse_error::ParseError;

pub(super) fn parse(documents: &[Json]) -> Result<Vec<Setting>, ParseError> {
    let settings = match documents {
        [Json::Object(keys)] => flatten("", keys),
        [] | [_] => return Err(ParseError::NotAMapping),
        _ => return Err(ParseError::SeveralDocuments),
    };

    // etcd would start on another program's file, but the check would say nothing about the member.
    if !settings.iter().any(Setting::is_known) {
        return Err(ParseError::NoKeys);
    }
    Ok(settings)
}

/// Returns the keys of a mapping, each followed by its own keys if it is a section.
fn flatten(prefix: &str, keys: &Map<String, Json>) -> Vec<Setting> {
    let mut settings = Vec::new();
    for (key, json) in keys {
        let setting = Setting::key(&format!("{prefix}{key}"), value(json));
        let is_section =
            catalog::type_in_any_version(Origin::File, &setting.name) == Some(Type::Section);

        let nested = match json.as_object() {
            Some(keys) if is_section => flatten(&format!("{}.", setting.name), keys),
            Some(_) | None => Vec::new(),
        };
        settings.push(setting);
        settings.extend(nested);
    }
    settings
}

fn value(json: &Json) -> Value {
    match json {
        Json::Null => Value::Null,
        Json::Bool(flag) => Value::Bool(*flag),
        Json::Number(number) => integer(number).map_or(Value::Fraction, Value::Integer),
        Json::String(text) => Value::Text(text.clone()),
        Json::Array(items) => Value::List(items.iter().map(value).collect()),
        Json::Object(_) => Value::Mapping,
    }
}

/// etcd also accepts a whole number in the notation of a float, in which Helm prints large numbers.
fn integer(number: &Number) -> Option<i128> {
    number
        .as_i128()
        .or_else(|| number.as_f64()?.to_string().parse().ok())
}
