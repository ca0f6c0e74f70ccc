//! Finds the externally managed members whose addresses have left the spec.
//!
//! The Lease of such a member is the only record that it belonged to the Etcd, so it is deleted only after the
//! [scale-in](super::scale_in) has removed the member. A member without a Lease is never removed: its manager may have started it
//! before adding its address.

use druid_api::names::COMPONENT;
use druid_sidecar_core::endpoints::MEMBER_COUNT;
use k8s_openapi::api::coordination::v1::Lease;
use kube_core::ResourceExt as _;

use crate::render::{MEMBER_LEASE, Objects, Spec, check_ownership};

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

/// Returns how many members the cluster may have, if their sidecars read an endpoints file and therefore cannot know. A departed
/// member counts until it is removed, because it may have the only copy of the data.
pub fn member_count(spec: &Spec, leases: &[Lease]) -> Option<usize> {
    spec.endpoints_file.as_ref()?;
    Some(spec.addresses.len() + departed_members(spec, leases).len())
}

/// States the [`member_count`] in each member Lease.
pub fn add_member_count(objects: &mut Objects, count: usize) {
    let runtime = objects.runtime.iter_mut();
    for lease in runtime.flat_map(|runtime| &mut runtime.member_leases) {
        let annotations = lease.annotations_mut();
        annotations.insert(MEMBER_COUNT.to_owned(), count.to_string());
    }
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
