//! `kubectl druid doctor`: everything about one Etcd, and what to do first.
//!
//! [`diagnose`] makes a [`Report`] of [`DoctorInputs`]. What is wrong is a [`Finding`], with how it
//! is known and what mends it; what could not be found out is a [`Gap`], and is never taken for
//! good.

pub(crate) mod backups;
mod certificates;
mod cluster;
mod databases;
mod events;
mod finding;
mod judge;
mod members;
mod orders;
pub(crate) mod page;
mod pod;
pub(crate) mod remedy;
mod tasks;
mod upgrade;

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Event, Pod};
use serde::Serialize;

pub use self::backups::{Backups, Covered};
pub use self::certificates::{Certificate, Expiry};
pub use self::cluster::Cluster;
pub use self::databases::Database;
pub use self::events::WarningEvent;
pub use self::finding::{EvidenceSource, Finding, OrderingTask};
pub use self::members::{Member, Role};
pub use self::remedy::Act;
use crate::api::{EtcdOpsTask, Time};
use crate::backup::access::Access;
use crate::etcd::cluster::{Answered, ClusterState};
use crate::etcd::member::MemberName;
use crate::etcd::version::KnownIssue;
use crate::kubectl::{EtcdObject, Progress, TaskRow};
use crate::operator::status::Lookup;
use crate::problem::Severity;

/// The objects and answers that it is judged by.
#[derive(Clone, Debug)]
pub struct DoctorInputs {
    /// The Etcd.
    pub etcd: EtcdObject,
    /// Its pods. `Missing` is as good as none, here and below.
    pub pods: Lookup<Vec<Pod>>,
    /// Its Leases: those of members, and those of snapshots.
    pub leases: Lookup<Vec<Lease>>,
    /// The certificates that its pods are given.
    pub certificates: Vec<Certificate>,
    /// The tasks of its namespace.
    pub tasks: Lookup<Vec<EtcdOpsTask>>,
    /// The warnings of its namespace.
    pub events: Lookup<Vec<Event>>,
    /// What the members answered, those of them that could be asked.
    pub live: Option<ClusterState>,
    /// The others, and why not.
    pub unasked: BTreeMap<MemberName, String>,
    /// Who may do more with the store than is needed, as a sidecar found out.
    pub access: Access,
}

/// The result in a word.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum OverallHealth {
    /// All that was looked at is well.
    Healthy,
    /// There is something to do.
    Action,
    /// Nothing to do was found, and not everything could be looked at.
    Unknown,
}

/// Something that was asked for and could not be found out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Gap {
    /// What.
    pub what: String,
    /// Why not.
    pub why: String,
}

/// A finding, as people and programs read it.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Diagnosis {
    /// The finding itself.
    #[serde(skip)]
    pub finding: Finding,
    /// A stable name of it.
    pub code: &'static str,
    /// How urgent it is.
    pub severity: Severity,
    /// What is wrong.
    pub what: String,
    /// How it is known.
    pub known_from: String,
    /// What to do, one after the other.
    pub remedy: Vec<Act>,
}

/// Everything about one Etcd.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// When it was looked at.
    pub at: Time,
    /// What it adds up to.
    pub verdict: OverallHealth,
    /// What to do, the most urgent first.
    pub findings: Vec<Diagnosis>,
    /// What could not be found out.
    pub unknown: Vec<Gap>,
    /// Whether the members themselves were asked.
    pub members_asked: bool,
    /// How many members there are to be; 0 while it is hibernated.
    pub replicas: i64,
    /// The members.
    pub members: Vec<Member>,
    /// What they are together.
    pub cluster: Cluster,
    /// Bugs and vulnerabilities of the members' etcd versions. They do not affect the verdict.
    pub known_issues: BTreeSet<KnownIssue>,
    /// The backups; nothing without a store.
    pub backups: Option<Backups>,
    /// The databases, member by member.
    pub databases: Answered<Vec<Database>>,
    /// When certificates expire.
    pub certificates: Vec<Expiry>,
    /// The upgrade that is under way or was the last.
    pub upgrade: Option<Progress>,
    /// The tasks of this Etcd that are kept.
    pub tasks: Answered<Vec<TaskRow>>,
    /// The newest warnings about this Etcd and its pods.
    pub events: Answered<Vec<WarningEvent>>,
}

/// Judges everything that was looked at.
pub fn diagnose(observed: &DoctorInputs, now: Timestamp) -> Report {
    judge::report(observed, now)
}

/// What was looked for; what is not there is empty.
fn answered<T: Clone + Default>(sought: &Lookup<T>) -> Answered<T> {
    match sought {
        Lookup::Found(it) => Answered::Known(it.clone()),
        Lookup::Missing => Answered::Known(T::default()),
        Lookup::Unknown(why) => Answered::Unknown(why.clone()),
    }
}
