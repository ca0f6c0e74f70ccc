//! The observed state of an Etcd: its Kubernetes objects and the responses of its members.

use std::collections::BTreeMap;

use druid_etcd::observe::Survey;
use druid_operator_core::pod_blocker::PodBlocker;
use druid_operator_core::status::{Lookup, PvcWarning};
use druid_operator_core::tls::Handshakes;

use super::objects::ClusterObjects;
use crate::etcds::members::clients::Certificates;

/// Everything here is read live. Watches only trigger reconciles.
pub(crate) struct ObservedCluster {
    pub(crate) objects: ClusterObjects,
    /// The unbound PVCs of unscheduled pods, with their warnings.
    pub(crate) pvcs: Lookup<BTreeMap<String, Vec<PvcWarning>>>,
    /// The pods that are denied or unschedulable, by name.
    pub(crate) pod_blockers: BTreeMap<String, PodBlocker>,
    pub(crate) certificates: Certificates,
    pub(crate) survey: Survey,
    /// Whether the survey went through the members' Leases.
    pub(super) is_relayed: bool,
}

impl ObservedCluster {
    /// Returns whether no member responded over the direct route, or that route is known to be blocked.
    pub(crate) fn is_unreachable(&self) -> bool {
        self.is_relayed || self.survey.etcd.answers().next().is_none()
    }

    pub(crate) fn handshakes(&self) -> Handshakes {
        if !self.is_unreachable() {
            Handshakes::Accepted
        } else if self.survey.has_certificate_failure {
            Handshakes::Rejected
        } else {
            Handshakes::Unknown
        }
    }
}
