//! A reversible text form of keys and values, which are arbitrary bytes.

use std::fmt::{self, Write as _};

use druid_util::lines::is_command;
use serde::{Serialize, Serializer};

/// Bytes that are displayed with `\xNN` for control characters and invalid UTF-8, and `\\` for a backslash.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Escaped(pub Vec<u8>);

impl fmt::Display for Escaped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for chunk in self.0.utf8_chunks() {
            for character in chunk.valid().chars() {
                match character {
                    '\\' => f.write_str(r"\\")?,
                    _ if is_command(character) => {
                        write_hex(f, character.encode_utf8(&mut [0; 4]).as_bytes())?;
                    }
                    _ => f.write_char(character)?,
                }
            }
            write_hex(f, chunk.invalid())?;
        }
        Ok(())
    }
}

fn write_hex(f: &mut fmt::Formatter<'_>, bytes: &[u8]) -> fmt::Result {
    bytes.iter().try_for_each(|it| write!(f, r"\x{it:02x}"))
}

impl Serialize for Escaped {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Reverses [`Escaped`]. A backslash that starts no escape sequence is literal.
pub fn unescape(mut text: &[u8]) -> Vec<u8> {
    let hex = |high: u8, low: u8| {
        u8::try_from(char::from(high).to_digit(16)? * 16 + char::from(low).to_digit(16)?).ok()
    };
    let mut bytes = Vec::with_capacity(text.len());
    loop {
        let (byte, rest) = match text {
            [] => return bytes,
            [b'\\', b'x', high, low, rest @ ..] if let Some(byte) = hex(*high, *low) => {
                (byte, rest)
            }
            [b'\\', byte @ b'\\', rest @ ..] | [byte, rest @ ..] => (*byte, rest),
        };
        bytes.push(byte);
        text = rest;
    }
}
