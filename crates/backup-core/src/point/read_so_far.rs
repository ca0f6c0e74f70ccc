//! What a restore or a verification has learned by reading objects.

use std::collections::BTreeMap;

use druid_etcd_format::Revision;
use druid_etcd_format::scan::Findings;

use super::cut::Cut;
use crate::agreement::{Agreement, Comparison};
use crate::listing::{Listing, Object};
use crate::names::Key;

/// Results for the objects read so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadSoFar {
    /// The actual revision of each verified full snapshot. Never lower than the revision in its name.
    pub actual_revisions: BTreeMap<Key, Revision>,
    /// The compaction revision of full snapshots, which is the lowest revision that they can restore.
    pub compacted: BTreeMap<Key, Revision>,
    /// Corrupt objects that a restore cannot use, each with the reason.
    pub damaged: BTreeMap<Key, String>,
    /// The findings in full snapshots that are corrupt, but that a restore can use.
    pub tolerated: BTreeMap<Key, Findings>,
    /// Objects that a verification or a comparison skipped, each with the reason: their key is missing, or they were
    /// archived or deleted meanwhile.
    pub skipped: BTreeMap<Key, String>,
    pub compared: BTreeMap<Comparison, Agreement>,
    /// Where the target time divides each delta.
    pub cuts: BTreeMap<Key, Cut>,
    /// Whether a missing comparison counts as inconclusive instead of being requested. Only predictions set this.
    pub trusts_names: bool,
}

/// What the verification of a restorable full snapshot has shown.
#[derive(Clone, Debug)]
pub struct BaseFacts {
    pub revision: Revision,
    pub findings: Findings,
}

impl ReadSoFar {
    /// Returns the result of reading only encryption headers. No restore can use a snapshot whose key is missing.
    pub fn with_undecryptable(snapshots: impl IntoIterator<Item = Key>) -> Self {
        let reason = "no key decrypts it";
        Self {
            damaged: snapshots
                .into_iter()
                .map(|key| (key, reason.to_owned()))
                .collect(),
            ..Self::default()
        }
    }

    pub fn record_base(&mut self, key: &Key, facts: BaseFacts) {
        self.actual_revisions.insert(key.clone(), facts.revision);

        if !facts.findings.is_empty() {
            self.tolerated.insert(key.clone(), facts.findings);
        }
    }

    /// Returns whether neither the listing nor a read has shown the object to be corrupt.
    pub fn is_usable(&self, object: &Object) -> bool {
        object.readable() && !self.damaged.contains_key(&object.key)
    }

    /// Returns the usable snapshots of the selected timeline, oldest first.
    pub fn usable<'a>(&self, listing: &'a Listing) -> impl Iterator<Item = &'a Object> {
        listing.snapshots().iter().filter(|it| self.is_usable(it))
    }

    /// Returns the full snapshots from which a restore would lack data, each with the reason.
    pub fn incomplete(&self) -> impl Iterator<Item = (&Key, &Findings)> {
        self.tolerated
            .iter()
            .filter(|(_, findings)| findings.make_restore_incomplete())
    }

    /// Returns why an object is not usable.
    pub(crate) fn damage(&self, object: &Object) -> Option<String> {
        let defect = || object.defect().map(|it| it.to_string());
        self.damaged.get(&object.key).cloned().or_else(defect)
    }

    /// Returns the last revision of an object, by name if it is unread.
    pub(crate) fn last_revision(&self, object: &Object) -> Revision {
        self.actual_revisions
            .get(&object.key)
            .copied()
            .unwrap_or(object.key.name.last())
    }

    /// Returns the lowest revision that a full snapshot is known to restore.
    pub(crate) fn compaction_revision(&self, base: &Object) -> Revision {
        self.compacted
            .get(&base.key)
            .copied()
            .unwrap_or(base.key.name.last())
    }

    /// Returns whether `witness` has the same events as `object`.
    ///
    /// # Errors
    /// Returns the comparison if it has yet to be made.
    pub(crate) fn agreement(
        &self,
        object: &Object,
        witness: &Object,
    ) -> Result<Agreement, Comparison> {
        let comparison = Comparison::between(object, witness);

        match self.compared.get(&comparison) {
            Some(agreement) => Ok(*agreement),
            None if self.trusts_names => Ok(Agreement::Unknown),
            None => Err(comparison),
        }
    }

    /// Returns a copy in which no full snapshot and no comparison has to be read.
    pub(crate) fn trusting_names(&self, listing: &Listing) -> Self {
        Self {
            trusts_names: true,
            ..self.with_named_revisions(listing)
        }
    }

    /// Returns a copy in which unread full snapshots contain the revision in their names.
    pub(crate) fn with_named_revisions(&self, listing: &Listing) -> Self {
        let revisions = listing
            .bases()
            .map(|base| (base.key.clone(), self.last_revision(base)));
        Self {
            actual_revisions: revisions.collect(),
            ..self.clone()
        }
    }
}
