//! The status as Helm and Flux read it.

use druid_operator_core::arbiter::Activity;
use druid_operator_core::etcds::NEXT;
use serde_json::json;

use super::case;
use crate::etcds::simulation::{Action, Simulation, seconds};

#[derive(Debug, PartialEq)]
enum Kstatus {
    InProgress,
    Failed,
    Current,
}

impl Simulation {
    fn kstatus(&self, kind: &str, name: &str) -> Kstatus {
        let object = self.get(kind, name);
        let status = &object["status"];
        let is_true = |kind: &str| {
            let mut conditions = status["conditions"].as_array().into_iter().flatten();
            let condition = conditions.find(|condition| condition["type"] == kind)?;
            Some(condition["status"] == "True")
        };
        let has = |kind| is_true(kind) == Some(true);

        let observed = status.get("observedGeneration");
        if observed.is_some_and(|observed| *observed != object["metadata"]["generation"])
            || has("Reconciling")
        {
            Kstatus::InProgress
        } else if has("Stalled") {
            Kstatus::Failed
        } else if is_true("Ready") == Some(false) {
            Kstatus::InProgress
        } else {
            Kstatus::Current
        }
    }
}

#[test]
fn an_upgrade_is_in_progress_until_it_is_held_or_complete() {
    case(true, async |it| {
        for (hold_last, upgraded) in [(true, 2), (false, 3)] {
            it.edit(0, |etcd| {
                etcd["spec"]["upgrade"] = json!({ "enabled": true, "holdLast": hold_last });
            });
            let deadline = it.now + seconds(60);
            while it.kstatus("etcds", "a") == Kstatus::InProgress && it.now < deadline {
                it.advance(deadline).await.unwrap();
            }

            assert_eq!(it.kstatus("etcds", "a"), Kstatus::Current);
            let on_next = it
                .versions("a")
                .into_iter()
                .filter(|version| *version == NEXT);
            assert_eq!(on_next.count(), upgraded);
        }
    });
}

#[test]
fn an_etcd_without_replicas_is_current_whether_or_not_it_has_run() {
    case(true, async |it| {
        it.create("c", json!({ "replicas": 0, "etcd": {} }));
        it.perform(Action::Sleep(1));
        it.wait(20).await;

        assert_eq!(it.kstatus("etcds", "b"), Kstatus::Current);
        assert_eq!(it.kstatus("etcds", "c"), Kstatus::Current);
    });
}

#[test]
fn an_etcd_without_progress_stalls_despite_an_operator_restart_and_recovers() {
    case(true, async |it| {
        it.cluster().fail("a-1", it.now + seconds(650));
        it.wait(570).await;
        assert_eq!(it.kstatus("etcds", "a"), Kstatus::InProgress);

        it.restart();
        it.wait(60).await;
        assert_eq!(it.kstatus("etcds", "a"), Kstatus::Failed);

        it.wait(40).await;
        assert_eq!(it.kstatus("etcds", "a"), Kstatus::Current);
    });
}

#[test]
fn a_task_is_in_progress_until_it_succeeds_or_is_rejected() {
    case(true, async |it| {
        it.perform(Action::Sleep(1));
        it.wait(10).await;
        let succeeding = it.cluster().create_task("a", Activity::Maintenance);
        let rejected = it.cluster().create_task("b", Activity::Snapshot);

        it.wait(3).await;
        assert_eq!(it.kstatus("etcdopstasks", &succeeding), Kstatus::InProgress);
        it.wait(10).await;
        assert_eq!(it.kstatus("etcdopstasks", &succeeding), Kstatus::Current);
        assert_eq!(it.kstatus("etcdopstasks", &rejected), Kstatus::Failed);
    });
}
