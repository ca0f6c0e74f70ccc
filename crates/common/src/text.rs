//! Parses user-written files and flag values. Errors report a position and never quote the file, which may contain
//! secrets.

use std::io;
use std::path::Path;

use druid_backup_core::point::{ParseTimeError, parse_time};
use druid_util::text::{self, decode};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_saphyr::budget::BudgetBreach;
use serde_saphyr::{Budget, DuplicateKeyPolicy, Error, Options};

use crate::clock;
use crate::files::bounded::read_small;

/// `serde_json` reads up to 128 levels, and a `List` adds two.
const MAX_MANIFEST_DEPTH: usize = 130;

const TOO_MANY_ALIASES: &str = "the input exceeds the limit for aliases and anchors";

/// Parses the value of a flag.
pub fn time(text: &str) -> Result<Timestamp, ParseTimeError> {
    parse_time(text, clock::now(), TimeZone::system())
}

/// Reads a small text file in UTF-8, or in UTF-16 with a byte order mark.
pub fn read(path: &Path) -> io::Result<String> {
    decode(read_small(path)?).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Parses a boolean flag value.
pub fn boolean(text: &str) -> Result<bool, &'static str> {
    text::boolean(text).ok_or("expected true or false")
}

/// The position and the cause of a YAML error. It omits the parser's error, which may quote a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct YamlError(String);

impl From<Error> for YamlError {
    fn from(error: Error) -> Self {
        Self(place_in_yaml(&error))
    }
}

pub fn yaml<T: DeserializeOwned>(text: &str) -> Result<T, YamlError> {
    yaml_as(text, Options::default())
}

/// Parses YAML with strict booleans, so that `y` is a string.
pub fn kubernetes_yaml<T: DeserializeOwned>(text: &str) -> Result<T, YamlError> {
    yaml_as(text, serde_saphyr::options! { strict_booleans: true })
}

/// Like [`kubernetes_yaml`], for any number of documents.
pub fn kubernetes_documents<T: DeserializeOwned>(text: &str) -> Result<Vec<T>, YamlError> {
    let options = serde_saphyr::options! { strict_booleans: true };
    Ok(serde_saphyr::from_multiple_with_options(text, options)?)
}

/// Parses one document. Empty documents, such as the one after a final `---`, do not count.
fn yaml_as<T: DeserializeOwned>(text: &str, options: Options) -> Result<T, YamlError> {
    let mut documents = serde_saphyr::from_multiple_with_options(text, options.clone())?;
    match documents.len() {
        0 => Ok(serde_saphyr::from_str_with_options("", options)?),
        1 => Ok(documents.remove(0)),
        // The parser for a single document reports where the second one starts.
        _ => Ok(serde_saphyr::from_str_with_options(text, options)?),
    }
}

/// Parses any number of YAML or JSON documents. As for kubectl, `yes` is a boolean, `0644` is octal, and
/// the last of two equal keys counts.
pub fn kubernetes_manifests(text: &str) -> Result<Vec<Value>, YamlError> {
    // A sequence of JSON values, as jq prints it, is not valid YAML.
    if let Ok(documents) = serde_json::Deserializer::from_str(text)
        .into_iter()
        .collect()
    {
        return Ok(documents);
    }

    // The default limits suit a configuration file. Those for aliases stay, because an alias can multiply the input.
    let options = serde_saphyr::options! {
        legacy_octal_numbers: true,
        duplicate_keys: DuplicateKeyPolicy::LastWins,
        budget: serde_saphyr::budget! {
            max_depth: MAX_MANIFEST_DEPTH,
            max_documents: usize::MAX,
            max_events: usize::MAX,
            max_nodes: usize::MAX,
            max_total_scalar_bytes: text.len().saturating_add(Budget::default().max_total_scalar_bytes),
        },
    };
    Ok(serde_saphyr::from_multiple_with_options(text, options)?)
}

/// Describes a YAML error by position and cause, without quoting the input.
pub fn place_in_yaml(error: &Error) -> String {
    let why = yaml_cause(error);
    match error.location() {
        Some(at) => format!("line {}, column {}: {why}", at.line(), at.column()),
        None => why,
    }
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other variants may quote values"
)]
fn yaml_cause(error: &Error) -> String {
    let why = match error.without_snippet() {
        Error::AliasError { error, .. } => return yaml_cause(error),
        Error::Budget { breach, .. } => return exceeded_limit(breach),
        Error::AliasReplayLimitExceeded { .. } | Error::AliasReplayStackDepthExceeded { .. } => {
            TOO_MANY_ALIASES
        }
        // One of the parser's messages ends with the unexpected character, which is removed.
        Error::ExternalMessage { msg, .. } => msg.split(": `").next().unwrap_or_default(),
        Error::DuplicateMappingKey { .. } => "duplicate key",
        Error::MultipleDocuments { .. } => "expected a single YAML document",
        Error::Eof { .. } => "unexpected end of input",
        _ => "invalid value or type",
    };
    why.to_owned()
}

/// The parser stops at the first count that is above its limit.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "within the limit of a file's size, only aliases reach the other limits"
)]
fn exceeded_limit(breach: &BudgetBreach) -> String {
    let (count, what) = match breach {
        BudgetBreach::Depth { depth } => (depth, "levels of nesting"),
        BudgetBreach::Nodes { nodes } => (nodes, "values, with aliases expanded"),
        BudgetBreach::Documents { documents } => (documents, "documents"),
        _ => return TOO_MANY_ALIASES.to_owned(),
    };
    format!("the input exceeds the limit of {} {what}", count - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_documents_are_ignored() {
        for text in [
            "a: 1\n---\n",
            "---\n---\na: 1",
            "a: 1\r\n--- # end\r\n# b: 2",
        ] {
            assert_eq!(yaml::<Value>(text).unwrap()["a"], 1, "{text}");
        }
        assert_eq!(yaml("---\n---\n"), Ok(Value::Null));
        assert!(yaml::<Value>("a: 1\n---\nb: 2").is_err());
    }

    #[test]
    fn yaml_past_a_limit_is_refused_with_that_limit() {
        let tenfold = |level: u32| {
            let aliases = vec![format!("*a{}", level - 1); 10].join(",");
            format!("a{level}: &a{level} [{aliases}]")
        };
        let levels: Vec<_> = (1..9).map(tenfold).collect();

        for (text, limit) in [
            ("- ".repeat(65), "limit of 64 levels of nesting"),
            ("---\na\n".repeat(1025), "limit of 1024 documents"),
            (format!("a0: &a0 x\n{}", levels.join("\n")), "aliases"),
        ] {
            let why = yaml::<Value>(&text).unwrap_err().to_string();
            assert!(why.contains(limit), "{why}");
        }
    }

    #[test]
    fn yaml_errors_do_not_leak_the_input() {
        for (text, place) in [
            ("a: b\npassword: SECRET: SECRET", "line 2"),
            ("a: *SECRET", "line 1"),
            ("a: [SECRET", ""),
        ] {
            let why = yaml::<Value>(text).unwrap_err().to_string();
            assert!(why.starts_with(place), "{text}: {why}");
            assert!(!why.contains("SECRET"), "{why}");
        }
    }
}
