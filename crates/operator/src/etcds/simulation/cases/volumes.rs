//! PVCs follow `spec.storageCapacity`, whichever of the two changes.

use druid_api::names;
use serde_json::{Value, json};

use super::{Action, Simulation, case};

const PVCS: &str = "persistentvolumeclaims";

impl Simulation {
    fn pvc_sizes(&self) -> [Value; 3] {
        ["a-a-0", "a-a-1", "a-a-2"]
            .map(|name| self.get(PVCS, name)["spec"]["resources"]["requests"]["storage"].take())
    }

    fn edit_pvc(&self, name: &str, edit: impl FnOnce(&mut Value)) {
        self.cluster().server.edit(PVCS, name, self.now, edit);
    }
}

#[test]
fn a_replaced_pvc_is_expanded_without_another_approval() {
    case(false, async |it| {
        it.perform(Action::Grow(0));
        it.edit(0, |etcd| {
            etcd["metadata"]["annotations"][names::OPERATION] = json!(names::OPERATION_RECONCILE);
        });
        it.wait(10).await;
        assert_eq!(it.pvc_sizes(), ["32Gi"; 3]);

        it.delete(PVCS, "a-a-1".to_owned());
        it.perform(Action::DeletePod(0, 1));
        it.wait(10).await;
        assert_eq!(it.pvc_sizes(), ["32Gi"; 3]);
    });
}

#[test]
fn the_kept_pvcs_of_a_recreated_etcd_are_expanded() {
    case(true, async |it| {
        it.recreate(|spec| spec["storageCapacity"] = json!("32Gi"))
            .await;
        it.wait(15).await;
        assert_eq!(it.pvc_sizes(), ["32Gi"; 3]);
    });
}

#[test]
fn a_pending_pvc_is_expanded_once_it_is_bound() {
    case(true, async |it| {
        it.edit_pvc("a-a-1", |pvc| pvc["status"]["phase"] = json!("Pending"));
        it.perform(Action::Grow(0));
        it.wait(5).await;
        assert_eq!(it.pvc_sizes(), ["32Gi", "16Gi", "32Gi"]);

        it.edit_pvc("a-a-1", |pvc| pvc["status"]["phase"] = json!("Bound"));
        it.wait(5).await;
        assert_eq!(it.pvc_sizes(), ["32Gi"; 3]);
    });
}

#[test]
fn a_pvc_that_another_tool_has_enlarged_is_no_error() {
    case(true, async |it| {
        it.edit_pvc("a-a-1", |pvc| {
            pvc["spec"]["resources"]["requests"]["storage"] = json!("20Gi");
        });
        it.wait(5).await;
        assert_eq!(it.operation("a")["state"], "Succeeded");
    });
}

#[test]
fn returning_to_the_size_of_the_kept_pvcs_causes_no_error_once_a_pvc_is_replaced() {
    case(true, async |it| {
        it.perform(Action::GardenerRole);
        it.recreate(|spec| spec["storageCapacity"] = json!("32Gi"))
            .await;
        it.wait(30).await;
        it.edit(0, |etcd| etcd["spec"]["storageCapacity"] = json!("16Gi"));
        it.wait(10).await;

        // The new PVC gets the size in the immutable template.
        it.delete(PVCS, "a-a-1".to_owned());
        it.perform(Action::DeletePod(0, 1));
        it.wait(30).await;

        assert_eq!(it.pvc_sizes(), ["16Gi", "32Gi", "16Gi"]);
        assert_eq!(it.get("etcds", "a")["status"]["lastErrors"], Value::Null);
    });
}

#[test]
fn a_kept_pvc_that_cannot_be_expanded_is_reported_once_and_fails_no_reconcile() {
    case(true, async |it| {
        it.perform(Action::GardenerRole);
        it.edit_pvc("a-a-1", |pvc| {
            pvc["spec"]["resources"]["requests"]["storage"] = json!("10Gi");
        });
        it.wait(5).await;

        assert_eq!(it.operation("a")["state"], "Succeeded");
        let events = it.cluster().server.events.join("\n");
        assert!(events.contains("a-a-1"), "{events}");

        it.wait(700).await;
        let events = it.cluster().server.events.join("\n");
        assert_eq!(events.matches("PVC a-a-1").count(), 1, "{events}");
    });
}

#[test]
fn a_scale_in_finishes_without_the_permission_to_delete_pvcs() {
    case(true, async |it| {
        it.perform(Action::GardenerRole);
        it.edit(0, |etcd| {
            etcd["spec"]["persistentVolumeClaimRetentionPolicy"] =
                json!({ "whenScaled": "Delete" });
        });
        it.scale(0, 1);
        it.wait(60).await;

        assert_eq!(it.operation("a")["state"], "Succeeded");
        assert_eq!(it.get("leases", "a-1"), Value::Null);
        assert_ne!(it.get(PVCS, "a-a-1"), Value::Null);
        let events = it.cluster().server.events.join("\n");
        assert!(events.contains("PVC a-a-1"), "{events}");
        // The second Event has the same reason, and must not be merged into the first.
        assert!(events.contains("PVC a-a-2"), "{events}");
    });
}
