//! The status shows where an Etcd is going, and never reports success while a requested version is outstanding.

use std::sync::Arc;

use serde_json::{Value, json};

use super::{Action, Simulation, case};

impl Simulation {
    fn upgrade_status(&self, etcd: &str) -> Value {
        self.get("etcds", etcd)["status"]["upgrade"].take()
    }

    /// Returns the status and the reason of `UpgradeComplete`.
    fn upgrade_complete(&self, etcd: &str) -> [Value; 2] {
        let mut condition = self.condition(etcd, "UpgradeComplete");
        [condition["status"].take(), condition["reason"].take()]
    }
}

#[test]
fn status_has_the_path_until_the_final_target_is_reached() {
    case(true, async |it| {
        let available = json!(["3.4.34", "3.5.27", "3.5.34", "3.6.15", "3.7.2"]);
        assert_eq!(it.upgrade_status("a")["availableVersions"], available);
        assert_eq!(it.upgrade_status("a")["targetVersion"], "3.4.34");

        it.perform(Action::Series(0, 6));
        let mut paths = Vec::new();
        for _ in 0..120 {
            it.wait(1).await;
            let upgrade = it.upgrade_status("a");
            assert_eq!(upgrade["targetVersion"], "3.6.15");
            let is_complete = it.upgrade_complete("a")[0] == "True";
            assert_eq!(is_complete, upgrade["path"].is_null(), "{upgrade}");
            paths.push(upgrade["path"].clone());
        }
        paths.dedup();
        assert_eq!(
            json!(paths),
            json!([["3.5.34", "3.6.15"], ["3.6.15"], null])
        );
    });
}

#[test]
fn version_without_an_image_is_refused_until_the_request_is_withdrawn() {
    for has_upgraded in [false, true] {
        case(true, async |it| {
            let running = if has_upgraded { 5 } else { 4 };
            it.perform(Action::Series(0, running));
            it.wait(60).await;
            let mut status = it.upgrade_status("a");
            let condition = it.upgrade_complete("a");
            let members = it.members("a");

            it.perform(Action::Series(0, 8));
            it.wait(5).await;
            assert_eq!(it.upgrade_state("a"), "Refused NoImage");
            assert_eq!(it.upgrade_complete("a"), ["False", "NoImage"]);
            let message = it.upgrade_status("a")["message"].to_string();
            assert!(message.contains("etcd-wrapper-3.8.PATCH"), "{message}");

            it.restart();
            it.perform(Action::Series(0, running));
            it.wait(5).await;
            // The withdrawn request is now the last upgrade, so that a repeated rollback changes nothing.
            status["history"]["upgradedFrom"] = status["targetVersion"].clone();
            assert_eq!(it.upgrade_status("a"), status);
            assert_eq!(it.upgrade_complete("a"), condition);
            assert_eq!(it.members("a"), members);
        });
    }
}

#[test]
fn earlier_success_does_not_count_while_the_next_upgrade_waits_for_a_slot() {
    case(true, async |it| {
        it.perform(Action::Series(1, 5));
        it.wait(30).await;
        assert_eq!(it.upgrade_complete("b"), ["True", "Succeeded"]);

        it.perform(Action::Series(0, 7));
        it.wait(2).await;
        it.perform(Action::Series(1, 6));
        it.wait(2).await;
        assert_eq!(it.upgrade_complete("b"), ["False", "Pending"]);

        it.wait(180).await;
        assert_eq!(it.upgrade_complete("b"), ["True", "Succeeded"]);
        assert_eq!(it.upgrade_status("b")["to"], "3.6.15");
    });
}

/// `kubectl druid upgrade rollback --wait` ends at once if the status shows no trace of the withdrawn request.
#[test]
fn request_that_is_withdrawn_before_the_status_shows_it_causes_no_action() {
    for requests in 1..=12 {
        case(true, async |it| {
            it.perform(Action::Series(0, 5));
            let connection = Arc::clone(&it.operator.connection);
            connection.hang_after(requests);
            let mut reconciling = it.operator.reconcile("a");
            tokio::select! {
                biased;
                _ = &mut reconciling => return,
                _ = connection.stops() => {}
            }

            it.perform(Action::Series(0, 4));
            if it.upgrade_status("a")["targetVersion"] != "3.4.34" {
                return;
            }
            let earlier_writes = connection.writes().len();
            connection.wake(u8::MAX);
            reconciling.await;

            assert_eq!(it.upgrade_status("a")["targetVersion"], "3.4.34");
            for write in &connection.writes()[earlier_writes..] {
                let is_action = ["etcdopstasks/", "pods/", "statefulsets/"]
                    .iter()
                    .any(|kind| write.contains(&format!(" {kind}")));
                assert!(!is_action, "after {requests} requests: {write}");
            }
        });
    }
}
