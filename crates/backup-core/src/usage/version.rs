//! One change of a key, without the key and the value.

use druid_etcd_format::mvcc::KeyValue;
use serde::{Deserialize, Serialize};

use crate::delta::{Change, Event};

/// Where a version was read. Several sources can have the same version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VersionSource {
    /// The full snapshot and the deltas that lead to the end of the period.
    EndChain,
    /// The full snapshot and the deltas that lead to the start of the period.
    StartChain,
    /// A delta between the start of the period and the full snapshot of [`Self::EndChain`].
    EarlierDelta,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
}
