//! Which users a restore writes.

use druid_backup_core::timeline::Reason;

use super::forks::to;
use super::*;

const OLD: &str = "Full-00000000-00000010-100";
const NEW: &str = "Full-00000000-00000020-300";
const INTACT: &[u8] = b"\x0a\x01a";
const CORRUPT: &[u8] = b"\x0a\x09a";

/// Returns a snapshot with one user.
fn with_user(rows: Rows, auth_revision: u64, name: &str, record: &[u8]) -> Vec<u8> {
    let auth = (
        b"authRevision".to_vec(),
        auth_revision.to_be_bytes().to_vec(),
    );
    let user = (name.as_bytes().to_vec(), record.to_vec());
    snapshot_of(BTreeMap::from([
        (bucket::KEY, rows),
        (bucket::AUTH, Rows::from([auth])),
        (bucket::AUTH_USERS, Rows::from([user])),
    ]))
}

/// Returns a store in which the user `old` exists at revision 10, and deltas lead to revision 20.
fn backed_up() -> (Fixture, History) {
    let (store, history) = (Fixture::new(), History::puts(20));
    store.put(OLD, &with_user(history.rows(10), 5, "old", INTACT));
    store.delta(&history, 11, 20, 200);
    (store, history)
}

fn user_of(restored: &RestoredDatabase) -> String {
    let users = restored.rows(bucket::AUTH_USERS);
    assert_eq!(users.len(), 1);
    String::from_utf8(users.into_keys().next().unwrap()).unwrap()
}

#[test]
fn earlier_point_has_the_newest_users_unless_the_older_ones_are_selected() {
    let (store, history) = backed_up();
    store.put(NEW, &with_user(history.rows(20), 6, "new", INTACT));

    let restored = store.restore_to(at_revision(15)).unwrap();
    assert_eq!(restored.rows(bucket::KEY), history.rows(15));
    assert_eq!(user_of(&restored), "new");

    let selected = store.source(&store.listing(), at_revision(15), |source| {
        store.replay(&RestoreSource {
            users: Users::OfBase,
            ..source
        })
    });
    assert_eq!(user_of(&selected.unwrap()), "old");
}

#[test]
fn abandoned_timeline_gets_the_users_of_the_current_one() {
    let (store, history) = backed_up();
    let location = store.location();
    let forked = store.fork(at_revision(15), &to(&location, Reason::PointInTime));
    let bumped = forked.unwrap().revision;

    let mut rows = history.rows(15);
    let marker = RowKey::new(bumped, 0, false).bytes().as_ref().to_vec();
    rows.insert(marker, Vec::new());
    let later = druid_common::clock::now().as_second() + 60;
    let name = format!("Full-00000000-{bumped}-{later}");
    store.put(&name, &with_user(rows, 6, "new", INTACT));

    assert_eq!(user_of(&store.restore_to(at_revision(18)).unwrap()), "new");
}

#[test]
fn snapshot_with_corrupt_keys_still_provides_its_users() {
    let (store, history) = backed_up();
    let mut rows = history.rows(20);
    rows.values_mut().next().unwrap()[0] ^= 1;
    store.put(NEW, &with_user(rows, 6, "new", INTACT));

    let restored = store.restore().unwrap();
    assert_eq!(restored.rows(bucket::KEY), history.rows(20));
    assert_eq!(user_of(&restored), "new");
    assert_eq!(restored.replayed.accepted_loss(), None);
}

#[test]
fn unreadable_users_are_a_loss_only_if_they_have_changed() {
    for (auth_revision, is_refused) in [(5, false), (6, true)] {
        let (store, history) = backed_up();
        store.put(
            NEW,
            &with_user(history.rows(20), auth_revision, "new", CORRUPT),
        );

        for target in [Target::Latest, at_revision(15)] {
            let refusal = store.restore_dir(target, Loss::Refused).err();
            assert_eq!(refusal.is_some(), is_refused, "{refusal:?}");
            assert!(refusal.is_none_or(|it| it.contains(OLD) && it.contains("--accept-loss")));
        }
        assert_eq!(store.restore_dir(Target::Latest, Loss::Accepted), Ok(20));
        assert_eq!(user_of(&store.restore().unwrap()), "old");

        let compacted = store.compact(&store.listing(), None);
        assert_eq!(
            matches!(compacted, Err(CompactError::LostUsers(_))),
            is_refused
        );
    }
}

#[test]
fn truncated_later_snapshot_does_not_block_an_earlier_point() {
    let (store, _) = backed_up();
    store.put(NEW, b"truncated");
    assert_eq!(store.restore_dir(at_revision(15), Loss::Refused), Ok(15));
}
