//! Translates the messages of released versions, which report some facts only as text.
//!
//! A caller first reads the code or the field that carries the fact, and uses this module only if that is absent. The
//! literals below are deliberately not shared with the code that writes today's messages: a released version keeps
//! its wording.

use druid_etcd_format::Revision;
use druid_sidecar_core::recovery::test_restore::BackupDefect;

/// Translates a sidecar's refusal of a test restore. Any other text counts as corruption, which lets no recovery proceed
/// without `allowDataLoss`.
pub(crate) fn backup_defect(refusal: &str) -> BackupDefect {
    if refusal.starts_with("no snapshots found") {
        return BackupDefect::Empty;
    }
    match last_intact_revision(refusal) {
        Some(revision) => BackupDefect::Partial { revision },
        None => BackupDefect::Corrupt,
    }
}

fn last_intact_revision(refusal: &str) -> Option<i64> {
    let rest = refusal.strip_prefix("the backup is restorable only up to revision ")?;
    let (revision, _cause) = rest.split_once(':')?;
    revision.parse().ok()
}

/// Reads the bumped revision from the message of the condition `Restored`.
pub(crate) fn restore_bump(message: &str) -> Option<Revision> {
    let (_, rest) = message.split_once("The revision was bumped to ")?;
    Revision::new(rest.split(' ').next()?.parse().ok()?)
}

/// Returns whether `status.lastOperation.description` reports that other work blocks a rolling update.
pub(crate) fn is_update_blocked(description: &str) -> bool {
    description.contains("the rolling update waits")
}

/// Reads the pods outside the majority from the message of the condition `MemberDataConsistent`.
pub(crate) fn diverged_pods(message: &str) -> Option<Vec<&str>> {
    let rest = message.strip_prefix("Members whose data differs from the majority: ")?;
    let (pods, _remedy) = rest.split_once(';')?;
    Some(pods.split(", ").collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_of_9cd7a8a_and_3b4c33c_are_translated() {
        for (refusal, defect) in [
            (
                "no snapshots found (0 other objects, 0 upload parts): check --store-container and --store-prefix",
                BackupDefect::Empty,
            ),
            (
                "the backup is restorable only up to revision 7: CAUSE: DETAILS",
                BackupDefect::Partial { revision: 7 },
            ),
            (
                "no full snapshot found, only 2 delta snapshots starting with KEY: take a full snapshot",
                BackupDefect::Corrupt,
            ),
            // Another timeline has data, so the store is not empty.
            (
                "timeline 2 cannot be restored: no snapshots found (0 other objects, 0 upload parts): check \
                 --store-container and --store-prefix; timeline 1 has a full snapshot of another state: compare them \
                 with `druid inspect`, and select it with --timeline 1",
                BackupDefect::Corrupt,
            ),
        ] {
            assert_eq!(backup_defect(refusal), defect, "{refusal}");
        }
    }

    #[test]
    fn empty_store_of_e0b513b_and_bbd4d04_counts_as_corrupt() {
        let refusal = "no snapshot is listed (0 other objects, 0 parts of uploads): check --store-container and --store-prefix";
        assert_eq!(backup_defect(refusal), BackupDefect::Corrupt);
    }

    #[test]
    fn status_of_3b4c33c_is_translated() {
        let restored = "Restored revision 7 of timeline 1 from the backup store at 2027-01-15T08:00:00Z. Writes after \
                        2027-01-15T07:59:00Z may be lost. The revision was bumped to 1000000007 on timeline 2-0000000a";
        assert_eq!(restore_bump(restored), Revision::new(1_000_000_007));
        let not_bumped =
            "The revision was not bumped, so restart all clients that watch or cache revisions";
        assert_eq!(restore_bump(not_bumped), None);

        assert!(is_update_blocked(
            "the rolling update waits while reconciliation is suspended. Operation will be retried."
        ));
        assert!(!is_update_blocked(
            "the Etcd waits for its turn in the rollout (kubectl druid upgrade plan). Operation will be retried."
        ));

        let diverged = "Members whose data differs from the majority: main-1, main-4; replace each with a \
                        replaceMember task: `kubectl druid replace main main-1`";
        assert_eq!(diverged_pods(diverged), Some(vec!["main-1", "main-4"]));
    }
}
