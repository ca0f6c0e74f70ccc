//! Decides step by step how to restore from a backup store that may contain corrupt objects.
//!
//! Only reading an object proves that it is intact. The caller therefore calls [`next`], reads the requested objects,
//! records the result in [`ReadSoFar`] and repeats. A corrupt object is skipped if other objects cover its revisions.
//! Data is never lost silently: any loss requires [`Loss::Accepted`].

use std::collections::BTreeMap;

use jiff::Timestamp;
use thiserror::Error;

use super::listing::{self, Chain, Listing, Object};
use super::names::{Key, Kind};
use crate::etcd::Revision;

/// Results for the objects read so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadSoFar {
    /// The actual revision of each verified full snapshot. Never lower than the revision in its name.
    pub holds: BTreeMap<Key, Revision>,
    /// Corrupt objects, each with the reason.
    pub damaged: BTreeMap<Key, String>,
}

/// Whether a restore may end before the latest revision in the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    Refused,
    /// Restore as much as possible.
    Accepted,
}

/// Which full snapshot to restore from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BaseChoice {
    /// The intact full snapshot with the highest revision.
    Newest,
    /// The full snapshot with this name, key or path. Other full snapshots are ignored.
    At(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Verify this full snapshot and record its revision.
    ReadBase(Object),
    /// Replay a chain whose base is verified.
    Replay {
        chain: Chain,
        /// The accepted data loss, if any.
        lost: Option<Box<Refusal>>,
    },
}

/// Why a restore is refused.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Refusal {
    /// The listing has no usable chain.
    #[error(transparent)]
    Nothing(listing::Refusal),
    /// No full snapshot is intact.
    #[error("none of the {count} full snapshots can be used; the newest is {object}: {why}")]
    NoBase {
        count: usize,
        object: Box<Key>,
        why: String,
    },
    #[error("full snapshot {name} does not exist: list the snapshots with `druid inspect`")]
    NoSuchBase { name: String },
    /// A snapshot was taken after the highest full snapshot but has a lower revision.
    #[error(
        "{younger} was taken after {newest} but has a lower revision: the store contains two histories; select a full \
         snapshot with `druid restore --base NAME`"
    )]
    TwoHistories { newest: Box<Key>, younger: Box<Key> },
    /// An object is corrupt, and no other object covers its revisions.
    #[error(
        "{object}: {why}; the backups reach revision {goal}, but only revision {reached} can be restored: use \
         `druid restore --accept-loss` to accept the data loss"
    )]
    Damaged {
        object: Box<Key>,
        why: String,
        reached: Revision,
        goal: Revision,
    },
    /// An object is missing.
    #[error(
        "revisions {missing_from} to {missing_to} are missing before {next}; only revision {} can be restored: use \
         `druid restore --accept-loss` to accept the data loss",
        missing_from.get() - 1
    )]
    Hole {
        missing_from: Revision,
        missing_to: Revision,
        next: Box<Key>,
    },
}

/// Returns the next step of a restore.
pub fn next(
    listing: &Listing,
    known: &ReadSoFar,
    choice: &BaseChoice,
    loss: Loss,
) -> Result<Step, Refusal> {
    let intact = listing.without(|key| known.damaged.contains_key(key));
    let base = select_base(listing, &intact, known, choice)?;
    if *choice == BaseChoice::Newest
        && let Some(younger) = listing.newer_with_lower_revision().next()
        && let Some(newest) = listing.bases().next()
    {
        return Err(Refusal::TwoHistories {
            newest: Box::new(newest.key.clone()),
            younger: Box::new(younger.key.clone()),
        });
    }
    let Some(holds) = known.holds.get(&base.key) else {
        return Ok(Step::ReadBase(base.clone()));
    };
    let (chain, broken) = longest_chain(&intact, base, *holds)?;
    let goal = lossless_revision(listing, base, choice).max(chain.to);
    let refusal = if chain.to < goal {
        Some(explain_loss(listing, known, &chain, goal, broken))
    } else {
        None
    };
    match (refusal, loss) {
        (Some(refusal), Loss::Refused) => Err(refusal),
        (refusal, Loss::Accepted) => Ok(Step::Replay {
            chain,
            lost: refusal.map(Box::new),
        }),
        (None, Loss::Refused) => Ok(Step::Replay { chain, lost: None }),
    }
}

/// Returns the requested full snapshot, or the newest that is not known to be corrupt.
fn select_base<'a>(
    listing: &Listing,
    intact: &'a Listing,
    known: &ReadSoFar,
    choice: &BaseChoice,
) -> Result<&'a Object, Refusal> {
    let wanted = |it: &&Object| match choice {
        BaseChoice::Newest => true,
        BaseChoice::At(name) => name.trim().rsplit('/').next() == Some(&*it.key.name.to_string()),
    };
    if let Some(base) = intact.bases().filter(|it| it.readable()).find(wanted) {
        return Ok(base);
    }
    let Some(newest) = listing.bases().find(wanted) else {
        return Err(match (choice, listing.newest()) {
            (BaseChoice::At(name), _) => Refusal::NoSuchBase { name: name.clone() },
            (BaseChoice::Newest, Err(refusal)) => Refusal::Nothing(refusal),
            // Not expected: the base of this chain would have been found above.
            (BaseChoice::Newest, Ok(chain)) => no_base(listing, known, &chain.base),
        });
    };
    Err(no_base(listing, known, newest))
}

fn no_base(listing: &Listing, known: &ReadSoFar, newest: &Object) -> Refusal {
    let why = known.damaged.get(&newest.key).cloned();
    let defect = || newest.defect().map(|it| it.to_string());
    Refusal::NoBase {
        count: listing.bases().count(),
        object: Box::new(newest.key.clone()),
        why: why.or_else(defect).unwrap_or_default(),
    }
}

/// Returns the longest chain on a base and the reason, if any, why it cannot be extended.
fn longest_chain(
    intact: &Listing,
    base: &Object,
    holds: Revision,
) -> Result<(Chain, Option<listing::Refusal>), Refusal> {
    match intact.chain(base, holds) {
        Ok(chain) => Ok((chain, None)),
        Err(refusal) => match &refusal {
            listing::Refusal::Delta { reach, .. } | listing::Refusal::Hole { reach, .. } => {
                Ok((reach.as_ref().clone(), Some(refusal)))
            }
            listing::Refusal::Empty { .. }
            | listing::Refusal::NoFull { .. }
            | listing::Refusal::Base { .. }
            | listing::Refusal::BaseHoldsLess { .. } => Err(Refusal::Nothing(refusal)),
        },
    }
}

/// Returns the revision that a lossless restore must reach, counting corrupt objects too. With an explicit base, other
/// full snapshots do not count, because they may belong to another history.
fn lossless_revision(listing: &Listing, base: &Object, choice: &BaseChoice) -> Revision {
    let counts = |it: &&Object| match choice {
        BaseChoice::Newest => true,
        BaseChoice::At(_) => it.key.name.kind() != Kind::Full || it.key == base.key,
    };
    let all = listing.snapshots().iter().filter(counts);
    let last = all.map(|it| it.key.name.last()).max();
    last.unwrap_or(Revision::FIRST)
}

/// Explains why a chain ends before the goal: a corrupt object or a gap follows it.
fn explain_loss(
    listing: &Listing,
    known: &ReadSoFar,
    chain: &Chain,
    goal: Revision,
    broken: Option<listing::Refusal>,
) -> Refusal {
    let damaged = |it: &&Object| known.damaged.contains_key(&it.key) || !it.readable();
    let past = |it: &&Object| it.key.name.last() > chain.to;
    let culprit = listing.snapshots().iter().filter(damaged).find(past);
    if let Some(culprit) = culprit {
        let defect = || culprit.defect().map(|it| it.to_string());
        let why = known.damaged.get(&culprit.key).cloned().or_else(defect);
        return Refusal::Damaged {
            object: Box::new(culprit.key.clone()),
            why: why.unwrap_or_default(),
            reached: chain.to,
            goal,
        };
    }
    match broken {
        Some(listing::Refusal::Hole {
            missing_from,
            start,
            next,
            ..
        }) => Refusal::Hole {
            missing_from,
            missing_to: Revision::new(start.get() - 1).unwrap_or(missing_from),
            next,
        },
        Some(other) => Refusal::Nothing(other),
        None => Refusal::Damaged {
            object: Box::new(chain.base.key.clone()),
            why: "the snapshots after it are missing".to_owned(),
            reached: chain.to,
            goal,
        },
    }
}

/// How far the backups reach according to their names. A member compares its own data with this.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupCoverage {
    /// The highest revision in the name of a readable object.
    pub last: Revision,
    /// When that object was written.
    pub written: Timestamp,
}

/// Returns the coverage, or `None` if the store has no readable snapshot.
pub fn coverage_by_name(listing: &Listing) -> Option<BackupCoverage> {
    let readable = listing.snapshots().iter().filter(|it| it.readable());
    readable
        .max_by_key(|it| (it.key.name.last(), it.key.name.created()))
        .map(|it| BackupCoverage {
            last: it.key.name.last(),
            written: it.key.name.created().time(),
        })
}

#[cfg(test)]
mod tests {
    use super::super::names::Prefix;
    use super::*;

    const FULL: &str = "Full-00000000-00000101-10.gz";
    const A: &str = "Incr-00000102-00000110-20.gz";
    const B: &str = "Incr-00000111-00000120-30.gz";
    const NEXT: &str = "Full-00000000-00000120-40.gz";
    const C: &str = "Incr-00000121-00000130-50.gz";

    fn listing(names: &[&str]) -> Listing {
        let keys: Vec<String> = names.iter().map(|it| format!("p/v2/{it}")).collect();
        let prefix = Prefix::parse("p").unwrap();
        Listing::read(&prefix, keys.iter().map(|it| (it.as_str(), Some(100))))
    }

    fn key(name: &str) -> Key {
        let prefix = Prefix::parse("p").unwrap();
        Key::parse(&prefix, &format!("p/v2/{name}")).unwrap()
    }

    /// Marks the given objects as corrupt. Full snapshots contain the revision in their names.
    fn known(listing: &Listing, damaged: &[&str]) -> ReadSoFar {
        let holds = |it: &Object| (it.key.clone(), it.key.name.last());
        ReadSoFar {
            holds: listing.bases().map(holds).collect(),
            damaged: damaged
                .iter()
                .map(|it| (key(it), "cut".to_owned()))
                .collect(),
        }
    }

    fn ask(names: &[&str], damaged: &[&str], loss: Loss) -> Result<(String, i64, bool), String> {
        let listing = listing(names);
        let known = known(&listing, damaged);
        match next(&listing, &known, &BaseChoice::Newest, loss) {
            Ok(Step::Replay { chain, lost }) => Ok((
                chain.base.key.name.to_string(),
                chain.to.get(),
                lost.is_some(),
            )),
            Ok(Step::ReadBase(base)) => Err(format!("read {}", base.key.name)),
            Err(refusal) => Err(refusal.to_string()),
        }
    }

    #[test]
    fn the_newest_base_is_read_before_anything_is_replayed() {
        let listing = listing(&[FULL, A, B, NEXT, C]);
        let step = next(
            &listing,
            &ReadSoFar::default(),
            &BaseChoice::Newest,
            Loss::Refused,
        );
        assert!(matches!(step, Ok(Step::ReadBase(base)) if base.key == key(NEXT)));
        let intact = ask(&[FULL, A, B, NEXT, C], &[], Loss::Refused);
        assert_eq!(intact, Ok((NEXT.to_owned(), 130, false)));
    }

    #[test]
    fn corrupt_base_is_skipped_if_an_older_chain_covers_it() {
        let passed = ask(&[FULL, A, B, NEXT, C], &[NEXT], Loss::Refused);
        assert_eq!(passed, Ok((FULL.to_owned(), 130, false)));
    }

    #[test]
    fn corrupt_delta_is_skipped_if_another_object_covers_it() {
        let wide = "Incr-00000102-00000120-31.gz";
        let passed = ask(&[FULL, A, B, wide], &[wide], Loss::Refused);
        assert_eq!(passed, Ok((FULL.to_owned(), 120, false)));
        let passed = ask(&[FULL, A, B, NEXT, C], &[A], Loss::Refused);
        assert_eq!(passed, Ok((NEXT.to_owned(), 130, false)));
    }

    #[test]
    fn data_loss_requires_explicit_acceptance() {
        let refused = ask(&[FULL, A, B], &[B], Loss::Refused).unwrap_err();
        assert!(refused.contains(B) && refused.contains("cut"), "{refused}");
        assert!(
            refused.contains("120") && refused.contains("110"),
            "{refused}"
        );
        let accepted = ask(&[FULL, A, B], &[B], Loss::Accepted);
        assert_eq!(accepted, Ok((FULL.to_owned(), 110, true)));
        let refused = ask(&[FULL, A, B], &[A], Loss::Refused).unwrap_err();
        assert!(refused.contains(A), "{refused}");
        let accepted = ask(&[FULL, A, B], &[A], Loss::Accepted);
        assert_eq!(accepted, Ok((FULL.to_owned(), 101, true)));
    }

    #[test]
    fn corrupt_base_after_a_gap_is_data_loss() {
        let refused = ask(&[FULL, A, NEXT], &[NEXT], Loss::Refused).unwrap_err();
        assert!(refused.contains(NEXT), "{refused}");
        let accepted = ask(&[FULL, A, NEXT], &[NEXT], Loss::Accepted);
        assert_eq!(accepted, Ok((FULL.to_owned(), 110, true)));
    }

    #[test]
    fn gap_error_names_the_missing_revisions() {
        let refused = ask(&[FULL, B], &[], Loss::Refused).unwrap_err();
        assert!(
            refused.contains("102 to 110") && refused.contains(B),
            "{refused}"
        );
        let accepted = ask(&[FULL, B], &[], Loss::Accepted);
        assert_eq!(accepted, Ok((FULL.to_owned(), 101, true)));
    }

    #[test]
    fn restore_requires_a_base_even_if_loss_is_accepted() {
        for loss in [Loss::Refused, Loss::Accepted] {
            let refused = ask(&[A, B], &[], loss).unwrap_err();
            assert!(refused.contains("no full snapshot"), "{refused}");
            let refused = ask(&[FULL, A], &[FULL], loss).unwrap_err();
            assert!(
                refused.contains("none of the 1") && refused.contains("cut"),
                "{refused}"
            );
            assert!(ask(&[], &[], loss).is_err());
        }
    }

    #[test]
    fn two_histories_require_an_explicit_base() {
        let younger = "Full-00000000-00000050-9999.gz";
        let refused = ask(&[FULL, A, younger], &[], Loss::Accepted).unwrap_err();
        assert!(refused.contains("--base"), "{refused}");
        let listing = listing(&[FULL, A, younger]);
        let known = known(&listing, &[]);
        let chosen = |name: &str| {
            next(
                &listing,
                &known,
                &BaseChoice::At(name.to_owned()),
                Loss::Refused,
            )
        };
        assert!(matches!(chosen(FULL), Ok(Step::Replay { chain, .. }) if chain.to.get() == 110));
        assert!(matches!(chosen("Full-x"), Err(Refusal::NoSuchBase { .. })));
    }

    #[test]
    fn base_newer_than_its_name_restores_to_latest_revision() {
        let listing = listing(&[FULL, A, B]);
        let mut known = known(&listing, &[]);
        known.holds.insert(key(FULL), Revision::new(115).unwrap());
        let step = next(&listing, &known, &BaseChoice::Newest, Loss::Refused);
        let Ok(Step::Replay { chain, lost: None }) = step else {
            panic!("{step:?}");
        };
        assert_eq!((chain.to.get(), chain.deltas.len()), (120, 1));
    }

    #[test]
    fn coverage_is_the_highest_readable_revision() {
        let reach = coverage_by_name(&listing(&[FULL, A, B])).unwrap();
        assert_eq!((reach.last.get(), reach.written.as_second()), (120, 30));
        assert_eq!(coverage_by_name(&listing(&[])), None);
    }
}
