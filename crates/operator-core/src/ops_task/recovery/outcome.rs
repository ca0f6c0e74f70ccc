//! The result of a recovery: where its data came from, and what may be lost.

use druid_api::TaskResult;
use druid_sidecar_core::recovery::Order;
use druid_upgrade::etcd::member::MemberName;
use jiff::Timestamp;

use super::RecoveryCluster;
use super::observation::Seed;
use super::restore::record_seed_outcome;

/// The value of `status.result.recoveredWith` if the seed has restored a backup.
const WITH_BACKUP: &str = "Backup";
/// The value of `status.result.recoveredWith` if the seed has kept its data.
const WITH_MEMBER: &str = "Member";

/// Builds the task result: the seed, the source of its data, and the writes that may be lost.
pub(super) fn seed_result(
    cluster: &RecoveryCluster<'_>,
    seed: Seed<'_>,
    serving_revision: i64,
    backup_time: Option<Timestamp>,
) -> TaskResult {
    let order = seed.resources.seed_order(cluster.task);
    let with_backup = matches!(order, Some(Order::Restore | Order::Rewind));
    let recovered_with = if with_backup {
        WITH_BACKUP
    } else {
        WITH_MEMBER
    };

    // Only a seed that has bumped the revision reports an outcome.
    let report = seed.resources.report.as_ref();
    let bump = report.and_then(|report| report.outcome.as_ref());
    let mut result = TaskResult {
        recovered_from: Some(seed.name.0.clone()),
        recovered_with: Some(recovered_with.to_owned()),
        recovered_revision: Some(bump.map_or(serving_revision, |bump| bump.bumped_to.get())),
        source_revision: bump.map(|bump| bump.source.get()),
        timeline: bump.and_then(|bump| bump.timeline).map(String::from),
        ..cluster.result.clone()
    };

    // The version remains only as a warning that the restored backup is from another version of etcd.
    if let Some(minor) = &result.backup_version
        && (!with_backup || any_member_runs(cluster, minor))
    {
        result.backup_version = None;
    }

    let instruction = seed.resources.instruction_of(cluster.task);
    let unused = instruction
        .and_then(|instruction| instruction.unused.clone())
        .unwrap_or_default();

    let mut losses = Vec::new();
    if let Some(restore) = &mut result.restore {
        // A restore task discards writes on purpose, so it reports how to undo that instead of a loss.
        record_seed_outcome(restore, instruction.and_then(|it| it.plan), bump);
    } else {
        let revision = recovered_data_revision(&result, serving_revision);
        let higher_backup = result.backup_revision.filter(|tested| *tested > revision);
        losses.push(if with_backup {
            loss_with_backup(seed.name, revision, higher_backup, backup_time)
        } else {
            loss_with_member(seed.name, revision, higher_backup)
        });
    }
    if !unused.copies.is_empty() {
        let copies = unused.copies.join(", ");
        losses.push(format!(
            "writes that only these unused copies have: {copies}"
        ));
    }
    result.possible_loss = (!losses.is_empty()).then(|| losses.join("; and "));

    // The seed's instruction is removed next. From then on, this list protects the PVCs of the skipped members.
    let skipped: Vec<_> = unused.skipped.into_iter().map(|name| name.0).collect();
    result.skipped_members = (!skipped.is_empty()).then_some(skipped);
    result
}

fn any_member_runs(cluster: &RecoveryCluster<'_>, minor: &str) -> bool {
    cluster
        .etcd
        .answers()
        .any(|(_, status)| status.version.minor.to_string() == minor)
}

/// Returns the revision at which the recovered data ends, for a comparison with the backup. The serving revision can
/// overstate it: a bumped revision is above the backup even if the data is not, and clients may have written since the seed
/// started.
fn recovered_data_revision(result: &TaskResult, serving_revision: i64) -> i64 {
    match (result.source_revision, result.backup_revision) {
        (Some(before_bump), _) => before_bump,
        (None, Some(tested)) => serving_revision.min(tested),
        (None, None) => serving_revision,
    }
}

fn loss_with_backup(
    seed: &MemberName,
    revision: i64,
    higher_backup: Option<i64>,
    backup_time: Option<Timestamp>,
) -> String {
    match (higher_backup, backup_time) {
        (Some(backup), _) => format!(
            "writes after revision {revision}: the test restore reached revision {backup}, but the restore on {seed} \
             did not; check whether the backup store has lost snapshots since"
        ),
        (None, Some(written)) => {
            format!("writes after revision {revision}, the end of the backup taken at {written}")
        }
        (None, None) => {
            format!("writes after revision {revision}, the end of the restorable backup")
        }
    }
}

fn loss_with_member(seed: &MemberName, revision: i64, higher_backup: Option<i64>) -> String {
    match higher_backup {
        Some(backup) => format!(
            "writes after the last entry that reached {seed}, including revisions {} to {backup}, which are in the \
             backup (unless they belong to another history)",
            revision + 1
        ),
        None => format!("writes after the last entry that reached {seed}"),
    }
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
        let mut clauses = vec![format!("Restored {restore}"), bump];
        if let Some(loss) = &result.possible_loss {
            clauses.push(format!("possibly lost: {loss}"));
        }
        clauses.push(match &restore.undo {
            Some(undo) => format!("to undo: {undo}"),
            None => "the backups have no earlier state to undo it with".to_owned(),
        });
        return clauses.join("; ");
    }

    let seed = result.recovered_from.as_deref().unwrap_or_default();
    let source = match result.recovered_with.as_deref() {
        Some(WITH_BACKUP) => "the backup",
        Some(_) | None => "its own data",
    };
    let revision = result.source_revision.unwrap_or(started);
    let mut clauses = vec![
        format!("Recovered from {seed} with {source}, at revision {revision}"),
        bump,
    ];

    let missing = result.missing_members.as_deref().unwrap_or_default();
    if !missing.is_empty() {
        clauses.push(format!(
            "the cluster runs without {}, which rejoin when their nodes and disks work again, or after \
             kubectl druid replace",
            missing.join(", ")
        ));
    }

    // A member cannot read the Leases of the other Etcd, so it cannot recognize that Etcd's old members.
    if result.joined_etcd.is_some() {
        clauses.push(
            "keep lost nodes powered off until their volumes are wiped, or members can rejoin the old cluster"
                .to_owned(),
        );
    }

    if let Some(minor) = &result.backup_version {
        clauses.push(format!(
            "the backup is from etcd {minor}, but the spec selects another version: check spec.upgrade.version"
        ));
    }

    let loss = result.possible_loss.as_deref().unwrap_or("nothing");
    clauses.push(format!("possibly lost: {loss}"));
    clauses.join("; ")
}
