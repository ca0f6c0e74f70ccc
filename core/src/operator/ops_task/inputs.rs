//! The inputs of the task decision: the Etcd, its task queue, and the connection settings of its sidecars.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Secret;

use super::failure::TaskFailure;
use super::task::{Kind, Operation, Purpose, Stage, Task};
use crate::api::conditions::{self, Truth, find};
use crate::api::{Condition, Etcd, EtcdStatus, Int32, UpgradeStatus};
use crate::operator::render::{Source, SpecError};
use crate::operator::status::scale_in_blocker::ScaleInBlocker;
use crate::problem::Diagnostic as _;
use crate::upgrade::StatusPhase;

/// The StatefulSet volume that contains the sidecars' CA.
pub const CA_VOLUME: &str = "backup-restore-ca";
const DEFAULT_SIDECAR_PORT: u16 = 8080;
/// Phases of an upgrade in which members are restarted.
const ROLLING_PHASES: [&str; 2] = ["Rolling", "PuttingBack"];
/// The phase of an upgrade that resumes automatically.
const WAITING_PHASE: &str = "Waiting";

/// The result of fetching a task's Etcd.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EtcdLookup {
    Missing {
        namespace: String,
        name: String,
    },
    /// The operator lacks the RBAC permission. Contains the API server's error.
    Forbidden(String),
    /// The object cannot be deserialized. Contains the error.
    Unreadable(String),
    Found(Cluster),
}

/// The properties of an Etcd that tasks depend on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cluster {
    name: String,
    lifecycle: Lifecycle,
    replicas: i64,
    /// Whether the etcd cluster also has members of another Etcd.
    shared: bool,
    /// Whether the Etcd has a backup store.
    pub store: bool,
    /// The status and details of the condition `Ready`, unless it is `True`.
    not_ready: Option<(String, String)>,
    port: Result<(), i64>,
    /// Whether a rolling update or a scale-in is in progress.
    pub rolling: bool,
    pub(super) needs: Needs,
    pub sidecar: Sidecar,
}

/// What an Etcd urgently needs, and a running task can block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Needs {
    /// The database is full.
    pub(super) space: bool,
    /// An upgrade or a hibernation waits for its snapshot.
    pub(super) snapshot: bool,
    /// A scale-in waits for a task, and not all pods are ready.
    pub(super) scale_in: bool,
}

impl Needs {
    fn of(etcd: &Etcd) -> Self {
        let status = etcd.status.as_ref();
        let unmet = |kind| find(status?, kind).filter(|it| it.status == Truth::False.word());
        let phase = status.and_then(|it| it.upgrade.as_ref()?.phase.as_deref());
        let count = |pods: Option<Int32>| pods.map_or(0, |it| it.0);
        let awaits_task = ScaleInBlocker::Task(String::new()).code();
        Self {
            space: unmet(conditions::Kind::DatabaseSpaceAvailable).is_some(),
            snapshot: phase.and_then(StatusPhase::read) == Some(StatusPhase::Snapshot)
                || etcd.spec.replicas.0 == 0,
            scale_in: status.is_some_and(|it| count(it.ready_replicas) < count(it.replicas))
                && unmet(conditions::Kind::ScaleOperationComplete)
                    .is_some_and(|it| it.reason == awaits_task),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lifecycle {
    Running,
    Hibernated,
    Deleting,
}

/// The connection settings of an Etcd's sidecars.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sidecar {
    pub namespace: String,
    /// The name of the Etcd.
    pub etcd: String,
    pub port: u16,
    /// The Secret keys that may contain the CA, in order of preference. `None` if TLS is disabled.
    pub ca_keys: Option<Vec<String>>,
    /// The addresses of externally managed members.
    pub addresses: Vec<String>,
}

/// Another task of the same Etcd.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Queued {
    pub created: jiff::Timestamp,
    pub name: String,
    pub queue: Queue,
    pub purpose: Purpose,
}

impl Queued {
    /// Repairs come first. Other tasks may be waiting for a member, or for a rolling update that needs the repair.
    fn position(&self) -> (bool, jiff::Timestamp, &str) {
        (self.purpose != Purpose::Repair, self.created, &self.name)
    }
}

/// The state of a task in its Etcd's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Queue {
    /// The task is waiting for the execution slot.
    Waiting,
    /// The task holds the execution slot.
    Running,
    /// The task has finished or will never run.
    Out,
}

impl Cluster {
    pub fn of(object: &Etcd) -> Self {
        let metadata = &object.metadata;
        let name = metadata.name.clone().unwrap_or_default();
        let spec = object.expanded_spec();
        let backup = &spec.backup;
        let port = backup
            .port
            .map_or(i64::from(DEFAULT_SIDECAR_PORT), |port| port.0);
        let number = u16::try_from(port).ok().filter(|it| *it > 0);
        let status = object.status.as_ref();
        let upgrade = status.and_then(|it| it.upgrade.as_ref());
        let conditions = status.and_then(|it| it.conditions.as_deref());
        // An Etcd that is about to hibernate can still take a snapshot.
        let serves = status.is_some_and(|it| it.ready_replicas.is_some_and(|it| it.0 > 0));
        let lifecycle = if metadata.deletion_timestamp.is_some() {
            Lifecycle::Deleting
        } else if object.spec.replicas.0 == 0 && !serves {
            Lifecycle::Hibernated
        } else {
            Lifecycle::Running
        };
        Self {
            lifecycle,
            replicas: object.spec.replicas.0,
            shared: !Source::of(object).is_empty(),
            store: backup.store.is_some(),
            not_ready: not_ready(conditions.unwrap_or_default()),
            port: number.map(drop).ok_or(port),
            rolling: upgrade.is_some_and(rolling) || status.is_some_and(is_scaling_in),
            needs: Needs::of(object),
            sidecar: Sidecar {
                namespace: metadata.namespace.clone().unwrap_or_default(),
                etcd: name.clone(),
                addresses: object
                    .spec
                    .externally_managed_member_addresses
                    .clone()
                    .unwrap_or_default(),
                port: number.unwrap_or(DEFAULT_SIDECAR_PORT),
                ca_keys: backup
                    .tls
                    .as_ref()
                    .map(|tls| ca_keys(tls.ca.data_key.as_deref())),
            },
            name,
        }
    }
}

/// Returns whether a member may be restarted at any moment. This includes a started update that is waiting for a member
/// to become healthy: it would resume at the same moment as a task that waits for the same member.
fn rolling(upgrade: &UpgradeStatus) -> bool {
    let phase = upgrade.phase.as_deref().unwrap_or_default();
    let record = upgrade.record.as_ref();
    let started = record.is_some_and(|it| it.touched || it.current.is_some());
    // An upgrade restarts no member during a NOSPACE alarm, and only maintenance can end that alarm.
    let awaits_alarm = upgrade.reason.as_deref() == Some("AlarmActive")
        && record.is_some_and(|it| it.current.is_none());
    ROLLING_PHASES.contains(&phase) || phase == WAITING_PHASE && started && !awaits_alarm
}

/// Returns whether members are being removed permanently.
fn is_scaling_in(status: &EtcdStatus) -> bool {
    let scaling = find(status, conditions::Kind::ScaleOperationComplete);
    scaling.is_some_and(|it| {
        it.status == "False"
            && ["ScalingIn", "BootstrapMembersRemoval"].contains(&it.reason.as_str())
    })
}

fn not_ready(conditions: &[Condition]) -> Option<(String, String)> {
    let Some(ready) = conditions.iter().find(|it| it.kind == "Ready") else {
        return Some(("not set yet".to_owned(), String::new()));
    };
    (ready.status != "True").then(|| {
        let why = format!(" ({}: {})", ready.reason, ready.message);
        (ready.status.clone(), why)
    })
}

fn ca_keys(data_key: Option<&str>) -> Vec<String> {
    match data_key.filter(|it| !it.is_empty()) {
        Some(key) => vec![key.to_owned()],
        None => any_ca_keys(),
    }
}

/// Returns the Secret keys to try if `dataKey` is not set. etcd-druid reads `bundle.crt` for tasks, but renders
/// `ca.crt` everywhere else.
pub fn any_ca_keys() -> Vec<String> {
    vec!["bundle.crt".to_owned(), "ca.crt".to_owned()]
}

impl EtcdLookup {
    /// Returns the cluster if it meets the preconditions of the operation.
    pub(super) fn check_preconditions(
        &self,
        operation: &Operation,
    ) -> Result<&Cluster, TaskFailure> {
        let cluster = match self {
            Self::Missing { namespace, name } => {
                return Err(TaskFailure::EtcdMissing {
                    namespace: namespace.clone(),
                    name: name.clone(),
                });
            }
            Self::Forbidden(why) => {
                return Err(TaskFailure::Forbidden {
                    what: "Etcds".to_owned(),
                    why: why.clone(),
                });
            }
            Self::Unreadable(why) => return Err(TaskFailure::EtcdUnreadable(why.clone())),
            Self::Found(cluster) => cluster,
        };
        let name = cluster.name.clone();
        // Maintenance checks member health itself and needs no backups. Snapshot compaction needs only the backup store
        // and a sidecar that reports the result.
        let (needs_store, needs_ready) = match &operation.kind {
            Kind::Snapshot(_) | Kind::Verification { .. } => (true, true),
            Kind::SnapshotCompaction => (true, false),
            Kind::Maintenance(_) | Kind::Replacement(_) | Kind::CaRotation(_) => (false, false),
            Kind::Recovery(recovery) => (recovery.restore.is_some(), false),
        };
        let recovers = matches!(operation.kind, Kind::Recovery(_));
        let restores = recovers && needs_store;
        if (recovers || !needs_store) && !cluster.sidecar.addresses.is_empty() {
            return Err(TaskFailure::Spec(SpecError::ExternalMembers));
        }
        if restores && cluster.shared {
            return Err(TaskFailure::Spec(SpecError::ExistingCluster));
        }
        if restores && cluster.replicas == 0 {
            return Err(TaskFailure::Hibernated(name));
        }
        match cluster.lifecycle {
            Lifecycle::Deleting => return Err(TaskFailure::EtcdDeleting(name)),
            Lifecycle::Running | Lifecycle::Hibernated if needs_store && !cluster.store => {
                return Err(TaskFailure::NoStore(name));
            }
            Lifecycle::Hibernated => return Err(TaskFailure::Hibernated(name)),
            Lifecycle::Running => {}
        }
        if let Some((status, why)) = cluster.not_ready.clone().filter(|_| needs_ready) {
            return Err(TaskFailure::NotReady { name, status, why });
        }
        if let Err(port) = cluster.port {
            return Err(TaskFailure::Port { name, port });
        }
        Ok(cluster)
    }
}

impl Task {
    /// Returns whether the task applies to this Etcd of its namespace. A recovery also applies to a joined Etcd.
    fn covers(&self, etcd: &str) -> bool {
        let joined = self
            .status
            .result
            .as_ref()
            .and_then(|it| it.joined_etcd.as_ref()?.split_once('/'));
        self.etcd.as_deref() == Some(etcd) || joined == Some((self.namespace.as_str(), etcd))
    }

    /// Returns the task's queue entry. `held` means that this process has given the task the execution slot, which the
    /// status may not show yet.
    pub fn queued(&self, held: bool) -> Queued {
        let queue = match self.stage {
            Stage::Finished { .. } | Stage::Unreadable if !held => Queue::Out,
            Stage::Waiting if !held && (self.deleting || self.wanted.is_err()) => Queue::Out,
            Stage::Waiting if !held => Queue::Waiting,
            Stage::Waiting
            | Stage::InProgress { .. }
            | Stage::Finished { .. }
            | Stage::Unreadable => Queue::Running,
        };
        Queued {
            created: self.created,
            name: self.name.clone(),
            queue,
            purpose: self
                .wanted
                .as_ref()
                .map_or(Purpose::Other, |it| Purpose::of(&it.kind)),
        }
    }
}

/// Returns the Etcd's running maintenance, recovery or replacement, which has exclusive access to the members.
pub fn task_operating_on_members<'a>(
    etcd: &str,
    tasks: impl IntoIterator<Item = &'a Task>,
) -> Option<&'a str> {
    let works = |task: &&Task| {
        let on_members = task.wanted.as_ref().is_ok_and(|it| match it.kind {
            Kind::Maintenance(_) | Kind::Recovery(_) | Kind::Replacement(_) => true,
            Kind::Snapshot(_)
            | Kind::SnapshotCompaction
            | Kind::CaRotation(_)
            | Kind::Verification { .. } => false,
        });
        task.covers(etcd) && on_members && task.is_in_progress()
    };
    let mut all = tasks.into_iter().filter(works);
    all.next().map(|it| it.name.as_str())
}

/// Returns the Etcd's running recovery or replacement. No other controller may touch a member meanwhile.
pub fn recovering<'a>(etcd: &str, tasks: impl IntoIterator<Item = &'a Task>) -> Option<&'a str> {
    let works = |task: &&Task| {
        let replaces = matches!(&task.wanted, Ok(it) if matches!(it.kind, Kind::Replacement(_)));
        task.covers(etcd) && (task.recovers || replaces) && task.is_in_progress()
    };
    let mut all = tasks.into_iter().filter(works);
    all.next().map(|it| it.name.as_str())
}

/// Returns the pod name or member name in the Etcd's running replacement.
pub fn replaced_member<'a>(etcd: &str, tasks: &'a [Task]) -> Option<&'a str> {
    let mut running = tasks
        .iter()
        .filter(|it| it.covers(etcd) && it.is_in_progress());
    running.find_map(|task| {
        let Kind::Replacement(member) = &task.wanted.as_ref().ok()?.kind else {
            return None;
        };
        Some(member.as_str())
    })
}

/// Returns the task that holds the Etcd's execution slot.
pub fn under_way<'a>(etcd: &str, tasks: impl IntoIterator<Item = &'a Task>) -> Option<&'a str> {
    let runs = |task: &&Task| {
        task.etcd.as_deref() == Some(etcd) && task.queued(false).queue == Queue::Running
    };
    let mut all = tasks.into_iter().filter(runs);
    all.next().map(|it| it.name.as_str())
}

/// Returns the task that `task` waits for: the closest waiting task ahead of it, or else the running task.
pub(super) fn predecessor<'a>(task: &Task, others: &'a [Queued]) -> Option<&'a Queued> {
    let own = task.queued(false);
    let of = |queue: Queue| others.iter().filter(move |it| it.queue == queue);
    of(Queue::Waiting)
        .filter(|it| it.position() < own.position())
        .max_by_key(|it| it.position())
        .or_else(|| of(Queue::Running).max_by_key(|it| it.position()))
}

/// Returns the tasks to reconcile when `task` leaves the queue: the head of the queue and the successor of `task`.
pub fn next_in_line<'a>(task: &Task, others: &'a [Queued]) -> Vec<&'a Queued> {
    let own = task.queued(false);
    let waiting = || others.iter().filter(|it| it.queue == Queue::Waiting);
    let first = waiting().min_by_key(|it| it.position());
    let after = waiting()
        .filter(|it| it.position() > own.position())
        .min_by_key(|it| it.position());
    let same = first == after;
    first.into_iter().chain(after.filter(|_| !same)).collect()
}

/// Returns the name of the Secret with the sidecars' CA. It is read from the live StatefulSet, because the spec may not
/// be applied yet.
pub fn ca_secret(stateful_set: &StatefulSet) -> Result<String, TaskFailure> {
    let template = stateful_set.spec.as_ref().map(|it| &it.template);
    let pod = template.and_then(|it| it.spec.as_ref());
    let volumes = pod.and_then(|it| it.volumes.as_deref());
    let volume = volumes
        .unwrap_or_default()
        .iter()
        .find(|it| it.name == CA_VOLUME);
    volume
        .and_then(|it| it.secret.as_ref()?.secret_name.clone())
        .ok_or_else(|| {
            let name = stateful_set.metadata.name.as_deref().unwrap_or_default();
            TaskFailure::CaUnnamed(format!(
                "StatefulSet {name} has no Secret volume {CA_VOLUME}"
            ))
        })
}

/// Returns the CA bundle under the first of `keys` that the Secret has.
pub fn ca_certificates(secret: &Secret, keys: &[String]) -> Result<Vec<u8>, TaskFailure> {
    let data = secret.data.as_ref();
    let found = keys.iter().find_map(|key| data?.get(key));
    found
        .map(|it| it.0.clone())
        .ok_or_else(|| TaskFailure::CaKey {
            secret: secret.metadata.name.clone().unwrap_or_default(),
            keys: keys.join(" or "),
        })
}
