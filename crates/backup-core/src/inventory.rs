//! The contents of a backup store and their restorability: the output of `druid inspect` and `druid verify`. The JSON
//! field names are API.

mod timelines;

use std::collections::BTreeSet;

use druid_etcd_format::Revision;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::agreement::{Agreement, Comparison};
use super::listing::{Listing, Object};
use super::names::{Key, Kind, Suffix};
use super::restorable::{Loss, ReadSoFar, Route, describe_corrupt_base, predict};
use super::timeline::{SelectError, TimelineId, TimelineSelector};
pub use timelines::{TimelineState, TimelineSummary};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Inventory {
    /// Snapshots, ordered by timeline and then oldest first.
    pub snapshots: Vec<Snapshot>,
    /// The timelines of these snapshots, oldest first.
    pub timelines: Vec<TimelineSummary>,
    pub conflicts: Vec<Disagreement>,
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
    pub timeline: TimelineId,
    pub kind: SnapshotKind,
    /// The first revision; 0 for a full snapshot.
    pub start: i64,
    /// The last revision according to the object name.
    pub last: i64,
    /// When the upload started.
    pub created: Timestamp,
    /// Stored size, or `null` if the store does not report it.
    pub bytes: Option<u64>,
    /// `gzip`, `zlib`, `lzw`, `none`, `age` for an encrypted snapshot, or the unrecognized suffix.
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

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
        timeline: TimelineId,
        /// When the last snapshot of the chain was written.
        written: Timestamp,
        /// Key of the full snapshot.
        base: String,
        /// Number of deltas to replay.
        deltas: usize,
    },
    /// The restore requires `--accept-loss`, or its full snapshot lacks data.
    Partly {
        revision: i64,
        /// What the restore loses.
        why: String,
    },
    /// The restore is refused.
    No { why: String },
}

/// Two snapshots of one timeline that have different events.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize)]
#[error("{} and {} differ at revision {revision}: two clusters wrote them", objects[0], objects[1])]
pub struct Disagreement {
    pub timeline: TimelineId,
    /// The first revision that differs.
    pub revision: Revision,
    pub objects: [String; 2],
}

/// Returns the comparisons that found a difference.
pub fn disagreements(listing: &Listing, known: &ReadSoFar) -> Vec<Disagreement> {
    let disagreement = |(compared, agreement): (&Comparison, &Agreement)| match *agreement {
        Agreement::DiffersAt(revision) => Some(Disagreement {
            timeline: listing.timelines().owner(&compared.objects[0].key),
            revision,
            objects: compared.objects.each_ref().map(|it| it.key.to_string()),
        }),
        Agreement::Same | Agreement::Unknown => None,
    };
    known.compared.iter().filter_map(disagreement).collect()
}

impl Inventory {
    /// Returns whether a restore loses nothing and every snapshot is intact, including those it does not use.
    pub fn is_whole(&self) -> bool {
        let damaged = |it: &Snapshot| it.state == State::Damaged;
        self.restore.is_whole() && self.conflicts.is_empty() && !self.snapshots.iter().any(damaged)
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

/// Restricts a listing to the timeline that the user specified, if any.
pub fn only_timeline(
    listing: Listing,
    wanted: Option<TimelineSelector>,
) -> Result<Listing, SelectError> {
    let Some(wanted) = wanted else {
        return Ok(listing);
    };
    let id = listing.timelines().find(wanted)?;
    Ok(only_selected_timeline(&listing.on(id)))
}

/// Removes the snapshots of the other timelines.
pub fn only_selected_timeline(listing: &Listing) -> Listing {
    let selected = listing.timeline().id;
    listing.without(|key| listing.timelines().owner(key) != selected)
}

/// Restricts a listing to what a restore of the latest revision reads: the newest chain, and the snapshots that it
/// compares to rule out a second history.
pub fn only_newest(listing: &Listing) -> Listing {
    let first = |it: &Object| match it.key.name.kind() {
        Kind::Full => it.key.name.last(),
        Kind::Delta { start } => start,
    };
    let suspect = listing.newer_with_lower_revision().map(first).min();
    let base = listing.bases().next();
    only_selected_timeline(listing).without(|key| {
        let is_covered =
            base.is_some_and(|it| *key != it.key && key.name.last() <= it.key.name.last());
        is_covered && suspect.is_none_or(|it| key.name.last() < it)
    })
}

/// Returns a listing for each timeline that has snapshots, oldest first.
pub fn each_timeline(listing: &Listing) -> impl Iterator<Item = Listing> {
    let all = listing.timelines().populated().map(|it| listing.on(it.id));
    all.filter(|it| !it.snapshots().is_empty())
}

/// Builds the inventory. Unread full snapshots are assumed to contain the revision in their names.
pub fn of(listing: &Listing, known: &ReadSoFar, read: Read) -> Inventory {
    let chain = predict(listing, known, Loss::Accepted)
        .ok()
        .map(|it| it.chain);
    let deltas = chain
        .iter()
        .flat_map(|it| &it.deltas)
        .map(|it| &it.object.key);
    let used: BTreeSet<&Key> = deltas.chain(chain.iter().map(|it| &it.base.key)).collect();
    let mut inventory = Inventory {
        snapshots: Vec::new(),
        timelines: Vec::new(),
        conflicts: disagreements(listing, known),
        parts: listing.parts().len(),
        foreign: listing.foreign().iter().map(ToString::to_string).collect(),
        restore: restore(listing, known),
        warnings: timelines::warnings(listing.timelines()),
    };

    let active = listing.timelines().active();
    for one in each_timeline(listing) {
        let id = one.timeline().id;
        let described = |it: &Object| snapshot(it, id, known, read, used.contains(&it.key));
        inventory
            .snapshots
            .extend(one.snapshots().iter().map(described));
        inventory.warnings.extend(warnings(&one));
        let skipped: Vec<_> = one
            .snapshots()
            .iter()
            .filter_map(|it| known.skipped.get_key_value(&it.key))
            .collect();
        for run in skipped.chunk_by(|a, b| a.1 == b.1) {
            let warning = run.first().map(|(key, why)| {
                format!("not verified ({}, starting with {key}): {why}", run.len())
            });
            inventory.warnings.extend(warning);
        }
        inventory
            .timelines
            .push(TimelineSummary::of(&one, &active, known));
    }
    inventory
}

fn snapshot(
    object: &Object,
    timeline: TimelineId,
    known: &ReadSoFar,
    read: Read,
    restored: bool,
) -> Snapshot {
    let name = &object.key.name;
    let (kind, start) = match name.kind() {
        Kind::Full => (SnapshotKind::Full, 0),
        Kind::Delta { start } => (SnapshotKind::Delta, start.get()),
    };
    let damage = known.damaged.get(&object.key).cloned();
    let damage = damage.or_else(|| known.tolerated.get(&object.key).map(ToString::to_string));
    let damage = damage.or_else(|| object.defect().map(|it| it.to_string()));
    Snapshot {
        key: object.key.to_string(),
        timeline,
        kind,
        start,
        last: name.last().get(),
        created: name.created().time(),
        bytes: object.bytes,
        codec: match name.suffix() {
            Suffix::Known(codec) => codec.to_string(),
            Suffix::Unknown(suffix) => suffix.to_string(),
            Suffix::Encrypted => "age".to_owned(),
        },
        is_final: name.is_final(),
        state: match (&damage, read) {
            (Some(_), _) => State::Damaged,
            (None, Read::Everything) if !known.skipped.contains_key(&object.key) => State::Whole,
            (None, Read::Everything | Read::Nothing) => State::Unread,
        },
        damage,
        holds: known.actual_revisions.get(&object.key).map(|it| it.get()),
        restored,
    }
}

fn restore(listing: &Listing, known: &ReadSoFar) -> Restore {
    match predict(listing, known, Loss::Accepted) {
        Ok(Route { chain, lost: None }) => {
            if let Some((key, findings)) =
                known.incomplete().find(|(key, _)| **key == chain.base.key)
            {
                return Restore::Partly {
                    revision: chain.to.get(),
                    why: describe_corrupt_base(key, findings),
                };
            }

            let last = chain.deltas.last().map_or(&chain.base, |it| &it.object);
            Restore::Yes {
                revision: chain.to.get(),
                timeline: listing.timeline().id,
                written: last.key.name.created().time(),
                base: chain.base.key.to_string(),
                deltas: chain.deltas.len(),
            }
        }
        Ok(Route {
            chain,
            lost: Some(lost),
        }) => Restore::Partly {
            revision: chain.to.get(),
            why: lost.to_string(),
        },
        Err(refusal) => Restore::No {
            why: refusal.to_string(),
        },
    }
}

fn warnings(listing: &Listing) -> Vec<String> {
    let younger = listing.newer_with_lower_revision();
    let mut warnings: Vec<String> = younger
        .map(|it| {
            format!(
                "{} was taken after a full snapshot with a higher revision: a former leader wrote it late, or \
                 etcd's revision or a clock moved backward",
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
            damaged: [(damaged, "cut".to_owned())].into(),
            ..ReadSoFar::default()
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
