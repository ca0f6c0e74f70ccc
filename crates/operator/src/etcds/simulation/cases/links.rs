//! Upgrades and rollbacks while two followers cannot reach each other.

use druid_operator_core::etcds::{BASE, NEXT};
use serde_json::Value;

use super::case;
use crate::etcds::simulation::{Action, Simulation};

impl Simulation {
    fn find_condition(&self, kind: &str) -> Option<Value> {
        let etcd = self.get("etcds", "a");
        let mut conditions = etcd["status"]["conditions"].as_array()?.iter();
        conditions.find(|it| it["type"] == kind).cloned()
    }
}

#[test]
fn upgrade_keeps_the_leader_until_the_followers_reach_each_other() {
    case(true, async |it| {
        let leader = it.cluster().leader("a").cloned().unwrap();
        it.perform(Action::BreakLink(300));
        it.perform(Action::Upgrade(0, true));
        it.wait(200).await;

        assert_eq!(it.cluster().leader("a"), Some(&leader));
        assert_eq!(it.cluster().members[&leader].version, BASE);
        let status = it.get("etcds", "a")["status"].take();
        assert_eq!(status["upgrade"]["reason"], "LinkDown");
        assert_eq!(
            it.find_condition("AllMembersReady").unwrap()["status"],
            "True"
        );

        let message = it.find_condition("MembersConnected").unwrap()["message"].to_string();
        assert!(message.contains("cannot reach each other"), "{message}");

        it.wait(160).await;
        assert_eq!(it.versions("a"), [NEXT; 3]);
        assert_eq!(it.find_condition("MembersConnected"), None);
    });
}

#[test]
fn broken_link_does_not_block_a_rollback() {
    case(true, async |it| {
        it.perform(Action::Upgrade(0, true));
        it.wait(100).await;
        assert_eq!(it.versions("a"), [NEXT; 3]);

        it.perform(Action::BreakLink(1000));
        it.perform(Action::Upgrade(0, false));
        it.wait(200).await;
        assert_eq!(it.versions("a"), [BASE; 3]);
    });
}

#[test]
fn observation_has_the_broken_link_that_only_the_sidecars_notice() {
    case(true, async |it| {
        it.perform(Action::Upgrade(0, true));
        it.wait(100).await;

        it.perform(Action::BreakLink(100));
        it.wait(20).await;
        assert!(it.find_condition("MembersConnected").is_some());

        it.wait(120).await;
        assert_eq!(it.find_condition("MembersConnected"), None);
    });
}
