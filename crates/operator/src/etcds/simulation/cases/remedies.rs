//! Each case provokes a refusal, a halt or an error, applies the remedy that the status prints, and sees the upgrade
//! finish. The codes that concern etcd itself are tested on real etcd.

use druid_operator_core::etcds::{BASE, NEXT};
use druid_sidecar_core::maintenance::LeaseAnnotation as _;
use druid_sidecar_core::maintenance::integrity::ScanReport;
use druid_upgrade::etcd::member::MemberId;
use http::Method;
use serde_json::json;

use super::super::ImageAction::{Custom, FillDatabases, Next};
use super::super::{Action, Simulation, seconds};
use super::case;

impl Simulation {
    /// Requests the upgrade of `a`, which must stop in this state and print this remedy.
    async fn upgrade_stops(&mut self, state: &str, remedy: &str) {
        self.perform(Action::Upgrade(0, true));
        self.wait(20).await;
        self.assert_stopped(state, remedy);
    }

    fn assert_stopped(&self, state: &str, remedy: &str) {
        let message = self.get("etcds", "a")["status"]["upgrade"]["message"].to_string();
        assert_eq!(self.upgrade_state("a"), state, "{message}");
        assert!(message.contains(remedy), "{message}");
    }

    async fn upgrade_finishes(&mut self) {
        self.wait(90).await;
        assert_eq!(self.versions("a"), [NEXT; 3], "{}", self.operation("a"));
        assert_eq!(self.upgrade_state("a"), "Succeeded null");
        assert_eq!(self.operation("a")["state"], "Succeeded");
    }
}

#[test]
fn quota_headroom_is_fixed_by_a_larger_quota() {
    for in_rollout in [false, true] {
        case(true, async |it| {
            it.perform_image_action(FillDatabases);
            it.upgrade_stops("Refused QuotaHeadroom", "quota").await;
            if in_rollout {
                it.perform(Action::Rollout(0, 0));
            }
            it.edit(0, |it| it["spec"]["etcd"]["quota"] = json!("12Gi"));
            it.upgrade_finishes().await;
        });
    }
}

#[test]
fn a_larger_quota_is_not_refused_in_the_middle_of_an_upgrade() {
    case(true, async |it| {
        it.edit(0, |it| it["spec"]["upgrade"]["holdLast"] = json!(true));
        it.upgrade_stops("Paused HeldLast", "holdLast").await;
        it.perform_image_action(FillDatabases);
        it.edit(0, |it| {
            it["spec"]["etcd"]["quota"] = json!("12Gi");
            it["spec"]["upgrade"]["holdLast"] = json!(false);
        });
        it.upgrade_finishes().await;
    });
}

#[test]
fn sidecar_cannot_verify_is_fixed_by_another_sidecar_image() {
    case(true, async |it| {
        it.edit(0, |it| {
            it["spec"]["backup"]["image"] = json!("foreign-sidecar");
        });
        it.wait(20).await;
        it.upgrade_stops("Refused SidecarCannotVerify", "spec.backup.image")
            .await;
        it.edit(0, |it| it["spec"]["backup"]["image"] = json!("druid"));
        it.upgrade_finishes().await;
    });
}

#[test]
fn corrupt_member_refuses_the_upgrade_until_its_report_ends() {
    case(true, async |it| {
        let holder = it.get("leases", "a-1")["spec"]["holderIdentity"].clone();
        let (id, _) = holder.as_str().unwrap().split_once(':').unwrap();
        let report = ScanReport {
            member: MemberId(u64::from_str_radix(id, 16).unwrap()),
            findings: "a page is corrupt".to_owned(),
            missing_revision: None,
            failing_versions: vec![BASE.minor],
        };
        let publish = |it: &Simulation, text: String| {
            it.cluster().server.edit("leases", "a-1", it.now, |lease| {
                lease["metadata"]["annotations"][ScanReport::NAME] = json!(text);
            });
        };

        publish(it, json!(report).to_string());
        it.upgrade_stops("Refused MemberDatabaseCorrupt", "repair a-1")
            .await;
        assert_eq!(it.versions("a"), [BASE; 3]);

        publish(it, String::new());
        it.upgrade_finishes().await;
    });
}

#[test]
fn image_unusable_is_fixed_by_a_push_or_a_new_tag() {
    case(true, async |it| {
        it.perform_image_action(Next("etcd:3.5.27-missing"));
        it.upgrade_stops("Refused ImageUnusable", "push the missing image")
            .await;
        it.cluster().registry.is_repaired = true;
        it.upgrade_finishes().await;
    });
    case(true, async |it| {
        it.perform_image_action(Custom(0, Some("custom:3.5.27-contains-3.6.15")));
        it.upgrade_stops("Refused ImageUnusable", "new tag").await;
        it.perform_image_action(Custom(0, Some("custom:3.5.27-rebuilt")));
        it.upgrade_finishes().await;
    });
}

#[test]
fn snapshot_failed_is_fixed_by_a_corrected_store() {
    case(true, async |it| {
        it.edit(0, |it| {
            it["spec"]["backup"]["store"]["prefix"] = json!("broken");
        });
        it.wait(20).await;
        it.perform(Action::Upgrade(0, true));
        it.wait(30).await;
        // The third try is still backing off.
        assert_eq!(it.cluster().server.all("etcdopstasks").count(), 2);
        it.assert_stopped("Waiting SnapshotBackoff", "will be retried");
        it.wait(30).await;
        it.assert_stopped("Blocked SnapshotFailed", "backup store");
        it.edit(0, |it| it["spec"]["backup"]["store"]["prefix"] = json!("a"));
        it.acknowledge(0);
        it.upgrade_finishes().await;
    });
}

#[test]
fn reverted_upgrade_is_retried_after_an_acknowledgement() {
    case(true, async |it| {
        it.perform_image_action(Next("etcd:3.5.27-crashes"));
        it.upgrade_stops("RolledBack PutBack", "acknowledge").await;
        it.perform_image_action(Next("etcd:3.5.27-rebuilt"));
        it.wait(20).await;
        assert_eq!(it.versions("a"), [BASE; 3]);
        it.acknowledge(0);
        it.upgrade_finishes().await;
    });
}

/// A member cannot start on any version until its spec is corrected, which replaces its pod.
async fn fail_restarted_member(it: &mut Simulation, state: &str) {
    let before = it.members("a").1;
    for _ in 0..3000 {
        let soon = it.now + jiff::SignedDuration::from_millis(100);
        it.advance(soon).await.unwrap();
        for (pod, _) in it.members("a").1.iter().filter(|it| !before.contains(it)) {
            it.cluster().fail(pod, it.now + seconds(3600));
        }
        if it.upgrade_state("a") == state {
            return;
        }
    }
}

#[test]
fn stays_down_and_put_back_failed_are_fixed_by_a_corrected_spec() {
    for (upgrades, state) in [
        (false, "Blocked StaysDown"),
        (true, "Blocked PutBackFailed"),
    ] {
        case(true, async |it| {
            it.perform(Action::Edit(0));
            it.perform(Action::Upgrade(0, upgrades));
            fail_restarted_member(it, state).await;
            it.assert_stopped(state, "correct");
            it.edit(0, |it| it["spec"]["etcd"]["quota"] = json!("6Gi"));
            it.perform(Action::Upgrade(0, true));
            it.wait(20).await;
            if upgrades {
                it.assert_stopped("RolledBack PutBack", "acknowledge");
                it.acknowledge(0);
            }
            it.upgrade_finishes().await;
        });
    }
}

#[test]
fn restart_limit_is_fixed_by_stopping_the_controller_that_changes_images() {
    case(true, async |it| {
        it.cluster().registry.enforced_image = Some("enforced:3.4.34");
        it.edit(0, |it| it["spec"]["upgrade"]["replacePods"] = json!(true));
        it.upgrade_stops("Blocked RestartLimit", "controller").await;
        assert_eq!(it.versions("a"), [BASE; 3]);
        it.cluster().registry.enforced_image = None;
        it.acknowledge(0);
        it.upgrade_finishes().await;
    });
}

#[test]
fn persistent_conflict_is_reported_and_backs_off() {
    for (request, replace_pods) in [
        ((Method::PATCH, "statefulsets"), false),
        ((Method::PATCH, "pods"), false),
        ((Method::DELETE, "pods"), true),
    ] {
        case(true, async |it| {
            it.cluster().server.conflicting = vec![request.clone()];
            it.edit(0, |it| {
                it["spec"]["upgrade"] = json!({ "enabled": true, "replacePods": replace_pods });
            });
            it.wait(60).await;
            let before = it.reconciles_of("a");
            it.wait(120).await;
            assert!(it.errors("a").contains("ERR_CONFLICT"), "{request:?}");
            let reconciles = it.reconciles_of("a") - before;
            assert!(reconciles <= 10, "{request:?}: {reconciles}");
            it.cluster().server.conflicting.clear();
            it.upgrade_finishes().await;
        });
    }
}
