//! The comparison is tested against real etcd in `crates/backup/src/restore/tests/verification.rs`.

use super::*;

#[test]
fn verdicts_survive_the_result_and_unknown_ones_are_inconclusive() {
    for verdict in Verdict::ALL {
        assert_eq!(Verdict::of(&verdict.because("text")), verdict);
    }
    for (verdict, reason) in [("", None), ("verified", None), ("Verified", Some("Partly"))] {
        let result = VerificationResult {
            verdict: verdict.to_owned(),
            reason: reason.map(str::to_owned),
            ..VerificationResult::default()
        };
        assert_eq!(
            Verdict::of(&result),
            Verdict::Inconclusive(Cause::Unavailable)
        );
    }
}

#[test]
fn scratch_space_leaves_room_for_the_wal() {
    let (wal, database) = (128_000_000, 1_000_000_000);
    let budget = ScratchBudget::new(database);
    assert_eq!(budget.admit(wal + database), Ok(()));
    assert!(budget.admit(wal + database - 1).is_err());
    assert_eq!(budget.check(wal), Ok(()));
    assert!(budget.check(wal - 1).is_err());
}
