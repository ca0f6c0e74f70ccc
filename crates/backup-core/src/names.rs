//! Parses and formats the object keys of a backup store. A key is valid only if it round-trips byte for byte.
//!
//! ```text
//! <prefix>/v2/<name>                       current
//! <prefix>/v1/Backup-<unix>/<name>         before etcd-backup-restore v0.13; still listed
//! <prefix>/timelines/<id>/<name>           a timeline whose revisions are taken in v2/
//! <prefix>/v2/<name>/0000000001 ...        parts of an upload (GCS, Swift)
//! name = Full-00000000-<last>-<unix>[.gz|.Z|.zlib|.age][.final]
//!      | Incr-<start>-<last>-<unix>[...][.final]
//! ```
//!
//! Revisions are zero-padded to at least eight digits. The time is the start of the snapshot, in Unix seconds.
//!
//! Keys are parsed component by component under exactly one [`Prefix`]. This avoids two problems of
//! etcd-backup-restore: it searches for `v1/` and `v2/` anywhere in a key, so a prefix that ends in `v1` hides every
//! snapshot, and it lists `<prefix>` without a trailing slash, so a sibling `<prefix>-2` is included.

use std::fmt;

use druid_etcd_format::Revision;
use jiff::Timestamp;
use thiserror::Error;

use super::codec::Codec;
use super::timeline_id::{self, TimelineId};

/// Why a key does not identify a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Error)]
pub enum NameError {
    /// The prefix would have different meanings as a path and as a key.
    #[error("store prefix {prefix:?} must not contain the component {component:?}")]
    Prefix { prefix: String, component: String },
    /// The key belongs to another prefix, for example `<prefix>-2`.
    #[error("{key} is not under {prefix}/")]
    OtherPrefix { key: String, prefix: String },
    #[error("{key} is marked x-etcd-snapshot-exclude and is excluded from restores")]
    Excluded { key: String },
    /// Neither `v1/Backup-<unix>/<name>` nor `v2/<name>`.
    #[error("{key} does not match a known layout (v1 or v2)")]
    Layout { key: String },
    /// Not `<kind>-<start>-<last>-<time>`.
    #[error("{name} is not a snapshot name: expected KIND-START-LAST-TIME")]
    Parts { name: String },
    /// Neither `Full` nor `Incr`.
    #[error("{name} is not a snapshot name: unknown kind {kind:?}")]
    Kind { name: String, kind: String },
    /// Not a number in canonical form.
    #[error("{name} is not a snapshot name: invalid {field} {digits:?}")]
    Number {
        name: String,
        field: Field,
        digits: String,
    },
    /// A full snapshot must start at 0. A delta must start above 0 and not after its last revision.
    #[error("{name} is not a snapshot name: invalid revision range {start} to {last}")]
    Range { name: String, start: i64, last: i64 },
    #[error(
        "{name} is not a snapshot name: invalid suffix {suffix:?}; expected at most one extension, then optionally \
         `.final`"
    )]
    Suffix { name: String, suffix: String },
}

/// A number in a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Field {
    Start,
    Last,
    /// The Unix time in seconds.
    Time,
    Part,
}

impl fmt::Display for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Start => "first revision",
            Self::Last => "last revision",
            Self::Time => "time",
            Self::Part => "part number",
        })
    }
}

/// The snapshot type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Everything up to its last revision.
    Full,
    /// The changes from `start` on.
    Delta { start: Revision },
}

/// The compression or encryption suffix of a name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Suffix {
    Known(Codec),
    /// A suffix such as `.zst`, which etcd-backup-restore lists but refuses to restore.
    Unknown(UnknownSuffix),
    /// `.age`: see [`super::encryption`]. It sorts last, so a restore prefers it to plaintext of the same second.
    Encrypted,
}

impl fmt::Display for Suffix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Known(codec) => codec.suffix(),
            Self::Unknown(suffix) => &suffix.0,
            Self::Encrypted => ENCRYPTED,
        })
    }
}

const ENCRYPTED: &str = ".age";

/// A suffix that matches no [`Codec`], including the dot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UnknownSuffix(String);

impl fmt::Display for UnknownSuffix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The Unix timestamp in a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UnixSeconds(i64);

impl UnixSeconds {
    /// Truncates to whole seconds. Returns `None` before 1970.
    pub fn of(time: Timestamp) -> Option<Self> {
        (time >= Timestamp::UNIX_EPOCH).then_some(Self(time.as_second()))
    }

    /// Returns the following second.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    pub fn time(self) -> Timestamp {
        Timestamp::from_second(self.0).unwrap_or(Timestamp::MAX)
    }
}

/// The name of a snapshot. Parsing and formatting round-trip.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    last: Revision,
    kind: Kind,
    created: UnixSeconds,
    suffix: Suffix,
    is_final: bool,
}

impl Name {
    pub fn full(last: Revision, created: UnixSeconds, codec: Codec, is_final: bool) -> Self {
        Self {
            last,
            kind: Kind::Full,
            created,
            suffix: Suffix::Known(codec),
            is_final,
        }
    }

    /// Returns `None` if `last` is before `start`.
    pub fn delta(
        start: Revision,
        last: Revision,
        created: UnixSeconds,
        codec: Codec,
    ) -> Option<Self> {
        (start <= last).then_some(Self {
            last,
            kind: Kind::Delta { start },
            created,
            suffix: Suffix::Known(codec),
            is_final: false,
        })
    }

    /// Parses the last component of a key.
    pub fn parse(name: &str) -> Result<Self, NameError> {
        let mut parts = name.split('-');
        let (Some(kind), Some(start), Some(last), Some(rest), None) = (
            parts.next(),
            parts.next(),
            parts.next(),
            parts.next(),
            parts.next(),
        ) else {
            return Err(NameError::Parts {
                name: name.to_owned(),
            });
        };
        let start = number(name, Field::Start, start, REVISION_DIGITS)?;
        let last = number(name, Field::Last, last, REVISION_DIGITS)?;
        let kind = kind_of(name, kind, start, last)?;
        let range = || NameError::Range {
            name: name.to_owned(),
            start,
            last,
        };
        let last = Revision::new(last).ok_or_else(range)?;
        let (time, suffix) = rest.split_at(rest.find('.').unwrap_or(rest.len()));
        let created = number(name, Field::Time, time, 1)?;
        if Timestamp::from_second(created).is_err() {
            return Err(not_a_number(name, Field::Time, time));
        }
        let (suffix, is_final) = suffixes(name, suffix)?;
        Ok(Self {
            last,
            kind,
            created: UnixSeconds(created),
            suffix,
            is_final,
        })
    }

    /// Returns the name without `.final`. Copies use it because another cluster continues from them.
    #[must_use]
    pub fn not_final(&self) -> Self {
        Self {
            is_final: false,
            ..self.clone()
        }
    }

    #[must_use]
    pub fn with_suffix(self, suffix: Suffix) -> Self {
        Self { suffix, ..self }
    }

    pub fn is_encrypted(&self) -> bool {
        self.suffix == Suffix::Encrypted
    }

    /// Returns the last revision according to the name. A full snapshot may contain later revisions, because its name
    /// is chosen before its content is fixed.
    pub fn last(&self) -> Revision {
        self.last
    }

    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// Returns when the snapshot was started.
    pub fn created(&self) -> UnixSeconds {
        self.created
    }

    pub fn suffix(&self) -> &Suffix {
        &self.suffix
    }

    /// Returns whether this is the last snapshot before a migration. The next start then takes a full snapshot.
    pub fn is_final(&self) -> bool {
        self.is_final
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, start) = match self.kind {
            Kind::Full => ("Full", 0),
            Kind::Delta { start } => ("Incr", start.get()),
        };
        write!(
            f,
            "{kind}-{start:08}-{:08}-{}",
            self.last.get(),
            self.created.0
        )?;
        fmt::Display::fmt(&self.suffix, f)?;
        f.write_str(if self.is_final { ".final" } else { "" })
    }
}

/// The value of `--store-prefix`, without a trailing slash.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Prefix(String);

impl Prefix {
    /// Normalizes like Go's `path.Join`: repeated and trailing slashes are removed. The prefix may be empty.
    pub fn parse(flag: &str) -> Result<Self, NameError> {
        let components = || flag.split('/').filter(|it| !it.is_empty());
        if let Some(component) = components().find(|it| matches!(*it, "." | "..")) {
            return Err(NameError::Prefix {
                prefix: flag.to_owned(),
                component: component.to_owned(),
            });
        }
        let root = if flag.starts_with('/') { "/" } else { "" };
        Ok(Self(format!(
            "{root}{}",
            components().collect::<Vec<_>>().join("/")
        )))
    }

    /// Returns the parent if the last component is `v2`, which users often include by mistake.
    pub fn above_v2(&self) -> Option<Self> {
        let above = self.0.strip_suffix("v2")?;
        let above = above.strip_suffix('/').or(above.is_empty().then_some(""))?;
        Some(Self(above.to_owned()))
    }

    /// Returns the prefix for list requests. The trailing slash excludes siblings such as `<prefix>-2`.
    pub fn to_list(&self) -> String {
        match self.0.as_str() {
            "" | "/" => self.0.clone(),
            prefix => format!("{prefix}/"),
        }
    }
}

impl fmt::Display for Prefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The directory layout of a store. A store may contain all layouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Layout {
    /// One directory per full snapshot, named after its timestamp.
    V1 {
        /// The timestamp in the directory name.
        backup: UnixSeconds,
    },
    /// The current layout, without subdirectories.
    V2,
    /// The directory of a separate timeline, which etcd-backup-restore ignores.
    Timeline(TimelineId),
}

/// The key of an object under a prefix. Parsing and formatting round-trip.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    /// For an upload part, the name of the snapshot that the part belongs to.
    pub name: Name,
    pub layout: Layout,
    /// The upload part number, starting at 1.
    pub part: Option<u32>,
    prefix: Prefix,
}

impl Key {
    /// Returns the key for a new object in the v2 layout.
    pub fn new(prefix: &Prefix, name: Name) -> Self {
        Self {
            name,
            layout: Layout::V2,
            part: None,
            prefix: prefix.clone(),
        }
    }

    #[must_use]
    pub fn in_layout(self, layout: Layout) -> Self {
        Self { layout, ..self }
    }

    pub fn parse(prefix: &Prefix, key: &str) -> Result<Self, NameError> {
        let Some(below) = key.strip_prefix(&prefix.to_list()) else {
            return Err(NameError::OtherPrefix {
                key: key.to_owned(),
                prefix: prefix.0.clone(),
            });
        };
        let mut components = below.split('/');
        let layout = match (components.next(), key) {
            (Some("v2"), _) => Some(Layout::V2),
            (Some(timeline_id::DIRECTORY), _) => components
                .next()
                .and_then(|it| it.parse().ok())
                .map(Layout::Timeline),
            (Some("v1"), key) => {
                match components.next().and_then(|it| it.strip_prefix("Backup-")) {
                    Some(time) => Some(Layout::V1 {
                        backup: UnixSeconds(number(key, Field::Time, time, 1)?),
                    }),
                    None => None,
                }
            }
            (Some(_) | None, _) => None,
        };
        let (Some(layout), Some(name), part, None) = (
            layout,
            components.next(),
            components.next(),
            components.next(),
        ) else {
            return Err(NameError::Layout {
                key: key.to_owned(),
            });
        };
        let name = Name::parse(name)?;
        let part = part.map(|part| part_number(key, part)).transpose()?;
        Ok(Self {
            name,
            layout,
            part,
            prefix: prefix.clone(),
        })
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.prefix.to_list())?;
        match self.layout {
            Layout::V1 { backup } => write!(f, "v1/Backup-{}/", backup.0)?,
            Layout::V2 => f.write_str("v2/")?,
            Layout::Timeline(id) => write!(f, "{}/{id}/", timeline_id::DIRECTORY)?,
        }
        fmt::Display::fmt(&self.name, f)?;
        match self.part {
            Some(part) => write!(f, "/{part:0PART_DIGITS$}"),
            None => Ok(()),
        }
    }
}

/// Minimum width of a zero-padded revision.
const REVISION_DIGITS: usize = 8;
/// Width of a zero-padded part number.
const PART_DIGITS: usize = 10;

/// Parses a number in canonical form: digits only, zero-padded to `width` and no further.
fn number(name: &str, field: Field, digits: &str, width: usize) -> Result<i64, NameError> {
    let padded = digits.len() > width && digits.starts_with('0');
    let clean = digits.len() >= width && !padded && digits.bytes().all(|it| it.is_ascii_digit());
    let value = clean.then(|| digits.parse().ok()).flatten();
    value.ok_or_else(|| not_a_number(name, field, digits))
}

fn not_a_number(name: &str, field: Field, digits: &str) -> NameError {
    NameError::Number {
        name: name.to_owned(),
        field,
        digits: digits.to_owned(),
    }
}

fn part_number(key: &str, digits: &str) -> Result<u32, NameError> {
    let part = number(key, Field::Part, digits, PART_DIGITS)?;
    match u32::try_from(part) {
        Ok(part) if part >= 1 => Ok(part),
        Ok(_) | Err(_) => Err(not_a_number(key, Field::Part, digits)),
    }
}

fn kind_of(name: &str, kind: &str, start: i64, last: i64) -> Result<Kind, NameError> {
    let found = match kind {
        "Full" => (start == 0).then_some(Kind::Full),
        "Incr" if start <= last => Revision::new(start).map(|start| Kind::Delta { start }),
        "Incr" => None,
        kind => {
            return Err(NameError::Kind {
                name: name.to_owned(),
                kind: kind.to_owned(),
            });
        }
    };
    found.ok_or_else(|| NameError::Range {
        name: name.to_owned(),
        start,
        last,
    })
}

/// Parses an optional compression suffix followed by an optional `.final`.
fn suffixes(name: &str, all: &str) -> Result<(Suffix, bool), NameError> {
    let (codec, is_final) = match all.strip_suffix(".final") {
        Some(codec) => (codec, true),
        None => (all, false),
    };
    if let Some(codec) = Codec::of_suffix(codec) {
        return Ok((Suffix::Known(codec), is_final));
    }
    if codec == ENCRYPTED {
        return Ok((Suffix::Encrypted, is_final));
    }
    match codec.strip_prefix('.') {
        Some("final" | "") | None => {}
        Some(word) if word.bytes().all(|it| it.is_ascii_alphanumeric()) => {
            return Ok((Suffix::Unknown(UnknownSuffix(codec.to_owned())), is_final));
        }
        Some(_) => {}
    }
    Err(NameError::Suffix {
        name: name.to_owned(),
        suffix: all.to_owned(),
    })
}

#[cfg(test)]
mod tests;
