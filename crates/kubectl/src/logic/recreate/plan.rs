//! Orders the writes. The order of the input is kept, with two exceptions:
//!
//! - CRDs and Namespaces come first.
//! - A dependent precedes its owner. Otherwise the owner's controller could create it first, with another password.
//!
//! Each object is completed as early as possible. An operator may refuse an object until it owns it, and the webhooks
//! at the end of an export may reject all writes until their pods run.

use std::collections::BTreeMap;

use super::manifest::{Manifest, ObjectId};

/// Ends the search in a cycle of owner references.
const MAX_OWNER_DEPTH: usize = 16;
/// An object is reported after its stage, so smaller stages show steadier progress.
const MAX_BATCH_OBJECTS: usize = 100;

/// Objects that are created concurrently, and the objects that can be completed afterwards.
#[derive(Debug, Default)]
pub(crate) struct Stage<'a> {
    pub(crate) create: Vec<&'a Manifest>,
    pub(crate) complete: Vec<&'a Manifest>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    /// Consecutive objects of one kind form a batch.
    batch: usize,
    /// Negative for a dependent that was moved before the batch.
    offset: isize,
}

const FIRST: Position = Position {
    batch: 0,
    offset: 0,
};

#[derive(Debug)]
pub(crate) struct Plan<'a> {
    manifests: &'a [Manifest],
    positions: BTreeMap<&'a ObjectId, Position>,
}

impl<'a> Plan<'a> {
    pub(crate) fn new(manifests: &'a [Manifest]) -> Self {
        let mut positions = BTreeMap::new();
        let batches = manifests
            .chunk_by(|left, right| left.id.group_kind == right.id.group_kind)
            .flat_map(|same_kind| same_kind.chunks(MAX_BATCH_OBJECTS));
        for (batch, members) in (1..).zip(batches) {
            for Manifest { id, .. } in members {
                let is_first = id.is_crd() || id.is_core("Namespace");
                positions.insert(
                    id,
                    if is_first {
                        FIRST
                    } else {
                        Position { batch, offset: 0 }
                    },
                );
            }
        }

        let mut plan = Self {
            manifests,
            positions,
        };
        for _ in 0..MAX_OWNER_DEPTH {
            plan.move_dependents_before_owners();
        }
        plan
    }

    pub(crate) fn stages(&self) -> Vec<Stage<'a>> {
        let mut stages = BTreeMap::<Position, Stage<'_>>::new();
        for manifest in self.manifests {
            stages
                .entry(self.positions[&manifest.id])
                .or_default()
                .create
                .push(manifest);
            stages
                .entry(self.completion(manifest))
                .or_default()
                .complete
                .push(manifest);
        }
        stages.into_values().collect()
    }

    pub(crate) fn contains_owner(&self, owner: &ObjectId) -> bool {
        self.owner_position(owner).is_some()
    }

    fn move_dependents_before_owners(&mut self) {
        for manifest in self.manifests {
            // An object cannot precede its namespace or its CRD.
            let first_owner = self
                .owner_positions(manifest)
                .filter(|owner| *owner != FIRST)
                .min();
            if let Some(owner) = first_owner
                && owner <= self.positions[&manifest.id]
            {
                self.positions.insert(
                    &manifest.id,
                    Position {
                        offset: owner.offset - 1,
                        ..owner
                    },
                );
            }
        }
    }

    fn completion(&self, manifest: &Manifest) -> Position {
        let mut prerequisites: Vec<_> = self.owner_positions(manifest).collect();

        // The mark on a Namespace is the permission to overwrite its default ServiceAccount.
        if manifest.id.is_core("Namespace") {
            let account = ObjectId::default_account(Some(&manifest.id.name));
            prerequisites.extend(self.positions.get(&account));
        }
        prerequisites
            .into_iter()
            .fold(self.positions[&manifest.id], Position::max)
    }

    fn owner_positions(&self, manifest: &Manifest) -> impl Iterator<Item = Position> {
        let references = manifest.ownership.owner_references.iter();
        references.filter_map(|reference| self.owner_position(&manifest.id.owner(reference)))
    }

    fn owner_position(&self, owner: &ObjectId) -> Option<Position> {
        let cluster_scoped = ObjectId {
            namespace: None,
            ..owner.clone()
        };
        self.positions
            .get(owner)
            .or(self.positions.get(&cluster_scoped))
            .copied()
    }
}
