//! Finds the externally managed members whose addresses have left the spec.
//!
//! The Lease of such a member is the only record that it belonged to the Etcd, so it is deleted only after the
//! [scale-in](super::scale_in) has removed the member. A member without a Lease is never removed: its manager may have started it
//! before adding its address.
//!
//! Until its removal, a departed member stays in all rendered objects. It may have the only copy of the data, and a new member that
//! did not know it would start a second cluster.

use druid_api::names::COMPONENT;
use druid_sidecar_core::lease::Membership;
use k8s_openapi::api::coordination::v1::Lease;
use kube_core::ResourceExt as _;

use crate::render::{MEMBER_LEASE, Spec, check_ownership};

/// Returns the Leases of the departed members.
pub fn departed_members<'a>(spec: &Spec, leases: &'a [Lease]) -> Vec<&'a Lease> {
    if spec.addresses.is_empty() {
        return Vec::new();
    }

    let is_desired = |lease: &Lease| spec.members().any(|name| name == lease.name_any());
    leases
        .iter()
        .filter(|lease| is_member_lease(lease) && !is_desired(lease))
        .filter(|lease| check_ownership(&lease.metadata, &spec.identity).is_ok())
        .collect()
}

/// Returns the addresses of the departed members that may still be in the cluster.
pub fn remaining_addresses(spec: &Spec, leases: &[Lease]) -> Vec<String> {
    departed_members(spec, leases)
        .into_iter()
        .filter(|lease| !has_left(lease))
        .filter_map(|lease| spec.address_of(&lease.name_any()).map(str::to_owned))
        .collect()
}

pub fn has_left(lease: &Lease) -> bool {
    Membership::of(lease.annotations()) == Membership::Left
}

/// Returns whether any member has run. Until then, there is no cluster from which to remove one.
pub fn has_cluster_formed(leases: &[Lease]) -> bool {
    let has_holder = |lease: &Lease| {
        let spec = lease.spec.as_ref();
        spec.is_some_and(|spec| spec.holder_identity.is_some())
    };
    leases
        .iter()
        .any(|lease| is_member_lease(lease) && has_holder(lease))
}

fn is_member_lease(lease: &Lease) -> bool {
    lease.labels().get(COMPONENT).map(String::as_str) == Some(MEMBER_LEASE)
}
