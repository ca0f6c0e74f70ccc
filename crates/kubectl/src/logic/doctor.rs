//! `kubectl druid doctor`: diagnoses one Etcd and recommends actions.
//!
//! [`diagnose`] builds a [`Report`] from [`DoctorInputs`]. Each problem is a [`Finding`] with evidence and a remedy. A
//! check that could not run is a [`Gap`], and never counts as passed. The state of the members, the service and the backups
//! comes from [`druid_operator_core::assessment`], as the operator's conditions do.

mod availability;
pub(crate) mod backups;
mod certificates;
mod cluster;
mod corruption;
mod data_loss;
mod databases;
mod election;
mod events;
mod finding;
mod judge;
mod members;
mod network;
mod orders;
pub(crate) mod page;
mod pod;
pub(crate) mod remedy;
mod secrets;
mod store_access;
mod tasks;
mod upgrade;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};

use druid_api::{EtcdOpsTask, Time};
use druid_backup_core::access::Access;
use druid_backup_core::catalog::Catalog;
use druid_operator_core::pods::ready;
use druid_operator_core::status::Lookup;
use druid_upgrade::etcd::cluster::{Answered, ClusterState};
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::version::KnownIssue;
use druid_upgrade::problem::Severity;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Event, PersistentVolumeClaim, Pod};
use serde::Serialize;

pub use self::backups::{Backups, Covered};
pub use self::certificates::{Certificate, Expiry};
pub use self::cluster::Cluster;
pub use self::databases::Database;
pub use self::events::WarningEvent;
pub use self::finding::{AbsentPod, BackupFault, EvidenceSource, Finding, OrderingTask, Repair};
pub use self::members::Member;
pub use self::remedy::Act;
pub use self::secrets::ReferencedSecret;
pub use super::role::Role;
use crate::logic::no_catalog::NoCatalog;
use crate::logic::{EtcdObject, Progress, TaskRow};

/// Every input that takes a request keeps its error, so that no failure looks like a passed check.
#[derive(Clone, Debug)]
pub struct DoctorInputs {
    pub etcd: EtcdObject,
    /// Why the fields that the Etcd's CRD prunes could not be read from the state ConfigMap.
    pub state_error: Option<String>,
    /// `Missing` is treated as an empty list, here and in the other lookups.
    pub pods: Lookup<Vec<Pod>>,
    /// All PVCs in the namespace.
    pub pvcs: Lookup<Vec<PersistentVolumeClaim>>,
    /// The member Leases and the snapshot Leases.
    pub leases: Lookup<Vec<Lease>>,
    /// The leader election Leases that may belong to the Etcd's operator.
    pub election_leases: Lookup<Vec<Lease>>,
    /// The certificates that the pods mount.
    pub certificates: Vec<Certificate>,
    /// The Secret of the sidecars' certificate and the name that the operator verifies, if the certificate lacks that name.
    pub missing_name: Lookup<(String, String)>,
    /// All tasks in the namespace.
    pub tasks: Lookup<Vec<EtcdOpsTask>>,
    /// The tasks in the namespace that do not parse, each with the error.
    pub unreadable_tasks: BTreeMap<String, String>,
    /// All Warning Events in the namespace.
    pub events: Lookup<Vec<Event>>,
    /// The responses of the members that could be queried.
    pub live: Option<ClusterState>,
    /// The members that could not be queried, each with the error.
    pub unasked: BTreeMap<MemberName, String>,
    /// The members whose sidecar cannot reach the API server, each with the error.
    pub api_server_errors: BTreeMap<MemberName, String>,
    /// Excess access to the backup store, as detected by a sidecar.
    pub access: Lookup<Access>,
    pub has_several_nodes: Lookup<bool>,
    /// The listing of the backup store.
    pub catalog: Result<Catalog, NoCatalog>,
    /// The referenced Secrets that the spec in effect needs.
    pub secrets: Vec<ReferencedSecret>,
    /// The optional checks that RBAC has denied.
    pub forbidden: Vec<OptionalCheck>,
}

/// A check that needs a permission which a role for diagnosis may lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OptionalCheck {
    Operator,
    Nodes,
    Pvcs,
}

impl OptionalCheck {
    fn why_skipped(self) -> &'static str {
        match self {
            Self::Operator | Self::Nodes => "this needs permissions outside the namespace",
            Self::Pvcs => "this needs the permission to list PVCs",
        }
    }
}

impl DoctorInputs {
    /// Replaces the errors of the store queries if no pod is ready. They would suggest a `NetworkPolicy` as the cause.
    #[must_use]
    pub fn with_cause_of_failed_queries(mut self) -> Self {
        const CAUSE: &str = "no sidecar responds, and no pod is ready";

        if !matches!(&self.pods, Lookup::Found(pods) if !pods.iter().any(ready)) {
            return self;
        }
        if let Err(NoCatalog::Unreachable(why)) = &mut self.catalog {
            CAUSE.clone_into(why);
            if let Lookup::Unknown(why) = &mut self.access {
                CAUSE.clone_into(why);
            }
        }
        self
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum OverallHealth {
    Healthy,
    /// At least one finding is critical or a warning.
    Action,
    /// No problem was found, but some checks could not run.
    Unknown,
}

/// A check that could not run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Gap {
    pub what: String,
    pub why: String,
}

impl Gap {
    fn new(what: &str, why: impl Into<String>) -> Self {
        Self {
            what: what.to_owned(),
            why: why.into(),
        }
    }
}

/// The result of a check: a finding, a pass, or the reason why the check could not run.
type CheckResult = Result<Option<(Finding, EvidenceSource)>, Gap>;

/// A finding as it appears in the output.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Diagnosis {
    #[serde(skip)]
    pub finding: Finding,
    pub code: &'static str,
    pub severity: Severity,
    pub what: String,
    pub known_from: String,
    /// The steps to take, in order.
    pub remedy: Vec<Act>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    pub namespace: String,
    pub name: String,
    pub at: Time,
    pub verdict: OverallHealth,
    /// Sorted by urgency.
    pub findings: Vec<Diagnosis>,
    pub unknown: Vec<Gap>,
    /// The optional checks that did not run. They do not affect the verdict.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<Gap>,
    /// The activity during which clients are not served as planned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub planned_outage: Option<String>,
    /// Whether any member could be queried.
    pub members_asked: bool,
    /// The desired number of members; 0 while hibernated.
    pub replicas: i64,
    /// Whether the cluster has moved to another Etcd, so that this one can never start again.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub retired: bool,
    pub members: Vec<Member>,
    pub cluster: Cluster,
    /// Bugs and vulnerabilities of the members' etcd versions. They do not affect the verdict.
    pub known_issues: BTreeSet<KnownIssue>,
    /// `None` without a backup store.
    pub backups: Option<Backups>,
    pub databases: Answered<Vec<Database>>,
    pub certificates: Vec<Expiry>,
    /// The current or most recent upgrade.
    pub upgrade: Option<Progress>,
    pub tasks: Answered<Vec<TaskRow>>,
    /// The latest Warning Events of this Etcd and its pods.
    pub events: Answered<Vec<WarningEvent>>,
}

pub fn diagnose(observed: &DoctorInputs, now: Timestamp) -> Report {
    judge::report(observed, now)
}

/// Converts a lookup, and treats a missing object as empty.
fn answered<T: Clone + Default>(sought: &Lookup<T>) -> Answered<T> {
    match sought {
        Lookup::Found(it) => Answered::Known(it.clone()),
        Lookup::Missing => Answered::Known(T::default()),
        Lookup::Unknown(why) => Answered::Unknown(why.clone()),
    }
}
