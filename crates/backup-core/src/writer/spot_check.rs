//! Keeps the number of billed list requests independent of the size of the store.
//!
//! In a large store, most [audits](super::audit) list only the key prefixes at which a second writer would appear or a
//! deletion would hurt most: the newest deltas, and in turn the full snapshots and the next timeline. A spot check decides
//! nothing. Any surprise causes a complete audit, which also precedes every full snapshot and garbage collection.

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
    checks_fulls: bool,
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
        Some(Self {
            directory: key.strip_suffix(&base.to_string())?.to_owned(),
            next_timeline: format!("{}{DIRECTORY}/{}", prefix.to_list(), last.id.next(0)),
            fulls: names
                .filter(|it| it.kind() == Kind::Full)
                .cloned()
                .collect(),
            base: base.clone(),
            end: deltas.last().map_or(base, |it| &it.key.name).clone(),
            checks_fulls: true,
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
        let other = if self.checks_fulls {
            format!("{}Full-", self.directory)
        } else {
            self.next_timeline.clone()
        };
        [shared.map(|it| it.0).collect(), other]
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
            || self.checks_fulls && !(fulls.contains(&self.base) && fulls.is_subset(&self.fulls))
            || self.end != self.base && !deltas.contains(&self.end)
        {
            return None;
        }
        let checked = self.end.last();
        for delta in deltas.into_iter().filter(|it| it.last() > checked) {
            let start = self.end.last().next();
            if !audit.is_expected(&delta) || delta.kind() != (Kind::Delta { start }) {
                return None;
            }
            self.end = delta;
        }
        self.checks_fulls = !self.checks_fulls;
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
