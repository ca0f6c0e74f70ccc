//! Evictions at the worst moment, and the end of each period in which they are blocked.

use druid_api::names::{ALLOW_UNHEALTHY_EVICTION, EVICTIONS_BLOCKED_BY, SUSPEND_RECONCILE};
use druid_operator_core::arbiter::Activity;
use druid_operator_core::etcds::NEXT;
use http::Method;
use serde_json::json;

use super::case;
use crate::etcds::simulation::{Action, Node, Simulation, seconds};

const BUDGETS: &str = "poddisruptionbudgets";

impl Simulation {
    pub(super) fn eviction_blocker(&self) -> Option<String> {
        let budget = self.get(BUDGETS, "a");
        let blocker = budget["metadata"]["annotations"][EVICTIONS_BLOCKED_BY].as_str();
        assert_eq!(
            budget["spec"]["minAvailable"],
            if blocker.is_some() { 3 } else { 2 }
        );
        blocker.map(str::to_owned)
    }

    fn evict_member_on_old_version(&self) -> bool {
        let mut cluster = self.cluster();
        let mut pods = cluster.listed("a").into_iter();
        let old = pods.find(|pod| cluster.data[pod] < NEXT).unwrap();
        cluster.evict(&old)
    }

    fn count_members_on_next_version(&self) -> usize {
        let cluster = self.cluster();
        cluster
            .data
            .values()
            .filter(|version| **version == NEXT)
            .count()
    }
}

#[test]
fn the_held_member_cannot_be_evicted_onto_the_new_version() {
    // After the longer delay the upgrade is overdue, and has released its grant.
    for delay in [0, 300] {
        case(true, async |it| {
            it.edit(0, |etcd| {
                etcd["spec"]["upgrade"] =
                    json!({ "enabled": true, "holdLast": true, "replacePods": true });
            });
            let deadline = it.now + seconds(400);
            while it.count_members_on_next_version() == 0 {
                assert!(it.now < deadline, "no member was upgraded");
                it.advance(deadline).await.unwrap();
            }

            it.perform(Action::SlowVolumes(delay));
            // The operator would otherwise take the grant again as soon as the late pod starts.
            it.perform(Action::WatchOutage(delay + 10));
            while it.count_members_on_next_version() < 2 || !it.evict_member_on_old_version() {
                assert!(it.now < deadline, "evictions stay blocked during the hold");
                it.advance(deadline).await.unwrap();
            }

            // Kubernetes deletes and recreates the pod before the operator reacts.
            for _ in 0..2 {
                it.now += seconds(1);
                it.cluster().advance(it.now);
            }
            it.wait(20).await;

            assert_eq!(it.count_members_on_next_version(), 2);
            assert_eq!(it.eviction_blocker(), None);
        });
    }
}

#[test]
fn a_stuck_update_allows_evictions_again() {
    case(true, async |it| {
        it.perform(Action::SlowVolumes(400));
        it.perform(Action::Edit(0));
        it.wait(5).await;
        assert_eq!(it.eviction_blocker().unwrap(), "the rolling update");

        it.wait(200).await;
        assert_eq!(it.eviction_blocker(), None);
    });
}

#[test]
fn unready_pods_are_not_exempt_while_evictions_are_blocked() {
    case(true, async |it| {
        let policy =
            |it: &Simulation| it.get(BUDGETS, "a")["spec"]["unhealthyPodEvictionPolicy"].take();
        it.edit(0, |etcd| {
            etcd["metadata"]["annotations"][ALLOW_UNHEALTHY_EVICTION] = json!("");
        });
        it.wait(5).await;
        assert_eq!(policy(it), "AlwaysAllow");

        it.perform(Action::SlowVolumes(20));
        it.perform(Action::Edit(0));
        it.wait(5).await;
        // A new operator compares all objects with the spec.
        it.restart();
        it.wait(5).await;
        assert!(it.eviction_blocker().is_some());
        assert!(policy(it).is_null());

        it.wait(90).await;
        assert_eq!(it.eviction_blocker(), None);
        assert_eq!(policy(it), "AlwaysAllow");
    });
}

#[test]
fn a_patched_pod_blocks_evictions_after_its_update_is_suspended() {
    case(true, async |it| {
        it.perform(Action::Node(Node::IgnoresPatches));
        it.perform(Action::Upgrade(0, true));
        it.wait(10).await;
        it.edit(0, |etcd| {
            etcd["metadata"]["annotations"][SUSPEND_RECONCILE] = json!("");
        });
        it.wait(10).await;
        assert_eq!(
            it.eviction_blocker().unwrap(),
            "the shutdown of the member in pod a-2"
        );

        it.perform(Action::DeletePod(0, 2));
        it.wait(10).await;
        assert_eq!(it.eviction_blocker(), None);
    });
}

#[test]
fn only_a_task_that_stops_members_blocks_evictions() {
    case(true, async |it| {
        for (activity, blocks) in [
            (Activity::Replacement, true),
            (Activity::Restore, true),
            (Activity::Recovery, true),
            (Activity::RestoreTest, false),
        ] {
            let task = it.cluster().create_task("a", activity);
            it.wait(3).await;
            assert_eq!(
                it.eviction_blocker(),
                blocks.then(|| format!("EtcdOpsTask {task}"))
            );

            it.wait(15).await;
            assert_eq!(it.eviction_blocker(), None);
        }
    });
}

#[test]
fn a_stalled_reconcile_does_not_unblock_evictions_during_the_next_task() {
    for stalls_at in [Method::GET, Method::PATCH] {
        case(true, async |it| {
            it.cluster().create_task("a", Activity::Maintenance);
            it.wait(7).await;
            it.operator.connection.hang_at(stalls_at, BUDGETS);
            it.operator.connection.goes_on_with(5);
            it.wait(3).await;
            assert!(it.old_leader.is_some());

            it.cluster().tasks_from = it.now + seconds(60);
            it.cluster().create_task("a", Activity::Replacement);
            it.wait(3).await;
            let generation = it.get(BUDGETS, "a")["metadata"]["generation"].take();
            it.wait(20).await;

            assert!(it.eviction_blocker().is_some());
            assert_eq!(it.get(BUDGETS, "a")["metadata"]["generation"], generation);
        });
    }
}

#[test]
fn a_policy_that_denies_the_raised_budget_causes_a_warning_but_blocks_no_upgrade() {
    case(true, async |it| {
        it.cluster().server.denied.push((Method::PATCH, BUDGETS));
        it.perform(Action::Upgrade(0, true));
        it.wait(30).await;

        assert_eq!(it.versions("a"), [NEXT; 3]);
        let events = it.cluster().server.events.join("\n");
        assert!(events.contains("can cost the quorum"), "{events}");
    });
}
