//! Copying between stores, and the verification of the source.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use druid_backup_core::copying::Limits;
use druid_backup_core::point::Target;
use druid_backup_core::timeline::Reason;

use test_support::damage::Damage;

use super::{Fixture, History, forks, gz};
use crate::copy::{self, CopyError, CopySummary, ExistingBackups};
use crate::meter::{Channel, Meter};
use crate::restore::copy_object::{CopyObjectError, copy_object};
use crate::restore::read::ReadError;
use crate::tests::store::Failing;

const NAME: &str = "Full-00000000-00000010-100.gz";

/// Returns a full snapshot that is larger than every buffer in the pipeline.
fn large() -> Vec<u8> {
    let mut history = History::puts(10);
    let noise = (0_u32..4 << 20).map(|at| at.wrapping_mul(2_654_435_761).to_be_bytes()[0]);
    history.0.push(vec![super::Operation::Put(
        b"large".into(),
        noise.collect(),
        0,
        None,
    )]);
    gz(&history.full(11, &[]))
}

/// Copies a store's only object to a store that fails the given number of writes.
fn carried(from: &Fixture, to: &Fixture, failures: i64) -> Result<u64, CopyObjectError> {
    let mut destination = to.location();
    let failing = Failing::new(destination.store);
    failing.writes.store(failures, Ordering::SeqCst);
    destination.store = Arc::new(failing);
    let listing = from.listing();
    let [object] = listing.snapshots() else {
        panic!("{listing:?}")
    };
    let handle = from.runtime.handle();
    copy_object(
        handle,
        &from.location(),
        object,
        &destination,
        &object.key,
        &Meter::new(Channel::Hidden),
    )
}

#[test]
fn object_is_copied_unchanged() {
    let (from, to) = (Fixture::new(), Fixture::new());
    let bytes = large();
    from.put(NAME, &bytes);
    assert_eq!(carried(&from, &to, 0).unwrap(), bytes.len() as u64);
    assert_eq!(fs::read(to.path(NAME)).unwrap(), bytes);
}

#[test]
fn corrupt_object_is_not_copied() {
    let (from, to) = (Fixture::new(), Fixture::new());
    let mut bytes = large();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    for damaged in [bytes.as_slice(), &large()[..middle]] {
        from.put(NAME, damaged);
        let error = carried(&from, &to, 0).unwrap_err();
        assert!(
            matches!(error, CopyObjectError::Read(ReadError::Damaged(_))),
            "{error}"
        );
        assert!(fs::read_dir(to.path("")).unwrap().next().is_none());
    }
}

#[test]
fn destination_failure_is_not_reported_as_corruption() {
    let (from, to) = (Fixture::new(), Fixture::new());
    from.put(NAME, &large());
    let error = carried(&from, &to, 1).unwrap_err();
    assert!(matches!(error, CopyObjectError::Write(_)), "{error}");
    assert!(error.to_string().contains(NAME), "{error}");
    assert!(fs::read_dir(to.path("")).unwrap().next().is_none());
}

fn copy_store(from: &Fixture, to: &Fixture, accept_loss: bool) -> Result<CopySummary, CopyError> {
    let existing = if accept_loss {
        let temporary = to.root.path().join("temporary");
        ExistingBackups::Replace { temporary }
    } else {
        ExistingBackups::Keep
    };
    from.runtime.block_on(copy::between(
        (from.location(), &from.listing()),
        to.location(),
        Limits::default(),
        1,
        existing,
        Channel::Hidden,
    ))
}

/// Copies the backups to a new store, restores them there, and deletes the snapshots that the restore has superseded.
fn migrate(from: &Fixture) -> Fixture {
    let to = Fixture::new();
    copy_store(from, &to, false).unwrap();
    let location = to.location();
    let fork = forks::to(&location, Reason::Restore);
    to.fork(Target::Latest, &fork).unwrap();

    let listing = to.listing();
    for snapshot in listing.all_snapshots() {
        if !listing.snapshots().contains(snapshot) {
            fs::remove_file(to.path(&snapshot.key.name.to_string())).unwrap();
        }
    }
    to
}

#[test]
fn cluster_returns_to_a_store_that_has_kept_its_old_backups() {
    let first = forks::backed_up();
    let last_state = History::puts(20).full(20, &[]);
    first.put("Full-00000000-00000020-300.final", &last_state);
    let third = migrate(&migrate(&first));

    let own_delta = "Incr-00000021-00000022-400";
    first.put(own_delta, &History::puts(22).delta(21, 22));
    let refused = copy_store(&third, &first, false).map(drop).unwrap_err();
    assert!(matches!(refused, CopyError::InUse(_)), "{refused}");
    fs::remove_file(first.path(own_delta)).unwrap();

    let summary = copy_store(&third, &first, false).unwrap();

    assert!(summary.failed.is_empty());
    assert_eq!(
        first.restore().unwrap().revision(),
        third.restore().unwrap().revision()
    );
}

#[test]
fn copy_without_the_key_never_shortens_an_encrypted_snapshot() {
    const ENCRYPTED: &str = "Full-00000000-00000007-1798872329.age";
    let crate_root = env!("CARGO_MANIFEST_DIR");
    let released = format!("{crate_root}/../../druid/tests/data/released/3b4c33c");
    let intact = fs::read(format!("{released}/encrypted/v2/{ENCRYPTED}")).unwrap();
    let truncated = &intact[..intact.len() - 1];
    let (from, to) = (Fixture::new(), Fixture::new());
    from.put(ENCRYPTED, &intact);
    copy_store(&from, &to, false).unwrap();

    to.put(ENCRYPTED, truncated);
    assert_eq!(copy_store(&from, &to, false).unwrap().copied.len(), 1);

    from.put(ENCRYPTED, truncated);
    assert_eq!(copy_store(&from, &to, false).unwrap().failed.len(), 1);
    assert_eq!(fs::read(to.path(ENCRYPTED)).unwrap(), intact);
}

#[test]
fn conflicts_of_a_second_writer_are_deleted_only_for_an_intact_chain() {
    let (from, to) = (Fixture::new(), Fixture::new());
    let history = History::puts(20);
    to.full(&history, 10, 100).delta(&history, 11, 20, 250);
    from.full(&history, 10, 100);
    from.put("Incr-00000011-00000015-300", b"[");
    fs::create_dir_all(from.path("../timelines/2")).unwrap();
    from.put(
        "../timelines/2/Full-00000000-00000005-200",
        &history.full(5, &[]),
    );
    assert_eq!(from.listing().timelines().active().len(), 2);
    let conflicting = to.path("Incr-00000011-00000020-250");

    let error = copy_store(&from, &to, true).unwrap_err();
    assert!(matches!(error, CopyError::UnrestorableSource(_)), "{error}");
    assert!(conflicting.exists());

    from.delta(&history, 11, 15, 300);
    copy_store(&from, &to, true).unwrap();
    assert!(!conflicting.exists());
}

#[test]
fn conflicts_are_not_deleted_for_the_snapshot_of_a_corrupt_member() {
    let (from, to) = (Fixture::new(), Fixture::new());
    let history = History::puts(400);
    to.full(&history, 10, 100).delta(&history, 11, 400, 250);
    from.put(
        "Full-00000000-00000300-300",
        &history.damaged(300, Damage::Record),
    );

    let error = copy_store(&from, &to, true).unwrap_err();

    assert!(matches!(error, CopyError::UnrestorableSource(_)), "{error}");
    assert_eq!(to.restore().unwrap().revision(), 400);
}
