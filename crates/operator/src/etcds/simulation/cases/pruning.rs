//! Fields of the spec that etcd-druid's CRD prunes.

use druid_api::names;
use druid_api::upgrade_settings::UPGRADE_ANNOTATION;
use druid_operator_core::etcds::BASE;
use serde_json::{Value, json};

use super::{Action, LATEST_3_5, case};

const CONDITION: &str = "AllFieldsStored";

#[test]
fn applied_fields_and_a_pause_outlast_their_pruning() {
    case(true, async |it| {
        it.edit(0, |it| {
            it["spec"]["imagePullSecrets"] = json!([{ "name": "registry" }]);
        });
        it.wait(20).await;
        it.edit(0, |it| {
            it["spec"]["upgrade"] = json!({ "paused": true });
            it["metadata"]["annotations"][UPGRADE_ANNOTATION] = json!("{}");
        });
        it.wait(5).await;
        assert!(it.condition("a", CONDITION).is_null());
        let before = it.members("a");
        it.cluster().server.prunes = true;
        it.cluster().server.edit("etcds", "a", it.now, |_| {});
        it.deployment.gate = Some(true);
        // Reinstalling druid's CRDs does not bring the fields back.
        for prunes in [true, false] {
            it.cluster().server.prunes = prunes;
            it.restart();
            it.wait(60).await;
            assert_eq!(
                (it.members("a"), it.versions("a")),
                (before.clone(), vec![BASE; 3])
            );
            assert_eq!(it.condition("a", CONDITION)["reason"], "FieldsKept");
        }
        it.perform(Action::Pause(0, false));
        it.wait(60).await;
        assert!(it.condition("a", CONDITION).is_null());
    });
}

#[test]
fn a_new_etcd_does_not_start_without_a_pruned_field_of_its_manifest() {
    // With druid's CRDs, an edit has removed the field, and a backup tool has recreated the Etcd.
    for prunes in [true, false] {
        case(true, async |it| {
            let spec = json!({ "imagePullSecrets": [{ "name": "registry" }] });
            it.perform(Action::PruneFields(prunes));
            it.create("c", json!({ "replicas": 1, "etcd": {} }));
            it.cluster().server.edit("etcds", "c", it.now, |it| {
                let name = "kubectl.kubernetes.io/last-applied-configuration";
                it["metadata"]["annotations"][name] = json!({ "spec": spec }).to_string().into();
            });
            it.wait(10).await;
            assert_eq!(
                it.condition("a", CONDITION)["reason"] == "CRDPrunesFields",
                prunes
            );
            it.perform(Action::PruneFields(false));
            it.wait(60).await;
            assert_eq!(it.errors("c").contains("spec.imagePullSecrets"), prunes);
            assert_eq!(it.versions("c").is_empty(), prunes);
            it.cluster().server.edit("etcds", "c", it.now, |it| {
                it["spec"]["imagePullSecrets"] = spec["imagePullSecrets"].clone();
            });
            it.wait(10).await;
            assert_eq!(
                (it.versions("c"), it.condition("c", CONDITION)),
                (vec![LATEST_3_5], Value::Null)
            );
        });
    }
}

#[test]
fn a_restore_test_schedule_outlasts_its_annotation() {
    case(true, async |it| {
        for annotations in [
            json!({ names::VERIFICATION_SCHEDULE: "@every 1m" }),
            json!({}),
        ] {
            it.edit(0, |it| it["metadata"]["annotations"] = annotations);
            it.wait(1).await;
        }
        it.wait(180).await;
        assert!(
            it.cluster()
                .server
                .all("etcdopstasks")
                .any(|it| it.0.starts_with("a-restore-test"))
        );
    });
}
