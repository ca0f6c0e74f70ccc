//! Activities that wait for, or interrupt, each other.

use druid_api::names;
use druid_operator_core::arbiter::Activity;
use druid_operator_core::etcds::{BASE, NEXT};
use druid_sidecar_core::lease::START;
use druid_sidecar_core::maintenance::{DefragmentRequest, LeaseAnnotation as _};
use http::Method;
use serde_json::json;

use super::case;
use crate::etcds::simulation::{Action, Simulation, TASK_PREFIX, seconds};

impl Simulation {
    /// Creates a task for `a` that takes this many seconds, and gives it time to start.
    async fn run_task(&mut self, activity: Activity, takes: u16) -> String {
        self.cluster().tasks_from = self.now + seconds(takes);
        let name = self.cluster().create_task("a", activity);
        self.wait(3).await;
        name
    }

    #[track_caller]
    fn assert_task(&self, name: &str, state: &str, text: &str) {
        let status = &self.get("etcdopstasks", name)["status"];
        assert!(
            status["state"] == state && status.to_string().contains(text),
            "{status}"
        );
    }

    #[track_caller]
    fn assert_waits_for(&self, task: &str) {
        let operation = self.operation("a").to_string();
        assert!(
            operation.contains(&format!("waits for EtcdOpsTask {task}")),
            "{operation}"
        );
    }

    /// Starts an update of `a` whose first new pod gets no volume for ten minutes.
    async fn stall_update(&mut self) {
        self.perform(Action::SlowVolumes(600));
        self.perform(Action::Edit(0));
        self.wait(10).await;
        assert_eq!(self.versions("a").len(), 2);
    }

    fn annotate_member(&self, member: &str, name: &str, value: &str) {
        let server = &mut self.cluster().server;
        server.edit("leases", member, self.now, |it| {
            it["metadata"]["annotations"][name] = json!(value);
        });
        server.changed.insert("a".to_owned());
    }
}

#[test]
fn a_revert_ends_an_update_that_waits_for_a_surplus_pod() {
    case(true, async |it| {
        it.stall_scale_out(4).await;
        it.perform(Action::Edit(0));
        it.wait(20).await;
        it.scale(0, 3);
        it.wait(120).await;
        it.assert_reverted().await;
    });
}

#[test]
fn a_revert_interrupts_a_task_that_waits_for_a_surplus_pod() {
    for activity in [Activity::CaRotation, Activity::Maintenance] {
        case(true, async |it| {
            it.stall_scale_out(4).await;
            let task = it.run_task(activity, 0).await;
            it.scale(0, 3);
            it.assert_reverted().await;
            it.assert_task(&task, "Failed", "interrupted for");
        });
    }
}

#[test]
fn a_stuck_update_delays_tasks_only_until_it_is_overdue() {
    for activity in [Activity::Snapshot, Activity::Restore] {
        case(true, async |it| {
            it.stall_update().await;
            let task = it.run_task(activity, 0).await;
            it.assert_task(&task, "Pending", "Waiting for the rolling update");
            it.wait(140).await;
            it.assert_task(&task, "Succeeded", "");
        });
    }
}

#[test]
fn a_repair_interrupts_an_update_at_once() {
    case(true, async |it| {
        it.stall_update().await;
        let task = it.run_task(Activity::Replacement, 30).await;
        it.assert_task(&task, "InProgress", "");
        it.assert_waits_for(&task);
    });
}

#[test]
fn an_interrupted_upgrade_resumes_before_the_tasks_that_waited_for_it() {
    case(true, async |it| {
        it.perform(Action::SlowVolumes(20));
        it.edit(0, |it| {
            it["spec"]["upgrade"] = json!({ "enabled": true, "replacePods": true });
        });
        it.wait(10).await;
        let queued = it.run_task(Activity::Maintenance, 0).await;
        let repair = it.run_task(Activity::Replacement, 60).await;
        it.wait(40).await;
        let message = it.get("etcds", "a")["status"]["upgrade"]["message"].to_string();
        // The task controller sees the end of the repair before the Etcd controller does.
        it.cluster()
            .server
            .edit("etcdopstasks", &repair, it.now, |it| {
                it["status"]["state"] = json!("Succeeded");
            });
        it.restart();
        it.deliver_watch_events();
        it.operator
            .reconcile(&format!("{TASK_PREFIX}{queued}"))
            .await;
        let deadline = it.now + seconds(200);
        while it.versions("a") != [NEXT; 3] {
            assert!(it.now < deadline);
            it.assert_task(&queued, "Pending", "");
            it.advance(deadline).await.unwrap();
        }
        it.wait(60).await;
        it.assert_task(&queued, "Succeeded", "");
        assert!(message.contains(&repair), "{message}");
    });
}

#[test]
fn a_task_that_starts_during_a_reconcile_postpones_the_restart() {
    case(true, async |it| {
        let images =
            |it: &Simulation| ["a-0", "a-1", "a-2"].map(|pod| it.get("pods", pod)["spec"].take());
        let before = (it.members("a").1, images(it));
        it.perform(Action::Pause(0, true));
        it.perform(Action::Edit(0));
        it.wait(10).await;
        it.perform(Action::Pause(0, false));
        // The reconcile stops after the arbiter's decision, before it stores the grant and restarts a member.
        let connection = std::sync::Arc::clone(&it.operator.connection);
        connection.hang_at(Method::PATCH, "configmaps");
        let mut reconcile = it.operator.reconcile("a");
        tokio::select! {
            _ = &mut reconcile => panic!("the reconcile has stored nothing"),
            _ = connection.stops() => {}
        }
        let task = it.cluster().create_task("a", Activity::Maintenance);
        for _ in 0..2 {
            it.deliver_watch_events();
            it.operator.reconcile(&format!("{TASK_PREFIX}{task}")).await;
        }
        it.assert_task(&task, "InProgress", "");
        connection.wake(u8::MAX);
        reconcile.await;
        it.wait(5).await;
        assert_eq!((it.members("a").1, images(it)), before);
        it.wait(60).await;
        assert_ne!(it.members("a").1, before.0);
    });
}

#[test]
fn replica_changes_wait_for_a_restore_and_only_a_hibernation_interrupts_it() {
    for (replicas, state) in [(0, "Failed"), (5, "Succeeded")] {
        case(true, async |it| {
            let task = it.run_task(Activity::Restore, 150).await;
            it.scale(0, replicas);
            it.wait(50).await;
            it.restart();
            it.wait(50).await;
            assert_eq!(it.versions("a"), [BASE; 3]);
            it.assert_waits_for(&task);
            it.assert_task(&task, "InProgress", "");
            it.wait(70).await;
            it.assert_task(&task, state, "");
            assert_eq!(it.versions("a").len(), usize::from(replicas));
        });
    }
}

#[test]
fn a_scheduled_defragmentation_blocks_evictions_and_upgrades() {
    case(true, async |it| {
        let budget =
            |it: &Simulation| it.get("poddisruptionbudgets", "a")["spec"]["minAvailable"].take();
        it.annotate_member(
            "a-1",
            DefragmentRequest::NAME,
            r#"{"slot":7,"timeoutSeconds":60}"#,
        );
        it.wait(1).await;
        it.perform(Action::Upgrade(0, true));
        it.wait(3).await;
        assert!(
            it.get("leases", "a-1")["metadata"]["annotations"][DefragmentRequest::NAME].is_null()
        );
        it.assert_waits_for("a-scheduled-defrag-7");
        assert_eq!(budget(it), 3);
        it.wait(60).await;
        assert_eq!(it.versions("a"), [NEXT; 3]);
        assert_eq!(budget(it), 2);
    });
}

#[test]
fn a_corrected_spec_reaches_members_whose_sidecars_refuse_to_start() {
    for (refuses, running) in [(true, 3), (false, 0)] {
        case(true, async |it| {
            for pod in ["a-0", "a-1", "a-2"] {
                it.cluster().fail(pod, it.now + seconds(600));
                if refuses {
                    it.annotate_member(pod, START, "the store denies access");
                }
            }
            it.perform(Action::Edit(0));
            it.wait(60).await;
            assert_eq!(it.versions("a").len(), running, "{}", it.operation("a"));
        });
    }
}

#[test]
fn scheduled_restore_tests_continue_during_a_held_upgrade() {
    case(true, async |it| {
        it.edit(0, |it| {
            it["spec"]["upgrade"] = json!({ "enabled": true, "holdLast": true });
        });
        it.wait(30).await;
        it.edit(0, |it| {
            it["spec"]["backup"]["verificationSchedule"] = json!("* * * * *");
        });
        it.wait(150).await;
        assert_eq!(
            it.get("etcds", "a")["status"]["upgrade"]["reason"],
            "HeldLast"
        );
        let cluster = it.cluster();
        let mut tasks = cluster.server.all("etcdopstasks").map(|it| it.1);
        assert!(
            tasks.any(|it| it["spec"]["config"]["verifyBackup"].is_object()
                && it["status"]["state"] == "Succeeded")
        );
    });
}

#[test]
fn a_scale_in_never_ends_a_held_upgrade() {
    case(true, async |it| {
        it.edit(0, |it| {
            it["spec"]["upgrade"] = json!({ "enabled": true, "holdLast": true });
        });
        it.wait(30).await;
        it.scale(0, 1);
        it.perform(Action::Fail(0, 1));
        it.wait(90).await;
        assert_eq!(
            it.condition("a", "ScaleOperationComplete")["reason"],
            "PodsChange"
        );
        assert_eq!(it.cluster().listed("a").len(), 3);
    });
}

#[test]
fn a_task_waits_for_an_update_of_an_operator_that_stored_no_grant() {
    case(true, async |it| {
        it.stall_update().await;
        let task = it.run_task(Activity::Restore, 0).await;
        it.cluster()
            .server
            .edit("configmaps", "a-druid-state", it.now, |it| {
                let text = &mut it["data"]["state.json"];
                let mut document: serde_json::Value =
                    serde_json::from_str(text.as_str().unwrap()).unwrap();
                document
                    .as_object_mut()
                    .unwrap()
                    .remove("hasGrants")
                    .unwrap();
                document["state"]
                    .as_object_mut()
                    .unwrap()
                    .remove("grants")
                    .unwrap();
                *text = json!(document.to_string());
            });
        it.restart();
        it.deliver_watch_events();
        it.operator.reconcile(&format!("{TASK_PREFIX}{task}")).await;
        it.wait(5).await;
        it.assert_task(&task, "Pending", "Waiting for the rolling update");
    });
}

#[test]
fn the_budget_follows_disruptions_while_reconciliation_is_suspended() {
    for interrupts_upgrade in [false, true] {
        case(true, async |it| {
            let budget = |it: &Simulation| {
                it.get("poddisruptionbudgets", "a")["spec"]["minAvailable"].take()
            };
            let suspend = |it: &mut Simulation, annotations: serde_json::Value| {
                it.edit(0, |it| it["metadata"]["annotations"] = annotations);
            };
            let deadline = it.now + seconds(30);
            it.perform(Action::Upgrade(0, interrupts_upgrade));
            while interrupts_upgrade && budget(it) == 2 {
                assert!(it.now < deadline);
                it.advance(deadline).await.unwrap();
            }
            suspend(it, json!({ names::SUSPEND_RECONCILE: "" }));
            it.wait(10).await;
            assert_eq!(budget(it), 2);
            it.run_task(Activity::Maintenance, 10).await;
            assert_eq!(budget(it), 3);
            // This replica count is not applied.
            it.scale(0, 0);
            it.wait(2).await;
            assert_eq!(budget(it), 3);
            it.wait(15).await;
            assert_eq!(budget(it), 2);
            it.scale(0, 3);
            suspend(it, json!({}));
        });
    }
}

#[test]
fn a_corrected_spec_reaches_a_crashing_member_during_a_repair() {
    case(true, async |it| {
        let task = it.run_task(Activity::Replacement, 100).await;
        it.cluster().crash_loop("a-0");
        it.wait(10).await;
        assert!(!it.cluster().up("a-0"));
        it.perform(Action::Edit(0));
        it.wait(20).await;
        assert!(it.cluster().up("a-0"));
        it.assert_task(&task, "InProgress", "");
    });
}

#[test]
fn a_corrected_spec_reaches_crashing_members_on_two_versions() {
    case(true, async |it| {
        let pods = ["a-0", "a-1", "a-2"];
        it.edit(0, |it| {
            it["spec"]["upgrade"] = json!({ "enabled": true, "holdLast": true });
        });
        it.wait(30).await;
        for pod in pods {
            it.cluster().crash_loop(pod);
        }
        it.wait(10).await;
        assert!(pods.iter().all(|pod| !it.cluster().up(pod)));
        it.perform(Action::Edit(0));
        it.wait(90).await;
        assert!(
            pods.iter().all(|pod| it.cluster().up(pod)),
            "{}",
            it.operation("a")
        );
    });
}

#[test]
fn a_move_waits_for_a_restore_of_its_source() {
    case(true, async |it| {
        let task = it.run_task(Activity::Restore, 30).await;
        let source = it.get("etcds", "a");
        let namespace = source["metadata"]["namespace"].as_str().unwrap();
        let source = json!({
            "clientEndpoints": ["http://a-client:2379"],
            "members": [{ "name": "a-0", "peerUrls": [format!("http://a-0.a-peer.{namespace}.svc:2380")] }],
        });
        it.create(
            "c",
            json!({ "replicas": 1, "etcd": { "bootstrapWithExistingCluster": source } }),
        );
        it.wait(3).await;
        let errors = it.errors("c");
        assert!(
            errors.contains("SourceBusy") && errors.contains(&task),
            "{errors}"
        );
        it.wait(120).await;
        assert!(!it.errors("c").contains("SourceBusy"));
    });
}
