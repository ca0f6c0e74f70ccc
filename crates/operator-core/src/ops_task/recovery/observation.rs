//! What a recovery observes, and the phase that follows from the observation.

use std::collections::{BTreeMap, BTreeSet};

use druid_api::TaskResult;
use druid_upgrade::etcd::cluster::{Answer, Answered, ClusterState, Hashes};
use druid_upgrade::etcd::member::MemberName;
use jiff::{SignedDuration, Timestamp};

use super::{
    Backup, Decision, Joined, MemberResources, RecoveryBlocker, RecoveryStep, comma_separated,
};

/// One observation of the cluster under recovery.
#[derive(Clone, Copy, Debug)]
pub struct RecoveryCluster<'a> {
    /// The UID of the task.
    pub task: &'a str,
    /// The partial result in the task's status.
    pub result: &'a TaskResult,
    /// The pod, PVC and Lease of each member.
    pub resources: &'a BTreeMap<MemberName, MemberResources>,
    /// The state that the etcd members report.
    pub etcd: &'a ClusterState,
    /// The members that served a linearizable read, which proves quorum, and the revision of each read.
    pub serving: &'a BTreeMap<MemberName, i64>,
    pub joined: &'a Joined,
}

/// The inputs of one recovery decision.
#[derive(Clone, Copy, Debug)]
pub struct RecoveryInputs<'a> {
    pub cluster: RecoveryCluster<'a>,
    /// The time at which this process first observed the current phase.
    pub since: Timestamp,
    pub now: Timestamp,
    pub backup: &'a Backup,
    /// The backup of the [`Joined`] Etcd.
    pub other_backup: &'a Backup,
    /// The members that were [running](RecoveryCluster::running) earlier in the attempt. A test restore takes long
    /// enough for a pod to be evicted.
    pub ran: &'a BTreeSet<MemberName>,
    /// The result of the HashKV comparison, once it has run.
    pub hashes: Option<&'a Hashes>,
}

/// The phase of a recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The preconditions are being checked. Nothing has been changed.
    Admission,
    /// The members are stopping and reporting their data.
    Holding,
    /// The seed is starting a single-member cluster.
    Seeding,
    /// The status records that the seed serves, and the other members are joining.
    Joining,
}

/// The member that was instructed to start the new cluster.
#[derive(Clone, Copy)]
pub(super) struct Seed<'a> {
    pub(super) name: &'a MemberName,
    pub(super) resources: &'a MemberResources,
}

impl RecoveryCluster<'_> {
    /// Derives the phase from the task's status and the member Leases. The status takes precedence, so that the loss of
    /// the Leases cannot restart a recovery whose seed is recorded.
    pub fn phase(&self) -> Phase {
        let is_instructed = |member: &MemberResources| member.instruction_of(self.task).is_some();

        if self.result.recovered_from.is_some() {
            Phase::Joining
        } else if self.seed().is_some() {
            Phase::Seeding
        } else if self.resources.values().any(is_instructed) {
            Phase::Holding
        } else {
            Phase::Admission
        }
    }

    /// Returns the seed, for as long as its Lease has the seed order or its revocation.
    pub(super) fn seed(&self) -> Option<Seed<'_>> {
        self.resources
            .iter()
            .map(|(name, resources)| Seed { name, resources })
            .find(|member| member.resources.seed_order(self.task).is_some())
    }

    /// Returns the members whose pods run.
    pub fn running(&self) -> impl Iterator<Item = &MemberName> {
        self.resources.keys().filter(|name| self.is_running(name))
    }

    /// A terminating pod counts as running only if its etcd responds, because its node may be down.
    pub(super) fn is_running(&self, name: &MemberName) -> bool {
        let pod = self
            .resources
            .get(name)
            .and_then(|member| member.pod.as_ref());
        pod.is_some_and(|pod| pod.ran && (!pod.deleting || self.responds(name)))
    }

    /// Returns whether the member's etcd has answered a status request, which needs no quorum.
    pub(super) fn responds(&self, name: &MemberName) -> bool {
        matches!(self.etcd.members.get(name), Some(Answer::Status(_)))
    }

    /// Returns a member that has proven quorum with a linearizable read.
    pub(super) fn any_serving_member(&self) -> Option<&MemberName> {
        self.serving.keys().next()
    }

    /// Returns the comma-separated names of the members whose pods must still stop.
    pub(super) fn stopping_members(&self) -> Option<String> {
        self.names_where(|member| member.is_stopping(self.task))
    }

    /// Returns whether the seed was selected without this member's data, which may have later writes.
    pub(super) fn was_skipped(&self, name: &MemberName) -> bool {
        let skipped = self.result.skipped_members.as_deref().unwrap_or_default();
        skipped.contains(&name.0)
    }

    /// Returns whether a member is outside the recovered cluster until its node or its disk is repaired. The task finishes
    /// without such a member.
    pub fn cannot_join(&self, name: &MemberName) -> bool {
        let Answered::Known(member_list) = &self.etcd.membership else {
            return false;
        };
        let Some(member) = self.resources.get(name) else {
            return false;
        };

        let is_listed = member_list.iter().any(|listed| listed.name == *name);
        let has_broken_disk = member.disk_fault(self.task).is_some();
        let is_still_down = self.was_skipped(name) && !member.may_run_etcd();
        !is_listed && (has_broken_disk || is_still_down)
    }

    /// Returns the comma-separated names of the matching members, or `None` if no member matches.
    pub(super) fn names_where(&self, matches: impl Fn(&MemberResources) -> bool) -> Option<String> {
        let names: Vec<_> = self
            .resources
            .iter()
            .filter(|(_, member)| matches(member))
            .map(|(name, _)| name)
            .collect();
        (!names.is_empty()).then(|| comma_separated(names))
    }
}

impl RecoveryInputs<'_> {
    /// Returns whether the current phase has lasted for less than `timeout`.
    pub(super) fn within(&self, timeout: SignedDuration) -> bool {
        self.now.duration_since(self.since) < timeout
    }

    /// Waits until the current phase has lasted for `timeout`, and then fails.
    pub(super) fn wait_or_fail(
        &self,
        timeout: SignedDuration,
        awaited: String,
        on_timeout: RecoveryBlocker,
    ) -> Decision {
        if self.within(timeout) {
            Ok(RecoveryStep::Wait(awaited))
        } else {
            Err(on_timeout)
        }
    }
}
