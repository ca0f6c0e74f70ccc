//! Streaming encoder for delta snapshots.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use druid_util::sha256::Sha256;

use super::{Change, DIGEST, Decoder, DeltaDamage, Event, Sequence, Summary};
use crate::fingerprint::Fingerprint;

/// More than an element has apart from its key and its value.
const MAX_FIELD_BYTES: usize = 1024;

/// Encodes events exactly as Go does, without retaining them.
#[derive(Clone, Debug, Default)]
pub struct Encoder {
    sequence: Sequence,
    digest: Sha256,
    text: String,
    continues: Option<Fingerprint>,
}

impl Encoder {
    pub fn new() -> Self {
        Self::default()
    }

    /// Starts a delta that records `preceding`, if that is the revision before its first event.
    pub fn continuing(preceding: Option<Fingerprint>) -> Self {
        Self {
            continues: preceding,
            ..Self::default()
        }
    }

    /// Returns whether the [`Decoder`] accepts an event with this key and value. Only a full snapshot can store a larger one.
    pub fn fits(key: &[u8], value: &[u8]) -> bool {
        let encoded_bytes = |bytes: &[u8]| bytes.len().div_ceil(3) * 4;
        encoded_bytes(key) + encoded_bytes(value) + MAX_FIELD_BYTES <= Decoder::LIMIT
    }

    /// Appends an event of the current or the next revision that [fits](Self::fits). Any other event is rejected without side
    /// effects.
    pub fn push(&mut self, event: &Event<'_>, out: &mut Vec<u8>) -> Result<(), DeltaDamage> {
        if !Self::fits(event.key, event.change.value()) {
            let revision = event.revision;
            return Err(DeltaDamage::Oversized { revision });
        }

        let first = self.sequence.0.is_none();
        let continues = match self.continues.take() {
            Some(preceding) if preceding.revision.next() == event.revision => {
                Some(preceding.digest)
            }
            Some(_) | None => None,
        };
        self.sequence.admit(event.revision, continues)?;
        self.text.clear();
        self.text.push(if first { '[' } else { ',' });
        element(event, continues, &mut self.text);
        self.digest.update(self.text.as_bytes());
        out.extend_from_slice(self.text.as_bytes());
        Ok(())
    }

    /// Closes the array and appends the checksum. Fails if there are no events.
    pub fn finish(mut self, out: &mut Vec<u8>) -> Result<Summary, DeltaDamage> {
        let summary = self.sequence.0.ok_or(DeltaDamage::Empty)?;
        self.digest.update(b"]");
        out.push(b']');
        out.extend_from_slice(&self.digest.finalize());
        Ok(summary)
    }
}

fn element(event: &Event<'_>, continues: Option<[u8; DIGEST]>, text: &mut String) {
    text.push_str(match event.change {
        Change::Put { .. } => r#"{"etcdEvent":{"kv":{"key":""#,
        Change::Delete => r#"{"etcdEvent":{"type":1,"kv":{"key":""#,
    });
    BASE64_STANDARD.encode_string(event.key, text);
    text.push('"');
    match event.change {
        Change::Put {
            created,
            version,
            value,
            lease,
            lease_ttl: _,
        } => {
            number(text, "create_revision", created.get());
            number(text, "mod_revision", event.revision.get());
            number(text, "version", version);
            if !value.is_empty() {
                text.push_str(r#","value":""#);
                BASE64_STANDARD.encode_string(value, text);
                text.push('"');
            }
            number(text, "lease", lease);
        }
        Change::Delete => number(text, "mod_revision", event.revision.get()),
    }
    // Writing to a string cannot fail.
    let _ = write!(text, r#"}}}},"time":"{}""#, event.time);
    if let Change::Put {
        lease_ttl: Some(ttl),
        lease,
        ..
    } = event.change
        && lease != 0
    {
        number(text, "leaseTTL", ttl);
    }
    if event.is_late {
        text.push_str(r#","late":true"#);
    }
    if let Some(digest) = continues {
        text.push_str(r#","continues":""#);
        BASE64_STANDARD.encode_string(digest, text);
        text.push('"');
    }
    text.push('}');
}

/// Writes a numeric field. Zero is omitted, as in Go.
fn number(text: &mut String, name: &str, value: i64) {
    if value != 0 {
        let _ = write!(text, r#","{name}":{value}"#);
    }
}
