//! Reads what a person may have written: files, and words of a command line. What is wrong with a file is told by
//! its place, and never by what is written there: it may be a secret.

use std::io;
use std::path::Path;

use druid_core::text::{self, decode};
use serde::de::DeserializeOwned;
use serde_saphyr::{Error, Options};

/// Reads a file of text, however it was saved.
pub(crate) fn read(path: &Path) -> io::Result<String> {
    decode(std::fs::read(path)?).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Reads the value of a flag.
pub(crate) fn boolean(text: &str) -> Result<bool, &'static str> {
    text::boolean(text).ok_or("write true or false")
}

/// Reads YAML.
pub(crate) fn yaml<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    yaml_as(text, Options::default())
}

/// Reads YAML as Kubernetes does: `y` is a text.
#[cfg(feature = "full")]
pub(crate) fn kubernetes_yaml<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    yaml_as(text, serde_saphyr::options! { strict_booleans: true })
}

fn yaml_as<T: DeserializeOwned>(text: &str, options: Options) -> Result<T, String> {
    serde_saphyr::from_str_with_options(text, options).map_err(|error| place_in_yaml(&error))
}

/// Where YAML cannot be read, and why.
pub(crate) fn place_in_yaml(error: &Error) -> String {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the others are about values, and may repeat them"
    )]
    let why = match error.without_snippet() {
        // Sentences of the parser. One has the character that it does not expect.
        Error::ExternalMessage { msg, .. } => msg.split(": `").next().unwrap_or_default(),
        Error::DuplicateMappingKey { .. } => "a key is there twice",
        Error::MultipleDocuments { .. } => "there is a second document",
        Error::Eof { .. } => "its end is missing",
        _ => "this is not what belongs there",
    };
    match error.location() {
        Some(at) => format!("line {}, column {}: {why}", at.line(), at.column()),
        None => why.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn yaml_that_cannot_be_read_is_not_repeated() {
        for (text, place) in [
            ("a: b\npassword: SECRET: SECRET", "line 2"),
            ("a: *SECRET", "line 1"),
            ("a: [SECRET", ""),
        ] {
            let why = yaml::<Value>(text).unwrap_err();
            assert!(why.starts_with(place), "{text}: {why}");
            assert!(!why.contains("SECRET"), "{why}");
        }
    }
}
