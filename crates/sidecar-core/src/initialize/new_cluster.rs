//! The start rules that create a cluster without an order: from the member's backup, from a source store, or empty.
//!
//! These rules come last. The local data is unusable and is not rebuilt, and no running cluster can supply new data.

use super::data_condition::{DataCondition, Defect, assess_data};
use super::decision::{Action, Refusal, Wait};
use super::inputs::{Origin, Probe, StartInputs, StoreState};
use super::rule::{NEXT_RULE, RuleResult, refuse, start, start_once_lease_is_readable, wait};
use crate::data_loss::DataPolicy;
use crate::history::PeerHistory;
use crate::lease::RunHistory;

/// Restores a single member from its own timeline ([`druid_backup_core::timeline`]), with a revision bump. In a
/// multi-member cluster the start is refused instead, because the restored member would form a second cluster.
///
/// This rule compares no histories. Intact data gets here only if the backups continue it. Corrupt data that cannot be
/// rebuilt is replaced even by the backup of another history, which is the only copy left.
pub(super) fn restore_backup(inputs: &StartInputs) -> RuleResult {
    match &inputs.store {
        StoreState::NotYet | StoreState::Recorded(_) => Err(Probe::Store),
        StoreState::None | StoreState::Empty => NEXT_RULE,
        StoreState::Unknown(why) => refuse(Refusal::StoreUnknown { why: why.clone() }),
        StoreState::Holds(_) | StoreState::Contested(_) if inputs.has_peers() => {
            refuse_restore_with_peers(inputs)
        }
        StoreState::Contested(why) => refuse(Refusal::StoreContested { why: why.clone() }),
        StoreState::Holds(_) => start_once_lease_is_readable(inputs, Action::Restore),
    }
}

fn refuse_restore_with_peers(inputs: &StartInputs) -> RuleResult {
    let (why, is_missing_data) = match assess_data(inputs)? {
        DataCondition::Unusable(defect) => (defect.to_string(), defect.is_missing_data()),
        // `keep_intact_data` has decided these cases.
        DataCondition::Usable | DataCondition::Undecidable(_) => (String::new(), false),
    };
    if inputs.run_history == RunHistory::Before {
        return refuse(Refusal::NoQuorum { why });
    }

    let is_first_start = is_missing_data && inputs.run_history == RunHistory::Never;
    match &inputs.peer_history {
        PeerHistory::NotYet if is_first_start => Err(Probe::PeerHistory),
        // The other members of a new cluster can store its first snapshot before they are in the client Service.
        PeerHistory::Ran(member) if is_first_start => wait(Wait::Member {
            member: member.to_string(),
        }),
        PeerHistory::NotYet
        | PeerHistory::Ran(_)
        | PeerHistory::NeverRan
        | PeerHistory::Unknown(..) => refuse(Refusal::PrefixInUse { why }),
    }
}

/// Starts a single member empty if its data is lost and disposable: see [`crate::data_loss`].
///
/// The policy in the Lease may be outdated, for example just after the user has added a store or members. The member's own
/// configuration must therefore also rule out another copy of the data.
pub(super) fn replace_disposable_data(inputs: &StartInputs) -> RuleResult {
    let is_disposable = inputs.data_policy == DataPolicy::Disposable;
    let is_only_copy =
        inputs.store == StoreState::None && !inputs.has_peers() && inputs.origin == Origin::New;

    if is_disposable && is_only_copy && find_data_loss(inputs)?.is_some() {
        return start(Action::StartEmpty);
    }
    NEXT_RULE
}

/// Refuses to start empty if the member had data and no usable copy is left. The user must accept the loss explicitly.
pub(super) fn refuse_data_loss(inputs: &StartInputs) -> RuleResult {
    let Some(defect) = find_data_loss(inputs)? else {
        return NEXT_RULE;
    };
    let why = defect.to_string();

    // The peers may still have the data, so `--accept-empty-store` applies only to a single member.
    if inputs.has_peers() {
        return refuse(Refusal::NoQuorum { why });
    }
    if inputs.accept_empty_store {
        return start(Action::Begin);
    }

    if defect.is_missing_data() {
        refuse(Refusal::DataLost)
    } else if inputs.store == StoreState::Empty {
        refuse(Refusal::StoreEmpty { broken: why })
    } else {
        refuse(Refusal::NoBackup { broken: why })
    }
}

/// Returns the defect if the member is known to have had data. Corrupt data shows that by itself. An emptied volume looks
/// like a first start, unless the Lease shows that the member has run.
fn find_data_loss(inputs: &StartInputs) -> Result<Option<Defect>, Probe> {
    let DataCondition::Unusable(defect) = assess_data(inputs)? else {
        return Ok(None);
    };

    let had_data = !defect.is_missing_data() || inputs.run_history == RunHistory::Before;
    Ok(had_data.then_some(defect))
}

/// Creates the cluster from the source store. The earlier rules leave only a member without data, without a backup and
/// without a record of having run, so the source never replaces what the new cluster has written.
pub(super) fn clone_source_store(inputs: &StartInputs) -> RuleResult {
    if inputs.origin != Origin::SourceStore {
        return NEXT_RULE;
    }
    if inputs.has_peers() {
        return refuse(Refusal::CloneOfSeveral);
    }

    match &inputs.run_history {
        RunHistory::Before => refuse(Refusal::DataLost),
        RunHistory::Unknown(why) => wait(Wait::Lease { why: why.clone() }),
        // Without a Lease, only an empty store of the member's own shows that this is its first start.
        RunHistory::NotKept if inputs.store == StoreState::None => refuse(Refusal::CloneUnproven),
        RunHistory::Never | RunHistory::NotKept => start(Action::Clone),
    }
}

/// Postpones the bootstrap until it is known that no member has ever run.
///
/// Two empty members of three are a majority. If the third has data and only starts late, they would form an empty cluster
/// next to it. [`crate::history`] therefore queries every peer.
pub(super) fn require_no_previous_cluster(inputs: &StartInputs) -> RuleResult {
    // A single member with a backup store takes a full snapshot when it first starts. An empty store therefore shows
    // that the member has never run, even if the Lease is unreadable.
    let store_shows_first_start = !inputs.has_peers() && inputs.store == StoreState::Empty;
    if let RunHistory::Unknown(why) = &inputs.run_history
        && !store_shows_first_start
    {
        return wait(Wait::Lease { why: why.clone() });
    }

    if !inputs.has_peers() {
        return NEXT_RULE;
    }

    match &inputs.peer_history {
        PeerHistory::NotYet => Err(Probe::PeerHistory),
        PeerHistory::NeverRan => NEXT_RULE,
        PeerHistory::Ran(member) => wait(Wait::Member {
            member: member.to_string(),
        }),
        PeerHistory::Unknown(member, why) => wait(Wait::PeerUnknown {
            member: member.to_string(),
            why: why.clone(),
        }),
    }
}
