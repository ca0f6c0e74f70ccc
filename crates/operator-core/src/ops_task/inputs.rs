//! The inputs of the task decision: the Etcd and the connection settings of its sidecars.

use druid_api::conditions::{self, Truth, find};
use druid_api::{Condition, Etcd};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Secret;

use super::failure::TaskFailure;
use super::kind::{Kind, Operation};
use super::policy::Requirement;
use crate::arbiter::{Activity, Arbiter, Claim, Grants};
use crate::assessment::QUORUM_NOT_FORMED;
use crate::render::{Source, SpecError};
use crate::status::auth;

/// The StatefulSet volume that contains the sidecars' CA.
pub const CA_VOLUME: &str = "backup-restore-ca";
const DEFAULT_SIDECAR_PORT: u16 = 8080;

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
    not_ready: Option<Box<NotReady>>,
    port: Result<(), i64>,
    /// Whether the condition `DatabaseSpaceAvailable` is false.
    is_full: bool,
    /// Why druid could not restart or add a member that it stops.
    denial: Option<String>,
    pub(super) grants: Grants,
    pub sidecar: Sidecar,
}

/// The condition `Ready`, unless it is `True`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct NotReady {
    status: String,
    /// The reason and the message in parentheses, or an empty string.
    why: String,
    /// Whether the Etcd is likely to become ready without help.
    is_starting: bool,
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

impl Cluster {
    /// Adds the grants from the state ConfigMap.
    #[must_use]
    pub fn with_grants(self, grants: Grants) -> Self {
        Self { grants, ..self }
    }

    pub(super) fn arbiter(&self, tasks: &[Claim], now: Timestamp) -> Arbiter {
        let tasks = tasks.iter().map(|it| Claim {
            is_urgent: it.is_urgent || self.is_full && it.activity == Activity::Maintenance,
            ..it.clone()
        });
        Arbiter::new(&self.grants, tasks, now)
    }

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
            not_ready: not_ready(conditions.unwrap_or_default()).map(Box::new),
            port: number.map(drop).ok_or(port),
            is_full: status
                .and_then(|it| find(it, conditions::Kind::DatabaseSpaceAvailable))
                .is_some_and(Condition::is_false),
            // Without quorum, no login can confirm a corrected Secret, so an earlier denial must not block the recovery.
            denial: status
                .and_then(auth::denial)
                .filter(|_| serves || spec.auth.is_none()),
            grants: Grants::default(),
            sidecar: Sidecar {
                namespace: metadata.namespace.clone().unwrap_or_default(),
                etcd: name.clone(),
                addresses: object
                    .spec
                    .external_addresses()
                    .map_or_default(|it| it.addresses.to_vec()),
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

fn not_ready(conditions: &[Condition]) -> Option<NotReady> {
    let Some(ready) = conditions.iter().find(|it| it.kind == "Ready") else {
        return Some(NotReady {
            status: "not set yet".to_owned(),
            why: String::new(),
            is_starting: true,
        });
    };

    (!ready.is_true()).then(|| NotReady {
        status: ready.status.clone(),
        why: format!(" ({}: {})", ready.reason, ready.message),
        // A quorum that has not formed in time may still wait for its volumes or images.
        is_starting: ready.truth() == Truth::Unknown || ready.reason == QUORUM_NOT_FORMED,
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
    /// Returns whether the operation has to wait for the Etcd to start.
    pub(super) fn must_start_before(&self, operation: &Operation) -> bool {
        let Self::Found(cluster) = self else {
            return false;
        };

        let requires = operation.kind.policy().requires;
        let is_starting = cluster.not_ready.as_ref().is_some_and(|it| it.is_starting);
        is_starting && requires.contains(&Requirement::Started)
    }

    /// Returns the cluster if it meets the preconditions of the operation.
    pub(super) fn check_preconditions(
        &self,
        operation: &Operation,
        has_started: bool,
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
        let policy = operation.kind.policy();
        let requires = |it| policy.requires.contains(&it);
        let (needs_store, needs_ready) =
            (requires(Requirement::Store), requires(Requirement::Ready));
        if requires(Requirement::Pods) && !cluster.sidecar.addresses.is_empty() {
            return Err(TaskFailure::Spec(SpecError::ExternalMembers));
        }
        if requires(Requirement::NoMove) && cluster.shared {
            return Err(TaskFailure::Spec(SpecError::ExistingCluster));
        }
        // A requested hibernation waits for a task that has stopped the members, so that task must be able to resume.
        let resumes = has_started && matches!(operation.kind, Kind::Recovery(_));
        if policy.activity == Activity::Restore && cluster.replicas == 0 && !resumes {
            return Err(TaskFailure::Hibernated(name));
        }
        match cluster.lifecycle {
            Lifecycle::Deleting => return Err(TaskFailure::EtcdDeleting(name)),
            Lifecycle::Running | Lifecycle::Hibernated if needs_store && !cluster.store => {
                return Err(TaskFailure::NoStore(name));
            }
            Lifecycle::Hibernated if !resumes => return Err(TaskFailure::Hibernated(name)),
            Lifecycle::Running | Lifecycle::Hibernated => {}
        }
        if needs_ready && let Some(not_ready) = cluster.not_ready.clone() {
            let NotReady { status, why, .. } = *not_ready;
            return Err(TaskFailure::NotReady { name, status, why });
        }
        if let Some(why) = &cluster.denial
            && !has_started
            && matches!(operation.kind, Kind::Recovery(_) | Kind::Replacement(_))
        {
            return Err(TaskFailure::AccessDenied(why.clone()));
        }
        if let Err(port) = cluster.port {
            return Err(TaskFailure::Port { name, port });
        }
        Ok(cluster)
    }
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
