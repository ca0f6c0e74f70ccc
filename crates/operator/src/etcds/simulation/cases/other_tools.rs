//! Other tools in the Kubernetes cluster change the Etcd's objects.

use druid_api::names::{ETCD_VERSION, RESTARTED_AT};
use druid_operator_core::etcds::{BASE, NEXT};
use druid_upgrade::etcd::version::Version;
use serde_json::json;

use super::case;
use crate::etcds::simulation::cluster::SIDECAR;
use crate::etcds::simulation::{Action, seconds};

/// A container that crashes beside etcd, and whether the network blocks the operator's calls.
const CRASHES: [(&str, bool); 4] = [
    ("agent", false),
    ("agent", true),
    (SIDECAR, false),
    (SIDECAR, true),
];

#[test]
fn an_upgrade_and_a_rollback_finish_although_admission_appends_digests() {
    case(true, async |it| {
        it.cluster().server.appends_digests = true;
        for (is_enabled, version) in [(true, NEXT), (false, BASE)] {
            it.perform(Action::Upgrade(0, is_enabled));
            it.wait(30).await;

            assert_eq!(it.versions("a"), [version; 3]);
            assert_eq!(it.operation("a")["state"], "Succeeded");
        }
    });
}

#[test]
fn an_untagged_custom_image_gets_its_version_although_admission_appends_digests() {
    case(true, async |it| {
        it.cluster().server.appends_digests = true;
        let etcd = json!({ "image": "custom:build-of-3.5.27" });
        it.create("c", json!({ "replicas": 1, "etcd": etcd }));
        it.wait(40).await;

        let set = it.get("statefulsets", "c");
        assert_eq!(set["metadata"]["annotations"][ETCD_VERSION], "3.5.27");
        assert_eq!(it.operation("c")["state"], "Succeeded");
    });
}

#[test]
fn a_voter_with_a_crashing_container_is_not_restarted_while_another_member_is_down() {
    for (container, is_network_blocked) in CRASHES {
        case(true, async |it| {
            it.cluster().sidecars.network_blocked = is_network_blocked;
            it.cluster().crash_container("a-0", container);
            it.cluster().fail("a-1", it.now + seconds(15));
            let (_, pods) = it.members("a");

            it.perform(Action::Edit(0));
            it.wait(14).await;
            assert_eq!(it.members("a").1, pods);

            it.wait(40).await;
            assert_eq!(it.open(), None, "{container} {is_network_blocked}");
        });
    }
}

#[test]
fn a_spec_change_repairs_crashing_containers_in_all_pods_one_at_a_time() {
    for (container, is_network_blocked) in CRASHES {
        case(true, async |it| {
            it.cluster().sidecars.network_blocked = is_network_blocked;
            for pod in ["a-0", "a-1", "a-2"] {
                it.cluster().crash_container(pod, container);
            }

            it.perform(Action::Edit(0));
            it.wait(40).await;
            assert_eq!(it.open(), None, "{container} {is_network_blocked}");
        });
    }
}

#[test]
fn a_spec_change_repairs_two_crashing_members_of_five() {
    case(true, async |it| {
        // Scaling restarts no member.
        it.cluster().older_pods_stay.insert("a".to_owned());
        it.replicas(0, 5);
        it.wait(30).await;
        for pod in ["a-1", "a-3"] {
            it.cluster().crash_loop(pod);
        }

        it.perform(Action::Edit(0));
        it.wait(40).await;
        assert_eq!(it.operation("a")["state"], "Succeeded");
    });
}

#[test]
fn each_rollout_restart_restarts_every_member_once() {
    case(false, async |it| {
        for request in 1..=2 {
            it.cluster()
                .server
                .edit("statefulsets", "a", it.now, |set| {
                    set["spec"]["template"]["metadata"]["annotations"][RESTARTED_AT] =
                        json!(it.now.to_string());
                });
            it.wait(30).await;

            let writes = it.operator.connection.writes();
            let deletions = writes
                .iter()
                .filter(|write| write.starts_with("DELETE pods/"));
            assert_eq!(deletions.count(), 3 * request);
            assert_eq!(it.open(), None);
        }
    });
}

#[test]
fn members_keep_a_later_patch_version_of_etcd_druid() {
    case(true, async |it| {
        let later = Version::new(3, 4, 40);
        for pod in ["a-0", "a-1", "a-2"] {
            let mut cluster = it.cluster();
            cluster.members.get_mut(pod).unwrap().version = later;
            cluster.data.insert(pod.to_owned(), later);
            cluster.server.edit("pods", pod, it.now, |pod| {
                pod["spec"]["containers"][0]["image"] =
                    json!("registry.example/etcd-wrapper:v3.4.40");
            });
        }
        it.deployment.gate = Some(false);
        it.delete("configmaps", "a-druid-state".to_owned());
        it.left_by_etcd_druid("a", "v3.4.40");

        it.wait(20).await;
        it.restart();
        it.wait(20).await;

        assert_eq!(it.versions("a"), [later; 3]);
        assert_eq!(it.operation("a")["state"], "Succeeded");
    });
}
