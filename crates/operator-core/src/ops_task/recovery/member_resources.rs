//! The Kubernetes resources of a member during a recovery: its pod, its PVC, and its Lease, which carries the
//! operator's instructions and the sidecar's reports.

use druid_backup_core::restorable::Loss;
use druid_sidecar_core::data_loss::accepted_loss;
use druid_sidecar_core::recovery::{
    Instruction, MemberData, Order, OrderProgress, OrderReport, OrderStage,
};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::leases::{is_diverged, scan_report};
use crate::pods::ready;

/// The pod, PVC and Lease of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberResources {
    pub pod: Option<RemovableObject>,
    pub pvc: Option<RemovableObject>,
    /// The reason why the member's volume is known to be lost.
    pub lost: Option<String>,
    /// Whether a scan has found the member's database corrupt.
    pub is_corrupt: bool,
    /// Whether a hash comparison has shown that the member's data differs from the majority.
    pub is_diverged: bool,
    /// The Etcd's annotation `accept-loss`. Unlike that of the task, it takes effect while the task runs.
    pub accepted_loss: Loss,
    /// The operator's instruction in the Lease.
    pub instruction: Option<Instruction>,
    /// The sidecar's report in the Lease.
    pub report: Option<OrderReport>,
    /// What the sidecar is doing for its order.
    pub stage: Option<OrderStage>,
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
    pub fn from_objects(
        pod: Option<&Pod>,
        pvc: Option<&PersistentVolumeClaim>,
        lease: Option<&Lease>,
    ) -> Self {
        let version = lease.and_then(|lease| lease.metadata.resource_version.clone());
        let is_corrupt = lease.and_then(scan_report).is_some();
        let is_diverged = lease.is_some_and(is_diverged);
        let lease = lease
            .and_then(|lease| serde_json::to_value(lease).ok())
            .unwrap_or_default();
        let pvc_phase = pvc.and_then(|pvc| pvc.status.as_ref()?.phase.as_deref());

        Self {
            pod: pod.map(|pod| RemovableObject {
                ran: has_run(pod),
                ready: ready(pod),
                ..RemovableObject::from_metadata(&pod.metadata)
            }),
            pvc: pvc.map(|pvc| RemovableObject::from_metadata(&pvc.metadata)),
            lost: (pvc_phase == Some("Lost")).then(|| "the PVC has lost its volume".to_owned()),
            is_corrupt,
            is_diverged,
            accepted_loss: accepted_loss(&lease),
            instruction: Instruction::from_lease(&lease).ok().flatten(),
            report: OrderReport::from_lease(&lease),
            stage: OrderStage::from_lease(&lease),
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
        let order = instruction.revokes.unwrap_or(instruction.order);
        order.creates_cluster().then_some(order)
    }

    /// Returns the sidecar's report if it belongs to `task`.
    pub(super) fn report_for(&self, task: &str) -> Option<&OrderReport> {
        self.report.as_ref().filter(|report| report.task == task)
    }

    /// Returns the progress that the sidecar reports for the current instruction of `task`.
    pub fn progress(&self, task: &str) -> Option<&OrderProgress> {
        let instruction = self.instruction_of(task)?;
        let report = self.report.as_ref()?;
        report.answers(instruction).then_some(&report.progress)
    }

    pub(super) fn has_completed_order(&self, task: &str) -> bool {
        self.progress(task) == Some(&OrderProgress::Done)
    }

    /// Returns whether the member has followed the instruction of `task` to join.
    pub(super) fn has_joined(&self, task: &str) -> bool {
        let order = self
            .instruction_of(task)
            .map(|instruction| instruction.order);
        order == Some(Order::Join) && self.has_completed_order(task)
    }

    /// Returns the UID of the task whose instruction to join the member has followed.
    pub fn joined_for(&self) -> Option<&str> {
        let task = self.instruction.as_ref()?.task.as_str();
        self.has_joined(task).then_some(task)
    }

    /// Returns the data that the sidecar reports while it holds for `task`.
    pub fn reported_data(&self, task: &str) -> Option<&MemberData> {
        match &self.report_for(task)?.progress {
            OrderProgress::Holds { data } => Some(data),
            OrderProgress::Done | OrderProgress::Failed { .. } => None,
        }
    }

    /// A report of an empty volume or of corrupt data counts too.
    pub(super) fn has_reported_data(&self, task: &str) -> bool {
        self.reported_data(task).is_some()
    }

    /// Returns whether any task has ordered a hold. The renewals of the Lease are then those of an etcd that is being
    /// stopped.
    pub fn is_ordered_to_hold(&self) -> bool {
        let instruction = self.instruction.as_ref();
        instruction.is_some_and(|it| it.order == Order::Hold && it.revokes.is_none())
    }

    /// Returns whether the sidecar has confirmed a hold, so that the member has no etcd to query.
    pub fn is_on_hold(&self) -> bool {
        let task = self.instruction.as_ref().map(|it| it.task.as_str());
        self.is_ordered_to_hold() && task.is_some_and(|task| self.has_reported_data(task))
    }

    /// Returns whether the member's pod may have started etcd before the hold reached its Lease.
    ///
    /// If the operator observed no pod or a terminating pod, the hold names no pod to delete. A new pod can read the Lease
    /// between that observation and the write of the hold. It then runs etcd and never reports.
    pub(super) fn may_have_missed_hold(&self, task: &str) -> bool {
        let names_no_pod = self.instruction_of(task).is_some_and(|it| it.pod.is_none());
        names_no_pod && self.may_run_etcd() && !self.has_reported_data(task)
    }

    /// Returns why the sidecar cannot use its volume.
    pub(super) fn disk_fault(&self, task: &str) -> Option<&str> {
        self.report_for(task)?.disk.as_deref()
    }

    /// Only a PVC in phase `Lost` proves the loss. A volume on a node that is down may return.
    pub(super) fn is_volume_lost(&self) -> bool {
        self.lost.is_some()
    }

    /// Returns whether the member has a pod in which a container has ever started, even if the pod is terminating.
    pub(super) fn may_run_etcd(&self) -> bool {
        self.pod.as_ref().is_some_and(|pod| pod.ran)
    }

    pub(super) fn is_pod_ready(&self) -> bool {
        self.pod.as_ref().is_some_and(|pod| pod.ready)
    }

    pub(super) fn is_pod_terminating(&self) -> bool {
        self.pod.as_ref().is_some_and(|pod| pod.deleting)
    }

    pub(super) fn pod_uid(&self) -> Option<String> {
        self.pod.as_ref().map(|pod| pod.uid.clone())
    }

    pub(super) fn pvc_uid(&self) -> Option<String> {
        self.pvc.as_ref().map(|pvc| pvc.uid.clone())
    }

    /// Returns whether the member ran during `task` before its hold, and still has its volume.
    pub(super) fn was_stopped_by(&self, task: &str) -> bool {
        let was_running = self
            .instruction_of(task)
            .is_some_and(|hold| hold.was_running);
        was_running && !self.is_volume_lost()
    }

    /// Returns the pod that the instruction replaces, while it exists.
    pub(super) fn replaced_pod(&self, task: &str) -> Option<&RemovableObject> {
        let uid = self.instruction_of(task)?.pod.as_ref()?;
        self.pod.as_ref().filter(|pod| pod.uid == *uid)
    }

    /// Returns the PVC that the instruction replaces, while it exists.
    pub(super) fn replaced_pvc(&self, task: &str) -> Option<&RemovableObject> {
        let uid = self.instruction_of(task)?.volume.as_ref()?;
        self.pvc.as_ref().filter(|pvc| pvc.uid == *uid)
    }

    pub(super) fn is_stopping(&self, task: &str) -> bool {
        self.replaced_pod(task).is_some()
    }

    pub(super) fn is_being_replaced(&self, task: &str) -> bool {
        self.replaced_pod(task).is_some() || self.replaced_pvc(task).is_some()
    }
}

impl RemovableObject {
    fn from_metadata(metadata: &ObjectMeta) -> Self {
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
    let status = pod.status.as_ref();
    let containers = status.and_then(|status| status.container_statuses.as_deref());

    containers
        .unwrap_or_default()
        .iter()
        .flat_map(|container| container.state.iter().chain(&container.last_state))
        .any(|state| state.running.is_some() || state.terminated.is_some())
}
