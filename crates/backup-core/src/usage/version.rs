//! One change of a key, without the key and the value.

use druid_etcd_format::mvcc::KeyValue;

use crate::delta::{Change, Event};

/// Where a version was read. Several sources can have the same version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VersionSource {
    /// The full snapshot and the deltas that lead to the end of the period.
    EndChain = 0,
    /// The full snapshot and the deltas that lead to the start of the period.
    StartChain = 1,
    /// A delta between the start of the period and the full snapshot of [`Self::EndChain`].
    EarlierDelta = 2,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version {
    pub source: VersionSource,
    pub revision: i64,
    /// etcd's count of the puts since the key was created. A deletion has 0.
    pub number: u64,
    /// The size of the key and the value.
    pub bytes: u64,
}

impl Version {
    pub fn from_record(source: VersionSource, revision: i64, record: &KeyValue<'_>) -> Self {
        Self {
            source,
            revision,
            number: record.version.unsigned_abs(),
            bytes: (record.key.len() + record.value.len()) as u64,
        }
    }

    pub fn from_earlier_delta(event: &Event<'_>) -> Self {
        let mut record = KeyValue {
            key: event.key,
            ..KeyValue::default()
        };
        if let Change::Put { version, value, .. } = event.change {
            record.version = version;
            record.value = value;
        }
        Self::from_record(VersionSource::EarlierDelta, event.revision.get(), &record)
    }

    pub const ENCODED_BYTES: usize = 25;

    /// Returns the form in which a version is kept in a temporary file.
    pub fn encode(self) -> [u8; Self::ENCODED_BYTES] {
        let mut encoded = [0; Self::ENCODED_BYTES];
        encoded[..8].copy_from_slice(&self.revision.to_le_bytes());
        encoded[8..16].copy_from_slice(&self.number.to_le_bytes());
        encoded[16..24].copy_from_slice(&self.bytes.to_le_bytes());
        encoded[24] = self.source as u8;
        encoded
    }

    pub fn decode(encoded: &[u8]) -> Option<Self> {
        let (&[revision, number, bytes], &[source]) = encoded.as_chunks() else {
            return None;
        };
        let source = match source {
            0 => VersionSource::EndChain,
            1 => VersionSource::StartChain,
            2 => VersionSource::EarlierDelta,
            _ => return None,
        };

        Some(Self {
            source,
            revision: i64::from_le_bytes(revision),
            number: u64::from_le_bytes(number),
            bytes: u64::from_le_bytes(bytes),
        })
    }
}
