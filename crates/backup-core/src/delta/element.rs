//! Parses one element of a delta's array. [`plain`] is a fast path for the exact bytes that Go and druid write; [`any`]
//! accepts any equivalent JSON. Both return the same result.

use std::borrow::Cow;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use druid_etcd_format::Revision;
use druid_util::text::place_in_json;
use jiff::Timestamp;
use serde::Deserialize;
use thiserror::Error;

use super::{Change, DIGEST};

/// Why an element is not an event that etcd could have produced.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum InvalidEvent {
    /// The parser's own error is not kept, because it can quote a stored value.
    #[error("{redacted}")]
    Json { redacted: String },
    #[error("the {field} is not base64: {error}")]
    Base64 {
        field: &'static str,
        error: base64::DecodeError,
    },
    #[error("the key is missing")]
    MissingKey,
    #[error("mod_revision is missing")]
    MissingRevision,
    #[error("unknown type {0}")]
    UnknownType(i32),
    #[error("invalid lease TTL of {0} seconds")]
    LeaseTtl(i64),
    #[error(
        "invalid combination of create_revision {create_revision}, mod_revision {mod_revision} and version {version}"
    )]
    InconsistentPut {
        create_revision: i64,
        mod_revision: Revision,
        version: i64,
    },
}

/// The unvalidated fields of an element, except for its key and value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RawEventHeader {
    kind: i32,
    create_revision: i64,
    mod_revision: i64,
    version: i64,
    lease: i64,
    lease_ttl: Option<i64>,
    time: Timestamp,
    is_late: bool,
    continues: Option<[u8; DIGEST]>,
}

/// An event without its key and value.
pub(super) struct EventHeader {
    pub(super) revision: Revision,
    pub(super) body: Body,
    pub(super) time: Timestamp,
    pub(super) is_late: bool,
    pub(super) continues: Option<[u8; DIGEST]>,
}

/// A change without its value.
pub(super) enum Body {
    Put {
        created: Revision,
        version: i64,
        lease: i64,
        lease_ttl: Option<i64>,
    },
    Delete,
}

impl Body {
    pub(super) fn change(self, value: &[u8]) -> Change<'_> {
        match self {
            Self::Put {
                created,
                version,
                lease,
                lease_ttl,
            } => Change::Put {
                created,
                version,
                value,
                lease,
                lease_ttl,
            },
            Self::Delete => Change::Delete,
        }
    }
}

impl RawEventHeader {
    /// Checks that etcd could have produced this event.
    pub(super) fn validate(self, key: &[u8]) -> Result<EventHeader, InvalidEvent> {
        if key.is_empty() {
            return Err(InvalidEvent::MissingKey);
        }
        let revision = Revision::new(self.mod_revision).ok_or(InvalidEvent::MissingRevision)?;

        let body = match self.kind {
            0 => self.put(revision)?,
            1 => Body::Delete,
            other => return Err(InvalidEvent::UnknownType(other)),
        };
        Ok(EventHeader {
            revision,
            body,
            time: self.time,
            is_late: self.is_late,
            continues: self.continues,
        })
    }

    fn put(&self, revision: Revision) -> Result<Body, InvalidEvent> {
        if let Some(ttl) = self.lease_ttl.filter(|it| *it < 1) {
            return Err(InvalidEvent::LeaseTtl(ttl));
        }

        let created = Revision::new(self.create_revision).filter(|it| *it <= revision);
        match created {
            Some(created) if self.version >= 1 => Ok(Body::Put {
                created,
                version: self.version,
                lease: self.lease,
                lease_ttl: if self.lease == 0 {
                    None
                } else {
                    self.lease_ttl
                },
            }),
            Some(_) | None => Err(InvalidEvent::InconsistentPut {
                create_revision: self.create_revision,
                mod_revision: revision,
                version: self.version,
            }),
        }
    }
}

/// Parses the element at the start of `json` and returns it with its length. Returns `None` if the element is
/// incomplete or not in canonical form; `key` and `value` are then unspecified.
pub(super) fn plain(
    json: &[u8],
    key: &mut Vec<u8>,
    value: &mut Vec<u8>,
) -> Option<(RawEventHeader, usize)> {
    let mut rest = Plain(json);
    rest.literal(br#"{"etcdEvent":{"#)?;
    let kind = i32::from(rest.literal(br#""type":1,"#).is_some());
    rest.literal(br#""kv":{"key":""#)?;
    rest.base64(key)?;
    let create_revision = rest.field(br#","create_revision":"#)?;
    let mod_revision = rest.field(br#","mod_revision":"#)?;
    let version = rest.field(br#","version":"#)?;
    value.clear();
    if rest.literal(br#","value":""#).is_some() {
        rest.base64(value)?;
    }
    let lease = rest.field(br#","lease":"#)?;
    rest.literal(br#"}},"time":""#)?;
    let time = std::str::from_utf8(rest.text()?).ok()?.parse().ok()?;
    let lease_ttl = if rest.literal(br#","leaseTTL":"#).is_some() {
        Some(rest.number()?)
    } else {
        None
    };
    let is_late = rest.literal(br#","late":true"#).is_some();
    let continues = if rest.literal(br#","continues":""#).is_some() {
        Some(digest(rest.text()?)?)
    } else {
        None
    };
    rest.literal(b"}")?;
    let header = RawEventHeader {
        kind,
        create_revision,
        mod_revision,
        version,
        lease,
        lease_ttl,
        time,
        is_late,
        continues,
    };
    Some((header, json.len() - rest.0.len()))
}

fn digest(base64: &[u8]) -> Option<[u8; DIGEST]> {
    BASE64_STANDARD.decode(base64).ok()?.try_into().ok()
}

/// The unread input.
struct Plain<'a>(&'a [u8]);

impl<'a> Plain<'a> {
    fn literal(&mut self, expected: &[u8]) -> Option<()> {
        self.0 = self.0.strip_prefix(expected)?;
        Some(())
    }

    /// Reads up to the next quote.
    fn text(&mut self) -> Option<&'a [u8]> {
        let (text, rest) = self.0.split_at_checked(memchr::memchr(b'"', self.0)?)?;
        self.0 = rest.get(1..)?;
        Some(text)
    }

    fn base64(&mut self, into: &mut Vec<u8>) -> Option<()> {
        into.clear();
        BASE64_STANDARD.decode_vec(self.text()?, into).ok()
    }

    /// Reads a numeric field. An absent field is zero.
    fn field(&mut self, name: &[u8]) -> Option<i64> {
        match self.literal(name) {
            Some(()) => self.number(),
            None => Some(0),
        }
    }

    /// Reads a JSON integer, which must be followed by another byte.
    fn number(&mut self) -> Option<i64> {
        let end = self
            .0
            .iter()
            .position(|it| !matches!(it, b'0'..=b'9' | b'-'))?;
        let (digits, rest) = self.0.split_at_checked(end)?;
        self.0 = rest;
        let unsigned = digits.strip_prefix(b"-").unwrap_or(digits);
        if unsigned.starts_with(b"0") && digits != b"0" {
            return None;
        }
        std::str::from_utf8(digits).ok()?.parse().ok()
    }
}

/// Parses a complete element.
pub(super) fn any(
    json: &[u8],
    key: &mut Vec<u8>,
    value: &mut Vec<u8>,
) -> Result<RawEventHeader, InvalidEvent> {
    let element: Element<'_> =
        serde_json::from_slice(json).map_err(|error| InvalidEvent::Json {
            redacted: place_in_json(&error),
        })?;

    let kv = element.event.kv;
    for (field, text, bytes) in [("key", &kv.key, key), ("value", &kv.value, value)] {
        bytes.clear();
        let decoded = BASE64_STANDARD.decode_vec(text.as_bytes(), bytes);
        decoded.map_err(|error| InvalidEvent::Base64 { field, error })?;
    }

    Ok(RawEventHeader {
        kind: element.event.kind,
        create_revision: kv.create_revision,
        mod_revision: kv.mod_revision,
        version: kv.version,
        lease: kv.lease,
        lease_ttl: element.lease_ttl,
        time: element.time,
        is_late: element.late,
        continues: digest(element.continues.as_bytes()),
    })
}

#[derive(Deserialize)]
struct Element<'a> {
    #[serde(borrow, rename = "etcdEvent")]
    event: JsonEvent<'a>,
    time: Timestamp,
    #[serde(default)]
    late: bool,
    #[serde(default, rename = "leaseTTL")]
    lease_ttl: Option<i64>,
    #[serde(borrow, default)]
    continues: Cow<'a, str>,
}

#[derive(Deserialize)]
struct JsonEvent<'a> {
    #[serde(default, rename = "type")]
    kind: i32,
    #[serde(borrow)]
    kv: KeyValue<'a>,
}

/// The strings are borrowed unless they contain escapes, which base64 never requires.
#[derive(Deserialize)]
struct KeyValue<'a> {
    #[serde(borrow, default)]
    key: Cow<'a, str>,
    #[serde(default)]
    create_revision: i64,
    #[serde(default)]
    mod_revision: i64,
    #[serde(default)]
    version: i64,
    #[serde(borrow, default)]
    value: Cow<'a, str>,
    #[serde(default)]
    lease: i64,
}
