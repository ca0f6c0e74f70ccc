//! Which timelines belong to the own history, and when the others expire.

use druid_etcd_format::Revision;

use super::*;
use crate::timeline::{Author, Placement, Reason, Timeline, TimelineId};

const OWN: &str = "default/main";
const OTHER: &str = "default/other";
/// The retention period of an abandoned timeline, as the manual states it.
const FIVE_WEEKS: i64 = 35 * DAY;

/// A store whose initial timeline has one full snapshot, of revision 10 on [`MONDAY`].
struct Store {
    names: Vec<String>,
    records: Vec<Timeline>,
}

/// A child of the initial timeline, whose first snapshot is dated like its record.
#[derive(Clone, Copy)]
struct Child {
    reason: Reason,
    fork_revision: Option<i64>,
    first_revision: i64,
    writer: &'static str,
    created: i64,
}

/// A restore that loses nothing.
const RESTORE: Child = Child {
    reason: Reason::Restore,
    fork_revision: Some(10),
    first_revision: 1000,
    writer: OWN,
    created: MONDAY + DAY,
};
/// A restore that abandons the revisions 6 to 10.
const ROLLBACK: Child = Child {
    fork_revision: Some(5),
    ..RESTORE
};

fn author(writer: &str, now: i64) -> Author {
    Author {
        origin: None,
        cluster: format!("{now:x}"),
        writer: Some(writer.to_owned()),
        now: at(now),
        salt: 1,
    }
}

impl Store {
    fn without_record() -> Self {
        Self {
            names: vec![full(10, MONDAY)],
            records: Vec::new(),
        }
    }

    fn new() -> Self {
        let mut store = Self::without_record();
        let empty = listing(&[]);
        let timelines = empty.timelines();
        let placement = empty.timeline().placement;
        let started = timelines.start(Reason::Initial, None, None, placement, &author(OWN, MONDAY));

        store.records.push(Timeline {
            id: TimelineId::INITIAL,
            ..started
        });
        store
    }

    fn listing(&self) -> Listing {
        listing(&self.names).with_timelines(self.records.iter().cloned())
    }

    fn start(&mut self, child: Child) -> TimelineId {
        let first = Revision::new(child.first_revision).unwrap();
        let timeline = self.listing().timelines().start(
            child.reason,
            Some(TimelineId::INITIAL),
            child.fork_revision.and_then(Revision::new),
            Placement::Shared { first },
            &author(child.writer, child.created),
        );

        let id = timeline.id;
        self.records.push(timeline);
        self.names.push(full(child.first_revision, child.created));
        id
    }

    /// Returns the last revisions of the snapshots that the cluster on `selected` deletes, under a limit of one.
    fn expired(&self, selected: TimelineId, now: i64) -> Vec<i64> {
        let listing = self.listing().on(selected);
        let deletions = decide(&listing, &policy(limit(1), 0), at(now).into());
        deletions
            .iter()
            .map(|deletion| deletion.key.name.last().get())
            .collect()
    }
}

#[test]
fn policy_applies_to_a_parent_only_if_druid_has_continued_it_without_loss() {
    let with_reason = |reason| Child { reason, ..RESTORE };
    let clone = Child {
        writer: OTHER,
        ..RESTORE
    };

    for (case, child, is_own_history) in [
        ("restore", RESTORE, true),
        ("return to v2/", with_reason(Reason::Resumed), true),
        ("comparison", with_reason(Reason::Diverged), false),
        ("rollback", ROLLBACK, false),
        ("other Etcd", clone, false),
    ] {
        let mut store = Store::new();
        let id = store.start(child);

        let expired = store.expired(id, MONDAY + 2 * DAY);
        assert_eq!(expired == [10], is_own_history, "{case}: {expired:?}");
    }
}

#[test]
fn abandoned_timeline_expires_five_weeks_after_its_replacement() {
    for mut store in [Store::new(), Store::without_record()] {
        let id = store.start(ROLLBACK);

        assert!(store.expired(id, ROLLBACK.created + FIVE_WEEKS).is_empty());
        assert_eq!(store.expired(id, ROLLBACK.created + FIVE_WEEKS + 1), [10]);
    }
}

#[test]
fn abandoned_timeline_expires_five_weeks_after_a_snapshot_that_follows_its_replacement() {
    let mut store = Store::new();
    let id = store.start(ROLLBACK);
    let last_written = MONDAY + 10 * DAY;
    store.names.push(full(20, last_written));
    store.names.push(full(1001, last_written + 2 * DAY));

    assert_eq!(store.expired(id, last_written + FIVE_WEEKS), [1000]);
    assert_eq!(
        store.expired(id, last_written + FIVE_WEEKS + 1),
        [1000, 20, 10]
    );
}

#[test]
fn only_the_first_timeline_of_the_same_etcd_starts_the_retention_period() {
    for (first_writer, replaced_after_days) in [(OWN, 1), (OTHER, 10)] {
        let mut store = Store::new();
        store.start(Child {
            writer: first_writer,
            ..ROLLBACK
        });
        let id = store.start(Child {
            first_revision: 2000,
            created: MONDAY + 10 * DAY,
            ..ROLLBACK
        });

        let expiry = MONDAY + replaced_after_days * DAY + FIVE_WEEKS;
        assert!(store.expired(id, expiry).is_empty(), "{first_writer}");
        assert_eq!(store.expired(id, expiry + 1), [10], "{first_writer}");
    }
}

#[test]
fn timeline_that_may_belong_to_another_etcd_never_expires() {
    let much_later = MONDAY + 10 * FIVE_WEEKS;

    let mut of_other_etcd = Store::new();
    let id = of_other_etcd.start(Child {
        writer: OTHER,
        ..ROLLBACK
    });
    assert!(of_other_etcd.expired(id, much_later).is_empty());

    let mut unreadable = Store::new();
    let id = unreadable.start(ROLLBACK);
    unreadable.records[0].record = None;
    assert!(unreadable.expired(id, much_later).is_empty());
}

#[test]
fn failed_restore_expires_after_its_grace_period_if_the_store_has_its_data() {
    let grace_ends = RESTORE.created + 15 * 60;

    for (fork_revision, expected) in [(Some(10), vec![1000]), (None, vec![])] {
        let mut store = Store::new();
        store.start(Child {
            fork_revision,
            ..RESTORE
        });
        store.names.push(delta(11, 12, RESTORE.created + 60));

        assert!(store.expired(TimelineId::INITIAL, grace_ends).is_empty());
        assert_eq!(store.expired(TimelineId::INITIAL, grace_ends + 1), expected);

        let is_failed =
            |index: usize| is_of_failed_restore(&store.listing(), &key(&store.names[index]));
        assert_eq!([0, 1].map(is_failed), [false, true]);
    }
}

#[test]
fn record_is_obsolete_once_it_precedes_every_snapshot() {
    let mut store = Store::new();
    store.start(ROLLBACK);
    let obsolete = |store: &Store| -> Vec<TimelineId> {
        let listing = store.listing();
        obsolete_records(&listing).map(|it| it.id).collect()
    };
    assert_eq!(obsolete(&store), []);

    store.names.remove(0);
    assert_eq!(obsolete(&store), [TimelineId::INITIAL]);
}
