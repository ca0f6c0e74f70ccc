//! Computes the condition `BootstrappedWithExistingCluster`, and tracks the remaining members of the source cluster.

use druid_api::conditions::{Finding, Kind, Truth, merge};
use druid_api::{EtcdStatus, JoinedCluster, Time};
use druid_upgrade::etcd::cluster::Answered;
use jiff::Timestamp;

use super::scale_in_blocker::ScaleInBlocker;
use super::{StatusInputs, start_reports};

/// Updates the status. A member that the spec no longer lists is kept until it is gone from etcd's member list.
pub(super) fn note(
    inputs: &StatusInputs,
    all_ready: bool,
    status: &mut EtcdStatus,
    now: Timestamp,
) {
    let kind = Kind::BootstrappedWithExistingCluster;
    let first = all_ready.then(|| JoinedCluster {
        joined_at: Time::seconds(now),
        members: Vec::new(),
    });
    // A recovery shrinks the member list to its seed, and then adds the source's members again.
    let has_task = inputs
        .scale_in
        .as_ref()
        .is_some_and(|it| matches!(it.waits, Some(ScaleInBlocker::Task(_))));
    let live = inputs.live.as_ref().filter(|_| !has_task);
    let joined = status
        .bootstrap_with_existing_cluster
        .take()
        .or(first)
        .map(|mut joined| {
            joined
                .members
                .retain(|it| inputs.source.iter().all(|kept| kept.name != it.name));
            if let Some(Answered::Known(listed)) = live.map(|it| &it.membership) {
                joined
                    .members
                    .retain(|it| listed.iter().any(|listed| listed.name.0 == it.name));
            }
            joined.members.splice(..0, inputs.source.clone());
            joined
        });
    status.bootstrap_with_existing_cluster = joined.filter(|it| !it.members.is_empty());
    let found = if status.bootstrap_with_existing_cluster.is_some() {
        vec![Finding::new(
            kind,
            Truth::True,
            "BootstrapSucceeded",
            "All members have joined",
        )]
    } else if inputs.source.is_empty() {
        Vec::new()
    } else {
        let why = inputs
            .held
            .as_ref()
            .map_or_else(|| start_reports(inputs), |it| format!(": {it}"));
        vec![Finding::new(
            kind,
            Truth::False,
            "BootstrapInProgress",
            format!("Not all members have joined{why}"),
        )]
    };
    merge(status, &[kind], found, now);
}
