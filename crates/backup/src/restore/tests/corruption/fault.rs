//! Chooses the bytes to corrupt.

use std::fmt;
use std::ops::Range;

use druid_etcd_format::mvcc::bucket;
use rand::RngExt as _;
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use test_support::damage::{Layout, Node};

const SECTOR_BYTES: usize = 512;
/// Most of a long record is the value of a key. Its field headers are within this distance of either end.
const FIELD_HEADER_BYTES: usize = 24;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Structure {
    MetaPage,
    /// The bytes after the last record of the WAL.
    WalTail,
    /// A part of a branch or a leaf. The tree of the bucket names has no bucket.
    Node {
        bucket: Option<String>,
        is_branch: bool,
        part: Part,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Header,
    Element,
    Key,
    Value,
}

/// Replaces bytes of the database, or of the WAL's tail.
pub(super) struct Fault {
    pub(super) structure: Structure,
    /// The position in the structure, for the report.
    position: usize,
    offset: usize,
    pub(super) bytes: Vec<u8>,
}

impl Fault {
    /// Returns one fault for each kind of structure that the database has, in random order.
    pub(super) fn for_each_structure(database: &[u8], random: &mut SmallRng) -> Vec<Self> {
        let layout = Layout::of(database);
        let meta = random.random_range(0..2) * layout.page_bytes;

        let mut places = vec![(Structure::MetaPage, meta..meta + 80)];
        places.extend(places_in_tree(None, &layout.root, random));
        for (name, nodes) in &layout.buckets {
            // Nearly all of a real database is this bucket.
            let repetitions = if name == bucket::KEY { 3 } else { 1 };
            for _ in 0..repetitions {
                places.extend(places_in_tree(Some(name), nodes, random));
            }
        }

        let mut faults: Vec<Self> = places
            .into_iter()
            .map(|(structure, range)| Self::within(structure, range, database, random))
            .collect();
        faults.push(Self::in_wal_tail(random));
        faults.shuffle(random);
        faults
    }

    fn within(
        structure: Structure,
        range: Range<usize>,
        database: &[u8],
        random: &mut SmallRng,
    ) -> Self {
        let distance = random.random_range(0..range.len().min(FIELD_HEADER_BYTES));
        let position = match random.random_range(0..4) {
            0 => random.random_range(0..range.len()),
            1 => range.len() - 1 - distance,
            _ => distance,
        };

        let at = range.start + position;
        let (offset, bytes) = match random.random_range(0..10) {
            0 => (at - at % SECTOR_BYTES, vec![0; SECTOR_BYTES]),
            1 | 2 => (at, vec![database[at] ^ random.random_range(1..=u8::MAX)]),
            _ => (at, vec![database[at] ^ 1 << random.random_range(0..8)]),
        };
        Self {
            structure,
            position,
            offset,
            bytes,
        }
    }

    /// A frame of any length, whose record was never written.
    fn in_wal_tail(random: &mut SmallRng) -> Self {
        let length: u64 = 8 << random.random_range(0..40);
        Self {
            structure: Structure::WalTail,
            position: 0,
            offset: 0,
            bytes: length.to_le_bytes().to_vec(),
        }
    }

    pub(super) fn applied_to(&self, database: &[u8]) -> Vec<u8> {
        let mut database = database.to_vec();
        if self.structure != Structure::WalTail {
            database[self.offset..self.offset + self.bytes.len()].copy_from_slice(&self.bytes);
        }
        database
    }

    /// Returns whether the fault can turn the member's ID, version or raft state into another valid value, or hide them. No scan
    /// finds that, and etcd may refuse such data.
    pub(super) fn may_change_identity(&self) -> bool {
        let Structure::Node { bucket, .. } = &self.structure else {
            return false;
        };

        // The small buckets share a page, so a sector reaches beyond its own structure.
        let is_shared_sector = self.bytes.len() == SECTOR_BYTES && bucket.as_deref() != Some("key");
        is_shared_sector
            || matches!(
                bucket.as_deref(),
                None | Some("meta" | "cluster" | "members" | "members_removed")
            )
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = &self.bytes[..self.bytes.len().min(8)];
        write!(
            f,
            "{:?}, byte {}, offset {} = {shown:02x?}",
            self.structure, self.position, self.offset
        )
    }
}

/// Returns a random place for each part of the branches and of the leaves of a tree.
fn places_in_tree(
    bucket: Option<&[u8]>,
    nodes: &[Node],
    random: &mut SmallRng,
) -> Vec<(Structure, Range<usize>)> {
    let mut places = Vec::new();
    for is_branch in [true, false] {
        let candidates: Vec<&Node> = nodes
            .iter()
            .filter(|node| node.is_branch == is_branch)
            .collect();
        let Some(node) = candidates.choose(random) else {
            continue;
        };

        let mut parts = vec![(Part::Header, node.header())];
        if let Some(element) = node.elements.choose(random) {
            parts.push((Part::Element, element.header.clone()));
            parts.push((Part::Key, element.key.clone()));
            parts.push((Part::Value, element.value.clone()));
        }

        for (part, range) in parts.into_iter().filter(|(_, range)| !range.is_empty()) {
            let bucket = bucket.map(|name| name.escape_ascii().to_string());
            places.push((
                Structure::Node {
                    bucket,
                    is_branch,
                    part,
                },
                range,
            ));
        }
    }
    places
}
