//! Corrupts the database of a member, as a faulty disk or memory would.
//!
//! This module locates the structures with its own reader, so that a mistake in the product's reader cannot hide from the tests.

use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

const HEADER: usize = 16;
const ELEMENT: usize = 16;
const BRANCH: usize = 1;

/// Corruption in a rarely read part of bucket `key`, which must have at least three leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// One bit in the first tag of a record. etcd serves other keys, but does not start again.
    Record,
    /// A leaf is all zeros.
    Page,
    /// A leaf has lost its rows. etcd starts without those keys.
    LostRows,
    /// A branch key is above the first key of its child. etcd does not start, but no row is lost.
    BranchKey,
}

impl Damage {
    /// Changes a database file. A running etcd maps the file, so it sees the change too.
    pub fn apply(self, database: &Path) {
        let (offset, bytes) = self.change(&fs::read(database).unwrap());
        let file = File::options().write(true).open(database).unwrap();
        file.write_all_at(&bytes, offset as u64).unwrap();
    }

    /// Changes a database in memory.
    pub fn apply_to(self, database: &mut [u8]) {
        let (offset, bytes) = self.change(database);
        database[offset..offset + bytes.len()].copy_from_slice(&bytes);
    }

    fn change(self, database: &[u8]) -> (usize, Vec<u8>) {
        let layout = Layout::of(database);
        let nodes = layout.bucket(b"key");
        let leaves: Vec<&Node> = nodes.iter().filter(|node| !node.is_branch).collect();
        assert!(leaves.len() >= 3, "the database needs more keys");
        let leaf = leaves[leaves.len() / 3];

        match self {
            Self::Record => (leaf.elements[0].value.start, vec![0x0b]),
            Self::Page => (leaf.offset, vec![0; layout.page_bytes]),
            Self::LostRows => (leaf.offset + 10, vec![0, 0]),
            Self::BranchKey => {
                let branches = nodes.iter().filter(|node| node.is_branch);
                let mut elements = branches.flat_map(|node| &node.elements);
                let parent = elements.find(|element| element.child == Some(leaf.offset));
                (parent.unwrap().key.start + 16, vec![0x7f])
            }
        }
    }
}

/// The positions of the structures of an intact database, as file offsets.
#[derive(Debug)]
pub struct Layout {
    pub page_bytes: usize,
    /// The tree of the bucket names.
    pub root: Vec<Node>,
    pub buckets: Vec<(Vec<u8>, Vec<Node>)>,
}

/// A branch, a leaf, or the embedded leaf of a small bucket.
#[derive(Debug)]
pub struct Node {
    pub offset: usize,
    pub is_branch: bool,
    pub elements: Vec<Element>,
}

#[derive(Debug)]
pub struct Element {
    pub header: Range<usize>,
    pub key: Range<usize>,
    /// Empty in a branch.
    pub value: Range<usize>,
    /// The offset of the child page, in a branch.
    pub child: Option<usize>,
}

impl Node {
    pub fn header(&self) -> Range<usize> {
        self.offset..self.offset + HEADER
    }
}

impl Layout {
    pub fn of(database: &[u8]) -> Self {
        let page_bytes = number(database, 24, 4);
        let transaction = |meta: &usize| number(database, meta + 64, 8);
        let meta = [0, page_bytes].into_iter().max_by_key(transaction).unwrap();
        let root = tree(
            database,
            page_bytes,
            number(database, meta + 32, 8) * page_bytes,
        );

        let leaves = root.iter().filter(|node| !node.is_branch);
        let buckets = leaves.flat_map(|leaf| &leaf.elements).map(|bucket| {
            let offset = match number(database, bucket.value.start, 8) {
                0 => bucket.value.start + HEADER,
                page => page * page_bytes,
            };
            (
                database[bucket.key.clone()].to_vec(),
                tree(database, page_bytes, offset),
            )
        });
        Self {
            page_bytes,
            buckets: buckets.collect(),
            root,
        }
    }

    pub fn bucket(&self, name: &[u8]) -> &[Node] {
        let found = self.buckets.iter().find(|(bucket, _)| bucket == name);
        &found.unwrap().1
    }
}

/// Returns the node at `offset` and the nodes below it, in key order.
fn tree(database: &[u8], page_bytes: usize, offset: usize) -> Vec<Node> {
    let is_branch = number(database, offset + 8, 2) == BRANCH;
    let element = |index| {
        let start = offset + HEADER + index * ELEMENT;
        let field = |position| number(database, start + position, 4);
        let (key_start, key_bytes, value_bytes) = if is_branch {
            (start + field(0), field(4), 0)
        } else {
            (start + field(4), field(8), field(12))
        };

        let key_end = key_start + key_bytes;
        Element {
            header: start..start + ELEMENT,
            key: key_start..key_end,
            value: key_end..key_end + value_bytes,
            child: is_branch.then(|| number(database, start + 8, 8) * page_bytes),
        }
    };

    let elements: Vec<Element> = (0..number(database, offset + 10, 2)).map(element).collect();
    let children: Vec<usize> = elements
        .iter()
        .filter_map(|element| element.child)
        .collect();

    let mut nodes = vec![Node {
        offset,
        is_branch,
        elements,
    }];
    for child in children {
        nodes.extend(tree(database, page_bytes, child));
    }
    nodes
}

/// Reads a little-endian number.
fn number(database: &[u8], offset: usize, bytes: usize) -> usize {
    let digits = database[offset..offset + bytes].iter().rev();
    digits.fold(0, |number, byte| number << 8 | usize::from(*byte))
}
