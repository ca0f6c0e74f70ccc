//! The operator behind a blocked network.

use druid_operator_core::etcds::{BASE, NEXT};
use druid_sidecar_core::relay::PREFIX;
use jiff::SignedDuration;

use crate::etcds::simulation::{Action, SidecarFault, Simulation, runtime, rustls_provider};

fn blocked(steps: impl AsyncFnOnce(&mut Simulation)) {
    rustls_provider();
    runtime().block_on(async {
        let mut it = Simulation::new(1, true);
        it.cluster().sidecars.network_blocked = true;
        it.wait(10).await;
        steps(&mut it).await;
    });
}

fn writes_with(it: &Simulation, text: &str) -> usize {
    let writes = it.operator.connection.writes();
    writes.iter().filter(|it| it.contains(text)).count()
}

fn has_open_exchanges(it: &Simulation) -> bool {
    let cluster = it.cluster();
    let mut leases = cluster.server.all("leases");
    leases.any(|(_, lease)| lease.to_string().contains(&format!("{PREFIX}-")))
}

#[test]
fn an_upgrade_and_its_rollback_work_through_the_leases() {
    blocked(async |it| {
        for (enabled, version) in [(true, NEXT), (false, BASE)] {
            it.perform(Action::Upgrade(0, enabled));
            it.wait(60).await;
            assert_eq!(it.versions("a"), [version; 3]);
            assert_eq!(it.open(), None);
        }
        assert!(writes_with(it, "moveLeader") > 0);
        assert!(!has_open_exchanges(it));
    });
}

#[test]
fn an_idle_etcd_never_uses_the_relay() {
    blocked(async |it| {
        assert_eq!(writes_with(it, PREFIX), 0);
        it.perform(Action::Edit(0));
        it.wait(120).await;
        assert_eq!(it.open(), None);
        let before = it.operator.connection.writes();
        it.wait(300).await;
        it.operator.changed.insert("a".to_owned());
        it.reconcile("a").await;
        assert_eq!(it.operator.connection.writes(), before);
    });
}

#[test]
fn an_open_network_never_uses_the_relay() {
    blocked(async |it| {
        it.cluster().sidecars.network_blocked = false;
        it.perform(Action::Upgrade(0, true));
        it.perform(Action::Upgrade(1, true));
        it.wait(60).await;
        assert_eq!((it.open(), writes_with(it, PREFIX)), (None, 0));
    });
}

#[test]
fn a_scale_in_works_through_the_leases() {
    blocked(async |it| {
        it.perform(Action::Shrink(0));
        it.wait(60).await;
        assert_eq!(it.cluster().listed("a"), ["a-0"]);
    });
}

#[test]
fn a_late_or_replaying_sidecar_pauses_the_upgrade_and_reverts_no_member() {
    for fault in [SidecarFault::Late, SidecarFault::Replays] {
        blocked(async |it| {
            it.perform(Action::Upgrade(0, true));
            while !it.versions("a").contains(&NEXT) {
                let until = it.now + SignedDuration::from_millis(10);
                it.advance(until).await.unwrap();
            }
            let pod = {
                let cluster = it.cluster();
                let upgraded = cluster.members.iter().find(|(_, it)| it.version == NEXT);
                upgraded.unwrap().0.clone()
            };
            it.cluster().sidecars.faults.insert(pod.clone(), fault);
            let before = it.versions("a");
            let limit = it.operator.context.settings.limits.member.as_secs();
            it.wait(u16::try_from(limit + 30).unwrap()).await;
            assert_eq!(it.versions("a"), before, "{fault:?}");
            let etcd = it.cluster().server.get("etcds", "a").unwrap().to_string();
            assert!(etcd.contains("did not respond through Lease"), "{etcd}");

            it.cluster().sidecars.faults.clear();
            it.wait(90).await;
            assert_eq!((it.versions("a"), it.open()), (vec![NEXT; 3], None));
        });
    }
}

#[test]
fn foreign_sidecars_are_not_called_and_the_status_names_the_cause() {
    blocked(async |it| {
        let pods = it.cluster().listed("a");
        it.cluster().sidecars.foreign.extend(pods);
        it.wait(20).await;
        it.perform(Action::Upgrade(0, true));
        it.wait(20).await;
        assert_eq!(
            (it.versions("a"), writes_with(it, PREFIX)),
            (vec![BASE; 3], 0)
        );
        let etcd = it.cluster().server.get("etcds", "a").unwrap().to_string();
        assert!(etcd.contains("does not relay calls"), "{etcd}");
    });
}
