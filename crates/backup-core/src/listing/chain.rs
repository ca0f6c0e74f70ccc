//! Selects the deltas that continue a full snapshot.
//!
//! According to the names of its objects, a [`Chain`] contains every revision from its base to its end. That holds because
//! a delta is appended only if it contains the revision after the current end. The replay checks the content.
//!
//! A chain never ends silently before the last listed delta. If data is missing, the error names the object after the gap
//! and carries the restorable part of the chain.
//!
//! During a leader change, two members write deltas for the same revisions. Unlike etcd-backup-restore, druid accepts
//! such overlaps: the delta that extends furthest is used, and the replay skips the events that it has already applied.
//! The same mechanism covers a full snapshot that contains more than its name indicates.

use std::collections::BTreeSet;

use druid_etcd_format::Revision;

use super::{Listing, Object, Refusal};

/// A full snapshot and the deltas that, according to their names, follow it without a gap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chain {
    pub base: Object,
    /// In replay order.
    pub deltas: Vec<Delta>,
    /// Redundant deltas left by a second writer.
    pub superfluous: Vec<Object>,
    /// The revision of the base.
    pub from: Revision,
    /// The revision after all deltas are applied.
    pub to: Revision,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delta {
    pub object: Object,
    /// Events up to this revision are already applied and must be skipped.
    pub after: Revision,
}

impl Chain {
    /// Ends the chain no later than at `last`, which may be inside a delta or inside the base.
    pub(crate) fn truncate(&mut self, last: Revision) {
        self.to = self.to.min(last);
        self.deltas.retain(|delta| delta.after < last);
        self.superfluous
            .retain(|delta| delta.last_revision() <= last);
    }

    /// Appends readable deltas until none continues the chain. The candidates must be ordered by their first revision.
    fn extend(&mut self, mut candidates: &[&Object]) {
        loop {
            let count =
                candidates.partition_point(|delta| delta.first_revision() <= self.to.next());
            let (connecting, later) = candidates.split_at(count);

            let readable = connecting.iter().copied().filter(|delta| delta.readable());
            let Some(next) = self.best_continuation(readable) else {
                return;
            };
            self.deltas.push(Delta {
                object: next.clone(),
                after: self.to,
            });
            self.to = next.last_revision();

            // The delta that extends furthest covers all others that connect, so each is considered only once.
            candidates = later;
        }
    }

    /// Returns the delta that connects to the chain and extends furthest. Ties go to the shortest, then the newest.
    fn best_continuation<'a>(
        &self,
        deltas: impl Iterator<Item = &'a Object>,
    ) -> Option<&'a Object> {
        deltas
            .filter(|delta| delta.first_revision() <= self.to.next())
            .filter(|delta| delta.last_revision() > self.to)
            .max_by_key(|delta| {
                (
                    delta.last_revision(),
                    delta.first_revision(),
                    delta.key.name.created(),
                )
            })
    }

    /// Fails if there are deltas beyond the end of the chain, and reports why they do not connect.
    fn require_complete(self, deltas: &[&Object]) -> Result<Self, Refusal> {
        if let Some(unreadable) = self.best_continuation(deltas.iter().copied())
            && let Some(defect) = unreadable.defect()
        {
            return Err(Refusal::Delta {
                object: Box::new(unreadable.key.clone()),
                defect,
                reach: Box::new(self),
            });
        }

        let first_after_gap = deltas
            .iter()
            .filter(|delta| delta.last_revision() > self.to)
            .min_by_key(|delta| (delta.first_revision(), delta.last_revision()));
        match first_after_gap {
            None => Ok(self),
            Some(next) => Err(Refusal::Hole {
                missing_from: self.to.next(),
                start: next.first_revision(),
                next: Box::new(next.key.clone()),
                reach: Box::new(self),
            }),
        }
    }
}

impl Listing {
    /// Returns the newest chain, based on names alone.
    pub fn newest(&self) -> Result<Chain, Refusal> {
        match self.bases().next() {
            Some(base) => self.chain(base, base.last_revision()),
            None => Err(self.explain_missing_base()),
        }
    }

    /// Builds the chain for a base whose content reaches `base_revision`, which may exceed the revision in its name. Newer
    /// full snapshots are ignored: the chain ends where its deltas end.
    pub fn chain(&self, base: &Object, base_revision: Revision) -> Result<Chain, Refusal> {
        require_usable_base(base, base_revision)?;

        let mut candidates: Vec<&Object> = self.deltas_beyond(base_revision).collect();
        candidates.sort_by_key(|delta| delta.first_revision());

        let mut chain = Chain {
            base: base.clone(),
            deltas: Vec::new(),
            superfluous: Vec::new(),
            from: base_revision,
            to: base_revision,
        };
        chain.extend(&candidates);
        chain.superfluous = self.unused_deltas(&chain);

        chain.require_complete(&candidates)
    }

    fn deltas_beyond(&self, revision: Revision) -> impl Iterator<Item = &Object> {
        self.snapshots()
            .iter()
            .filter(move |snapshot| snapshot.is_delta() && snapshot.last_revision() > revision)
    }

    /// Returns the deltas that end within the chain but are not part of it.
    fn unused_deltas(&self, chain: &Chain) -> Vec<Object> {
        let used: BTreeSet<&Object> = chain.deltas.iter().map(|delta| &delta.object).collect();

        self.deltas_beyond(chain.from)
            .filter(|delta| delta.last_revision() <= chain.to && !used.contains(delta))
            .cloned()
            .collect()
    }
}

fn require_usable_base(base: &Object, base_revision: Revision) -> Result<(), Refusal> {
    if let Some(defect) = base.defect() {
        let object = Box::new(base.key.clone());
        return Err(Refusal::Base { object, defect });
    }

    if base_revision < base.last_revision() {
        return Err(Refusal::BaseHoldsLess {
            object: Box::new(base.key.clone()),
            named: base.last_revision(),
            holds: base_revision,
        });
    }
    Ok(())
}
