//! Only the upgrade engine changes the version in the pod template, and evidence against an image refuses it.

use druid_api::names;
use druid_operator_core::etcds::{BASE, NEXT};
use druid_upgrade::etcd::version::Version;
use serde_json::{Value, json};

use super::super::ImageAction::{Base, Custom, Mirror, Next};
use super::super::{Action, ETCDS, Node, Simulation};
use super::case;

const PATCH: Version = Version::new(3, 5, 30);

impl Simulation {
    /// Evicts each member in turn, and returns the versions that the members run afterwards.
    async fn versions_after_evictions(&mut self, of: usize) -> Vec<Version> {
        for member in 0..ETCDS[of].1 {
            self.perform(Action::DeletePod(of, member));
            self.wait(10).await;
        }
        self.versions(ETCDS[of].0)
    }

    fn etcd_image(&self, pod: &str) -> Value {
        self.get("pods", pod)["spec"]["containers"][0]["image"].take()
    }
}

#[test]
fn an_unusable_image_is_refused_and_touches_no_member() {
    for (image, mirror, replace_pods) in [
        ("etcd:3.5.27-contains-3.6.15", false, false),
        ("etcd:3.5.27-contains-3.5.26", false, true),
        ("etcd:3.5.27-missing", true, false),
    ] {
        case(true, async |it| {
            let before = it.members("a");
            it.cluster().registry.has_mirror = mirror;
            it.perform_image_action(Next(image));
            it.edit(0, |it| {
                it["spec"]["upgrade"]["replacePods"] = json!(replace_pods);
            });
            it.perform(Action::Upgrade(0, true));
            // The refusal outlasts the retry of the check.
            for _ in 0..16 {
                it.wait(5).await;
                assert_eq!(it.upgrade_state("a"), "Refused ImageUnusable", "{image}");
            }
            assert_eq!(it.members("a"), before);
            it.restart();
            assert_eq!(it.versions_after_evictions(0).await, [BASE; 3]);
        });
    }
}

#[test]
fn a_rollback_to_a_missing_image_is_refused_too() {
    case(true, async |it| {
        it.perform(Action::Upgrade(1, true));
        it.wait(20).await;
        it.perform_image_action(Base("etcd:3.4.34-missing"));
        it.perform(Action::Upgrade(1, false));
        it.wait(10).await;
        assert_eq!(it.upgrade_state("b"), "Refused ImageUnusable");
        assert_eq!(it.versions_after_evictions(1).await, [NEXT]);
    });
}

#[test]
fn without_a_check_an_image_that_the_mirror_lacks_is_reverted() {
    for of in [0, 1] {
        case(true, async |it| {
            it.perform(Action::Node(Node::RunsNoJob));
            it.perform_image_action(Mirror);
            it.perform_image_action(Next("etcd:3.5.27-missing"));
            it.perform(Action::Upgrade(of, true));
            it.wait(40).await;
            let (name, replicas) = ETCDS[of];
            assert_eq!(it.upgrade_state(name), "RolledBack PutBack");
            assert_eq!(it.versions(name), vec![BASE; replicas.into()]);
        });
    }
}

#[test]
fn a_refused_custom_image_stays_out_of_the_template() {
    for (image, code) in [
        ("custom:3.7.2", "VersionStepUnsupported"),
        ("custom:latest-contains-3.7.2", "contains etcd 3.7.2"),
        ("custom:3.4.34-missing", "cannot be pulled"),
    ] {
        case(true, async |it| {
            it.perform_image_action(Custom(1, Some(image)));
            it.wait(10).await;
            let status = it.get("etcds", "b")["status"].to_string();
            assert!(status.contains(code), "{status}");
            assert_eq!(it.versions_after_evictions(1).await, [BASE]);
            let before = it.members("b");
            it.perform_image_action(Custom(1, None));
            it.wait(10).await;
            assert_eq!(it.operation("b")["state"], "Succeeded");
            assert_eq!(it.members("b"), before);
        });
    }
}

#[test]
fn a_custom_image_is_rolled_out_and_reverted_without_help() {
    case(true, async |it| {
        for (image, running) in [
            ("custom:3.4.34", "custom:3.4.34"),
            ("custom:3.5.27-crashes", "custom:3.4.34"),
            ("custom:3.5.30", "custom:3.5.30"),
        ] {
            it.perform_image_action(Custom(1, Some(image)));
            it.wait(20).await;
            assert_eq!(it.etcd_image("b-0"), running);
            assert_eq!(it.versions("b").len(), 1);
        }
    });
}

#[test]
fn a_new_vector_image_of_the_running_version_is_checked_first() {
    case(true, async |it| {
        it.perform_image_action(Base("etcd:3.4.34-contains-3.6.15"));
        it.perform(Action::Edit(1));
        let before = it.members("b");
        it.wait(20).await;
        assert!(it.errors("b").contains("contains etcd 3.6.15"));
        assert_ne!(it.members("b").1, before.1, "the spec is still applied");
        assert_eq!(it.versions("b"), [BASE]);
        let before = it.members("b");
        it.perform_image_action(Base("etcd:3.4.34-rebuilt"));
        it.wait(10).await;
        assert_eq!(it.members("b"), before);
        assert_eq!(it.versions_after_evictions(1).await, [BASE]);
        assert_eq!(it.etcd_image("b-0"), "etcd:3.4.34-rebuilt");
    });
}

#[test]
fn a_patch_release_in_the_vector_waits_for_its_wave() {
    case(true, async |it| {
        it.perform(Action::Rollout(0, 100));
        it.wait(150).await;
        assert_eq!(it.versions("b"), [NEXT]);
        it.perform_image_action(Next("etcd:3.5.30"));
        it.wait(30).await;
        assert_eq!(it.versions("a"), [PATCH; 3]);
        assert_eq!(it.versions_after_evictions(1).await, [NEXT]);
        it.perform(Action::DeleteSet(1));
        it.wait(10).await;
        assert_eq!(it.versions("b"), [NEXT]);
        it.wait(150).await;
        assert_eq!(it.versions("b"), [PATCH]);
    });
}

#[test]
fn a_patch_release_waits_for_the_annotation_and_survives_hibernation() {
    case(false, async |it| {
        let request = |it: &Simulation| {
            it.edit(1, |it| {
                it["metadata"]["annotations"][names::OPERATION] = json!("reconcile");
            });
        };
        it.perform(Action::PruneFields(true));
        it.perform_image_action(Base("etcd:3.4.42"));
        assert_eq!(it.versions_after_evictions(1).await, [BASE]);
        assert!(it.operation("b").to_string().contains("3.4.42 waits for"));
        for action in [Action::Sleep(1), Action::Wake(1)] {
            it.perform(action);
            request(it);
            it.wait(20).await;
        }
        assert_eq!(it.versions("b"), [Version::new(3, 4, 42)]);
        assert_eq!(it.cluster().reads.len(), 1, "a snapshot was verified");
    });
}

#[test]
fn the_held_member_returns_on_its_version_after_an_eviction() {
    case(true, async |it| {
        it.edit(0, |it| {
            it["spec"]["upgrade"] = json!({ "enabled": true, "holdLast": true });
        });
        it.wait(20).await;
        let held = it.versions("a").iter().position(|it| *it == BASE).unwrap();
        it.perform(Action::DeletePod(0, held.try_into().unwrap()));
        it.wait(10).await;
        assert_eq!(it.versions("a")[held], BASE);
        let mut versions = it.versions_after_evictions(0).await;
        versions.sort();
        assert_eq!(versions, [BASE, NEXT, NEXT]);
        it.edit(0, |it| it["spec"]["upgrade"]["holdLast"] = json!(false));
        it.wait(20).await;
        assert_eq!(it.versions("a"), [NEXT; 3]);
    });
}

#[test]
fn a_mistyped_version_in_a_new_etcd_can_be_corrected() {
    case(true, async |it| {
        it.create(
            "c",
            json!({ "replicas": 3, "etcd": { "image": "custom:3.5.99-missing" } }),
        );
        it.wait(10).await;
        assert!(it.versions("c").is_empty());
        it.cluster().server.edit("etcds", "c", it.now, |it| {
            it["spec"]["etcd"]["image"] = json!("custom:3.5.30");
        });
        it.wait(10).await;
        assert_eq!(it.versions("c"), [PATCH; 3]);
    });
}

/// The version that an image declares, the version that it contains, and the version of the image that replaces it.
const MISLABELED: [(&str, &str, Version); 4] = [
    ("3.5.27", "3.5.30", PATCH),
    ("3.5.27", "3.5.26", NEXT),
    ("3.5.27", "3.4.34", NEXT),
    ("3.5.34", "3.6.15", Version::new(3, 5, 34)),
];

impl Simulation {
    fn create_mislabeled(&self, declared: &str, running: &str) {
        let image = format!("custom:{declared}-contains-{running}");
        self.create("c", json!({ "replicas": 3, "etcd": { "image": image } }));

        let backup = self.get("etcds", "a")["spec"]["backup"].take();
        self.edit_new_etcd(|spec| spec["backup"] = backup);
    }

    async fn assert_reported_and_correctable(&mut self, running: &str, corrected: Version) {
        let upgrade = self.get("etcds", "c")["status"]["upgrade"].take();
        for revision in upgrade["revisions"].as_array().unwrap() {
            assert_eq!(revision["version"], running, "{upgrade}");
        }
        assert_eq!(
            self.upgrade_state("c"),
            "Refused ImageUnusable",
            "{upgrade}"
        );

        self.edit_new_etcd(|spec| spec["etcd"]["image"] = json!(format!("custom:{corrected}")));
        self.wait(60).await;

        let status = self.get("etcds", "c")["status"].take();
        assert_eq!(self.versions("c"), [corrected; 3], "{status}");
        assert_eq!(self.operation("c")["state"], "Succeeded", "{status}");
    }
}

#[test]
fn a_new_etcd_has_the_version_that_its_image_contains_and_can_be_corrected() {
    for (declared, running, corrected) in MISLABELED {
        case(true, async |it| {
            it.create_mislabeled(declared, running);
            it.wait(20).await;

            it.assert_reported_and_correctable(running, corrected).await;
        });
    }
}

#[test]
fn an_update_before_the_members_start_does_not_hide_a_mislabeled_image() {
    for (declared, running, corrected) in MISLABELED {
        case(true, async |it| {
            it.perform(Action::SlowVolumes(30));
            it.create_mislabeled(declared, running);
            it.wait(5).await;

            it.edit_new_etcd(|spec| spec["etcd"]["quota"] = json!("12Gi"));
            it.wait(5).await;
            assert!(it.versions("c").is_empty());
            let upgrade = it.get("etcds", "c")["status"]["upgrade"].take();
            assert_eq!(upgrade["record"]["attempt"], 1, "{upgrade}");

            it.wait(60).await;
            it.assert_reported_and_correctable(running, corrected).await;
        });
    }
}

#[test]
fn a_version_change_before_the_members_start_takes_its_direction_from_them() {
    case(true, async |it| {
        it.perform(Action::SlowVolumes(30));
        it.create_mislabeled("3.5.34", "3.4.34");
        it.wait(5).await;

        it.edit_new_etcd(|spec| spec["etcd"]["image"] = json!("custom:3.5.27"));
        it.wait(5).await;
        let upgrade = it.get("etcds", "c")["status"]["upgrade"].take();
        assert_eq!(upgrade["direction"], "Rollback", "{upgrade}");

        it.wait(90).await;
        let upgrade = it.get("etcds", "c")["status"]["upgrade"].take();
        assert_eq!(upgrade["direction"], "Upgrade", "{upgrade}");
        assert_eq!(it.cluster().reads.len(), 1, "a snapshot was verified");
        assert_eq!(it.versions("c"), [NEXT; 3]);
    });
}

#[test]
fn a_mislabeled_image_is_found_through_the_relay_before_an_update_continues() {
    for (declared, running, corrected) in MISLABELED {
        case(true, async |it| {
            it.perform(Action::BlockNetwork);
            it.create_mislabeled(declared, running);
            it.wait(20).await;

            it.edit_new_etcd(|spec| spec["etcd"]["quota"] = json!("12Gi"));
            it.wait(30).await;

            it.assert_reported_and_correctable(running, corrected).await;
        });
    }
}

#[test]
fn without_a_check_a_mislabeled_image_causes_no_restart_loop() {
    case(true, async |it| {
        it.perform(Action::Node(Node::RunsNoJob));
        it.create_mislabeled("3.5.27", "3.5.26");
        it.wait(60).await;

        let status = it.get("etcds", "c")["status"].take();
        assert_eq!(it.upgrade_state("c"), "Blocked StaysDown", "{status}");
        assert_eq!(it.versions("c"), [Version::new(3, 5, 26); 3]);

        let (members, set) = (it.members("c"), it.get("statefulsets", "c"));
        it.wait(60).await;
        assert_eq!(it.members("c"), members);
        assert_eq!(it.get("statefulsets", "c"), set);
    });
}

#[test]
fn the_status_reports_images_that_could_not_be_checked() {
    case(true, async |it| {
        it.perform(Action::Node(Node::RunsNoJob));
        it.edit(0, |it| {
            it["spec"]["upgrade"] = json!({ "enabled": true, "holdLast": true });
        });
        it.wait(40).await;
        let condition = it.condition("a", "UpgradeComplete").to_string();
        assert!(condition.contains("images are not verified"), "{condition}");
    });
}
