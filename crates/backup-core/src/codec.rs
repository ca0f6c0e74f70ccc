//! Detects an object's compression format from its name and its first bytes, and checks that both agree. Compression
//! itself is implemented in `druid-backup`.
//!
//! etcd-backup-restore uses only the name. `.gz`, `.zlib` and `.Z` denote Go's standard library at its default level:
//! RFC 1952, RFC 1950, and `compress/lzw` with LSB order and 8-bit literals (the GIF variant, not Unix `compress`).

use std::fmt;

use thiserror::Error;

/// A compression format that etcd-backup-restore can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Codec {
    /// Not compressed; the name has no suffix.
    Plain,
    /// `.gz`, the default.
    Gzip,
    /// `.Z`.
    Lzw,
    /// `.zlib`.
    Zlib,
}

impl Codec {
    pub const ALL: [Self; 4] = [Self::Plain, Self::Gzip, Self::Lzw, Self::Zlib];

    /// Returns the name suffix, including the dot.
    pub fn suffix(self) -> &'static str {
        match self {
            Self::Plain => "",
            Self::Gzip => ".gz",
            Self::Lzw => ".Z",
            Self::Zlib => ".zlib",
        }
    }

    /// Returns the codec for a case-sensitive suffix.
    pub fn of_suffix(suffix: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.suffix() == suffix)
    }
}

/// Uses the spelling of `--compression-policy`.
impl fmt::Display for Codec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Plain => "none",
            Self::Gzip => "gzip",
            Self::Lzw => "lzw",
            Self::Zlib => "zlib",
        })
    }
}

/// The format indicated by an object's first bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Magic {
    Packed(Codec),
    /// The database of a full snapshot.
    Database,
    /// The JSON array of a delta snapshot.
    Events,
    TooShort,
    /// An unknown format.
    Foreign,
}

impl fmt::Display for Magic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Packed(codec) => fmt::Display::fmt(codec, f),
            Self::Database => f.write_str("a database"),
            Self::Events => f.write_str("delta events"),
            Self::TooShort => f.write_str("truncated data"),
            Self::Foreign => f.write_str("an unknown format"),
        }
    }
}

/// An object's content does not match its name.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CodecMismatch {
    #[error(
        "{object} has only {bytes} bytes: the upload is incomplete; restore from an older full snapshot"
    )]
    TooShort { object: String, bytes: usize },
    /// The object uses another codec, was written by another tool, or is corrupt.
    #[error("{object} is named as {named} but contains {found}: it is corrupt or was renamed")]
    Differs {
        object: String,
        named: Codec,
        found: Magic,
    },
}

/// Number of leading bytes that [`sniff`] requires.
pub const HEAD: usize = 20;

/// bbolt's magic number; it follows the 16-byte page header.
const BOLT_MAGIC: [u8; 4] = [0xED, 0xDA, 0x0C, 0xED];
/// RFC 1952, 2.3.1: two magic bytes, and deflate, the only method.
const GZIP_MAGIC: [u8; 3] = [0x1F, 0x8B, 0x08];

/// Detects the format from the first [`HEAD`] bytes. LZW has no magic number, so it is recognized by the clear code
/// (256 in nine bits) that Go's writer emits first.
pub fn sniff(head: &[u8]) -> Magic {
    match head {
        [b'[', ..] => Magic::Events,
        _ if head.starts_with(&GZIP_MAGIC) => Magic::Packed(Codec::Gzip),
        _ if head.get(16..20) == Some(&BOLT_MAGIC) => Magic::Database,
        [method, flags, ..] if is_zlib(*method, *flags) => Magic::Packed(Codec::Zlib),
        [0, second, ..] if second & 1 == 1 => Magic::Packed(Codec::Lzw),
        _ if head.len() < HEAD => Magic::TooShort,
        _ => Magic::Foreign,
    }
}

/// Recognizes unsupported archive formats by their first 512 bytes and returns the command that extracts them.
pub fn extraction_command(head: &[u8]) -> Option<&'static str> {
    let is_tar = head.get(257..262) == Some(b"ustar");
    let known: [(&[u8], &str); 5] = [
        (b"PK\x03\x04", "unzip"),
        (b"\x28\xb5\x2f\xfd", "zstd -d"),
        (b"\xfd7zXZ\0", "xz -d"),
        (b"BZh", "bzip2 -d"),
        (b"\x04\x22\x4d\x18", "lz4 -d"),
    ];
    let mut known = known.into_iter();
    let found = known.find(|(magic, _)| head.starts_with(magic));
    found.map(|(_, tool)| tool).or(is_tar.then_some("tar -xf"))
}

/// Checks that an object's format matches its name. `head` is the first [`HEAD`] bytes, or all of a shorter object.
pub fn check(object: &str, named: Codec, head: &[u8]) -> Result<(), CodecMismatch> {
    let found = sniff(head);
    let agrees = match found {
        Magic::TooShort => {
            return Err(CodecMismatch::TooShort {
                object: object.to_owned(),
                bytes: head.len(),
            });
        }
        Magic::Packed(codec) => codec == named,
        Magic::Database | Magic::Events => named == Codec::Plain,
        Magic::Foreign => false,
    };
    if agrees {
        return Ok(());
    }
    Err(CodecMismatch::Differs {
        object: object.to_owned(),
        named,
        found,
    })
}

/// RFC 1950, 2.2: deflate with a window of at most 32 KiB, no preset dictionary, and the check bits.
fn is_zlib(method: u8, flags: u8) -> bool {
    method & 0x0F == 8
        && method >> 4 <= 7
        && flags & 0x20 == 0
        && (u16::from(method) << 8 | u16::from(flags)).is_multiple_of(31)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FULL: &[u8] = include_bytes!("../tests/data/Full-00000000-00000101-1795355041.gz");
    const DELTA_LZW: &[u8] = include_bytes!("../tests/data/go-delta.Z");
    const DELTA_ZLIB: &[u8] = include_bytes!("../tests/data/go-delta.zlib");
    const DELTA_PLAIN: &[u8] = include_bytes!("../tests/data/go-delta");
    const DATABASE: &[u8] = include_bytes!("../../etcd-format/tests/data/etcd-3.4.34.db");

    #[test]
    fn suffixes_round_trip_and_are_case_sensitive() {
        for codec in Codec::ALL {
            assert_eq!(Codec::of_suffix(codec.suffix()), Some(codec));
        }
        for other in [".GZ", ".z", ".zst", "gz", "."] {
            assert_eq!(Codec::of_suffix(other), None, "{other}");
        }
    }

    #[test]
    fn every_codec_is_detected_from_content() {
        assert_eq!(sniff(FULL), Magic::Packed(Codec::Gzip));
        assert_eq!(sniff(DELTA_LZW), Magic::Packed(Codec::Lzw));
        assert_eq!(sniff(DELTA_ZLIB), Magic::Packed(Codec::Zlib));
        assert_eq!(sniff(DELTA_PLAIN), Magic::Events);
        assert_eq!(sniff(DATABASE), Magic::Database);
        assert_eq!(sniff(&DATABASE[..HEAD]), Magic::Database);
        for bytes in [FULL, DELTA_LZW, DELTA_ZLIB, DELTA_PLAIN, DATABASE] {
            assert_eq!(sniff(bytes), sniff(&bytes[..HEAD]));
        }
    }

    #[test]
    fn unsupported_archives_name_their_extraction_command() {
        let mut tar = [0; 512];
        tar[257..262].copy_from_slice(b"ustar");
        for (head, tool) in [
            (&b"PK\x03\x04\x14"[..], Some("unzip")),
            (b"\x28\xb5\x2f\xfd\x04", Some("zstd -d")),
            (b"\xfd7zXZ\0\0", Some("xz -d")),
            (b"BZh91AY", Some("bzip2 -d")),
            (b"\x04\x22\x4d\x18", Some("lz4 -d")),
            (&tar, Some("tar -xf")),
            (FULL, None),
            (DATABASE, None),
            (DELTA_LZW, None),
            (b"", None),
        ] {
            assert_eq!(extraction_command(head), tool);
        }
    }

    #[test]
    fn zlib_is_detected_at_every_level_and_requires_valid_check_bits() {
        for flags in [0x01, 0x5E, 0x9C, 0xDA] {
            assert_eq!(sniff(&[0x78, flags]), Magic::Packed(Codec::Zlib));
        }
        assert_eq!(sniff(&[0x78, 0x9D]), Magic::TooShort);
        assert_eq!(sniff(&[0x78; HEAD]), Magic::Foreign);
    }

    #[test]
    fn suffix_must_match_content() {
        assert_eq!(check("x.gz", Codec::Gzip, FULL), Ok(()));
        assert_eq!(check("x.Z", Codec::Lzw, DELTA_LZW), Ok(()));
        assert_eq!(check("x.zlib", Codec::Zlib, DELTA_ZLIB), Ok(()));
        assert_eq!(check("x", Codec::Plain, DELTA_PLAIN), Ok(()));
        assert_eq!(check("x", Codec::Plain, DATABASE), Ok(()));
        let differs = check("p/v2/x.gz", Codec::Gzip, DELTA_ZLIB);
        assert_eq!(
            differs.map_err(|error| error.to_string()),
            Err(
                "p/v2/x.gz is named as gzip but contains zlib: it is corrupt or was renamed"
                    .to_owned()
            )
        );
        let empty = check("x.gz", Codec::Gzip, &[]);
        assert!(matches!(
            empty,
            Err(CodecMismatch::TooShort { bytes: 0, .. })
        ));
        let zeros = check("x", Codec::Plain, &[0; HEAD]);
        assert!(matches!(
            zeros,
            Err(CodecMismatch::Differs {
                found: Magic::Foreign,
                ..
            })
        ));
    }
}
