//! Text as people and their programs save it: marked or not, in UTF-8 or UTF-16, with spaces at the end.

use serde_json::error::Category;
use thiserror::Error;

/// Bytes that are no text.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum NotText {
    /// Every other byte is zero, and no mark says which.
    #[error("it looks like UTF-16 without its mark: save it as UTF-8")]
    Unmarked,
    /// Neither UTF-8 nor anything that is marked.
    #[error("it is no UTF-8 text from byte {0} on: save it as UTF-8")]
    Other(usize),
}

/// The same text as UTF-8 without a mark. What is not marked stays as it is.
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

/// Reads the text of a file.
///
/// # Errors
/// It is none.
pub fn decode(bytes: Vec<u8>) -> Result<String, NotText> {
    let text = String::from_utf8(unmarked(bytes))
        .map_err(|error| NotText::Other(error.utf8_error().valid_up_to()))?;
    // Latin text in UTF-16 is valid UTF-8, and half of it is zeros.
    if text.contains('\0') {
        return Err(NotText::Unmarked);
    }
    Ok(text)
}

/// Where JSON cannot be read, and nothing of what is written there: it may be a secret.
pub fn place_in_json(error: &serde_json::Error) -> String {
    let message = error.to_string();
    // These name a field of ours.
    let ours = ["missing field `", "duplicate field `"];
    let field = ours.iter().any(|it| message.starts_with(it));
    let why = match error.classify() {
        Category::Syntax | Category::Io => "this is no JSON",
        Category::Data if field => message.split(" at line ").next().unwrap_or_default(),
        Category::Data => "this is not what belongs there",
        Category::Eof => "its end is missing",
    };
    format!("line {}, column {}: {why}", error.line(), error.column())
}

/// A boolean as Go's `strconv.ParseBool` reads it, and as YAML 1.1 and people write it.
pub fn boolean(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "1" | "t" | "true" | "y" | "yes" | "on" => Some(true),
        "0" | "f" | "false" | "n" | "no" | "off" => Some(false),
        _ => None,
    }
}

/// Whether a file beside others was left there by an editor or a file manager, and is nobody's.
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
        fn a_text_is_the_same_however_it_is_saved(text in "[^\0\u{feff}]*") {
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
    fn what_is_no_text_is_named() {
        assert_eq!(decode(b"r\0e\0g\0".to_vec()), Err(NotText::Unmarked));
        assert_eq!(decode(b"caf\xe9".to_vec()), Err(NotText::Other(3)));
    }

    #[test]
    fn a_boolean_is_read_as_go_and_people_write_it() {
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
