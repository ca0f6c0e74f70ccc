//! Builds all tables in one pass over the sorted keys.

use serde::Serialize;

use super::figures::Figures;
use super::groups::{Groups, NamedGroups, PrefixGroups};
use super::ranking::{Ranking, Row};
use crate::changes::Escaped;

/// The name of the group of objects without a namespace.
const CLUSTER_SCOPED: &str = "(cluster-scoped)";

/// The groups to which a Kubernetes object belongs.
#[derive(Clone, Debug)]
pub struct ObjectGroup<'a> {
    pub resource: String,
    pub namespace: Option<&'a str>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Breakdown {
    /// All keys. The other fields cover only the keys that start with `prefix`.
    pub total: Figures,
    pub prefix: Escaped,
    pub selected: Figures,
    pub kubernetes_objects: Figures,
    pub prefixes: Groups,
    pub resources: Groups,
    pub namespaces: Groups,
    /// At the end of the period.
    pub largest_keys: Vec<Row>,
    /// The keys with the most history in the full snapshot.
    pub most_history_keys: Vec<Row>,
    /// The keys of the full snapshot with the most puts since their creation. They reveal a loop even after a compaction.
    pub most_updated_keys: Vec<Row>,
    /// The keys that were written more than once during the period, by the bytes written.
    pub most_written_keys: Vec<Row>,
}

#[derive(Debug)]
pub struct Tally {
    limit: usize,
    prefix: Vec<u8>,
    total: Figures,
    selected: Figures,
    kubernetes_objects: Figures,
    prefixes: PrefixGroups,
    resources: NamedGroups,
    namespaces: NamedGroups,
    largest_keys: Ranking,
    most_history_keys: Ranking,
    most_updated_keys: Ranking,
    most_written_keys: Ranking,
}

impl Tally {
    /// Each table gets up to `limit` rows. Keys are grouped below `prefix`, or below the directory that all keys share
    /// if that is longer.
    pub fn new(prefix: Vec<u8>, shared_directory: &[u8], limit: usize) -> Self {
        Self {
            limit,
            prefixes: PrefixGroups::new(prefix.len().max(shared_directory.len()), limit),
            prefix,
            total: Figures::default(),
            selected: Figures::default(),
            kubernetes_objects: Figures::default(),
            resources: NamedGroups::default(),
            namespaces: NamedGroups::default(),
            largest_keys: Ranking::new(limit, |key| key.end.live_bytes),
            most_history_keys: Ranking::new(limit, |key| key.snapshot.history_bytes),
            most_updated_keys: Ranking::new(limit, |key| key.snapshot.lifetime_puts),
            most_written_keys: Ranking::new(limit, |key| key.period.written_bytes),
        }
    }

    /// Each key must be added once, in ascending order.
    pub fn add(&mut self, key: &[u8], object: Option<ObjectGroup<'_>>, figures: &Figures) {
        self.total.add(figures);
        if !key.starts_with(&self.prefix) {
            return;
        }

        self.selected.add(figures);
        self.prefixes.add(key, figures);
        if let Some(object) = object {
            self.kubernetes_objects.add(figures);
            self.resources.add(&object.resource, figures);
            self.namespaces
                .add(object.namespace.unwrap_or(CLUSTER_SCOPED), figures);
        }

        self.largest_keys.offer(key, figures);
        self.most_history_keys.offer(key, figures);

        // Large keys that were written once would hide a loop that rewrites a small key.
        if figures.snapshot.lifetime_puts > 1 {
            self.most_updated_keys.offer(key, figures);
        }
        if figures.period.writes > 1 {
            self.most_written_keys.offer(key, figures);
        }
    }

    pub fn finish(self) -> Breakdown {
        Breakdown {
            total: self.total,
            prefix: Escaped(self.prefix),
            selected: self.selected,
            kubernetes_objects: self.kubernetes_objects,
            prefixes: self.prefixes.finish(),
            resources: self.resources.finish(self.limit),
            namespaces: self.namespaces.finish(self.limit),
            largest_keys: self.largest_keys.finish(),
            most_history_keys: self.most_history_keys.finish(),
            most_updated_keys: self.most_updated_keys.finish(),
            most_written_keys: self.most_written_keys.finish(),
        }
    }
}
