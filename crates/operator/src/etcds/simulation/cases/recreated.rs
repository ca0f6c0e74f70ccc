//! An Etcd is deleted and created again. The cluster fails a run in which a member is upgraded without a snapshot.

use druid_api::names;
use druid_operator_core::etcds::{BASE, NEXT};
use serde_json::{Value, json};

use super::{Action, LATEST_3_5, Node, Simulation, case};

impl Simulation {
    /// Recreates `a` without a version setting.
    pub(super) async fn recreate(&mut self, edit: impl FnOnce(&mut Value)) {
        let mut etcd = self.get("etcds", "a");
        self.delete("etcds", "a".to_owned());
        self.wait(10).await;
        assert!(self.get("etcds", "a").is_null());
        self.cluster().forget_patch_versions("a");
        (etcd["metadata"], etcd["status"]) = (json!({}), Value::Null);
        etcd["spec"]["upgrade"] = Value::Null;
        edit(&mut etcd["spec"]);
        self.put_object("etcds", "a", etcd);
    }

    async fn upgrade(&mut self) {
        self.perform(Action::Upgrade(0, true));
        self.wait(30).await;
    }

    async fn assert_refused(&mut self, cause: &str) {
        self.wait(15).await;
        assert!(self.errors("a").contains(cause), "{}", self.operation("a"));
        assert!(self.members("a").1.is_empty());
    }
}

#[test]
fn the_minor_version_of_the_data_is_kept_despite_a_crash_after_any_write() {
    case(true, async |it| {
        it.upgrade().await;
        it.perform(Action::GardenerRole);
        for writes in 1..20 {
            it.recreate(|_| {}).await;
            it.perform(Action::Die(writes));
            it.wait(10).await;
            assert_eq!(it.versions("a"), [LATEST_3_5; 3], "{writes}");
        }
        assert_eq!(it.cluster().server.all("jobs").count(), 0);
    });
}

#[test]
fn another_version_in_the_spec_goes_through_the_engine() {
    case(true, async |it| {
        for (enabled, version) in [(true, NEXT), (false, BASE)] {
            it.recreate(|spec| spec["upgrade"]["enabled"] = json!(enabled))
                .await;
            it.wait(60).await;
            assert_eq!(it.versions("a"), [version; 3]);
            assert!(it.upgrade_state("a").starts_with("Succeeded"));
        }
    });
}

#[test]
fn other_members_in_the_spec_are_refused() {
    case(true, async |it| {
        it.recreate(|spec| spec["memberNamePrefix"] = json!("x"))
            .await;
        it.assert_refused("names x-a-0").await;
        for replicas in [1, 0] {
            it.recreate(|spec| {
                (spec["memberNamePrefix"], spec["replicas"]) = (Value::Null, json!(replicas));
            })
            .await;
            it.wait(10).await;
            it.replicas(0, 1);
            it.assert_refused("the cluster has 3 members").await;
        }
        it.replicas(0, 3);
        it.edit(0, |it| it["spec"]["etcd"]["serverPort"] = json!(2390));
        it.assert_refused("peer URLs such as").await;
        it.edit(0, |it| it["spec"]["etcd"]["serverPort"] = Value::Null);
        it.wait(10).await;
        assert_eq!(it.versions("a"), [BASE; 3]);
    });
}

#[test]
fn unread_volumes_are_refused_until_the_user_states_the_version() {
    case(true, async |it| {
        it.upgrade().await;
        it.perform(Action::Node(Node::RunsNoJob));
        it.deployment.gate = Some(false);
        it.restart();
        it.recreate(|_| {}).await;
        it.wait(200).await;
        it.assert_refused(names::SKIP_VOLUME_CHECK).await;
        assert_eq!(it.condition("a", "Ready")["status"], "False");
        it.edit(0, |it| {
            it["metadata"]["annotations"][names::SKIP_VOLUME_CHECK] = json!("true");
        });
        it.assert_refused("set spec.upgrade.version").await;
        it.upgrade().await;
        assert_eq!(it.versions("a"), [NEXT; 3]);
    });
}

#[test]
fn without_volumes_a_restored_state_keeps_the_version() {
    case(true, async |it| {
        it.upgrade().await;
        let mut state = it.get("configmaps", "a-druid-state");
        state["metadata"] = json!({ "labels": state["metadata"]["labels"] });
        it.recreate(|_| {}).await;
        it.put_object("configmaps", "a-druid-state", state);
        for ordinal in 0..3 {
            it.delete("persistentvolumeclaims", format!("a-a-{ordinal}"));
        }
        it.wait(10).await;
        assert_eq!(it.versions("a"), [NEXT; 3]);
    });
}

#[test]
fn the_stateful_set_waits_for_the_grace_period_of_earlier_pods() {
    case(true, async |it| {
        let mut pod = it.get("pods", "a-2");
        it.recreate(|_| {}).await;
        pod["metadata"]["deletionTimestamp"] = json!(it.now + super::seconds(30));
        it.put_object("pods", "a-2", pod);
        it.wait(20).await;
        assert!(it.get("statefulsets", "a").is_null());
        it.wait(20).await;
        assert_eq!(it.versions("a"), [BASE; 3]);
    });
}

#[test]
fn an_untagged_image_of_another_version_is_refused() {
    case(true, async |it| {
        it.upgrade().await;
        it.recreate(|spec| spec["etcd"]["image"] = json!("custom:latest"))
            .await;
        it.assert_refused("contains etcd 3.4").await;
        it.edit(0, |it| it["spec"]["etcd"]["image"] = Value::Null);
        it.wait(10).await;
        assert_eq!(it.versions("a"), [LATEST_3_5; 3]);
    });
}

#[test]
fn an_untagged_image_that_is_set_after_the_volume_check_is_checked_too() {
    case(true, async |it| {
        it.upgrade().await;
        it.recreate(|spec| spec["etcd"]["serverPort"] = json!(2390))
            .await;
        it.assert_refused("peer URLs such as").await;

        it.edit(0, |etcd| {
            etcd["spec"]["etcd"]["serverPort"] = Value::Null;
            etcd["spec"]["etcd"]["image"] = json!("custom:latest");
        });
        it.assert_refused("contains etcd 3.4").await;
    });
}
