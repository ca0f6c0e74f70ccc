//! Lease helpers that the controllers and the plugin share.

use druid_sidecar_core::lease::holder_member;
use druid_sidecar_core::links::inactive_peers;
use druid_upgrade::etcd::links::LinkProbes;
use druid_upgrade::etcd::member::MemberId;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;

/// Returns `spec.renewTime`, which is in the clock of the Lease's holder.
pub fn renew_time(lease: &Lease) -> Option<Timestamp> {
    Some(lease.spec.as_ref()?.renew_time.as_ref()?.0)
}

/// Returns the ID of the member that has renewed a member Lease.
pub(crate) fn holder(lease: &Lease) -> Option<MemberId> {
    holder_member(lease.spec.as_ref()?.holder_identity.as_ref()?)
}

/// Returns what the sidecars report about the links between their members.
pub fn link_probes(leases: &[Lease]) -> LinkProbes {
    let report = |lease: &Lease| {
        let annotations = lease.metadata.annotations.as_ref()?;
        Some((holder(lease)?, inactive_peers(annotations)))
    };
    leases.iter().filter_map(report).collect()
}
