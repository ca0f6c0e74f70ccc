//! Jobs run wherever the members can, and a denied pod is reported with Kubernetes' reason.

use druid_operator_core::etcds::{BASE, NEXT};

use super::super::PodPolicy;
use super::{Action, case};

const ADMITTING_MEMBERS: [PodPolicy; 3] = [
    PodPolicy::RequiresLabel,
    PodPolicy::RequiresServiceAccount,
    PodPolicy::MinimumMemory,
];

#[test]
fn the_image_check_runs_wherever_the_members_can() {
    for policy in ADMITTING_MEMBERS {
        case(true, async |it| {
            let (_, pods) = it.members("a");
            it.perform(Action::PodPolicy(Some(policy)));
            it.perform(Action::Upgrade(0, true));
            it.wait(40).await;

            assert_eq!(it.versions("a"), [NEXT; 3], "{policy:?}");
            // Only a passed check allows restarts in place.
            assert_eq!(it.members("a").1, pods, "{policy:?}");
        });
    }
}

#[test]
fn the_volume_check_runs_wherever_the_members_can() {
    for policy in ADMITTING_MEMBERS {
        case(true, async |it| {
            it.perform(Action::PodPolicy(Some(policy)));
            it.recreate(|_| {}).await;
            it.wait(15).await;

            assert_eq!(it.versions("a"), [BASE; 3], "{policy:?}");
            assert_eq!(it.cluster().server.all("jobs").count(), 0);
        });
    }
}

#[test]
fn a_denied_volume_check_is_reported_with_the_reason() {
    case(true, async |it| {
        it.perform(Action::PodPolicy(Some(PodPolicy::FullQuota)));
        it.recreate(|_| {}).await;
        it.wait(200).await;
        assert!(
            it.errors("a").contains("exceeded quota"),
            "{}",
            it.operation("a")
        );
        // A second Job with the members' resources would compete with them for the quota.
        let jobs = it.cluster().server.all("jobs").count();
        assert_eq!(jobs, 3, "one Job per PVC");

        it.perform(Action::PodPolicy(None));
        it.wait(15).await;
        assert_eq!(it.versions("a"), [BASE; 3]);
    });
}

#[test]
fn a_denied_member_is_reported_with_the_reason() {
    case(true, async |it| {
        it.perform(Action::GardenerRole);
        it.perform(Action::PodPolicy(Some(PodPolicy::FullQuota)));
        it.perform(Action::Edit(1));
        it.wait(20).await;

        let events = it.cluster().server.events.concat();
        for report in [
            it.condition("b", "AllMembersReady").to_string(),
            it.condition("b", "Ready").to_string(),
            it.operation("b").to_string(),
            events,
        ] {
            assert!(
                report.contains("b-0: the pod cannot be created: exceeded quota"),
                "{report}"
            );
        }

        it.perform(Action::PodPolicy(None));
        it.wait(20).await;
        assert_eq!(it.operation("b")["state"], "Succeeded");
        assert_eq!(it.condition("b", "AllMembersReady")["status"], "True");
    });
}
