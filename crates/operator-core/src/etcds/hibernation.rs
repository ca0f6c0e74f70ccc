//! Counts the members of a hibernated Etcd.

use druid_sidecar_core::lease::Membership;
use k8s_openapi::api::coordination::v1::Lease;

use crate::render::Spec;

/// Returns the cluster size according to the member Leases, which survive hibernation. A quorum of these members must
/// start together. The Lease of a removed member stays until its pod is gone, but does not count.
pub fn registered_members(spec: &Spec, leases: &[Lease]) -> u16 {
    let number = |lease: &Lease| {
        let name = lease.metadata.name.as_deref()?;
        let holder = lease.spec.as_ref()?.holder_identity.as_deref()?;
        let ordinal = spec.ordinal_of(name)?;
        let left =
            lease.metadata.annotations.as_ref().map(Membership::of) == Some(Membership::Left);
        (!holder.is_empty() && !left).then(|| ordinal.saturating_add(1))
    };
    leases.iter().filter_map(number).max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_leases_of_registered_members_are_counted() {
        let etcd = json!({
            "metadata": { "name": "main", "namespace": "n", "uid": "u" },
            "spec": { "replicas": 1, "labels": {}, "etcd": {}, "backup": {} },
        });
        let spec = Spec::parse(&serde_json::from_value(etcd).unwrap()).unwrap();
        let lease = |name: &str, holder: &str| {
            let lease =
                json!({ "metadata": { "name": name }, "spec": { "holderIdentity": holder } });
            serde_json::from_value(lease).unwrap()
        };
        let mut leases = vec![
            lease("main-full-snap", "x"),
            lease("other-7", "x"),
            lease("main-4", ""),
        ];
        assert_eq!(registered_members(&spec, &leases), 0);
        leases.extend([lease("main-0", "a:Member"), lease("main-2", "b:Leader")]);
        assert_eq!(registered_members(&spec, &leases), 3);
        for (says, members) in [("true", 3), ("done", 1)] {
            let annotation = ("druid.gardener.cloud/leaves".to_owned(), says.to_owned());
            leases[4].metadata.annotations = Some([annotation].into());
            assert_eq!(registered_members(&spec, &leases), members, "{says}");
        }
    }
}
