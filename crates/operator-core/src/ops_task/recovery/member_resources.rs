//! The Kubernetes resources of a member during a recovery: its pod, its PVC, and its Lease, which carries the
//! operator's instructions and the sidecar's reports.

use druid_sidecar_core::recovery::{Instruction, MemberData, Order, OrderProgress, Report};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::pods::ready;

/// The pod, PVC and Lease of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberResources {
    pub pod: Option<RemovableObject>,
    pub claim: Option<RemovableObject>,
    /// The reason why the member's volume is known to be lost.
    pub lost: Option<String>,
    /// The operator's instruction in the Lease.
    pub instruction: Option<Instruction>,
    /// The sidecar's report in the Lease.
    pub report: Option<Report>,
    /// The resource version of the Lease.
    pub version: Option<String>,
}

/// A pod or PVC that a recovery may delete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemovableObject {
    pub name: String,
    pub uid: String,
    pub deleting: bool,
    /// Whether a container of the pod has ever started, so that its etcd may be running.
    pub ran: bool,
    /// Whether the pod is ready, which means that its etcd recently had quorum.
    pub ready: bool,
}

impl MemberResources {
    /// Summarizes a member's objects. Unparsable Lease annotations count as absent.
    pub fn of(
        pod: Option<&Pod>,
        claim: Option<&PersistentVolumeClaim>,
        lease: Option<&Lease>,
    ) -> Self {
        let version = lease.and_then(|it| it.metadata.resource_version.clone());
        let lease = lease.and_then(|it| serde_json::to_value(it).ok());
        let lease = lease.unwrap_or_default();
        let phase = claim.and_then(|it| it.status.as_ref()?.phase.as_deref());
        Self {
            pod: pod.map(|it| RemovableObject {
                ran: has_run(it),
                ready: ready(it),
                ..RemovableObject::of(&it.metadata)
            }),
            claim: claim.map(|it| RemovableObject::of(&it.metadata)),
            lost: (phase == Some("Lost")).then(|| "the PVC has lost its volume".to_owned()),
            instruction: Instruction::of(&lease).ok().flatten(),
            report: Report::of(&lease),
            version,
        }
    }

    /// Returns the member's instruction if it belongs to `task`.
    pub fn instruction_of(&self, task: &str) -> Option<&Instruction> {
        self.instruction.as_ref().filter(|it| it.task == task)
    }

    /// Returns the order that made this member the seed, even if the order is being revoked.
    pub fn seed_order(&self, task: &str) -> Option<Order> {
        let instruction = self.instruction_of(task)?;
        instruction
            .revokes
            .or(Some(instruction.order))
            .filter(|it| it.creates_cluster())
    }

    /// Returns the progress that the sidecar reports for the current instruction of `task`.
    pub fn progress(&self, task: &str) -> Option<&OrderProgress> {
        let (instruction, report) = (self.instruction_of(task)?, self.report.as_ref()?);
        report.answers(instruction).then_some(&report.course)
    }

    /// Returns the data that the sidecar reports while it holds for `task`.
    pub fn reported_data(&self, task: &str) -> Option<&MemberData> {
        let report = self.report.as_ref().filter(|it| it.task == task)?;
        match &report.course {
            OrderProgress::Holds { data } => Some(data),
            OrderProgress::Done | OrderProgress::Failed { .. } => None,
        }
    }

    /// Returns why the sidecar cannot use its volume.
    pub(super) fn disk_fault(&self, task: &str) -> Option<&str> {
        self.report
            .as_ref()
            .filter(|it| it.task == task)?
            .disk
            .as_deref()
    }

    pub(super) fn may_run_etcd(&self) -> bool {
        self.pod.as_ref().is_some_and(|it| it.ran)
    }

    pub(super) fn was_stopped_by(&self, task: &str) -> bool {
        self.lost.is_none() && self.instruction_of(task).is_some_and(|it| it.was_running)
    }

    /// Returns whether the PVC or pod that the instruction replaces still exists.
    pub(super) fn is_being_replaced(&self, task: &str) -> bool {
        let instruction = self.instruction_of(task).and_then(|it| it.volume.as_ref());
        let claim = uid(self.claim.as_ref());
        self.is_stopping(task) || (instruction.is_some() && claim.as_ref() == instruction)
    }

    /// Returns whether the pod that the instruction replaces still exists.
    pub(super) fn is_stopping(&self, task: &str) -> bool {
        let instruction = self.instruction_of(task).and_then(|it| it.pod.as_ref());
        instruction.is_some() && uid(self.pod.as_ref()).as_ref() == instruction
    }
}

impl RemovableObject {
    fn of(metadata: &ObjectMeta) -> Self {
        Self {
            name: metadata.name.clone().unwrap_or_default(),
            uid: metadata.uid.clone().unwrap_or_default(),
            deleting: metadata.deletion_timestamp.is_some(),
            ran: false,
            ready: false,
        }
    }
}

fn has_run(pod: &Pod) -> bool {
    let containers = pod
        .status
        .as_ref()
        .and_then(|it| it.container_statuses.as_deref());
    containers.unwrap_or_default().iter().any(|it| {
        let states = [it.state.as_ref(), it.last_state.as_ref()];
        let mut states = states.into_iter().flatten();
        states.any(|it| it.running.is_some() || it.terminated.is_some())
    })
}

pub(super) fn uid(object: Option<&RemovableObject>) -> Option<String> {
    object.map(|it| it.uid.clone())
}
