//! Keeps the number of billed list requests independent of the size of the store.
//!
//! In a large store, most [audits](super::audit) list only the key prefixes at which a second writer would appear or a
//! deletion would hurt most: the newest deltas, and in turn the full snapshots, the next timeline and a section of the newest
//! chain. A spot check decides nothing. Any surprise causes a complete audit, which also precedes every full snapshot and garbage collection.

use std::collections::BTreeSet;

use druid_etcd_format::Revision;
use jiff::SignedDuration;

use super::audit::Audit;
use crate::listing::Listing;
use crate::names::{Key, Kind, Name, Prefix};
use crate::timeline_id::DIRECTORY;

const OBJECTS_PER_PAGE: usize = 1000;

/// Complete listings of a large store average one page in this time, or in each audit period if that is shorter.
const TIME_PER_PAGE: SignedDuration = SignedDuration::from_mins(1);

/// A spot check takes two requests, and the complete listings add one.
const REQUESTS_PER_AUDIT: i32 = 3;

/// Returns the time between two complete listings, or `None` if the store is small enough to list in every audit.
pub fn listing_interval(objects: usize, audit_period: SignedDuration) -> Option<SignedDuration> {
    let pages = i32::try_from(objects.div_ceil(OBJECTS_PER_PAGE)).ok()?;
    let interval = TIME_PER_PAGE.min(audit_period).saturating_mul(pages);
    (interval > audit_period.saturating_mul(REQUESTS_PER_AUDIT)).then_some(interval)
}

/// What the next spot check expects.
#[derive(Clone, Debug)]
pub struct SpotCheck {
    /// The directory of the timeline's snapshots, with a trailing slash.
    directory: String,
    /// The key prefix of the next timeline and of its record.
    next_timeline: String,
    fulls: BTreeSet<Name>,
    base: Name,
    /// The last snapshot of the newest chain.
    end: Name,
    /// The names of the deltas in the newest chain, oldest first.
    chain: Vec<String>,
    /// The index of the delta with which the next section of the chain starts.
    next_section: usize,
    /// The name of the delta one page before the chain. A section must not reach back to it.
    page_before_chain: Option<String>,
    turn: Turn,
}

/// What a spot check lists in addition to the newest deltas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Turn {
    FullSnapshots,
    NextTimeline,
    ChainSection,
}

impl SpotCheck {
    /// Starts from an audited listing. Returns `None` while the store has no full snapshot, a second writer, or a timeline
    /// that awaits its first snapshot.
    pub fn after(listing: &Listing, prefix: &Prefix) -> Option<Self> {
        let (timelines, (base, deltas)) = (listing.timelines(), listing.tail());
        let last = timelines
            .all()
            .last()
            .filter(|it| it.extent.is_some() || timelines.is_failed_restore(it))?;
        let base = &base.filter(|_| timelines.active().len() == 1)?.key.name;
        let key = Key::new(prefix, base.clone())
            .in_layout(listing.timeline().layout())
            .to_string();
        let names = listing.all_snapshots().map(|it| &it.key.name);
        let newest_first = listing.snapshots().iter().rev().skip(deltas.len());
        let mut older_deltas = newest_first.filter(|it| it.key.name.kind() != Kind::Full);
        Some(Self {
            directory: key.strip_suffix(&base.to_string())?.to_owned(),
            next_timeline: format!("{}{DIRECTORY}/{}", prefix.to_list(), last.id.next(0)),
            fulls: names
                .filter(|it| it.kind() == Kind::Full)
                .cloned()
                .collect(),
            base: base.clone(),
            end: deltas.last().map_or(base, |it| &it.key.name).clone(),
            chain: deltas.iter().map(|it| it.key.name.to_string()).collect(),
            next_section: 0,
            page_before_chain: older_deltas
                .nth(OBJECTS_PER_PAGE)
                .map(|it| it.key.name.to_string()),
            turn: Turn::FullSnapshots,
        })
    }

    /// Returns the key prefixes to list. Azure cannot start a listing at a key, so the deltas up to the cluster's `revision`
    /// are selected by the leading digits that their names share.
    pub fn prefixes(&self, revision: Revision) -> [String; 2] {
        let first = match self.end.kind() {
            Kind::Delta { start } => start,
            Kind::Full => self.end.last().next(),
        };
        let [from, to] =
            [first, revision.next()].map(|it| format!("{}Incr-{:08}", self.directory, it.get()));
        let shared = from.chars().zip(to.chars()).take_while(|(a, b)| a == b);
        let other = match (self.turn, self.section()) {
            (Turn::ChainSection, Some(section)) => format!("{}{section}", self.directory),
            (Turn::FullSnapshots, _) => format!("{}Full-", self.directory),
            (Turn::NextTimeline, _) | (Turn::ChainSection, None) => self.next_timeline.clone(),
        };
        [shared.map(|it| it.0).collect(), other]
    }

    /// Returns the shortest start of a name that selects the next deltas of the chain, and about one page in total.
    fn section(&self) -> Option<&str> {
        let first = self.chain.get(self.next_section)?;
        let fits_page = |section: &&str| {
            let selected = self.chain.iter().filter(|name| name.starts_with(section));
            let reaches_far_back = self
                .page_before_chain
                .as_ref()
                .is_some_and(|name| name.starts_with(section));
            selected.count() <= OBJECTS_PER_PAGE && !reaches_far_back
        };

        let lengths = "Incr-".len()..=first.len();
        lengths
            .filter_map(|length| first.get(..length))
            .find(fits_page)
    }

    /// Returns the index after the current section, or `None` if one of its deltas is not among the `listed` ones.
    fn confirm_section(&self, listed: &BTreeSet<Name>) -> Option<usize> {
        let Some(section) = self.section() else {
            return Some(0);
        };

        let listed: BTreeSet<String> = listed.iter().map(Name::to_string).collect();
        let remaining = self.chain.iter().skip(self.next_section);
        let expected: Vec<&String> = remaining
            .take_while(|name| name.starts_with(section))
            .collect();
        let is_complete = expected.iter().all(|name| listed.contains(*name));
        is_complete.then_some((self.next_section + expected.len()) % self.chain.len())
    }

    /// Returns the next spot check, or `None` if the `keys` below the prefixes require a complete audit.
    pub fn confirm(mut self, keys: &[String], audit: &Audit) -> Option<Self> {
        let names = keys
            .iter()
            .filter_map(|it| it.strip_prefix(&self.directory))
            .filter(|it| !it.contains('/'));
        let (fulls, deltas): (BTreeSet<_>, BTreeSet<_>) = names
            .filter_map(|it| Name::parse(it).ok())
            .partition(|it| it.kind() == Kind::Full);
        if keys.iter().any(|it| it.starts_with(&self.next_timeline))
            || self.turn == Turn::FullSnapshots
                && !(fulls.contains(&self.base) && fulls.is_subset(&self.fulls))
            || self.end != self.base && !deltas.contains(&self.end)
        {
            return None;
        }
        if self.turn == Turn::ChainSection {
            self.next_section = self.confirm_section(&deltas)?;
        }

        let checked = self.end.last();
        for delta in deltas.into_iter().filter(|it| it.last() > checked) {
            let start = self.end.last().next();
            if !audit.is_expected(&delta) || delta.kind() != (Kind::Delta { start }) {
                return None;
            }
            self.chain.push(delta.to_string());
            self.end = delta;
        }

        self.turn = match self.turn {
            Turn::FullSnapshots => Turn::NextTimeline,
            Turn::NextTimeline => Turn::ChainSection,
            Turn::ChainSection => Turn::FullSnapshots,
        };
        Some(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FULL: &str = "p/v2/Full-00000000-00000010-1700000000";

    fn delta(start: i64, last: i64) -> String {
        format!("p/v2/Incr-{start:08}-{last:08}-1700000001")
    }

    /// Runs two spot checks after a writer has added deltas to an audited store, and `change` has modified the store.
    fn is_confirmed(at: i64, change: impl Fn(&mut Vec<String>)) -> bool {
        let (prefix, mut audit) = (Prefix::parse("p").unwrap(), Audit::default());
        let mut store = vec![FULL.to_owned(), delta(11, at), delta(at + 1, at + 2)];
        let listing = Listing::read(&prefix, store.iter().map(|it| (it.as_str(), Some(1))));
        for key in [delta(at + 3, at + 4), delta(at + 5, at + 6)] {
            audit.expect(&Key::parse(&prefix, &key).unwrap().name);
            store.push(key);
        }
        change(&mut store);
        let run = |check: SpotCheck| {
            let prefixes = check.prefixes(Revision::new(at + 6).unwrap());
            let mut keys = store.clone();
            keys.retain(|key| prefixes.iter().any(|it| key.starts_with(it)));
            assert_eq!(keys.contains(&delta(11, at)), prefixes[0] == "p/v2/Incr-");
            check.confirm(&keys, &audit)
        };
        run(SpotCheck::after(&listing, &prefix).unwrap())
            .and_then(run)
            .is_some()
    }

    #[test]
    fn a_second_writer_and_a_deletion_require_a_complete_audit() {
        for at in [15_000, 15_996, 99_999_996] {
            assert!(is_confirmed(at, |it| it.push(format!("{FULL}/0000000001"))));
            for deleted in [0, 2, 3] {
                assert!(!is_confirmed(at, |it| drop(it.remove(deleted))));
            }
            for foreign in [
                delta(at + 3, at + 3),
                delta(at + 7, at + 9),
                "p/v2/Full-00000000-00000007-1700000009".to_owned(),
                "p/timelines/2-9f3c01ab.json".to_owned(),
            ] {
                assert!(
                    !is_confirmed(at, |it| it.push(foreign.clone())),
                    "{foreign}"
                );
            }
        }
    }

    #[test]
    fn a_delta_that_is_deleted_from_the_middle_of_the_chain_is_noticed_within_a_few_checks() {
        // Thirty days of older deltas, and a chain of one hour.
        const BASE: i64 = 129_600 * 7;
        let prefix = Prefix::parse("p").unwrap();
        let mut store: Vec<String> = (1..129_780)
            .map(|it| delta(it * 7 + 1, it * 7 + 7))
            .collect();
        store.push(format!("p/v2/Full-00000000-{BASE:08}-1700000000"));
        let listing = Listing::read(&prefix, store.iter().map(|it| (it.as_str(), Some(1))));
        let revision = listing.newest().unwrap().to;
        let first = SpotCheck::after(&listing, &prefix).unwrap();

        for deleted in [None, Some(0), Some(60), Some(110)] {
            let deleted = deleted.map(|it| delta(BASE + it * 7 + 1, BASE + it * 7 + 7));
            let run = |check: SpotCheck, _| {
                let prefixes = check.prefixes(revision);
                let is_listed = |key: &&String| {
                    prefixes.iter().any(|it| key.starts_with(it)) && Some(*key) != deleted.as_ref()
                };
                let keys: Vec<String> = store.iter().filter(is_listed).cloned().collect();
                assert!(keys.len() <= 2 * OBJECTS_PER_PAGE, "{prefixes:?}");
                check.confirm(&keys, &Audit::default())
            };

            let is_confirmed = (0..9).try_fold(first.clone(), run).is_some();

            assert_eq!(is_confirmed, deleted.is_none(), "{deleted:?}");
        }
    }

    #[test]
    fn only_a_store_that_would_exceed_the_budget_is_listed_less_often() {
        let minutes = |objects, period| {
            listing_interval(objects, SignedDuration::from_mins(period)).map(|it| it.as_mins())
        };
        assert_eq!(
            [minutes(3000, 1), minutes(8640, 5), minutes(129_600, 1)],
            [None, None, Some(130)]
        );
    }
}
