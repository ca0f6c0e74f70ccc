//! The quota of the Etcd `a` is lowered. Its databases have 7 GiB.

use serde_json::json;

use super::super::ImageAction::FillDatabases;
use super::{Action, Simulation, case};

impl Simulation {
    async fn set_quota(&mut self, quota: &str) {
        self.edit(0, |etcd| etcd["spec"]["etcd"]["quota"] = json!(quota));
        self.wait(60).await;
    }

    fn has_configured_quota(&self, bytes: u64) -> bool {
        let config = self.get("configmaps", "a-config")["data"].to_string();
        config.contains(&format!("quota-backend-bytes: {bytes}"))
    }
}

#[test]
fn quota_below_the_database_is_refused_on_both_routes() {
    for is_blocked in [false, true] {
        case(true, async |it| {
            if is_blocked {
                it.perform(Action::BlockNetwork);
            }
            it.perform_image_action(FillDatabases);
            let before = it.members("a");

            it.set_quota("4Gi").await;
            let errors = it.errors("a");
            assert!(errors.contains("the database has 7"), "{errors}");
            assert!(it.has_configured_quota(8 << 30));
            assert_eq!(it.members("a"), before);

            it.set_quota("7680Mi").await;
            assert_eq!(it.operation("a")["state"], "Succeeded");
            assert!(it.has_configured_quota(7680 << 20));
        });
    }
}

#[test]
fn lower_quota_waits_until_a_resumed_member_reports_its_size() {
    for (quota, bytes, is_refused) in [("4Gi", 8 << 30, true), ("7680Mi", 7680 << 20, false)] {
        case(true, async |it| {
            it.perform_image_action(FillDatabases);
            it.replicas(0, 0);
            it.wait(30).await;
            it.set_quota(quota).await;
            assert!(it.has_configured_quota(8 << 30));

            it.replicas(0, 3);
            it.wait(90).await;
            assert_eq!(it.versions("a").len(), 3);
            assert!(it.has_configured_quota(bytes));
            assert_eq!(it.errors("a").contains("the database has 7"), is_refused);
        });
    }
}
