//! Everything that the versions of an Etcd depend on.

use druid_upgrade::etcd::version::{Minor, Version};
use druid_upgrade::{Phase, Record};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;

use crate::etcds::catalog::Catalog;
use crate::etcds::predecessor::Predecessor;
use crate::etcds::revisions::RevisionHistory;
use crate::gates::Gates;
use crate::render::Spec;

/// The settings, the observation and the stored state of one Etcd.
#[derive(Clone, Copy, Debug)]
pub struct VersionInputs<'a> {
    pub spec: &'a Spec,
    pub catalog: Catalog<'a>,
    /// The operator's `controllers.etcd.etcdVersion`.
    pub minor: Option<Minor>,
    /// The operator's feature gates.
    pub gates: Gates,
    /// What is approved in this reconcile.
    pub approval: Approval,

    pub set: Option<&'a StatefulSet>,
    pub pods: &'a [&'a Pod],
    /// The version of each member that answers. If none does, [`VersionEvidence::inherited_version`].
    pub running: &'a [Version],
    pub evidence: VersionEvidence,

    pub revisions: &'a RevisionHistory,
    /// The last attempt.
    pub record: Option<&'a Record>,
    /// The cluster that a recreated Etcd continues.
    pub predecessor: Option<&'a Predecessor>,
    /// The target of the previous reconcile.
    pub last_approved: Option<Version>,
    /// The version that the members ran under etcd-druid.
    pub taken_over: Option<Version>,
}

/// Evidence that is read once, at the start of a reconcile.
#[derive(Clone, Copy, Debug, Default)]
pub struct VersionEvidence {
    /// During a takeover, the etcd version that etcd-druid's objects show.
    pub inherited_version: Option<Version>,
    /// Whether no member ever started, and the Etcd is to be created with another version.
    pub is_bootstrapping_again: bool,
    /// The version that the members reported for the template's image.
    pub reported_version: Option<Version>,
}

/// Which changes of the operator's configuration are approved for an Etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Approval {
    /// None: reconciliation is manual.
    Manual,
    /// All but a replaced patch version: reconciliation is automatic, but would bypass a rollout's waves and windows.
    OutsideRollout,
    /// All that follow from a requested version: reconciliation is automatic.
    Automatic,
    /// All: the Etcd has the reconcile annotation, or a rollout schedules it.
    Granted,
}

impl<'a> VersionInputs<'a> {
    /// Returns the last attempt, unless it is done.
    pub(super) fn unfinished(&self) -> Option<&'a Record> {
        self.record.filter(|record| record.phase != Phase::Done)
    }
}
