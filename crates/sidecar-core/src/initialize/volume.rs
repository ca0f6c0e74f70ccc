//! The start rules that decide whether a member may run on the data that its volume already has.

use druid_backup_core::history::History;
use druid_etcd_format::Revision;

use super::data_condition::{DataCondition, Defect, assess_data, compare_with_store};
use super::decision::{Action, Refusal, Wait};
use super::inputs::{LocalData, OnDemand, Probe, StartInputs, StoreState, VolumeOwner};
use super::rule::{NEXT_RULE, RuleResult, refuse, start, wait};
use crate::membership::MembershipStatus;
use crate::replaced_objects::Mismatch;
use crate::set_back::only_lags;

/// Refuses to use or change a volume that belongs to another namespace.
pub(super) fn refuse_foreign_volume(inputs: &StartInputs) -> RuleResult {
    match &inputs.volume {
        VolumeOwner::Ours => NEXT_RULE,
        VolumeOwner::Foreign(owner) => refuse(Refusal::ForeignVolume {
            owner: owner.clone(),
        }),
    }
}

/// Refuses to evaluate or replace a database that another process has open.
pub(super) fn refuse_locked_database(inputs: &StartInputs) -> RuleResult {
    if inputs.data == LocalData::Locked {
        return refuse(Refusal::Locked);
    }
    NEXT_RULE
}

/// Keeps a pod that does not match its data from starting a stopped cluster: see [`crate::replaced_objects`]. In a running
/// cluster, the operator observes the members and controls their versions.
pub(super) fn wait_for_matching_objects(inputs: &StartInputs) -> RuleResult {
    let is_cluster_running = inputs.has_peers() && inputs.cluster != MembershipStatus::Silent;
    if is_cluster_running {
        return NEXT_RULE;
    }

    if let Some(data) = &inputs.inherited_data
        && let Some(mismatch) = Mismatch::find(data, inputs.has_peers())
    {
        return wait(Wait::ObjectsDiffer(mismatch));
    }
    NEXT_RULE
}

/// Keeps members whose volumes were set back from forming a quorum without writes that the backup store has. See
/// [`crate::set_back`].
///
/// The snapshot Leases stand in for an unreachable store. Without both, the member starts, because a store outage must
/// not keep a healthy cluster down. The snapshotter then starts a new timeline, which preserves those writes in the store.
pub(super) fn wait_if_behind_store(inputs: &StartInputs) -> RuleResult {
    // A single member restores the missing writes, and a member of a running cluster gets them from the leader.
    let may_form_quorum = inputs.has_peers() && inputs.cluster == MembershipStatus::Silent;
    if !may_form_quorum {
        return NEXT_RULE;
    }

    let Some(MissingWrites { reached, newest }) = find_missing_writes(inputs)? else {
        return NEXT_RULE;
    };
    if inputs.user_keeps_volume(newest) {
        return NEXT_RULE;
    }

    let peers = inputs.peer_data.as_ref().ok_or(Probe::PeerData(newest))?;
    if only_lags(peers) || backups_have_other_history(inputs, reached)? {
        return NEXT_RULE;
    }

    wait(Wait::BehindStore { reached, newest })
}

/// The revisions that the backup store has and the volume lacks.
struct MissingWrites {
    /// The predicted last revision on the volume, including the WAL.
    reached: Revision,
    /// The last revision in the store.
    newest: Revision,
}

/// Returns `None` unless readable data is known to end before the store does.
fn find_missing_writes(inputs: &StartInputs) -> Result<Option<MissingWrites>, Probe> {
    let LocalData::Readable { database, log, .. } = &inputs.data else {
        return Ok(None);
    };

    if inputs.store == StoreState::NotYet {
        return Err(Probe::Store);
    }
    let Some(newest) = inputs.store.revision_ahead_of(*database) else {
        return Ok(None);
    };

    // After a crash, the last writes may be only in the WAL.
    match *log {
        OnDemand::NotYet => Err(Probe::Log),
        OnDemand::Found(reached) if reached < newest => Ok(Some(MissingWrites { reached, newest })),
        OnDemand::Found(_) | OnDemand::Broken(_) => Ok(None),
    }
}

/// Returns whether the later backups count as another history: they contradict this data or do not descend from it, the
/// store has several writers, or a failed task has left them. A failed comparison does not count. Neither does an
/// inconclusive one, because the last revision of an old volume is usually compacted in all remaining snapshots.
fn backups_have_other_history(inputs: &StartInputs, reached: Revision) -> Result<bool, Probe> {
    let is_store_reachable = matches!(inputs.store, StoreState::Holds(_));
    match inputs.backup_history {
        OnDemand::NotYet if is_store_reachable => Err(Probe::History(reached)),
        OnDemand::NotYet | OnDemand::Broken(_) => Ok(false),
        OnDemand::Found(history) => Ok(history == History::Other),
    }
}

/// Keeps intact data, unless the member has no peers and its backups continue the data. Refuses to start if that cannot be
/// determined.
pub(super) fn keep_intact_data(inputs: &StartInputs) -> RuleResult {
    match assess_data(inputs)? {
        DataCondition::Usable => start(Action::Keep),
        DataCondition::Unusable(_) => NEXT_RULE,
        DataCondition::Undecidable(refusal) => refuse(refusal),
    }
}

/// Rebuilds a corrupt WAL next to an intact database, unless the backups continue the data to a later revision. The
/// database may have writes that no backup has. See [`druid_etcd_format::data_dir::rebuild`].
///
/// The probe succeeds only for the data of a single-member cluster. A member with peers would forget the votes it has
/// cast and the entries it has acknowledged.
pub(super) fn rebuild_wal(inputs: &StartInputs) -> RuleResult {
    let DataCondition::Unusable(Defect::Corrupt(_)) = assess_data(inputs)? else {
        return NEXT_RULE;
    };

    let reached = match inputs.rebuilt_revision {
        OnDemand::NotYet => return Err(Probe::Rebuilt),
        OnDemand::Broken(_) => return NEXT_RULE,
        OnDemand::Found(revision) => revision,
    };

    match compare_with_store(inputs, reached)? {
        DataCondition::Usable => start(Action::Rebuild),
        DataCondition::Unusable(_) => NEXT_RULE,
        DataCondition::Undecidable(refusal) => refuse(refusal),
    }
}
