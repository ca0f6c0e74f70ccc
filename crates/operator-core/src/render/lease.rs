//! The Leases through which sidecars report on members and snapshots. They are created without a holder.

use druid_sidecar_core::endpoints::MEMBER_COUNT;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use kube_core::ResourceExt as _;

use super::meta;
use super::spec::Spec;

/// The component label of a member Lease.
pub const MEMBER_LEASE: &str = "etcd-member-lease";

pub fn member_leases(spec: &Spec) -> Vec<Lease> {
    spec.members()
        .map(|member| member_lease(spec, member))
        .collect()
}

fn member_lease(spec: &Spec, member: String) -> Lease {
    let mut lease = lease(spec, member, MEMBER_LEASE);
    if spec.endpoints_file.is_some() {
        let annotations = lease.annotations_mut();
        annotations.insert(MEMBER_COUNT.to_owned(), spec.replicas.to_string());
    }
    lease
}

/// Renders the delta and full snapshot Leases, if there is a backup store.
pub fn snapshot_leases(spec: &Spec) -> Vec<Lease> {
    if !spec.has_store {
        return Vec::new();
    }
    let identity = &spec.identity;
    [
        identity.delta_snapshot_lease(),
        identity.full_snapshot_lease(),
    ]
    .map(|name| lease(spec, name, "etcd-snapshot-lease"))
    .into()
}

fn lease(spec: &Spec, name: String, component: &str) -> Lease {
    Lease {
        metadata: meta::of_etcd(&spec.identity, name, component),
        spec: Some(LeaseSpec::default()),
    }
}
