//! Decodes user-written text: UTF-8 or UTF-16, with byte order marks (BOM) and surrounding whitespace.

use serde_json::error::Category;
use thiserror::Error;

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum NotText {
    /// The text contains NUL bytes, as UTF-16 without a BOM does.
    #[error("the file appears to be UTF-16 without a byte order mark; save it as UTF-8")]
    Unmarked,
    #[error("invalid UTF-8 at byte {0}; save the file as UTF-8")]
    Other(usize),
}

/// Converts text with a BOM to UTF-8 without one. Other input is returned unchanged.
pub fn unmarked(bytes: Vec<u8>) -> Vec<u8> {
    let units = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, _) = bytes.as_chunks();
        let units = pairs.iter().map(|it| unit(*it));
        let text: String = char::decode_utf16(units)
            .map(|it| it.unwrap_or(char::REPLACEMENT_CHARACTER))
            .collect();
        text.into_bytes()
    };
    match bytes.as_slice() {
        [0xef, 0xbb, 0xbf, rest @ ..] => rest.to_vec(),
        [0xff, 0xfe, rest @ ..] => units(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => units(rest, u16::from_be_bytes),
        _ => bytes,
    }
}

/// Decodes the contents of a text file.
///
/// # Errors
/// The bytes are neither UTF-8 nor UTF-16 with a BOM.
pub fn decode(bytes: Vec<u8>) -> Result<String, NotText> {
    let text = String::from_utf8(unmarked(bytes))
        .map_err(|error| NotText::Other(error.utf8_error().valid_up_to()))?;
    // Latin text in UTF-16 is also valid UTF-8, with every other byte zero.
    if text.contains('\0') {
        return Err(NotText::Unmarked);
    }
    Ok(text)
}

/// Describes a JSON error by position and cause. The input is never quoted, because it may contain secrets.
pub fn place_in_json(error: &serde_json::Error) -> String {
    let message = error.to_string();
    // These messages are safe to show: they only name a field of the target type.
    let ours = ["missing field `", "duplicate field `"];
    let field = ours.iter().any(|it| message.starts_with(it));
    let why = match error.classify() {
        Category::Syntax | Category::Io => "invalid JSON",
        Category::Data if field => message.split(" at line ").next().unwrap_or_default(),
        Category::Data => "invalid value or type",
        Category::Eof => "unexpected end of input",
    };
    format!("line {}, column {}: {why}", error.line(), error.column())
}

/// Parses a boolean in the forms of Go's `strconv.ParseBool` and YAML 1.1, ignoring case.
pub fn boolean(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "1" | "t" | "true" | "y" | "yes" | "on" => Some(true),
        "0" | "f" | "false" | "n" | "no" | "off" => Some(false),
        _ => None,
    }
}

/// Returns whether a file is hidden, or a temporary or backup file of an editor or file manager.
pub fn is_leftover(name: &str) -> bool {
    let ends = ["~", "#", ".swp", ".swo", ".tmp", ".bak", ".orig"];
    name.starts_with(['.', '#', '~']) || ends.iter().any(|it| name.ends_with(it))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn all_encodings_decode_to_the_same_text(text in "[^\0\u{feff}]*") {
            let wide = |unit: fn(u16) -> [u8; 2]| {
                let units = std::iter::once(0xfeff).chain(text.encode_utf16());
                units.flat_map(unit).collect::<Vec<u8>>()
            };
            let marked = format!("\u{feff}{text}");
            for bytes in [
                text.clone().into_bytes(),
                marked.into_bytes(),
                wide(u16::to_le_bytes),
                wide(u16::to_be_bytes),
            ] {
                prop_assert_eq!(decode(bytes), Ok(text.clone()));
            }
        }
    }

    #[test]
    fn invalid_encodings_are_identified() {
        assert_eq!(decode(b"r\0e\0g\0".to_vec()), Err(NotText::Unmarked));
        assert_eq!(decode(b"caf\xe9".to_vec()), Err(NotText::Other(3)));
    }

    #[test]
    fn parses_go_and_common_boolean_spellings() {
        for (text, read) in [
            ("true", Some(true)),
            ("True", Some(true)),
            ("1", Some(true)),
            ("F", Some(false)),
            ("yes", Some(true)),
            (" Off\r\n", Some(false)),
            ("maybe", None),
            ("", None),
            ("10", None),
        ] {
            assert_eq!(boolean(text), read, "{text:?}");
        }
    }
}
