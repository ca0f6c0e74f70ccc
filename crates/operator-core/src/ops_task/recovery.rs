//! Recovery from quorum loss. [`Recovery::next`] returns the next step from the members' pods, PVCs and Leases.
//!
//! Progress is stored in the task's status and as instructions in the member Leases (`druid_sidecar_core::recovery`), so any
//! operator process can resume a recovery. The steps are:
//!
//! 1. Confirm that quorum is lost, and test-restore the backup. Nothing is changed before both checks pass. A ready pod
//!    is evidence of quorum, even if the operator cannot reach its member.
//! 2. Instruct all members to hold, and replace every pod whose etcd may be running. From then on no etcd runs, and
//!    each sidecar reports the state of its data.
//! 3. Select the seed. The member with the most up-to-date raft log starts as a single-member cluster, unless the
//!    backup continues its history. In that case, one member restores the backup. Either way the revision is bumped.
//! 4. When the seed serves and the status records its source, the other members join as learners. Members that need a
//!    new volume get it first.
//! 5. Finish when all members vote and their hashes match. Skipped members that are still down, and members with a
//!    broken disk, join later.
//!
//! If two Etcds are [`Joined`], the steps cover the members and the backups of both.
//! A [`Restore`] takes the same steps, with its own admission and seed order.
//!
//! [`wind_up`] cleans up the remaining instructions, however the recovery ends. Each [`Phase`] has its own timeout,
//! which restarts when another operator process takes over.

mod backup;
mod joined;
mod member_resources;
mod outcome;
pub(super) mod restore;
mod source;
mod winding_up;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use druid_api::{RecoverFromQuorumLoss, RecoveryTimeouts, TaskResult, names};
use druid_sidecar_core::recovery::{Instruction, Order, OrderProgress};
use druid_upgrade::etcd::cluster::{Answer, Answered, ClusterState, Hashes};
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::size::{MAX_ALLOWANCE, read_allowance};
use druid_util::duration::GoDuration;
use jiff::{SignedDuration, Timestamp};

use super::policy::{Policy, Requirement, Timed};
use super::recovery_blocker::RecoveryBlocker;
use super::unsupported::Unsupported;
use crate::arbiter::Activity;
pub use backup::Backup;
pub use joined::{EtcdMembers, Joined, Side};
use member_resources::uid;
pub use member_resources::{MemberResources, RemovableObject};
pub use outcome::recovery_summary;
use outcome::seed_result;
pub use restore::Restore;
use source::select_seed;
pub use winding_up::{WindUp, wind_up};

pub(super) const POLICY: Policy = Policy {
    activity: Activity::Recovery,
    requires: &[Requirement::Pods],
};

pub(super) fn parse(
    config: &RecoverFromQuorumLoss,
    confirms: impl Fn(&str) -> bool,
) -> Result<Timed<Recovery>, Unsupported> {
    let recovery = Recovery::of(config)?;
    if !confirms(names::CONFIRM_RECOVERY) {
        return Err(Unsupported::Unconfirmed);
    }
    let limit = recovery.limit();
    Ok((recovery, limit))
}

/// The timeout of a test restore, sized for the largest backup.
pub const TEST_RESTORE_TIMEOUT: SignedDuration = SignedDuration::from_mins(30);
/// The minimum number of test restore attempts while no sidecar is available.
const MIN_TEST_RESTORES: u32 = 2;

/// A validated `recoverFromQuorumLoss` or `restore` config.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// Whether to proceed although the backup or an unavailable member may have newer data.
    pub allow_data_loss: bool,
    /// Whether rejoining members get new volumes.
    pub remove_volumes: bool,
    /// Whether the user has stopped the members that the operator cannot hold, and gives up their data.
    pub abandon_other_etcd: bool,
    /// Who deletes the PVC of a member that gets a new volume.
    pub claim_removal: ClaimRemoval,
    /// The timeout for pods to stop (`scaleDownTimeout`).
    pub stop_timeout: SignedDuration,
    /// The timeout for a pod to start (`podReadyTimeout`).
    pub pod_timeout: SignedDuration,
    /// The timeout for all members to rejoin (`etcdReadyTimeout`).
    pub join_timeout: SignedDuration,
    /// Set for a restore task.
    pub restore: Option<Box<Restore>>,
}

/// Who deletes PVCs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimRemoval {
    /// The operator.
    Automatic,
    /// An administrator, because the operator lacks the RBAC permission, as it does with Gardener's role.
    Manual,
}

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

/// The next recovery step.
#[derive(Clone, Debug, PartialEq)]
pub enum RecoveryStep {
    /// Run a test restore in a sidecar.
    VerifyBackup,
    /// Write these instructions to the member Leases. `None` removes an instruction.
    Instruct(BTreeMap<MemberName, Option<Instruction>>),
    /// Delete these pods and PVCs in one batch. Without quorum, each observation takes seconds, so one deletion per
    /// observation would exhaust the stop timeout.
    Delete(Vec<Deletion>),
    /// Write this result to the status before any further step.
    Record(Box<TaskResult>),
    /// Compare the members' hashes.
    Compare,
    /// Observe again shortly. The text completes the phrase "waiting for".
    Wait(String),
    Finished,
}

/// An object of a member that must be deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Deletion {
    /// The pod with this UID.
    Pod(MemberName, String),
    /// The PVC with this UID.
    Claim(MemberName, String),
}

impl Recovery {
    pub(super) fn of(config: &RecoverFromQuorumLoss) -> Result<Self, Unsupported> {
        Ok(Self {
            allow_data_loss: config.allow_data_loss.unwrap_or(false),
            remove_volumes: config.remove_volumes.unwrap_or(false),
            abandon_other_etcd: config.abandon_other_etcd.unwrap_or(false),
            ..Self::with_timeouts(&config.timeouts, |field, text| {
                Unsupported::InvalidTimeout {
                    field,
                    text: text.to_owned(),
                }
            })?
        })
    }

    /// Returns a recovery without options. `invalid` builds the error for a field and its value.
    fn with_timeouts(
        timeouts: &RecoveryTimeouts,
        invalid: impl Fn(&'static str, &str) -> Unsupported,
    ) -> Result<Self, Unsupported> {
        let parse = |field, text: &str| positive_duration(text).ok_or_else(|| invalid(field, text));
        Ok(Self {
            allow_data_loss: false,
            remove_volumes: false,
            abandon_other_etcd: false,
            claim_removal: ClaimRemoval::Automatic,
            stop_timeout: parse("scaleDownTimeout", &timeouts.scale_down)?,
            pod_timeout: parse("podReadyTimeout", &timeouts.pod_ready)?,
            join_timeout: parse("etcdReadyTimeout", &timeouts.etcd_ready)?,
            restore: None,
        })
    }

    /// Returns the timeout of the entire task. The margin lets a phase time out first, with a more specific error.
    pub(super) fn limit(&self) -> SignedDuration {
        let margin = MAX_ALLOWANCE.try_into().unwrap_or(SignedDuration::MAX);
        let parts = [
            saturating_add(TEST_RESTORE_TIMEOUT, self.pod_timeout),
            self.report_timeout(),
            self.seed_timeout(false),
            self.join_timeout,
            margin,
        ];
        parts.into_iter().fold(SignedDuration::ZERO, saturating_add)
    }

    /// Returns the next step. Pending deletions come first in every phase.
    ///
    /// # Errors
    /// Returns the blocker that ends the recovery.
    pub fn next(&self, inputs: &RecoveryInputs<'_>) -> Result<RecoveryStep, RecoveryBlocker> {
        let deletions: Vec<_> = deletions(&inputs.cluster, self.claim_removal).collect();
        if !deletions.is_empty() {
            return Ok(RecoveryStep::Delete(deletions));
        }
        match (inputs.cluster.phase(), inputs.cluster.seed()) {
            (Phase::Joining, _) => self.join_members(inputs),
            (Phase::Seeding, Some((seed, resources))) => self.record_seed(inputs, seed, resources),
            (Phase::Seeding | Phase::Holding, _) => self.hold_members(inputs),
            (Phase::Admission, _) => match &self.restore {
                Some(restore) => self.admit_restore(restore, inputs),
                None => self.admit(inputs),
            },
        }
    }

    /// Confirms the quorum loss and verifies the backup before anything is changed.
    fn admit(&self, inputs: &RecoveryInputs<'_>) -> Result<RecoveryStep, RecoveryBlocker> {
        if let Some((member, _)) = inputs.cluster.serving.first_key_value() {
            return Err(RecoveryBlocker::QuorumNotLost(member.clone()));
        }
        let RecoveryCluster { joined, result, .. } = inputs.cluster;
        self.require_whole_cluster(joined)?;
        // Both tasks are in progress before they check this, so at most one of them passes.
        if let Some(task) = &joined.rival {
            return Err(RecoveryBlocker::RivalTask(task.clone()));
        }
        inputs.require_remountable_volumes()?;
        // The cleanup must find the other Etcd's Leases, whatever happens to the specs.
        if joined.etcd.is_some() && joined.etcd != result.joined_etcd {
            let result = TaskResult {
                joined_etcd: joined.etcd.clone(),
                ..result.clone()
            };
            return Ok(RecoveryStep::Record(Box::new(result)));
        }
        if let Some(next) = self.verify_backups(inputs)? {
            return Ok(next);
        }
        // Ready pods suggest that the cluster has quorum and the operator merely cannot reach it.
        let ready =
            inputs.names_where(|resources| resources.pod.as_ref().is_some_and(|it| it.ready));
        if !ready.is_empty() {
            let awaited = format!("the ready pods of {ready} to respond or become unready");
            return inputs.wait(self.stop_timeout, awaited, || {
                RecoveryBlocker::Unreached(ready)
            });
        }
        Ok(RecoveryStep::Instruct(self.hold_instructions(inputs)))
    }

    /// Stops all members, waits for their data reports, and then selects the seed.
    fn hold_members(&self, inputs: &RecoveryInputs<'_>) -> Result<RecoveryStep, RecoveryBlocker> {
        let cluster = &inputs.cluster;
        if let (Some((member, _)), None) = (cluster.serving.first_key_value(), &self.restore) {
            return Err(RecoveryBlocker::QuorumRegained(member.clone()));
        }
        let holds = self.hold_instructions(inputs);
        if !holds.is_empty() {
            return Ok(RecoveryStep::Instruct(holds));
        }
        let stopping = inputs.names_where(|resources| resources.is_stopping(cluster.task));
        if !stopping.is_empty() {
            return inputs.wait(
                self.stop_timeout,
                format!("the pods of {stopping} to stop"),
                || RecoveryBlocker::NotStopped(stopping),
            );
        }
        let has_no_report =
            |resources: &MemberResources| resources.reported_data(cluster.task).is_none();
        let unreported =
            inputs.names_where(|it| has_no_report(it) && (it.lost.is_none() || it.may_run_etcd()));
        if !unreported.is_empty() {
            let awaited = format!("{unreported} to report their data");
            if inputs.within(self.report_timeout()) {
                return Ok(RecoveryStep::Wait(awaited));
            }
            // Even `allowDataLoss` never skips a member that is down only because this task has stopped it.
            let stopped = inputs.names_where(|it| {
                has_no_report(it) && !it.may_run_etcd() && it.was_stopped_by(cluster.task)
            });
            if !stopped.is_empty() {
                return Err(RecoveryBlocker::NotRestarted(stopped));
            }
            // Neither does it skip a member whose etcd may be running: that could cause a split brain.
            if !self.allow_data_loss
                || cluster
                    .resources
                    .values()
                    .any(|it| has_no_report(it) && it.may_run_etcd())
            {
                return Err(RecoveryBlocker::NoDataReport(unreported));
            }
        }
        if let Some(restore) = &self.restore {
            return self.order_restore(restore, inputs);
        }
        // The other Etcd may have been deleted or hibernated since the admission.
        self.require_whole_cluster(cluster.joined)?;
        if let Some(next) = self.verify_backups(inputs)? {
            return Ok(next);
        }
        let (seed, instruction) = select_seed(inputs, self.allow_data_loss)?;
        Ok(RecoveryStep::Instruct(BTreeMap::from([(
            seed,
            Some(instruction),
        )])))
    }

    /// Returns the hold instructions that are due. Every member gets one. A member whose pod may have started before it
    /// saw the instruction gets a second one, which replaces that pod.
    fn hold_instructions(
        &self,
        inputs: &RecoveryInputs<'_>,
    ) -> BTreeMap<MemberName, Option<Instruction>> {
        let task = inputs.cluster.task;
        let overdue = !inputs.within(self.stop_timeout);
        let needs_instruction = |resources: &MemberResources| match resources.instruction_of(task) {
            None => true,
            Some(instruction) => {
                overdue
                    && instruction.pod.is_none()
                    && resources.may_run_etcd()
                    && resources.reported_data(task).is_none()
            }
        };
        let all = inputs.cluster.resources.iter();
        let all = all.filter(|(_, resources)| needs_instruction(resources));
        let hold = |(name, resources): (&MemberName, &MemberResources)| {
            // A terminating pod needs no deletion, and its successor may have started since the observation.
            let needs_deletion =
                |it: &&RemovableObject| !it.deleting || resources.instruction_of(task).is_some();
            let instruction = Instruction {
                pod: uid(resources.pod.as_ref().filter(needs_deletion)),
                was_running: inputs.ran.contains(name)
                    || inputs.cluster.running().any(|it| it == name),
                ..Instruction::new(task, Order::Hold)
            };
            (name.clone(), Some(instruction))
        };
        all.map(hold).collect()
    }

    /// Waits until the seed serves, and then records the source of its data and the possible loss.
    fn record_seed(
        &self,
        inputs: &RecoveryInputs<'_>,
        seed: &MemberName,
        resources: &MemberResources,
    ) -> Result<RecoveryStep, RecoveryBlocker> {
        match serving_seed_revision(&inputs.cluster, seed, resources) {
            Some(revision) => {
                let written = inputs
                    .backup_of(inputs.cluster.joined.side_of(seed))
                    .written();
                let result = seed_result(&inputs.cluster, seed, resources, revision, written);
                Ok(RecoveryStep::Record(Box::new(result)))
            }
            None => self.await_seed(inputs, seed, resources),
        }
    }

    /// Joins the other members to the seed, and verifies that all members have the same data.
    fn join_members(&self, inputs: &RecoveryInputs<'_>) -> Result<RecoveryStep, RecoveryBlocker> {
        // Remove the seed's instruction first, so that the seed cannot repeat it on a later, empty volume.
        if let Some((seed, _)) = inputs.cluster.seed() {
            return Ok(RecoveryStep::Instruct(BTreeMap::from([(
                seed.clone(),
                None,
            )])));
        }
        let joins = self.join_instructions(inputs);
        if !joins.is_empty() {
            return Ok(RecoveryStep::Instruct(joins));
        }
        // Each member receives and then hashes the database in turn, which requires a seed that responds.
        let size = inputs.cluster.etcd.database_bytes().unwrap_or_default();
        let transfers =
            2 * read_allowance(size.saturating_mul(inputs.cluster.resources.len() as u64));
        let timeout = saturating_add(
            self.join_timeout,
            transfers.try_into().unwrap_or(SignedDuration::MAX),
        );
        let wait_for = |awaited: String| {
            inputs.wait(timeout, awaited.clone(), || {
                RecoveryBlocker::JoinTimeout(awaited)
            })
        };
        if let Some(replacement) = awaited_replacement(&inputs.cluster, self.claim_removal) {
            return wait_for(replacement);
        }
        if let Err(awaited) = require_all_serving(inputs) {
            return wait_for(awaited);
        }
        let result = inputs.cluster.result;
        let missing = inputs
            .cluster
            .resources
            .keys()
            .filter(|it| inputs.cluster.cannot_join(it));
        let missing: Vec<_> = missing.map(|it| it.0.clone()).collect();
        if result.missing_members.as_deref().unwrap_or_default() != missing {
            let result = TaskResult {
                missing_members: Some(missing),
                ..result.clone()
            };
            return Ok(RecoveryStep::Record(Box::new(result)));
        }
        match inputs.hashes {
            None => Ok(RecoveryStep::Compare),
            Some(Hashes::Equal { .. }) => Ok(RecoveryStep::Finished),
            Some(Hashes::Different { revision, .. }) => {
                Err(RecoveryBlocker::HashMismatch(*revision))
            }
            Some(Hashes::Unknown(why)) => {
                wait_for(format!("the comparison of the members' hashes ({why})"))
            }
        }
    }

    fn await_seed(
        &self,
        inputs: &RecoveryInputs<'_>,
        seed: &MemberName,
        resources: &MemberResources,
    ) -> Result<RecoveryStep, RecoveryBlocker> {
        let progress = resources.progress(inputs.cluster.task);
        let timeout = self.seed_timeout(matches!(progress, Some(OrderProgress::Failed { .. })));
        let awaited = match progress {
            // The cluster may have been healthy, so a restore that keeps failing must end the outage soon.
            Some(OrderProgress::Failed { why })
                if self.restore.is_some() && !inputs.within(self.stop_timeout) =>
            {
                return Err(RecoveryBlocker::RestoreFailed {
                    member: seed.clone(),
                    why: why.clone(),
                });
            }
            Some(OrderProgress::Failed { why }) => format!("{seed}, which cannot start yet: {why}"),
            Some(OrderProgress::Holds { .. } | OrderProgress::Done) | None => {
                format!("{seed} to serve")
            }
        };
        let on_timeout = RecoveryBlocker::SeedTimeout(awaited.clone());
        inputs.wait(timeout, awaited, || on_timeout)
    }

    /// Returns the timeout for all members to stop, restart and report their data.
    fn report_timeout(&self) -> SignedDuration {
        saturating_add(self.stop_timeout, self.pod_timeout)
    }

    /// Returns the timeout for the seed to serve. Unless it reports a failure, it gets time to rewrite the database.
    fn seed_timeout(&self, is_failing: bool) -> SignedDuration {
        let timeout = saturating_add(self.pod_timeout, self.pod_timeout);
        if is_failing && self.restore.is_none() {
            timeout
        } else {
            saturating_add(timeout, TEST_RESTORE_TIMEOUT)
        }
    }

    /// Returns the join instructions that are due. A volume is replaced before its member joins: a joined member soon
    /// votes, and deleting a voter's volume could lose quorum again.
    fn join_instructions(
        &self,
        inputs: &RecoveryInputs<'_>,
    ) -> BTreeMap<MemberName, Option<Instruction>> {
        let (task, seed) = (inputs.cluster.task, &inputs.cluster.result.recovered_from);
        let mut joins = BTreeMap::new();
        let others = inputs.cluster.resources.iter();
        for (name, resources) in others.filter(|(name, _)| Some(&name.0) != seed.as_ref()) {
            let instruction = resources.instruction_of(task);
            if instruction.is_some_and(|it| it.order == Order::Join) {
                continue;
            }
            let replaced = instruction.is_some_and(|it| it.volume.is_some());
            // A volume that was not compared with the seed may have the only copy of some writes.
            let is_compared =
                resources.reported_data(task).is_some() && !inputs.cluster.was_skipped(name);
            let needs_new_volume = (self.remove_volumes && is_compared) || resources.lost.is_some();
            if replaced && resources.is_being_replaced(task) {
                continue;
            }
            let next = if needs_new_volume && !replaced && resources.claim.is_some() {
                Instruction {
                    pod: uid(resources.pod.as_ref()),
                    volume: uid(resources.claim.as_ref()),
                    ..Instruction::new(task, Order::Hold)
                }
            } else {
                Instruction::new(task, Order::Join)
            };
            joins.insert(name.clone(), Some(next));
        }
        joins
    }
}

impl RecoveryCluster<'_> {
    /// Derives the phase from the task's status and the member Leases.
    pub fn phase(&self) -> Phase {
        let is_instructed = self
            .resources
            .values()
            .any(|it| it.instruction_of(self.task).is_some());
        if self.result.recovered_from.is_some() {
            Phase::Joining
        } else if self.seed().is_some() {
            Phase::Seeding
        } else if is_instructed {
            Phase::Holding
        } else {
            Phase::Admission
        }
    }

    /// Returns the members whose pods run. A terminating pod counts only if it responds, because its node may be down.
    pub fn running(&self) -> impl Iterator<Item = &MemberName> {
        self.resources.iter().filter_map(|(name, resources)| {
            let pod = resources.pod.as_ref()?;
            (pod.ran && (!pod.deleting || self.responds(name))).then_some(name)
        })
    }

    fn responds(&self, member: &MemberName) -> bool {
        matches!(self.etcd.members.get(member), Some(Answer::Status(_)))
    }

    fn was_skipped(&self, member: &MemberName) -> bool {
        self.result
            .skipped_members
            .as_ref()
            .is_some_and(|it| it.contains(&member.0))
    }

    /// Returns whether a member is outside the recovered cluster until its node or its disk is repaired.
    pub fn cannot_join(&self, member: &MemberName) -> bool {
        let is_unlisted = matches!(&self.etcd.membership, Answered::Known(all) if all.iter().all(|it| it.name != *member));
        let is_down = |it: &MemberResources| {
            it.disk_fault(self.task).is_some() || (self.was_skipped(member) && !it.may_run_etcd())
        };
        is_unlisted && self.resources.get(member).is_some_and(is_down)
    }

    /// Returns the member that was instructed to start the new cluster.
    fn seed(&self) -> Option<(&MemberName, &MemberResources)> {
        let mut all = self.resources.iter();
        all.find(|(_, resources)| resources.seed_order(self.task).is_some())
    }
}

impl RecoveryInputs<'_> {
    fn within(&self, timeout: SignedDuration) -> bool {
        self.now.duration_since(self.since) < timeout
    }

    /// Waits until the current phase has lasted for `timeout`, and then fails.
    fn wait(
        &self,
        timeout: SignedDuration,
        awaited: String,
        on_timeout: impl FnOnce() -> RecoveryBlocker,
    ) -> Result<RecoveryStep, RecoveryBlocker> {
        if self.within(timeout) {
            Ok(RecoveryStep::Wait(awaited))
        } else {
            Err(on_timeout())
        }
    }

    fn names_where(&self, predicate: impl Fn(&MemberResources) -> bool) -> String {
        let all = self
            .cluster
            .resources
            .iter()
            .filter(|(_, resources)| predicate(resources));
        comma_separated(all.map(|(name, _)| name))
    }

    /// Fails if a member runs on a volume that no new pod could mount.
    fn require_remountable_volumes(&self) -> Result<(), RecoveryBlocker> {
        let mut all = self.cluster.resources.iter();
        match all.find(|(name, it)| it.lost.is_some() && self.cluster.responds(name)) {
            Some((name, _)) => Err(RecoveryBlocker::RunsOnLostClaim(name.clone())),
            None => Ok(()),
        }
    }
}

/// Returns the next [`deletion`] of each member that has one. A member whose PVC needs manual deletion keeps its pod until
/// then: a new pod would use the old PVC and block its deletion.
fn deletions(
    cluster: &RecoveryCluster<'_>,
    removal: ClaimRemoval,
) -> impl Iterator<Item = Deletion> {
    let members = cluster.resources.iter();
    let all = members.filter_map(|(name, resources)| deletion(cluster.task, name, resources));
    all.filter(move |it| removal == ClaimRemoval::Automatic || matches!(it, Deletion::Pod(..)))
}

/// Describes the volume replacements that are not complete, with the remedy if they need manual intervention.
fn awaited_replacement(cluster: &RecoveryCluster<'_>, removal: ClaimRemoval) -> Option<String> {
    let (mut members, mut claims) = (Vec::new(), Vec::new());
    for (name, resources) in cluster.resources {
        if resources.is_being_replaced(cluster.task) {
            members.push(name.0.as_str());
        }
        if let Some(Deletion::Claim(..)) = deletion(cluster.task, name, resources) {
            claims.extend(resources.claim.as_ref().map(|it| it.name.as_str()));
        }
    }
    if members.is_empty() {
        return None;
    }
    let awaited = format!("the volumes of {} to be replaced", members.join(", "));
    if removal == ClaimRemoval::Automatic || claims.is_empty() {
        return Some(awaited);
    }
    Some(format!(
        "{awaited} (the operator lacks the RBAC permission to delete persistentvolumeclaims; disable the \
         protection with `kubectl druid component-protection remove`, then run `kubectl delete pvc {}` in this \
         namespace)",
        claims.join(" ")
    ))
}

/// Returns the next object that a member's instruction requires to be deleted. The PVC comes first, because Kubernetes
/// removes a deleted PVC only when no pod uses it, and a replacement pod would use it again.
fn deletion(task: &str, name: &MemberName, resources: &MemberResources) -> Option<Deletion> {
    let instruction = resources.instruction_of(task)?;
    let pending_uid = |object: &Option<RemovableObject>, uid: &Option<String>| {
        let object = object.as_ref().filter(|it| !it.deleting)?;
        (Some(&object.uid) == uid.as_ref()).then(|| object.uid.clone())
    };
    if let Some(uid) = pending_uid(&resources.claim, &instruction.volume) {
        return Some(Deletion::Claim(name.clone(), uid));
    }
    pending_uid(&resources.pod, &instruction.pod).map(|uid| Deletion::Pod(name.clone(), uid))
}

/// Returns the seed's revision once it has executed its instruction and serves as the only member.
fn serving_seed_revision(
    cluster: &RecoveryCluster<'_>,
    seed: &MemberName,
    resources: &MemberResources,
) -> Option<i64> {
    let done = resources.progress(cluster.task) == Some(&OrderProgress::Done);
    let alone = match &cluster.etcd.membership {
        // An abandoned member that has no data may join at any time.
        Answered::Known(listed) => listed
            .iter()
            .all(|it| it.name == *seed || cluster.joined.outside.contains(&it.name)),
        Answered::Unknown(_) => false,
    };
    cluster.serving.get(seed).copied().filter(|_| done && alone)
}

/// Checks that all members vote and serve. The error completes the phrase "waiting for".
fn require_all_serving(inputs: &RecoveryInputs<'_>) -> Result<(), String> {
    let listed = match &inputs.cluster.etcd.membership {
        Answered::Known(listed) => listed,
        Answered::Unknown(why) => return Err(format!("the member list ({why})")),
    };
    let votes = |name: &&MemberName| listed.iter().any(|it| it.name == **name && !it.learner);
    let expected = || {
        inputs
            .cluster
            .resources
            .keys()
            .filter(|it| !inputs.cluster.cannot_join(it))
    };
    if let Some(first) = expected().find(|name| !votes(name)) {
        let resources = inputs.cluster.resources.get(first);
        let why = match resources.and_then(|it| it.progress(inputs.cluster.task)) {
            Some(OrderProgress::Failed { why }) => format!(" ({why})"),
            Some(OrderProgress::Holds { .. } | OrderProgress::Done) | None => String::new(),
        };
        return Err(format!("{first} to join as a voting member{why}"));
    }
    let outside = &inputs.cluster.joined.outside;
    if listed
        .iter()
        .filter(|it| !outside.contains(&it.name))
        .count()
        != expected().count()
    {
        return Err("the member list to match the Etcd".to_owned());
    }
    for name in expected() {
        match inputs.cluster.etcd.members.get(name) {
            Some(Answer::Status(status)) => {
                if let Err(why) = &status.ready {
                    return Err(format!("{name} to serve ({why})"));
                }
            }
            Some(Answer::Silent(why)) => return Err(format!("{name} to respond ({why})")),
            None => return Err(format!("{name} to respond")),
        }
    }
    Ok(())
}

fn saturating_add(a: SignedDuration, b: SignedDuration) -> SignedDuration {
    a.checked_add(b).unwrap_or(SignedDuration::MAX)
}

fn positive_duration(text: &str) -> Option<SignedDuration> {
    let duration = text.parse::<GoDuration>().ok()?;
    SignedDuration::try_from(duration.0)
        .ok()
        .filter(SignedDuration::is_positive)
}

fn comma_separated<'a>(members: impl IntoIterator<Item = &'a MemberName>) -> String {
    let names: Vec<&str> = members.into_iter().map(|it| it.0.as_str()).collect();
    names.join(", ")
}

impl fmt::Display for RecoveryStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::VerifyBackup => f.write_str("Running a test restore of the backup"),
            Self::Instruct(all) => fmt_instructions(f, all),
            Self::Delete(all) => {
                let all: Vec<_> = all.iter().map(Deletion::object).collect();
                write!(f, "Replacing {}", all.join(", "))
            }
            Self::Record(result) => fmt_result(f, result),
            Self::Compare => f.write_str("Comparing the members' hashes"),
            Self::Wait(what) => write!(f, "Waiting for {what}"),
            Self::Finished => f.write_str("Finished"),
        }
    }
}

impl Deletion {
    fn object(&self) -> String {
        match self {
            Self::Pod(name, _) => format!("the pod of {name}"),
            Self::Claim(name, _) => format!("the volume of {name}"),
        }
    }
}

impl fmt::Display for Deletion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Replacing {}", self.object())
    }
}

fn fmt_instructions(
    f: &mut fmt::Formatter<'_>,
    all: &BTreeMap<MemberName, Option<Instruction>>,
) -> fmt::Result {
    let order = |(name, instruction): (&MemberName, &Option<Instruction>)| match instruction {
        Some(instruction) => format!("{name} to {}", instruction.order),
        None => format!("{name} to resume normal operation"),
    };
    let orders: Vec<String> = all.iter().map(order).collect();
    write!(f, "Instructing {}", orders.join(", "))
}

fn fmt_result(f: &mut fmt::Formatter<'_>, result: &TaskResult) -> fmt::Result {
    if let Some(restore) = &result.restore {
        return write!(f, "Restoring {restore}");
    }
    if let (Some(etcd), None, None) = (
        &result.joined_etcd,
        result.backup_revision,
        &result.recovered_from,
    ) {
        return write!(f, "Including the members of Etcd {etcd}");
    }
    match (&result.recovered_from, result.recovered_revision) {
        (Some(from), Some(revision)) => write!(f, "Recovering from {from} at revision {revision}"),
        (Some(_) | None, _) => write!(
            f,
            "The backup can be restored up to revision {}",
            result.backup_revision.unwrap_or_default()
        ),
    }
}

#[cfg(test)]
pub(super) mod model;
