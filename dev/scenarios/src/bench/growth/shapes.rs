//! The axes along which a store grows, and the store of each.

use std::path::Path;
use std::process::Command;

use serde_json::json;

use super::store::{Put, Store};
use crate::bench::Result;
use crate::bench::measure::Cost;

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(super) enum Axis {
    Keys,
    Revisions,
    ValueSize,
    KeyLength,
    Leases,
    Deltas,
    OverlappingDeltas,
    FullSnapshots,
    Timelines,
}

impl Axis {
    /// Returns the smaller of the two sizes.
    pub(super) fn size(self) -> u64 {
        match self {
            Self::Keys | Self::Revisions | Self::ValueSize => 100_000,
            Self::KeyLength => 1600,
            Self::Leases => 10_000,
            Self::Deltas => 3000,
            Self::OverlappingDeltas => 400,
            Self::FullSnapshots => 200,
            Self::Timelines => 30,
        }
    }

    pub(super) fn describe(self, size: u64) -> String {
        match self {
            Self::Keys => format!("{size} keys"),
            Self::Revisions => format!("{size} revisions of 100 keys"),
            Self::ValueSize => format!("200 values of {size} bytes"),
            Self::KeyLength => format!("10000 keys of {size} bytes"),
            Self::Leases => format!("{size} leases"),
            Self::Deltas => format!("{size} deltas"),
            Self::OverlappingDeltas => format!("{size} overlapping deltas"),
            Self::FullSnapshots => format!("{size} full snapshots with gaps"),
            Self::Timelines => format!("{size} timelines"),
        }
    }

    /// Every store ends with a delta that changes the key with number 0.
    pub(super) fn generate(self, druid: &Path, root: &Path, size: u64) -> Result<Store> {
        let mut store = Store::create(root)?;
        let length = usize::try_from(size)?;

        match self {
            Self::Keys => store.write((1..size).map(object))?,
            Self::Revisions => store.write((1..size).map(|number| object(number % 100)))?,
            Self::ValueSize => store.write((1..200).map(|number| large_value(number, length)))?,
            Self::KeyLength => store.write((1..10_000).map(|number| long_key(number, length)))?,
            Self::Leases => store.write((1..size).map(with_lease))?,
            Self::Deltas => (1..size).try_for_each(|number| store.write([terminating(number)]))?,
            Self::OverlappingDeltas => store.write_overlapping((1..size).map(object))?,
            Self::FullSnapshots => (1..size).try_for_each(|_| store.full_snapshot_after_gap())?,
            Self::Timelines => (1..size).try_for_each(|_| {
                store.start_timeline()?;
                store.write([object(1)])
            })?,
        }

        // The data is then read from a full snapshot by a restore, and from the deltas by a history.
        if matches!(
            self,
            Self::Keys | Self::ValueSize | Self::KeyLength | Self::Leases
        ) {
            Cost::of(Command::new(druid).arg("compact").arg(root))?;
            store.advance_clock_to_now();
        }
        store.write([object(0)])?;
        Ok(store)
    }
}

/// The numbers are scrambled, so that the keys are not written in their order.
pub(super) fn key(number: u64) -> String {
    format!("/registry/configmaps/n{}/{}", number % 50, name(number))
}

fn name(number: u64) -> String {
    format!("c{:016x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

fn config_map(number: u64, deleted: Option<&str>, data: &str) -> Put {
    let metadata = json!({ "name": name(number), "deletionTimestamp": deleted });
    let value = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": { "a": data } });
    Put {
        key: key(number),
        value: value.to_string(),
        lease: 0,
    }
}

fn object(number: u64) -> Put {
    config_map(number, None, "")
}

/// `druid history` keeps track of each such object.
fn terminating(number: u64) -> Put {
    config_map(number, Some("2020-01-01T00:00:00Z"), "")
}

fn large_value(number: u64, bytes: usize) -> Put {
    config_map(number, None, &"x".repeat(bytes))
}

fn long_key(number: u64, bytes: usize) -> Put {
    Put {
        key: format!("{:x<bytes$}", key(number)),
        ..object(number)
    }
}

fn with_lease(number: u64) -> Put {
    Put {
        lease: number.cast_signed(),
        ..object(number)
    }
}
