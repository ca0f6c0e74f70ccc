//! The consistency checks of a rehearsal: the load's keys and values, the ledger of acknowledged writes, and the
//! checkers that compare the ledger with member data, watch events and acknowledgement times.
//!
//! All functions are pure. Times are nanoseconds since the load's origin.

use std::fmt;
use std::str::FromStr;

use serde::Serialize;

pub mod client_impact;
pub mod fill;
pub mod findings;
pub mod foreign;
pub mod gaps;
pub mod ledger;
pub mod linearizability;
pub mod watch;

/// The prefix of all keys that a rehearsal writes, both load and prefilled data.
pub const OWN_PREFIX: &str = "rehearse/";

/// The prefix of all keys that the load generator writes.
pub const LOAD_PREFIX: &str = "rehearse/load/";

/// A value that uniquely identifies one write of a load run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(into = "String")]
pub struct Tag {
    pub writer: u16,
    /// The writer's sequence number for this write.
    pub seq: u32,
}

impl Tag {
    /// The writer ID for values that no load client wrote.
    pub const NOBODY: u16 = u16::MAX;

    /// Encodes the tag, padded to `size` bytes with filler derived from the tag. The tag is never truncated.
    pub fn encode(self, size: usize) -> Vec<u8> {
        let mut bytes = format!("{self} ").into_bytes();
        let missing = size.saturating_sub(bytes.len());
        bytes.extend(filler(
            u64::from(self.writer) << 32 | u64::from(self.seq),
            missing,
        ));
        bytes
    }

    /// Decodes a stored value. A value that [`Tag::encode`] did not produce, even if only the filler differs, yields
    /// the writer [`Tag::NOBODY`] and a checksum as the sequence number.
    pub fn decode(bytes: &[u8]) -> Self {
        let text = bytes.split(|b| *b == b' ').next().unwrap_or_default();
        std::str::from_utf8(text)
            .ok()
            .and_then(|text| text.parse::<Self>().ok())
            .filter(|tag| tag.encode(bytes.len()) == bytes)
            .unwrap_or_else(|| Self {
                writer: Self::NOBODY,
                seq: checksum(bytes),
            })
    }
}

impl fmt::Display for Tag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.writer == Self::NOBODY {
            write!(f, "foreign bytes {:08x}", self.seq)
        } else {
            write!(f, "w{}#{}", self.writer, self.seq)
        }
    }
}

impl From<Tag> for String {
    fn from(tag: Tag) -> Self {
        tag.to_string()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a tag such as w3#17")]
pub struct NotATag(pub String);

impl FromStr for Tag {
    type Err = NotATag;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let bad = || NotATag(text.to_owned());
        let (writer, seq) = text
            .strip_prefix('w')
            .and_then(|rest| rest.split_once('#'))
            .ok_or_else(bad)?;
        let tag = Self {
            writer: writer.parse().map_err(|_| bad())?,
            seq: seq.parse().map_err(|_| bad())?,
        };
        // Accept only the canonical form, because no client writes `w+3#017`.
        if tag.writer == Self::NOBODY || tag.to_string() != text {
            return Err(bad());
        }
        Ok(tag)
    }
}

/// A key under [`LOAD_PREFIX`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Key {
    /// Written once by one client, which may later delete the key.
    Unique(Tag),
    /// Written repeatedly by many clients.
    Register(u16),
    /// A name that the load does not use.
    Foreign(Box<str>),
}

impl Key {
    /// Classifies a stored key by its name.
    pub fn parse(name: &[u8]) -> Self {
        let foreign = || Self::Foreign(String::from_utf8_lossy(name).into());
        let Some(rest) = std::str::from_utf8(name)
            .ok()
            .and_then(|name| name.strip_prefix(LOAD_PREFIX))
        else {
            return foreign();
        };
        let number = |text: &str| text.bytes().all(|b| b.is_ascii_digit());
        let key = match rest.split('/').collect::<Vec<_>>()[..] {
            ["u", writer, seq] if number(writer) && number(seq) => {
                match (writer.parse(), seq.parse()) {
                    (Ok(writer), Ok(seq)) => Self::Unique(Tag { writer, seq }),
                    _ => return foreign(),
                }
            }
            ["r", register] if number(register) => match register.parse() {
                Ok(register) => Self::Register(register),
                Err(_) => return foreign(),
            },
            _ => return foreign(),
        };
        if key.to_string().as_bytes() == name {
            key
        } else {
            foreign()
        }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unique(tag) => write!(f, "{LOAD_PREFIX}u/{:03}/{:08}", tag.writer, tag.seq),
            Self::Register(register) => write!(f, "{LOAD_PREFIX}r/{register:03}"),
            Self::Foreign(name) => f.write_str(name),
        }
    }
}

impl Serialize for Key {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// The effect of a write on its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    Put(Tag),
    Delete,
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Put(tag) => write!(f, "put {tag}"),
            Self::Delete => f.write_str("delete"),
        }
    }
}

/// Generates `len` pseudorandom letters from `seed` (splitmix64).
pub(crate) fn filler(seed: u64, len: usize) -> Vec<u8> {
    let mut state = seed;
    let mut bytes = Vec::with_capacity(len + 8);
    while bytes.len() < len {
        let word = next_random(&mut state);
        bytes.extend(word.to_le_bytes().map(|byte| b'a' + byte % 26));
    }
    bytes.truncate(len);
    bytes
}

/// Returns the next output of splitmix64.
pub fn next_random(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut word = *state;
    word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ (word >> 31)
}

/// Computes the FNV-1a hash.
fn checksum(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0x811c_9dc5, |sum, byte| {
        (sum ^ u32::from(*byte)).wrapping_mul(0x0100_0193)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tag_round_trips_and_detects_corruption() {
        for size in [0, 7, 64, 300] {
            let tag = Tag { writer: 3, seq: 17 };
            let bytes = tag.encode(size);
            assert!(bytes.len() >= size);
            assert_eq!(Tag::decode(&bytes), tag);
            for at in 0..bytes.len() {
                let mut bad = bytes.clone();
                bad[at] ^= 1;
                assert_ne!(Tag::decode(&bad), tag, "byte {at} of {size}");
            }
        }
        assert_eq!(Tag::decode(b"").writer, Tag::NOBODY);
        assert_eq!(Tag::decode(b"w3#017 ").writer, Tag::NOBODY);
        assert_eq!(Tag::decode(b"w65535#1 ").writer, Tag::NOBODY);
    }

    #[test]
    fn keys_round_trip_and_unknown_names_are_foreign() {
        for key in [
            Key::Unique(Tag {
                writer: 3,
                seq: 1_234_567,
            }),
            Key::Unique(Tag {
                writer: 1_000,
                seq: 123_456_789,
            }),
            Key::Register(7),
        ] {
            assert_eq!(Key::parse(key.to_string().as_bytes()), key);
        }
        for name in [
            "rehearse/load/u/3/1",
            "rehearse/load/r/+07",
            "rehearse/load/x",
            "rehearse/load/r/99999",
            "other",
        ] {
            assert_eq!(Key::parse(name.as_bytes()), Key::Foreign(name.into()));
        }
    }
}
