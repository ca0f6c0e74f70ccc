//! Tenants are separated by `NetworkPolicies`, and by the owners of host paths.

use druid_api::names;
use druid_operator_core::host_path_owner::HostPathUse;
use druid_operator_core::render::{AllowedPeers, BUCKETS, NetworkPolicies};
use serde_json::json;

use super::{Simulation, case};

/// The simulated API server ignores namespaces.
const OPERATOR_NAMESPACE: &str = "druid-system";

impl Simulation {
    async fn configure_policies(&mut self, policies: NetworkPolicies) {
        self.cluster().network_policies = policies;
        self.restart();
        self.wait(10).await;
    }

    async fn isolate_host_paths(&mut self) {
        self.cluster().host_paths.reservations_in = Some(OPERATOR_NAMESPACE.to_owned());
        self.restart();
        self.wait(10).await;
    }

    /// Returns the name of the Lease.
    fn reserve_for_other_namespace(&self, path: &str) -> String {
        let other = HostPathUse {
            path,
            namespace: "other",
            operator_namespace: OPERATOR_NAMESPACE,
        };
        let key = ("leases".to_owned(), other.lease_name());
        self.cluster()
            .server
            .put(key, json!(other.reservation()), self.now);
        other.lease_name()
    }

    fn use_local_store(&self, container: &str) {
        let store = json!({ "provider": "Local", "container": container, "prefix": "a" });
        self.edit(0, |etcd| etcd["spec"]["backup"]["store"] = store);
    }

    fn mounts(&self, path: &str) -> bool {
        self.get("statefulsets", "a").to_string().contains(path)
    }
}

#[test]
fn policies_follow_the_configuration_and_restart_no_member() {
    case(true, async |it| {
        let members = it.members("a");
        let enabled = NetworkPolicies::Enabled(AllowedPeers::default());
        it.configure_policies(enabled).await;
        let policy = it.get("networkpolicies", "a-members");
        assert_eq!(
            policy["spec"]["podSelector"]["matchLabels"][names::PART_OF],
            "a"
        );

        let now = it.now;
        it.cluster()
            .server
            .edit("networkpolicies", "a-members", now, |edited| {
                let rules = edited["spec"]["ingress"].as_array_mut().unwrap();
                rules.push(json!({}));
            });
        it.wait(5).await;
        assert_eq!(
            it.get("networkpolicies", "a-members")["spec"],
            policy["spec"]
        );

        it.configure_policies(NetworkPolicies::Disabled).await;
        assert_eq!(it.cluster().server.all("networkpolicies").count(), 0);
        assert_eq!(it.members("a"), members);
    });
}

#[test]
fn the_store_of_another_namespace_is_mounted_only_with_permission() {
    case(true, async |it| {
        let path = format!("{BUCKETS}/theirs");
        let lease = it.reserve_for_other_namespace(&path);
        it.isolate_host_paths().await;
        let members = it.members("a");

        it.use_local_store("theirs");
        it.wait(60).await;
        assert!(it.errors("a").contains(&lease), "{}", it.errors("a"));
        assert!(!it.mounts(&path));
        assert_eq!(it.members("a"), members);

        let now = it.now;
        it.cluster().server.edit("leases", &lease, now, |edited| {
            edited["metadata"]["annotations"][names::ALLOWED_NAMESPACES] = json!("*");
        });
        it.wait(90).await;
        assert!(it.mounts(&path));
        assert_eq!(it.errors("a"), "null");
    });
}

#[test]
fn a_store_that_was_shared_before_the_isolation_keeps_working() {
    case(true, async |it| {
        it.use_local_store("shared");
        it.wait(60).await;
        let members = it.members("a");

        it.reserve_for_other_namespace(&format!("{BUCKETS}/shared"));
        it.isolate_host_paths().await;
        assert_eq!(it.errors("a"), "null");
        assert_eq!(it.members("a"), members);
    });
}
