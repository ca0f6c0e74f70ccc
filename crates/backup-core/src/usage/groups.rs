//! Sums the figures of keys by prefix or by name, in bounded memory.

use std::collections::BTreeMap;

use serde::Serialize;

use super::figures::Figures;
use super::ranking::{Ranking, Row};

/// The names and figures that [`NamedGroups`] holds, which suffices for about 60,000 namespaces.
const MAX_NAMED_BYTES: usize = 8 << 20;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Groups {
    /// By their size in the full snapshot.
    pub largest: Vec<Row>,
    /// By the bytes that were written during the period.
    pub most_written: Vec<Row>,
    /// Whether there were too many groups to rank all. The figures of each listed group are still exact.
    pub approximate: bool,
}

#[derive(Debug)]
struct GroupRankings {
    largest: Ranking,
    most_written: Ranking,
}

impl GroupRankings {
    fn new(limit: usize) -> Self {
        Self {
            largest: Ranking::new(limit, |group| group.snapshot.bytes()),
            most_written: Ranking::new(limit, |group| group.period.weight()),
        }
    }

    fn offer(&mut self, name: &[u8], figures: &Figures) {
        self.largest.offer(name, figures);
        self.most_written.offer(name, figures);
    }

    fn finish(self) -> Groups {
        Groups {
            largest: self.largest.finish(),
            most_written: self.most_written.finish(),
            approximate: false,
        }
    }
}

/// Returns the common prefix of two keys, up to and including its last slash.
pub fn shared_directory<'a>(key: &'a [u8], other: &[u8]) -> &'a [u8] {
    let shared = key
        .iter()
        .zip(other)
        .take_while(|(left, right)| left == right)
        .count();
    let length = memchr::memrchr(b'/', &key[..shared]).map_or(0, |slash| slash + 1);
    &key[..length]
}

/// Groups keys by their next path segment. Sorted keys with one prefix are adjacent, so only one sum is held at a time.
#[derive(Debug)]
pub(super) struct PrefixGroups {
    parent_length: usize,
    prefix: Vec<u8>,
    sum: Figures,
    rankings: GroupRankings,
}

impl PrefixGroups {
    /// All keys must share their first `parent_length` bytes.
    pub(super) fn new(parent_length: usize, limit: usize) -> Self {
        Self {
            // A leading slash ends no segment.
            parent_length: parent_length.max(1),
            prefix: Vec::new(),
            sum: Figures::default(),
            rankings: GroupRankings::new(limit),
        }
    }

    pub(super) fn add(&mut self, key: &[u8], figures: &Figures) {
        let below_parent = key.get(self.parent_length..).unwrap_or_default();
        let prefix = match memchr::memchr(b'/', below_parent) {
            Some(slash) => &key[..=self.parent_length + slash],
            None => key,
        };

        if prefix != self.prefix {
            self.rankings.offer(&self.prefix, &self.sum);
            prefix.clone_into(&mut self.prefix);
            self.sum = Figures::default();
        }
        self.sum.add(figures);
    }

    pub(super) fn finish(mut self) -> Groups {
        self.rankings.offer(&self.prefix, &self.sum);
        self.rankings.finish()
    }
}

/// Groups keys that are not adjacent, such as those of a namespace.
#[derive(Debug, Default)]
pub(super) struct NamedGroups {
    sums: BTreeMap<String, Figures>,
    held_bytes: usize,
    has_dropped_groups: bool,
}

impl NamedGroups {
    pub(super) fn add(&mut self, name: &str, figures: &Figures) {
        if let Some(sum) = self.sums.get_mut(name) {
            sum.add(figures);
        } else if self.held_bytes < MAX_NAMED_BYTES {
            self.held_bytes += name.len() + size_of::<(String, Figures)>();
            self.sums.insert(name.to_owned(), *figures);
        } else {
            self.has_dropped_groups = true;
        }
    }

    pub(super) fn finish(self, limit: usize) -> Groups {
        let mut rankings = GroupRankings::new(limit);
        for (name, sum) in &self.sums {
            rankings.offer(name.as_bytes(), sum);
        }

        Groups {
            approximate: self.has_dropped_groups,
            ..rankings.finish()
        }
    }
}
