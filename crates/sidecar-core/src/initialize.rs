//! The member start decision: what a member does with its data directory before etcd starts.
//!
//! **Unless the user requests it, a start never gives up writes that a usable copy of the data is known to have, and never
//! creates a second cluster next to a surviving one.**
//!
//! [`decide`] takes the state of the volume, the backup store, the member Lease and the other members. The member then
//! keeps its data, restores a backup, joins a cluster, bootstraps a new cluster, waits, or refuses to start. [`RULES`]
//! tries the copies of the data in order: the volume, the running cluster, and the backup. An empty cluster comes last.
//!
//! # Why the invariant holds
//!
//! - Replaced data is moved aside, not deleted. The only exception is a restore task that lacks the space, and has just
//!   backed up and verified that data.
//! - Without a recovery order, a backup replaces intact data only if it continues that data, and the member list of another
//!   cluster never replaces the intact data of a voter.
//! - Without a recovery order, only a member without peers restores a backup. Peers that do not respond may still have
//!   later writes, or a quorum.
//! - Unknown is not the same as absent. An unreachable store is not an empty store, and an unreadable Lease does not
//!   mean that the member has never run.
//! - A new cluster is bootstrapped only if no earlier cluster can exist, if the user has accepted the data loss, or if the
//!   operator has marked the data of a single member without a backup store as disposable.
//!
//! The test module `model` searches the states of a cluster that follows the rules.
//!
//! # When intact data starts without full evidence
//!
//! - The Lease is unreadable: see [`orders::follow_recovery_order`].
//! - The store is unreadable, and the member has peers: see [`volume::wait_if_behind_store`].
//! - The store is [contested](StoreState::Contested) or has several writers, so its backups may be another cluster's.
//! - The revision that is predicted from the WAL reaches the store's. The prediction is too high if etcd has rejected a
//!   write, which the WAL does not show.
//!
//! # When existing data is replaced
//!
//! | Data | Condition | Replacement | Rule |
//! |---|---|---|---|
//! | Any | A recovery or a restore task orders it | Backup or cluster | [`orders::follow_recovery_order`] |
//! | Any | The member is unlisted, set back, or a learner with old URLs | Cluster | [`joining::check_membership`] |
//! | Corrupt | The running cluster lists the member | Cluster | [`joining::rejoin_running_cluster`] |
//! | Corrupt WAL | Single member; no backup continues the data | Its own database | [`volume::rebuild_wal`] |
//! | Corrupt, or behind its backup | Single member | Backup | [`new_cluster::restore_backup`] |
//! | Corrupt | Single member without a store; disposable | Nothing | [`new_cluster::replace_disposable_data`] |
//! | Corrupt | Single member without a backup; `--accept-empty-store` | Nothing | [`new_cluster::refuse_data_loss`] |
//!
//! # Terms
//!
//! - The *member Lease* is the Kubernetes Lease through which the operator and the sidecar communicate. It outlasts the
//!   volume, so it also shows whether the member has ever run.
//! - A *move* transfers a running cluster from one Etcd resource, the source, to another. In between, the cluster is
//!   *shared*: it has members of both. The source's members are *retired* afterwards.
//! - A *single member* has no peers, neither in its own Etcd nor in another: see [`StartInputs::has_peers`].
//!
//! The sidecar writes the reason for a refusal to the member Lease. The operator copies it to the condition
//! `AllMembersReady` and to an Event.

#![allow(
    clippy::unnecessary_wraps,
    reason = "all rules have the same signature"
)]

mod data_condition;
mod decision;
mod inputs;
mod joining;
mod new_cluster;
mod orders;
mod rule;
mod volume;

pub use super::membership::MembershipStatus;
pub use decision::{Action, Decision, Refusal, Wait};
pub use inputs::{
    LeaseInstruction, LocalData, OnDemand, Origin, Probe, StartInputs, StoreState, ValidationMode,
    VolumeOwner,
};
use rule::Rule;

/// The rules in order of precedence. The first decision wins, so each rule may assume that no earlier rule applies.
const RULES: [Rule; 17] = [
    // These rules apply even if the data is intact.
    volume::refuse_foreign_volume,
    orders::stay_retired,
    orders::follow_recovery_order,
    volume::refuse_locked_database,
    joining::check_membership,
    volume::wait_for_matching_objects,
    volume::wait_if_behind_store,
    // A normal restart ends here.
    volume::keep_intact_data,
    // The data is missing, corrupt or behind its backup. These rules look for another copy.
    joining::rejoin_running_cluster,
    joining::wait_for_existing_cluster,
    volume::rebuild_wal,
    joining::wait_for_shared_cluster,
    new_cluster::restore_backup,
    // No cluster responds, and there is no backup. These rules handle a member that had data.
    new_cluster::replace_disposable_data,
    new_cluster::refuse_data_loss,
    // The member has no data, and is not known to have run.
    new_cluster::clone_source_store,
    new_cluster::require_no_previous_cluster,
];

/// Decides how the member starts. If no rule applies, the member bootstraps a new cluster.
///
/// # Errors
/// Returns the [`Probe`] for a missing input.
pub fn decide(inputs: &StartInputs) -> Result<Decision, Probe> {
    for rule in RULES {
        if let Some(decision) = rule(inputs)? {
            return Ok(decision);
        }
    }
    Ok(Decision::Do(Action::Begin))
}

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;
