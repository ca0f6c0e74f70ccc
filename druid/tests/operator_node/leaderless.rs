//! A member loses its peer connections, while the other members keep their quorum.

use std::process::Command;

use test_support::operator::namespace::Namespace;
use test_support::operator::{Operator, eventually};
use testbed::cluster::processes;

use super::docs::backed_up;
use super::recovery::{leader, others};

#[test]
#[ignore = "slow: a partitioned etcd loses its leader, and the kubelet restarts only that container"]
fn a_member_without_a_leader_is_restarted() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "leaderless");
    let writer = backed_up(&ns);
    let pod = others(&leader(&ns))[0];
    let all = processes::of_pod(&ns.pods("main")[pod].uid, "druid");
    let sidecar = all
        .into_iter()
        .find(|it| processes::runs(*it, "server"))
        .unwrap();
    let drop_peer_traffic = |verb| {
        for chain in ["INPUT", "OUTPUT"] {
            let line = format!(
                "--net --target {sidecar} iptables --wait {verb} {chain} -p tcp --dport 2380 -j DROP"
            );
            assert!(
                Command::new("nsenter")
                    .args(line.split(' '))
                    .status()
                    .unwrap()
                    .success()
            );
        }
    };
    drop_peer_traffic("--append");
    eventually("etcd restarts", || {
        (ns.pods("main")[pod].restarts > 0).then_some(())
    });
    drop_peer_traffic("--delete");
    ns.await_ready("main");
    assert_eq!(
        ns.pods("main").values().map(|it| it.restarts).sum::<u64>(),
        1
    );
    writer.finish();
}
