//! The contents of a backup store and their restorability: the output of `druid inspect` and `druid verify`. The JSON
//! field names are API.

use jiff::Timestamp;
use serde::Serialize;

use super::listing::{Listing, Object};
use super::names::{Key, Kind, Suffix};
use super::restorable::{self, BaseChoice, Loss, ReadSoFar, Step};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Inventory {
    /// Snapshots, oldest first.
    pub snapshots: Vec<Snapshot>,
    /// Number of upload parts. Restores never use them.
    pub parts: usize,
    /// For each key that is not a snapshot, the reason why it was skipped.
    pub foreign: Vec<String>,
    pub restore: Restore,
    /// Anomalies that deserve attention.
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Snapshot {
    pub key: String,
    pub kind: SnapshotKind,
    /// The first revision; 0 for a full snapshot.
    pub start: i64,
    /// The last revision according to the object name.
    pub last: i64,
    /// When the upload started.
    pub created: Timestamp,
    /// Stored size, or `null` if the store does not report it.
    pub bytes: Option<u64>,
    /// `gzip`, `zlib`, `lzw`, `none`, or the unrecognized suffix.
    pub codec: String,
    /// Whether this is the last snapshot before a cluster migration.
    #[serde(rename = "final")]
    pub is_final: bool,
    pub state: State,
    /// A description of the corruption.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub damage: Option<String>,
    /// The revision that a full snapshot holds; at least `last`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub holds: Option<i64>,
    /// Whether a restore would use this snapshot.
    pub restored: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum SnapshotKind {
    Full,
    Delta,
}

/// The verification result for an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    Unread,
    /// The object is intact.
    Whole,
    Damaged,
}

/// The predicted outcome of a restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "possible", rename_all = "lowercase")]
pub enum Restore {
    /// The restore reaches the latest revision in the store.
    Yes {
        revision: i64,
        /// When the last snapshot of the chain was written.
        written: Timestamp,
        /// Key of the full snapshot.
        base: String,
        /// Number of deltas to replay.
        deltas: usize,
    },
    /// The restore requires `--accept-loss`.
    Partly {
        revision: i64,
        /// Why later revisions cannot be restored.
        why: String,
    },
    /// The restore is refused.
    No { why: String },
}

impl Inventory {
    /// Returns whether a restore loses nothing and every snapshot is intact, including those it does not use.
    pub fn is_whole(&self) -> bool {
        let damaged = |it: &Snapshot| it.state == State::Damaged;
        self.restore.is_whole() && !self.snapshots.iter().any(damaged)
    }
}

impl Restore {
    /// Returns whether a restore would lose no data.
    pub fn is_whole(&self) -> bool {
        match self {
            Self::Yes { .. } => true,
            Self::Partly { .. } | Self::No { .. } => false,
        }
    }
}

/// Which snapshots were verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Read {
    /// Only names and sizes are checked.
    Nothing,
    /// All: every snapshot that [`ReadSoFar`] does not list as corrupt is intact.
    Everything,
}

/// Builds the inventory. Unread full snapshots are assumed to contain the revision in their names.
pub fn of(listing: &Listing, known: &ReadSoFar, read: Read) -> Inventory {
    let mut assumed = known.clone();
    for base in listing.bases() {
        let says = base.key.name.last();
        assumed.holds.entry(base.key.clone()).or_insert(says);
    }
    let step = |loss| restorable::next(listing, &assumed, &BaseChoice::Newest, loss);
    let used = step(Loss::Accepted).ok();
    let snapshots = listing.snapshots().iter();
    Inventory {
        snapshots: snapshots
            .map(|it| snapshot(it, known, read, used.as_ref()))
            .collect(),
        parts: listing.parts().len(),
        foreign: listing.foreign().iter().map(ToString::to_string).collect(),
        restore: restore(step(Loss::Refused), used.as_ref()),
        warnings: warnings(listing),
    }
}

fn snapshot(object: &Object, known: &ReadSoFar, read: Read, used: Option<&Step>) -> Snapshot {
    let name = &object.key.name;
    let (kind, start) = match name.kind() {
        Kind::Full => (SnapshotKind::Full, 0),
        Kind::Delta { start } => (SnapshotKind::Delta, start.get()),
    };
    let damage = known.damaged.get(&object.key).cloned();
    let damage = damage.or_else(|| object.defect().map(|it| it.to_string()));
    Snapshot {
        key: object.key.to_string(),
        kind,
        start,
        last: name.last().get(),
        created: name.created().time(),
        bytes: object.bytes,
        codec: match name.suffix() {
            Suffix::Known(codec) => codec.to_string(),
            Suffix::Unknown(suffix) => suffix.to_string(),
        },
        is_final: name.is_final(),
        state: match (&damage, read) {
            (Some(_), _) => State::Damaged,
            (None, Read::Everything) => State::Whole,
            (None, Read::Nothing) => State::Unread,
        },
        damage,
        holds: known.holds.get(&object.key).map(|it| it.get()),
        restored: used.is_some_and(|step| uses(step, &object.key)),
    }
}

fn uses(step: &Step, key: &Key) -> bool {
    match step {
        Step::ReadBase(_) => false,
        Step::Replay { chain, .. } => {
            chain.base.key == *key || chain.deltas.iter().any(|it| it.object.key == *key)
        }
    }
}

fn restore(step: Result<Step, restorable::Refusal>, partly: Option<&Step>) -> Restore {
    match (step, partly) {
        (Ok(Step::Replay { chain, .. }), _) => {
            let last = chain.deltas.last().map_or(&chain.base, |it| &it.object);
            Restore::Yes {
                revision: chain.to.get(),
                written: last.key.name.created().time(),
                base: chain.base.key.to_string(),
                deltas: chain.deltas.len(),
            }
        }
        (Err(refusal), Some(Step::Replay { chain, .. })) => Restore::Partly {
            revision: chain.to.get(),
            why: refusal.to_string(),
        },
        (Err(refusal), Some(Step::ReadBase(_)) | None) => Restore::No {
            why: refusal.to_string(),
        },
        // Not expected: the revision of every full snapshot is known or assumed.
        (Ok(Step::ReadBase(base)), _) => Restore::No {
            why: format!("{} was not read", base.key),
        },
    }
}

fn warnings(listing: &Listing) -> Vec<String> {
    let younger = listing.newer_with_lower_revision();
    let mut warnings: Vec<String> = younger
        .map(|it| {
            format!(
                "{} was taken after a full snapshot with a higher revision: etcd's revision or a clock moved \
                 backward",
                it.key
            )
        })
        .collect();
    if let Ok(chain) = listing.newest() {
        warnings.extend(chain.superfluous.iter().map(|it| {
            format!(
                "{} is redundant: two members wrote snapshots concurrently",
                it.key
            )
        }));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::super::names::Prefix;
    use super::*;

    fn listing(names: &[&str]) -> Listing {
        let keys: Vec<String> = names.iter().map(|it| format!("p/v2/{it}")).collect();
        let prefix = Prefix::parse("p").unwrap();
        Listing::read(&prefix, keys.iter().map(|it| (it.as_str(), Some(100))))
    }

    const FULL: &str = "Full-00000000-00000101-10.gz";
    const A: &str = "Incr-00000102-00000110-20.zlib";
    const B: &str = "Incr-00000111-00000120-30.final";

    #[test]
    fn intact_store_shows_the_restore_chain() {
        let old = "Full-00000000-00000050-5.Z";
        let inventory = of(
            &listing(&[old, FULL, A, B]),
            &ReadSoFar::default(),
            Read::Everything,
        );
        let brief = |it: &Snapshot| {
            (
                it.codec.clone(),
                it.start,
                it.last,
                it.restored,
                it.is_final,
            )
        };
        let expected = [
            ("lzw".to_owned(), 0, 50, false, false),
            ("gzip".to_owned(), 0, 101, true, false),
            ("zlib".to_owned(), 102, 110, true, false),
            ("none".to_owned(), 111, 120, true, true),
        ];
        let found: Vec<_> = inventory.snapshots.iter().map(brief).collect();
        assert_eq!(found, expected);
        assert!(inventory.restore.is_whole());
        assert!(
            inventory
                .snapshots
                .iter()
                .all(|it| it.state == State::Whole)
        );
        assert_eq!(inventory.warnings, Vec::<String>::new());
    }

    #[test]
    fn corruption_and_resulting_loss_are_reported() {
        let listing = listing(&[FULL, A, B, "x"]);
        let damaged = listing.snapshots()[2].key.clone();
        let known = ReadSoFar {
            holds: BTreeMap::new(),
            damaged: [(damaged, "cut".to_owned())].into(),
        };
        let inventory = of(&listing, &known, Read::Everything);
        let states: Vec<State> = inventory.snapshots.iter().map(|it| it.state).collect();
        assert_eq!(states, [State::Whole, State::Whole, State::Damaged]);
        assert!(
            matches!(&inventory.restore, Restore::Partly { revision: 110, why } if why.contains("cut")),
            "{:?}",
            inventory.restore
        );
        assert_eq!(inventory.foreign.len(), 1);
        assert!(!inventory.restore.is_whole());
    }

    #[test]
    fn empty_store_is_not_restorable_and_unread_is_not_intact() {
        let inventory = of(&listing(&[]), &ReadSoFar::default(), Read::Everything);
        assert!(matches!(inventory.restore, Restore::No { .. }));
        let inventory = of(&listing(&[FULL, A]), &ReadSoFar::default(), Read::Nothing);
        assert!(
            inventory
                .snapshots
                .iter()
                .all(|it| it.state == State::Unread)
        );
    }
}
