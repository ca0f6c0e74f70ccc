//! The protocol between the operator and the sidecars during a recovery from quorum loss or a restore task.
//!
//! The operator writes an [`Instruction`] to an annotation of the member Lease. The sidecar follows it before etcd
//! starts, and writes a [`OrderReport`] to a second annotation. Both annotations survive a restart of their writer.
//!
//! # Invariant
//!
//! An order takes effect once per task and volume: a pod restart does not repeat it, but a new volume does. An order that
//! has started to create a cluster is completed, even if the operator revokes it.
//!
//! The invariant holds because the sidecar keeps a record ([`OrderRecord`]) on the volume that the order changes. It records the
//! start of an order that creates a cluster before it replaces any data, and the completion of an order before etcd
//! serves. [`Instruction::follow`] compares each instruction with that record.

pub mod final_delta;
pub mod lineage;
mod seed;
mod stage;
pub mod test_restore;

use std::collections::BTreeMap;
use std::fmt;

use druid_etcd_format::data_dir::single_member::RaftState;
use druid_upgrade::etcd::member::MemberName;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use thiserror::Error;

pub use seed::{Lineage, SeedOutcome, SeedPlan};
pub use stage::{OrderStage, STAGE};

/// The Lease annotation that contains the [`Instruction`].
pub const INSTRUCTION: &str = "druid.gardener.cloud/recovery";
/// The Lease annotation that contains the [`OrderReport`].
pub const REPORT: &str = "druid.gardener.cloud/recovery-report";

/// What a member must do before etcd starts. The member whose order creates a cluster is the *seed*.
///
/// The names of the variants are a stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Order {
    /// Keep etcd stopped, change nothing, and report the state of the local data.
    Hold,
    /// Continue with the local data as a single-member cluster, with the same cluster ID and without a revision bump.
    Alone,
    /// Move the data aside, and restore the latest backup as a single-member cluster.
    Restore,
    /// Move the data aside, and join the cluster as a learner as soon as the cluster responds.
    Join,
    /// Like [`Self::Alone`], but bump the revision once the whole WAL is applied. The cluster gets a new ID.
    Fork,
    /// Back up the local data, move it aside, and restore the point in the [`SeedPlan`] as a single-member cluster.
    Rewind,
}

impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Hold => "hold",
            Self::Alone => "continue as a single member",
            Self::Restore => "restore the backup",
            Self::Join => "join",
            Self::Fork => "continue as a single member with a revision bump",
            Self::Rewind => "back up its data and restore the chosen revision",
        })
    }
}

/// An order and the task that issued it.
///
/// A sidecar may be older than the operator, and ignores unknown fields. New member behavior must therefore be a new
/// [`Order`], which an older sidecar rejects, and never a new field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Instruction {
    /// The UID of the `EtcdOpsTask`.
    pub task: String,
    pub order: Order,
    /// The UID of a pod that must be deleted first, because its etcd started before the order. Only the operator reads
    /// this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<String>,
    /// Whether that pod was running, so that its member is not lost. Only the operator reads this field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_running: bool,
    /// The UID of a PVC that must be deleted first. Only the operator reads this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<String>,
    /// The order that this instruction revokes. An order that has already started is completed regardless.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revokes: Option<Order>,
    /// The parameters of an order that creates a cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<SeedPlan>,
    /// What the seed was selected without. Only the operator reads this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unused: Option<Box<UnusedCopies>>,
}

/// The copies of the data that may have writes which the seed lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnusedCopies {
    /// The members whose volumes are among the copies. Their PVCs are kept.
    pub skipped: Vec<MemberName>,
    /// A description of each volume and backup.
    pub copies: Vec<String>,
}

/// The record on a volume of the last order that changed the volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderRecord {
    /// The UID of the `EtcdOpsTask`.
    pub task: String,
    pub order: Order,
    /// Whether the order was started and is not known to be complete.
    #[serde(rename = "begun", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_incomplete: bool,
}

/// How a member responds to an instruction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InstructionAction {
    /// Do nothing: the order is already complete on this volume.
    Done,
    /// Keep etcd stopped.
    Hold,
    /// Start executing the order.
    Execute(Order),
    /// Complete an interrupted order, even if it has since been revoked.
    Resume(Order),
}

/// The state of a member's data, from which the operator chooses the recovery source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", tag = "is")]
pub enum MemberData {
    Nothing,
    /// The data is corrupt, or is not eligible as a recovery source.
    Broken {
        why: String,
    },
    Data {
        /// The cluster ID, in hexadecimal.
        cluster: String,
        /// The term of the last WAL entry.
        term: u64,
        /// The index of the last WAL entry.
        index: u64,
        /// The highest revision that the member may reach, including entries that are only in the WAL.
        revision: i64,
        /// The recovery order that produced this data, if any.
        #[serde(rename = "made", default, skip_serializing_if = "Option::is_none")]
        recovered_by: Option<OrderRecord>,
    },
}

/// A member's progress on an order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", tag = "state")]
pub enum OrderProgress {
    /// The member is on hold.
    Holds {
        data: MemberData,
    },
    Done,
    /// The order failed and will be retried.
    Failed {
        why: String,
    },
}

/// A member's response to an [`Instruction`]. `task`, `order` and `revokes` identify the instruction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderReport {
    pub task: String,
    pub order: Order,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revokes: Option<Order>,
    #[serde(flatten)]
    pub progress: OrderProgress,
    /// Set while a member with data holds. A sidecar that omits it does not know [`Order::Fork`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lineage: Option<Lineage>,
    /// Set once the seed has bumped the revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<SeedOutcome>,
    /// Why the volume cannot be read or written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<String>,
}

/// An instruction or a record on the volume cannot be parsed.
#[derive(Debug, Error)]
#[error("invalid recovery instruction ({0}); remove the annotation, or create a new task")]
pub struct InvalidInstruction(#[from] serde_json::Error);

impl Instruction {
    pub fn new(task: &str, order: Order) -> Self {
        Self {
            task: task.to_owned(),
            order,
            pod: None,
            was_running: false,
            volume: None,
            revokes: None,
            plan: None,
            unused: None,
        }
    }

    /// Creates a hold that revokes `order`. The operator first deletes `pod`, which may be executing the order. After
    /// that, the order has either started or will never start.
    pub fn revoking(task: &str, order: Order, pod: Option<String>) -> Self {
        Self {
            pod,
            revokes: Some(order),
            ..Self::new(task, Order::Hold)
        }
    }

    /// Parses the output of [`Self::to_text`].
    ///
    /// # Errors
    /// Fails if the text is not a valid instruction.
    pub fn parse(text: &str) -> Result<Self, InvalidInstruction> {
        Ok(serde_json::from_str(text)?)
    }

    /// Serializes the instruction as JSON.
    pub fn to_text(&self) -> String {
        // Serializing strings and unit variants cannot fail.
        serde_json::to_string(self).unwrap_or_default()
    }

    /// Returns the merge patch that sets or removes the instruction of a Lease, and removes the previous report and stage.
    ///
    /// `version` is the resource version at which the Lease was read. The API server rejects the patch if the Lease has
    /// changed since, so a concurrent instruction is not overwritten.
    pub fn patch(instruction: Option<&Self>, version: Option<&str>) -> Value {
        json!({"metadata": {
            "resourceVersion": version,
            "annotations": { INSTRUCTION: instruction.map(Self::to_text), REPORT: null, STAGE: null },
        }})
    }

    /// Returns the instruction in a Lease, if any.
    ///
    /// # Errors
    /// Fails if the annotation cannot be parsed.
    pub fn from_lease(lease: &Value) -> Result<Option<Self>, InvalidInstruction> {
        let text = annotation(lease, INSTRUCTION);
        text.map(Self::parse).transpose()
    }

    /// Returns the instruction in the annotations of a Lease, if any.
    ///
    /// # Errors
    /// Fails if the annotation cannot be parsed.
    pub fn in_annotations(
        annotations: Option<&BTreeMap<String, String>>,
    ) -> Result<Option<Self>, InvalidInstruction> {
        let text = annotations.and_then(|it| it.get(INSTRUCTION));
        text.map(|it| Self::parse(it)).transpose()
    }

    /// Returns whether the pod is deleted together with those of all other members. A revocation restarts only the seed.
    pub fn stops_all_members(&self) -> bool {
        self.order == Order::Hold && self.pod.is_some() && self.revokes.is_none()
    }

    /// Decides how to respond to this instruction, given the record on the volume.
    pub fn follow(&self, record: Option<&OrderRecord>) -> InstructionAction {
        let is_hold = self.order == Order::Hold;

        // The record of another task does not affect this one.
        let Some(record) = record.filter(|record| record.task == self.task) else {
            return if is_hold {
                InstructionAction::Hold
            } else {
                InstructionAction::Execute(self.order)
            };
        };

        let is_new_order = !is_hold && self.order != record.order;
        if is_new_order {
            return InstructionAction::Execute(self.order);
        }

        // The instruction is the recorded order, or a hold that has come too late to revoke it. A completed order stands.
        // An interrupted order must be completed, because it has left the data in an unknown state.
        if record.is_incomplete {
            InstructionAction::Resume(record.order)
        } else {
            InstructionAction::Done
        }
    }

    /// Creates a report for this instruction.
    pub fn report(&self, progress: OrderProgress) -> OrderReport {
        OrderReport {
            task: self.task.clone(),
            order: self.order,
            revokes: self.revokes,
            progress,
            lineage: None,
            outcome: None,
            disk: None,
        }
    }

    /// Returns the record to write to the volume before `order` is executed.
    pub fn begin(&self, order: Order) -> OrderRecord {
        OrderRecord {
            task: self.task.clone(),
            order,
            is_incomplete: true,
        }
    }
}

impl OrderRecord {
    /// Returns a record that belongs to no task, which has the same effect as no record.
    pub fn none() -> Self {
        Self {
            task: String::new(),
            order: Order::Hold,
            is_incomplete: false,
        }
    }

    /// Marks the order as complete.
    #[must_use]
    pub fn done(self) -> Self {
        Self {
            is_incomplete: false,
            ..self
        }
    }

    /// Parses the output of [`Self::to_text`].
    ///
    /// # Errors
    /// Fails if the text is not a valid record.
    pub fn parse(text: &str) -> Result<Self, InvalidInstruction> {
        Ok(serde_json::from_str(text)?)
    }

    /// Serializes the record as JSON.
    pub fn to_text(&self) -> String {
        // Serializing strings, booleans and unit variants cannot fail.
        serde_json::to_string(self).unwrap_or_default()
    }
}

impl Order {
    /// Returns whether the order creates a single-member cluster.
    pub fn creates_cluster(self) -> bool {
        match self {
            Self::Alone | Self::Restore | Self::Fork | Self::Rewind => true,
            Self::Hold | Self::Join => false,
        }
    }
}

impl OrderReport {
    /// Returns the report in a Lease, or `None` if it is missing or invalid.
    pub fn from_lease(lease: &Value) -> Option<Self> {
        serde_json::from_str(annotation(lease, REPORT)?).ok()
    }

    /// Returns whether this report belongs to `instruction`.
    ///
    /// A revocation is a hold too. `revokes` is compared so that a delayed report for the first hold cannot pass as proof
    /// that the revoked order has not started.
    pub fn answers(&self, instruction: &Instruction) -> bool {
        self.task == instruction.task
            && self.order == instruction.order
            && self.revokes == instruction.revokes
    }

    /// Returns the merge patch that writes this report and ends the stage, conditional on the resource version of `lease`.
    ///
    /// Returns `None` if the Lease already has the report, or if its instruction has changed or been removed. The
    /// operator would never clean up such a late report.
    pub fn patch(&self, lease: &Value) -> Option<Value> {
        let instruction = Instruction::from_lease(lease).ok()??;
        let is_written =
            Self::from_lease(lease).as_ref() == Some(self) && annotation(lease, STAGE).is_none();
        if is_written || !self.answers(&instruction) {
            return None;
        }

        let text = serde_json::to_string(self).unwrap_or_default();
        let version = lease.pointer("/metadata/resourceVersion");
        let annotations = json!({REPORT: text, STAGE: null});
        Some(json!({"metadata": {"resourceVersion": version, "annotations": annotations}}))
    }
}

impl MemberData {
    /// Describes readable data. The data of a learner is not eligible as a recovery source.
    pub fn data(raft_state: &RaftState, revision: i64, recovered_by: Option<OrderRecord>) -> Self {
        if !raft_state.votes {
            let why = format!("member {} is a learner", raft_state.member);
            return Self::Broken { why };
        }

        Self::Data {
            cluster: raft_state.cluster.to_string(),
            term: raft_state.last.term,
            index: raft_state.last.index,
            revision,
            recovered_by: recovered_by.filter(|record| record.order.creates_cluster()),
        }
    }
}

fn annotation<'a>(lease: &'a Value, name: &str) -> Option<&'a str> {
    lease
        .get("metadata")?
        .get("annotations")?
        .get(name)?
        .as_str()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instruction_round_trips_through_a_lease() {
        let instruction = Instruction {
            pod: Some("p".to_owned()),
            ..Instruction::new("t", Order::Join)
        };
        let text = instruction.to_text();
        assert_eq!(text, r#"{"task":"t","order":"Join","pod":"p"}"#);
        let lease = json!({"metadata": {"annotations": {INSTRUCTION: text}}});
        assert_eq!(Instruction::from_lease(&lease).unwrap(), Some(instruction));
        for none in [json!({}), json!({"metadata": {"annotations": {"a": "b"}}})] {
            assert_eq!(Instruction::from_lease(&none).unwrap(), None);
        }
        for bad in ["", "{}", r#"{"task":"t","order":"Erase"}"#] {
            let lease = json!({"metadata": {"annotations": {INSTRUCTION: bad}}});
            assert!(Instruction::from_lease(&lease).is_err(), "{bad}");
        }
        let of_a_newer_operator = r#"{"task":"t","order":"Hold","since":{"a":1}}"#;
        let instruction = Instruction::parse(of_a_newer_operator).unwrap();
        assert_eq!(instruction, Instruction::new("t", Order::Hold));
    }

    #[test]
    fn report_round_trips_through_a_lease() {
        let instruction = Instruction::new("t", Order::Hold);
        let data = MemberData::Data {
            cluster: "1f".to_owned(),
            term: 2,
            index: 9,
            revision: 7,
            recovered_by: Some(instruction.begin(Order::Alone).done()),
        };
        let why = "w".to_owned();
        for progress in [
            OrderProgress::Holds { data },
            OrderProgress::Holds {
                data: MemberData::Nothing,
            },
            OrderProgress::Holds {
                data: MemberData::Broken { why: why.clone() },
            },
            OrderProgress::Done,
            OrderProgress::Failed { why },
        ] {
            let report = instruction.report(progress);
            let lease = Instruction::patch(Some(&instruction), None);
            assert_eq!(
                OrderReport::from_lease(&report.patch(&lease).unwrap()),
                Some(report)
            );
        }
        assert_eq!(OrderReport::from_lease(&json!({})), None);
    }

    #[test]
    fn report_is_written_once_and_only_for_the_current_instruction() {
        let hold = Instruction::new("t", Order::Hold);
        let report = hold.report(OrderProgress::Done);
        let lease = |instruction| Instruction::patch(instruction, Some("7"));
        let others = [
            Instruction::new("other", Order::Hold),
            Instruction::new("t", Order::Join),
            Instruction::revoking("t", Order::Alone, None),
        ];
        for other in others.iter().map(Some).chain([None]) {
            assert_eq!(report.patch(&lease(other)), None, "{other:?}");
        }
        let with_a_note_of_the_operator = Instruction {
            pod: Some("p".to_owned()),
            ..hold
        };
        let mut lease = lease(Some(&with_a_note_of_the_operator));
        let mut patch = report.patch(&lease).unwrap();
        assert_eq!(patch["metadata"]["resourceVersion"], "7");
        lease["metadata"]["annotations"][REPORT] = patch["metadata"]["annotations"][REPORT].take();
        assert_eq!(report.patch(&lease), None);
    }

    #[test]
    fn order_is_executed_once_per_volume_and_task() {
        let of = |task: &str, order| Instruction::new(task, order);
        let done = |order| of("t", order).begin(order).done();
        for order in [Order::Alone, Order::Restore, Order::Join] {
            let instruction = of("t", order);
            assert_eq!(instruction.follow(None), InstructionAction::Execute(order));
            let before = of("before", order).begin(order).done();
            assert_eq!(
                instruction.follow(Some(&before)),
                InstructionAction::Execute(order)
            );
            assert_eq!(
                instruction.follow(Some(&instruction.begin(order))),
                InstructionAction::Resume(order)
            );
            assert_eq!(
                instruction.follow(Some(&done(order))),
                InstructionAction::Done
            );
            // A member that has completed an order of this task ignores the hold.
            assert_eq!(
                of("t", Order::Hold).follow(Some(&done(order))),
                InstructionAction::Done
            );
            let hold = of("t", Order::Hold).follow(Some(&before));
            assert_eq!(hold, InstructionAction::Hold);
        }
        assert_eq!(of("t", Order::Hold).follow(None), InstructionAction::Hold);
        // The survivor was behind the backup.
        let restore = of("t", Order::Restore).follow(Some(&done(Order::Alone)));
        assert_eq!(restore, InstructionAction::Execute(Order::Restore));
        let for_another_pod = Instruction {
            pod: Some("p".to_owned()),
            ..of("t", Order::Join)
        };
        assert_eq!(
            for_another_pod.follow(Some(&done(Order::Join))),
            InstructionAction::Done
        );
    }

    #[test]
    fn revoked_order_is_completed_if_it_has_started() {
        for order in [Order::Alone, Order::Restore] {
            let revoking = Instruction::revoking("t", order, None);
            let begun = revoking.begin(order);
            assert_eq!(revoking.follow(None), InstructionAction::Hold);
            assert_eq!(
                revoking.follow(Some(&begun)),
                InstructionAction::Resume(order)
            );
            assert_eq!(
                revoking.follow(Some(&begun.done())),
                InstructionAction::Done
            );
            // A report for the earlier hold must not acknowledge the revocation.
            let holds = |instruction: &Instruction| {
                instruction.report(OrderProgress::Holds {
                    data: MemberData::Nothing,
                })
            };
            assert_ne!(holds(&revoking), holds(&Instruction::new("t", Order::Hold)));
        }
    }

    #[test]
    fn volume_record_of_an_older_version_is_readable() {
        let record = Instruction::new("t", Order::Restore).begin(Order::Restore);
        assert_eq!(OrderRecord::parse(&record.to_text()).unwrap(), record);
        let done = record.done();
        let text = r#"{"task":"t","order":"Restore","pod":"p"}"#;
        assert_eq!(OrderRecord::parse(text).unwrap(), done);
        assert_eq!(done.to_text(), r#"{"task":"t","order":"Restore"}"#);
        assert!(OrderRecord::parse("").is_err());
    }
}
