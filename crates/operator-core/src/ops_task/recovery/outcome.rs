//! The result of a recovery: where its data came from, and what may be lost.

use druid_api::TaskResult;
use druid_sidecar_core::recovery::Order;
use druid_upgrade::etcd::member::MemberName;
use jiff::Timestamp;

use super::restore::record_seed_outcome;
use super::{MemberResources, RecoveryCluster};

/// Builds the task result: the seed, the source of its data, and the writes that may be lost.
pub(super) fn seed_result(
    cluster: &RecoveryCluster<'_>,
    seed: &MemberName,
    resources: &MemberResources,
    serving: i64,
    written: Option<Timestamp>,
) -> TaskResult {
    let order = resources.seed_order(cluster.task);
    let with_backup = matches!(order, Some(Order::Restore | Order::Rewind));
    let outcome = resources.report.as_ref().and_then(|it| it.outcome.as_ref());
    let mut result = TaskResult {
        recovered_from: Some(seed.0.clone()),
        recovered_with: Some(if with_backup { "Backup" } else { "Member" }.to_owned()),
        recovered_revision: Some(outcome.map_or(serving, |it| it.bumped_to.get())),
        source_revision: outcome.map(|it| it.source.get()),
        timeline: outcome.and_then(|it| it.timeline).map(String::from),
        ..cluster.result.clone()
    };
    let runs = |minor: &str| {
        cluster
            .etcd
            .answers()
            .any(|it| it.1.version.minor.to_string() == minor)
    };
    result.backup_version.take_if(|it| !with_backup || runs(it));
    if let Some(restore) = &mut result.restore {
        record_seed_outcome(restore, outcome);
        return result;
    }
    let unused = resources
        .instruction_of(cluster.task)
        .and_then(|it| it.unused.clone())
        .unwrap_or_default();
    let tested = cluster.result.backup_revision;
    // A bumped revision is above the backup even if the data is not. Clients may have written since the seed started.
    let revision = result
        .source_revision
        .unwrap_or(serving.min(tested.unwrap_or(serving)));
    let loss = match (with_backup, tested.filter(|it| *it > revision), written) {
        (true, Some(backup), _) => format!(
            "writes after revision {revision}: the test restore reached revision {backup}, but the restore on {seed} \
             did not; check whether the backup store has lost snapshots since"
        ),
        (true, None, Some(written)) => {
            format!("writes after revision {revision}, the end of the backup taken at {written}")
        }
        (true, None, None) => {
            format!("writes after revision {revision}, the end of the restorable backup")
        }
        (false, Some(backup), _) => format!(
            "writes after the last entry that reached {seed}, including revisions {} to {backup}, which are in the \
             backup (unless they belong to another history)",
            revision + 1
        ),
        (false, None, _) => format!("writes after the last entry that reached {seed}"),
    };
    result.possible_loss = Some(if unused.copies.is_empty() {
        loss
    } else {
        format!(
            "{loss}; and writes that only these unused copies have: {}",
            unused.copies.join(", ")
        )
    });
    let skipped: Vec<_> = unused.skipped.into_iter().map(|it| it.0).collect();
    result.skipped_members = Some(skipped).filter(|it| !it.is_empty());
    result
}

/// Summarizes a recovery result in one sentence.
pub fn recovery_summary(result: &TaskResult) -> String {
    let started = result.recovered_revision.unwrap_or_default();
    let bump = match result.source_revision {
        Some(_) => format!("the revision was bumped to {started}"),
        None => {
            "the revision was not bumped, so restart all clients that watch or cache revisions, or log in with a password"
                .to_owned()
        }
    };
    if let Some(restore) = &result.restore {
        return match &restore.undo {
            Some(undo) => format!("Restored {restore}; {bump}; to undo: {undo}"),
            None => format!(
                "Restored {restore}; {bump}; the backups have no earlier state to undo it with"
            ),
        };
    }
    let with = match result.recovered_with.as_deref() {
        Some("Backup") => "the backup",
        Some(_) | None => "its own data",
    };
    let missing = match result.missing_members.as_deref() {
        None | Some([]) => String::new(),
        Some(members) => format!(
            "; the cluster runs without {}, which rejoin when their nodes and disks work again, or after \
             kubectl druid replace",
            members.join(", ")
        ),
    };
    // A member cannot read the Leases of the other Etcd, so it cannot recognize that Etcd's old members.
    let fencing = result.joined_etcd.as_ref().map_or("", |_| {
        "; keep lost nodes powered off until their volumes are wiped, or members can rejoin the old cluster"
    });
    let version = result.backup_version.as_ref().map_or_else(String::new, |it| format!("; the backup is from etcd {it}, but the spec selects another version: check spec.upgrade.version"));
    format!(
        "Recovered from {} with {with}, at revision {}; {bump}{missing}{fencing}{version}; possibly lost: {}",
        result.recovered_from.as_deref().unwrap_or_default(),
        result.source_revision.unwrap_or(started),
        result.possible_loss.as_deref().unwrap_or("nothing"),
    )
}
