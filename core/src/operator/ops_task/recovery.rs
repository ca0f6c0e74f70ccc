//! Recovery from quorum loss. [`Recovery::next`] returns the next step from the members' pods, PVCs and Leases.
//!
//! Progress is stored in the task's status and as instructions in the member Leases (`sidecar::recovery`), so any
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
//! 5. Finish when all members vote and their hashes match.
//!
//! A [`Restore`] takes the same steps, with its own admission and seed order.
//!
//! [`wind_up`] cleans up the remaining instructions, however the recovery ends. Each [`Phase`] has its own timeout,
//! which restarts when another operator process takes over.

mod member_resources;
mod restore;
mod source;
mod winding_up;

use std::collections::BTreeMap;
use std::fmt;

use jiff::{SignedDuration, Timestamp};

pub use member_resources::{MemberResources, RemovableObject};
pub use restore::Restore;
pub use winding_up::{WindUp, wind_up};

use super::recovery_blocker::RecoveryBlocker;
use super::unsupported::Unsupported;
use crate::api::{RecoverFromQuorumLoss, TaskResult};
use crate::backup::point::Point;
use crate::duration::GoDuration;
use crate::etcd::cluster::{Answer, Answered, ClusterState, Hashes};
use crate::etcd::member::MemberName;
use crate::sidecar::recovery::{Instruction, Order, OrderProgress};
use member_resources::uid;
use source::select_seed;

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

/// The verification state of the backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Backup {
    /// No test restore has been requested yet.
    NotChecked,
    /// The Etcd has no backup store.
    None,
    /// No sidecar was available for the test restore, which will be retried.
    Deferred { tries: u32, why: String },
    /// The backup could not be read. The error may be transient.
    Unverified(String),
    /// The backup was read, but cannot be restored.
    Corrupt(String),
    /// The target of a restore task resolved to this point, and passed all checks.
    Tested(Point),
    /// A test restore reached `revision`.
    Restorable {
        revision: i64,
        /// The creation time of the newest snapshot. Unknown after an operator restart.
        written: Option<Timestamp>,
    },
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
}

/// The inputs of one recovery decision.
#[derive(Clone, Copy, Debug)]
pub struct RecoveryInputs<'a> {
    pub cluster: RecoveryCluster<'a>,
    /// The time at which this process first observed the current phase.
    pub since: Timestamp,
    pub now: Timestamp,
    pub backup: &'a Backup,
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
            claim_removal: ClaimRemoval::Automatic,
            stop_timeout: parse_timeout("scaleDownTimeout", &config.scale_down_timeout)?,
            pod_timeout: parse_timeout("podReadyTimeout", &config.pod_ready_timeout)?,
            join_timeout: parse_timeout("etcdReadyTimeout", &config.etcd_ready_timeout)?,
            restore: None,
        })
    }

    /// Returns the timeout of the entire task. The margin lets a phase time out first, with a more specific error.
    pub(super) fn limit(&self) -> SignedDuration {
        let margin = SignedDuration::from_mins(1);
        let parts = [
            saturating_add(TEST_RESTORE_TIMEOUT, self.pod_timeout),
            self.report_timeout(),
            self.seed_timeout(),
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
        if let Some(next) = self.verify_backup(inputs)? {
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

    /// Returns the next step of the backup verification, or `None` if the recovery may proceed. The verified revision
    /// is recorded in the status for an operator that takes over.
    fn verify_backup(
        &self,
        inputs: &RecoveryInputs<'_>,
    ) -> Result<Option<RecoveryStep>, RecoveryBlocker> {
        let unverified = |why: &str| {
            if self.allow_data_loss {
                Ok(None)
            } else {
                Err(RecoveryBlocker::Unverified(why.to_owned()))
            }
        };
        match inputs.backup {
            Backup::NotChecked => Ok(Some(RecoveryStep::VerifyBackup)),
            Backup::Deferred { tries, why } => {
                if *tries < MIN_TEST_RESTORES || inputs.within(self.pod_timeout) {
                    return Ok(Some(RecoveryStep::VerifyBackup));
                }
                unverified(why)
            }
            Backup::None if !self.allow_data_loss => Err(RecoveryBlocker::NoBackup),
            // Retry despite `allowDataLoss`: without the backup, the seed's data is used however far behind it is.
            Backup::Unverified(_) if self.allow_data_loss && inputs.within(self.pod_timeout) => {
                Ok(Some(RecoveryStep::VerifyBackup))
            }
            Backup::Unverified(why) | Backup::Corrupt(why) => unverified(why),
            Backup::None | Backup::Tested(_) => Ok(None),
            Backup::Restorable { revision, .. } => {
                let known = inputs.cluster.result.backup_revision == Some(*revision);
                Ok((!known).then(|| {
                    RecoveryStep::Record(Box::new(TaskResult {
                        backup_revision: Some(*revision),
                        ..inputs.cluster.result.clone()
                    }))
                }))
            }
        }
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
            let waited = inputs.wait(self.report_timeout(), awaited, || {
                RecoveryBlocker::NoDataReport(unreported)
            });
            // Even `allowDataLoss` never skips a member whose etcd may be running: that could cause a split brain.
            // Neither does it skip a member that is down only because this task has stopped it.
            let running = cluster.resources.values().any(|it| {
                has_no_report(it) && (it.may_run_etcd() || it.was_stopped_by(cluster.task))
            });
            if waited.is_ok() || !self.allow_data_loss || running {
                return waited;
            }
        }
        if let Some(restore) = &self.restore {
            return self.order_restore(restore, inputs);
        }
        if let (Backup::NotChecked | Backup::Deferred { .. } | Backup::Unverified(_), Some(next)) =
            (inputs.backup, self.verify_backup(inputs)?)
        {
            return Ok(next);
        }
        let (seed, instruction) = select_seed(cluster, inputs.backup, self.allow_data_loss)?;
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
                was_running: resources
                    .pod
                    .as_ref()
                    .is_some_and(|it| it.ran && !it.deleting),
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
                let written = inputs.backup.restorable().and_then(|(_, written)| written);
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
        let wait_for = |awaited: String| {
            inputs.wait(self.join_timeout, awaited.clone(), || {
                RecoveryBlocker::JoinTimeout(awaited)
            })
        };
        if let Some(replacement) = awaited_replacement(&inputs.cluster, self.claim_removal) {
            return wait_for(replacement);
        }
        if let Err(awaited) = require_all_serving(inputs) {
            return wait_for(awaited);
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
        let awaited = match resources.progress(inputs.cluster.task) {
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
        inputs.wait(self.seed_timeout(), awaited, || on_timeout)
    }

    /// Returns the timeout for all members to stop, restart and report their data.
    fn report_timeout(&self) -> SignedDuration {
        saturating_add(self.stop_timeout, self.pod_timeout)
    }

    /// Returns the timeout for the seed to serve, which includes time to restore a backup.
    fn seed_timeout(&self) -> SignedDuration {
        let timeout = saturating_add(self.pod_timeout, self.pod_timeout);
        match self.restore {
            Some(_) => saturating_add(timeout, TEST_RESTORE_TIMEOUT),
            None => timeout,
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
            // A volume whose content was never reported may have the only copy of some writes.
            let is_reported = resources.reported_data(task).is_some();
            let needs_new_volume = (self.remove_volumes && is_reported) || resources.lost.is_some();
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

impl Backup {
    /// Returns the state at the start of an attempt. After admission, the revision in the status is trusted without
    /// another test restore.
    pub fn initial(has_store: bool, cluster: &RecoveryCluster<'_>) -> Self {
        let before = cluster.result.backup_revision;
        match (has_store, cluster.phase(), before) {
            (false, _, _) => Self::None,
            (true, Phase::Holding | Phase::Seeding | Phase::Joining, Some(revision)) => {
                Self::Restorable {
                    revision,
                    written: None,
                }
            }
            (true, _, _) => Self::NotChecked,
        }
    }

    /// Returns the restorable revision and, if known, the creation time of the newest snapshot.
    fn restorable(&self) -> Option<(i64, Option<Timestamp>)> {
        match self {
            Self::Restorable { revision, written } => Some((*revision, *written)),
            Self::NotChecked
            | Self::None
            | Self::Deferred { .. }
            | Self::Unverified(_)
            | Self::Corrupt(_)
            | Self::Tested(_) => None,
        }
    }

    /// Returns the state after another attempt for which no sidecar was available.
    #[must_use]
    pub fn deferred(&self, why: String) -> Self {
        let before = match self {
            Self::Deferred { tries, .. } => *tries,
            Self::NotChecked
            | Self::None
            | Self::Unverified(_)
            | Self::Corrupt(_)
            | Self::Tested(_)
            | Self::Restorable { .. } => 0,
        };
        Self::Deferred {
            tries: before.saturating_add(1),
            why,
        }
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
        let names: Vec<&str> = all.map(|(name, _)| name.0.as_str()).collect();
        names.join(", ")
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
        Answered::Known(listed) => listed.iter().all(|it| it.name == *seed),
        Answered::Unknown(_) => false,
    };
    cluster.serving.get(seed).copied().filter(|_| done && alone)
}

/// Builds the task result: the seed, the source of its data, and the writes that may be lost.
fn seed_result(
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
    if let Some(restore) = &mut result.restore {
        restore.complete(outcome);
        return result;
    }
    // A bumped revision is above the backup even if the data is not.
    let revision = result.source_revision.unwrap_or(serving);
    let beyond = cluster.result.backup_revision.filter(|it| *it > revision);
    let loss = match (with_backup, beyond, written) {
        (true, Some(backup), _) => format!(
            "writes after revision {revision}: the test restore reached revision {backup}, but the restore on {seed} \
             did not; check whether the backup store has lost snapshots since"
        ),
        (true, None, Some(written)) => {
            format!("writes after revision {revision}, the end of the backup taken at {written}")
        }
        (true, None, None) => {
            format!("writes after revision {revision}, the end of the backup")
        }
        (false, Some(backup), _) => format!(
            "revisions {} to {backup}, which are in the backup although {seed} started at revision {revision} (unless \
             they belong to another history), and writes that only the lost members had",
            revision + 1
        ),
        (false, None, _) => format!(
            "writes that only the lost members acknowledged, after the last entry that reached {seed}"
        ),
    };
    result.possible_loss = Some(loss);
    result
}

/// Checks that all members vote and serve. The error completes the phrase "waiting for".
fn require_all_serving(inputs: &RecoveryInputs<'_>) -> Result<(), String> {
    let listed = match &inputs.cluster.etcd.membership {
        Answered::Known(listed) => listed,
        Answered::Unknown(why) => return Err(format!("the member list ({why})")),
    };
    let votes = |name: &&MemberName| listed.iter().any(|it| it.name == **name && !it.learner);
    let non_voting: Vec<_> = inputs
        .cluster
        .resources
        .keys()
        .filter(|name| !votes(name))
        .collect();
    if let Some(first) = non_voting.first() {
        let resources = inputs.cluster.resources.get(*first);
        let why = match resources.and_then(|it| it.progress(inputs.cluster.task)) {
            Some(OrderProgress::Failed { why }) => format!(" ({why})"),
            Some(OrderProgress::Holds { .. } | OrderProgress::Done) | None => String::new(),
        };
        return Err(format!("{first} to join as a voting member{why}"));
    }
    if listed.len() != inputs.cluster.resources.len() {
        return Err("the member list to match the Etcd".to_owned());
    }
    for name in inputs.cluster.resources.keys() {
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

fn parse_timeout(field: &'static str, text: &str) -> Result<SignedDuration, Unsupported> {
    positive_duration(text).ok_or_else(|| Unsupported::InvalidTimeout {
        field,
        text: text.to_owned(),
    })
}

impl TaskResult {
    /// Summarizes a recovery result in one sentence.
    pub(super) fn recovery_summary(&self) -> String {
        let started = self.recovered_revision.unwrap_or_default();
        let bump = match self.source_revision {
            Some(_) => format!("the revision was bumped to {started}"),
            None => {
                "the revision was not bumped, so restart all clients that watch or cache revisions"
                    .to_owned()
            }
        };
        if let Some(restore) = &self.restore {
            return match &restore.undo {
                Some(undo) => format!("Restored {restore}; {bump}; to undo: {undo}"),
                None => format!(
                    "Restored {restore}; {bump}; the backups have no earlier state to undo it with"
                ),
            };
        }
        let with = match self.recovered_with.as_deref() {
            Some("Backup") => "the backup",
            Some(_) | None => "its own data",
        };
        format!(
            "Recovered from {} with {with}, at revision {}; {bump}; possibly lost: {}",
            self.recovered_from.as_deref().unwrap_or_default(),
            self.source_revision.unwrap_or(started),
            self.possible_loss.as_deref().unwrap_or("nothing"),
        )
    }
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
mod tests;
