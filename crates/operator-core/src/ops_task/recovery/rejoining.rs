//! The last phase of a recovery: the other members give up their data, and join the seed.
//!
//! [`Recovery::needs_new_volume`] is the only rule of a recovery that leads to the deletion of a PVC.

use druid_api::TaskResult;
use druid_sidecar_core::recovery::{Instruction, Order, OrderProgress};
use druid_upgrade::etcd::cluster::{Answer, Answered, Hashes};
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::size::read_allowance;
use jiff::SignedDuration;

use super::deletions::awaited_replacement;
use super::step::Instructions;
use super::{
    Decision, MemberResources, Recovery, RecoveryBlocker, RecoveryCluster, RecoveryInputs,
    RecoveryStep,
};

impl Recovery {
    /// Joins the other members to the seed, and verifies that all members have the same data.
    pub(super) fn join_members(&self, inputs: &RecoveryInputs<'_>) -> Decision {
        let cluster = &inputs.cluster;

        // An order takes effect once per volume. If the seed kept its order and later got an empty volume, it could start
        // another cluster.
        if let Some(seed) = cluster.seed() {
            return Ok(RecoveryStep::remove_instruction(seed.name.clone()));
        }

        let joins = self.join_instructions(cluster);
        if !joins.is_empty() {
            return Ok(RecoveryStep::Instruct(joins));
        }

        if let Some(awaited) = awaited_replacement(cluster, self.pvc_removal) {
            return self.await_join(inputs, awaited);
        }
        if let Some(awaited) = awaited_membership(cluster) {
            return self.await_join(inputs, awaited);
        }
        if let Some(awaited) = awaited_readiness(cluster) {
            return self.await_join(inputs, awaited);
        }

        if let Some(step) = record_missing_members(cluster) {
            return Ok(step);
        }

        match inputs.hashes {
            None => Ok(RecoveryStep::Compare),
            Some(Hashes::Equal { .. }) => Ok(RecoveryStep::Finished),
            Some(Hashes::Different { revision, .. }) => {
                Err(RecoveryBlocker::HashMismatch(*revision))
            }
            Some(Hashes::Unknown(why)) => {
                let awaited = format!("the comparison of the members' hashes ({why})");
                self.await_join(inputs, awaited)
            }
        }
    }

    /// Returns the instructions that are due for the members other than the seed. A member that is down gets one too, and
    /// follows it whenever it returns.
    fn join_instructions(&self, cluster: &RecoveryCluster<'_>) -> Instructions {
        let mut instructions = Instructions::new();
        for (name, member) in cluster.resources {
            let is_seed = cluster.result.recovered_from.as_ref() == Some(&name.0);
            if !is_seed && let Some(instruction) = self.next_instruction(cluster, name, member) {
                instructions.insert(name.clone(), Some(instruction));
            }
        }
        instructions
    }

    /// Returns a member's next instruction, or `None` if its current one stays.
    ///
    /// A member stays on hold until its volume is replaced. If it joined first, it would soon vote, and deleting a voter's
    /// volume could lose quorum again.
    fn next_instruction(
        &self,
        cluster: &RecoveryCluster<'_>,
        name: &MemberName,
        member: &MemberResources,
    ) -> Option<Instruction> {
        let task = cluster.task;
        let current = member.instruction_of(task);
        if current.is_some_and(|instruction| instruction.order == Order::Join) {
            return None;
        }

        let has_started_replacement =
            current.is_some_and(|instruction| instruction.volume.is_some());
        if has_started_replacement {
            if member.is_being_replaced(task) {
                return None;
            }
        } else if member.pvc.is_some() && self.needs_new_volume(cluster, name, member) {
            return Some(Instruction {
                pod: member.pod_uid(),
                volume: member.pvc_uid(),
                ..Instruction::new(task, Order::Hold)
            });
        }

        Some(Instruction::new(task, Order::Join))
    }

    /// A PVC that has lost its volume is always replaced, because no pod can start with it. Any other PVC is replaced only
    /// with `removeVolumes`, and only if the selection of the seed has considered its report.
    ///
    /// A skipped member may have the only copy of some writes. It can return and report after the selection, so a report
    /// alone is not sufficient.
    fn needs_new_volume(
        &self,
        cluster: &RecoveryCluster<'_>,
        name: &MemberName,
        member: &MemberResources,
    ) -> bool {
        let was_considered = member.has_reported_data(cluster.task) && !cluster.was_skipped(name);
        member.is_volume_lost() || (self.remove_volumes && was_considered)
    }

    /// Each member receives and then hashes the database in turn, so the timeout grows with the database. Its size is
    /// known only while a member responds.
    fn await_join(&self, inputs: &RecoveryInputs<'_>, awaited: String) -> Decision {
        let cluster = &inputs.cluster;
        let database_bytes = cluster.etcd.database_bytes().unwrap_or_default();
        let total_bytes = database_bytes.saturating_mul(cluster.resources.len() as u64);
        let allowance = SignedDuration::try_from(2 * read_allowance(total_bytes));
        let timeout = self
            .join_timeout
            .saturating_add(allowance.unwrap_or(SignedDuration::MAX));

        inputs.wait_or_fail(
            timeout,
            awaited.clone(),
            RecoveryBlocker::JoinTimeout(awaited),
        )
    }
}

/// Returns the members that must serve before the task finishes.
fn expected_members<'a>(
    cluster: &RecoveryCluster<'a>,
) -> impl Iterator<Item = (&'a MemberName, &'a MemberResources)> {
    cluster
        .resources
        .iter()
        .filter(|(name, _)| !cluster.cannot_join(name))
}

/// Describes what to wait for until etcd lists exactly the expected members, all as voters. Abandoned members are ignored.
fn awaited_membership(cluster: &RecoveryCluster<'_>) -> Option<String> {
    let member_list = match &cluster.etcd.membership {
        Answered::Known(member_list) => member_list,
        Answered::Unknown(why) => return Some(format!("the member list ({why})")),
    };

    for (name, member) in expected_members(cluster) {
        let is_voter = member_list
            .iter()
            .any(|listed| listed.name == *name && !listed.learner);
        if !is_voter {
            let cause = match member.progress(cluster.task) {
                Some(OrderProgress::Failed { why }) => format!(" (previous attempt: {why})"),
                Some(OrderProgress::Holds { .. } | OrderProgress::Done) | None => String::new(),
            };
            return Some(format!("{name} to join as a voting member{cause}"));
        }
    }

    let listed_count = member_list
        .iter()
        .filter(|listed| !cluster.joined.outside.contains(&listed.name))
        .count();
    if listed_count != expected_members(cluster).count() {
        return Some("the member list to match the Etcd".to_owned());
    }
    None
}

/// Describes the first expected member that is not ready.
fn awaited_readiness(cluster: &RecoveryCluster<'_>) -> Option<String> {
    expected_members(cluster).find_map(|(name, _)| match cluster.etcd.members.get(name) {
        Some(Answer::Status(status)) => match &status.ready {
            Ok(()) => None,
            Err(why) => Some(format!("{name} to serve ({why})")),
        },
        Some(Answer::Silent(why)) => Some(format!("{name} to respond ({why})")),
        None => Some(format!("{name} to respond")),
    })
}

/// Records the members without which the task finishes, because the cluster has less redundancy until they join.
fn record_missing_members(cluster: &RecoveryCluster<'_>) -> Option<RecoveryStep> {
    let missing: Vec<_> = cluster
        .resources
        .keys()
        .filter(|name| cluster.cannot_join(name))
        .map(|name| name.0.clone())
        .collect();
    let recorded = cluster.result.missing_members.as_deref();
    if recorded.unwrap_or_default() == missing {
        return None;
    }

    Some(RecoveryStep::Record(Box::new(TaskResult {
        missing_members: Some(missing),
        ..cluster.result.clone()
    })))
}
