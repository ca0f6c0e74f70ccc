//! What a restore into a data directory refuses, although a query reads it.

use druid_backup_core::restorable::LossId;
use druid_backup_core::timeline::Reason;

use super::super::data_dir::{self, RestoreOptions};
use super::super::fork::{self, Fork};
use super::forks::{identity, to};
use super::*;

impl Fixture {
    /// Restores as `druid restore` does, and returns the revision or the error.
    pub(super) fn restore_dir(&self, target: Target, loss: Loss) -> Result<i64, String> {
        self.source(&self.listing(), target, |source| {
            let restored = data_dir::restore(
                &RestoreSource { loss, ..source },
                &identity(),
                RestoreOptions::default(),
                &self.data_dir(),
                druid_common::clock::now(),
                &Unobserved,
            );
            let revision = restored.map(|restored| restored.replayed.point.revision.get());
            revision.map_err(|error| error.to_string())
        })
    }

    /// Restores the latest revision as a sidecar does, and returns the ID of the loss that it refuses.
    fn unaccepted_loss(&self, accepted: Loss) -> Option<LossId> {
        let location = self.location();
        let fork = Fork {
            accepted,
            ..to(&location, Reason::Restore)
        };
        self.source(&self.listing(), Target::Latest, |source| {
            let source = RestoreSource {
                loss: Loss::Accepted,
                ..source
            };
            let built = fork::build(&source, &identity(), &fork, &self.data_dir(), &Unobserved);
            built.err().map(|error| error.unaccepted_loss().unwrap().id)
        })
    }
}

#[test]
fn missing_keys_must_be_accepted() {
    let store = Fixture::new();
    store.damaged(&History::puts(300), 300, 300, Damage::LostRows);

    let refusal = store
        .restore_dir(Target::Latest, Loss::Refused)
        .unwrap_err();
    for part in [
        "are missing",
        "--accept-loss",
        "etcdctl migrate",
        "etcdctl compact",
    ] {
        assert!(refusal.contains(part), "{refusal}");
    }
    assert!(!store.data_dir().database().exists());

    assert_eq!(store.restore_dir(Target::Latest, Loss::Accepted), Ok(300));
}

#[test]
fn named_loss_accepts_no_later_one() {
    let history = History::puts(500);
    let store = Fixture::new();
    store.damaged(&history, 300, 300, Damage::LostRows);

    let snapshot = store.unaccepted_loss(Loss::Refused).unwrap();
    assert_eq!(snapshot.to_string(), "Full-00000000-00000300-300");
    assert_eq!(store.unaccepted_loss(Loss::Only(snapshot)), None);

    // One ID accepts the gap together with the missing keys.
    store.delta(&history, 351, 400, 400);
    let gap = store.unaccepted_loss(Loss::Only(snapshot)).unwrap();
    assert_eq!(gap, LossId::Revision(revision(400)));
    assert_eq!(store.unaccepted_loss(Loss::Only(gap)), None);

    store.delta(&history, 401, 500, 500);
    let longer_gap = store.unaccepted_loss(Loss::Only(gap));
    assert_eq!(longer_gap, Some(LossId::Revision(revision(500))));
}

#[test]
fn doubtful_time_is_refused_with_the_candidates_and_an_idle_time_is_not() {
    let history = History::puts(30);
    let store = Fixture::new();
    store.full(&history, 10, 100).delta(&history, 11, 20, 200);
    let at = |time, loss| store.restore_dir(Target::Time(second(time)), loss);
    assert_eq!(at(250, Loss::Refused), Ok(20));

    store.full(&history, 20, 280).full(&history, 30, 300);
    assert_eq!(at(250, Loss::Refused), Ok(20));

    // This snapshot may come from a snapshot compaction, so revision 21 may precede the target.
    store.put("Full-00000000-00000020-280", &history.compacted(20, 20));
    let refusal = at(250, Loss::Refused).unwrap_err();
    assert!(
        refusal.contains("revisions 20 to 30")
            && refusal.ends_with("--timeline 1 --to-revision 20"),
        "{refusal}"
    );
    assert_eq!(at(250, Loss::Accepted), Ok(20));
}
