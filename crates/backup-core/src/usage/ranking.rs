//! Keeps the highest rows of a table.

use serde::Serialize;

use super::figures::Figures;
use crate::changes::Escaped;

/// A key, or a group of keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Row {
    pub name: Escaped,
    #[serde(flatten)]
    pub figures: Figures,
}

#[derive(Debug)]
pub(super) struct Ranking {
    limit: usize,
    weight: fn(&Figures) -> u64,
    /// By descending weight, and then in the order of arrival.
    rows: Vec<Row>,
}

impl Ranking {
    pub(super) fn new(limit: usize, weight: fn(&Figures) -> u64) -> Self {
        Self {
            limit,
            weight,
            rows: Vec::new(),
        }
    }

    /// Ignores a row without weight.
    pub(super) fn offer(&mut self, name: &[u8], figures: &Figures) {
        let weight = (self.weight)(figures);
        if weight <= self.weight_to_exceed() {
            return;
        }

        let position = self
            .rows
            .partition_point(|row| (self.weight)(&row.figures) >= weight);
        let row = Row {
            name: Escaped(name.to_vec()),
            figures: *figures,
        };
        self.rows.insert(position, row);
        self.rows.truncate(self.limit);
    }

    fn weight_to_exceed(&self) -> u64 {
        match self.rows.last() {
            Some(last) if self.rows.len() == self.limit => (self.weight)(&last.figures),
            Some(_) | None => 0,
        }
    }

    pub(super) fn finish(self) -> Vec<Row> {
        self.rows
    }
}
