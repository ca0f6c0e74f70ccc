//! Restores, verification and garbage collection with the snapshots of a member whose database is corrupt. Their checksums are valid.

use std::num::NonZeroUsize;

use druid_backup_core::inventory::{self, Inventory, Read, State};
use druid_backup_core::leftovers::Parts;
use druid_backup_core::retention::{FullSnapshotPolicy, Integrity, Policy};
use jiff::SignedDuration;

use super::*;
use crate::collect::{CollectionSummary, Collector};

const ALL_DAMAGES: [Damage; 4] = [
    Damage::Record,
    Damage::Page,
    Damage::LostRows,
    Damage::BranchKey,
];

impl Fixture {
    pub(super) fn damaged(
        &self,
        history: &History,
        last: i64,
        created: i64,
        damage: Damage,
    ) -> &Self {
        self.put(
            &format!("Full-00000000-{last:08}-{created}"),
            &history.damaged(last, damage),
        )
    }

    fn inventory(&self) -> Inventory {
        inventory::of(&self.listing(), &self.survey(), Read::Everything)
    }

    /// Keeps two full snapshots.
    fn collector(&self) -> Collector {
        let policy = Policy {
            fulls: FullSnapshotPolicy::LimitBased(NonZeroUsize::new(2).unwrap()),
            deltas: SignedDuration::ZERO,
            window: SignedDuration::ZERO,
        };
        Collector::new(policy, Parts::Copied, self.root.path().to_owned())
    }

    fn collect(&self, collector: &mut Collector) -> CollectionSummary {
        let location = self.location();
        self.runtime
            .block_on(collector.run(&location, druid_common::clock::now()))
            .unwrap()
    }

    fn full_revisions(&self) -> Vec<i64> {
        self.listing()
            .bases()
            .map(|full| full.key.name.last().get())
            .collect()
    }
}

#[test]
fn verification_reports_every_kind_and_the_restore_loses_nothing() {
    let history = History::puts(400);
    for damage in ALL_DAMAGES {
        let store = Fixture::new();
        store.full(&history, 10, 100).delta(&history, 11, 300, 200);
        store
            .damaged(&history, 300, 300, damage)
            .delta(&history, 301, 400, 400);

        let inventory = store.inventory();
        let corrupt = inventory
            .snapshots
            .iter()
            .filter(|it| it.state == State::Damaged);
        assert_eq!(
            corrupt.map(|it| it.last).collect::<Vec<_>>(),
            [300],
            "{damage:?}"
        );
        assert!(
            inventory.restore.is_whole() && !inventory.is_whole(),
            "{damage:?}"
        );

        let restored = store.restore().unwrap();
        assert_eq!(restored.rows(bucket::KEY), history.rows(400), "{damage:?}");
        let is_reported =
            !restored.replayed.corrupt.is_empty() || restored.replayed.base_warning().is_some();
        assert!(is_reported, "{damage:?}");
    }
}

#[test]
fn base_that_lacks_revisions_is_used_if_no_other_chain_reaches_it() {
    let history = History::puts(400);
    let store = Fixture::new();
    store.full(&history, 10, 100).delta(&history, 11, 250, 200);
    store
        .damaged(&history, 300, 300, Damage::LostRows)
        .delta(&history, 301, 400, 400);

    let restored = store.restore().unwrap();

    assert_eq!(restored.revision(), 400);
    let warning = restored.replayed.base_warning().unwrap();
    assert!(
        warning.contains("are missing") && warning.contains("Full-00000000-00000300"),
        "{warning}"
    );
    assert!(!store.inventory().restore.is_whole());

    let error = store.compact(&store.listing(), None).unwrap_err();
    assert!(matches!(error, CompactError::IncompleteBase(_)), "{error}");
}

#[test]
fn deleted_older_chain_does_not_fail_the_restore() {
    let history = History::puts(300);
    for deleted in ["Full-00000000-00000010-100", "Incr-00000011-00000300-200"] {
        let store = Fixture::new();
        store.full(&history, 10, 100).delta(&history, 11, 300, 200);
        store.damaged(&history, 300, 300, Damage::LostRows);
        let listing = store.listing();
        fs::remove_file(store.path(deleted)).unwrap();

        let restored = store.source(&listing, Target::Latest, |source| store.replay(&source));

        assert!(
            restored.unwrap().replayed.base_warning().is_some(),
            "{deleted}"
        );
    }
}

#[test]
fn collection_keeps_the_last_intact_chain_and_thins_out_the_corrupt_snapshots() {
    let history = History::puts(800);
    for damage in ALL_DAMAGES {
        let store = Fixture::new();
        store.full(&history, 300, 300);
        for last in [400, 500, 600, 700] {
            store
                .delta(&history, last - 99, last, last - 1)
                .damaged(&history, last, last, damage);
        }

        let mut collector = store.collector();
        let (_, newest) = store.collect(&mut collector).corrupt_base.unwrap();

        assert_eq!(store.full_revisions(), [700, 600, 300], "{damage:?}");
        assert_eq!(
            store.restore().unwrap().rows(bucket::KEY),
            history.rows(700)
        );
        assert!(matches!(newest, Integrity::CorruptAtSource { .. }));

        // A corrupt snapshot does not count toward the limit.
        store.full(&history, 800, 800).collect(&mut collector);
        assert_eq!(store.full_revisions(), [800, 700, 300], "{damage:?}");
    }
}

#[test]
fn collection_keeps_the_newest_corrupt_snapshot_that_is_restorable() {
    let history = History::puts(700);
    let store = Fixture::new();
    store.full(&history, 200, 200);
    for last in [300, 400] {
        store.damaged(&history, last, last, Damage::LostRows);
    }
    for last in [500, 600, 700] {
        store.damaged(&history, last, last, Damage::Record);
    }

    store.collect(&mut store.collector());

    assert_eq!(store.full_revisions(), [700, 600, 400, 200]);
}
