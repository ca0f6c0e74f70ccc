//! DNS caches, broken links between members, and silent connections to the API server.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use druid_etcd::Client;
use druid_upgrade::etcd::links::{LinkEnd, LinkState};
use serde_json::{Value, json};
use test_support::operator::etcd::{self, Address};
use test_support::operator::namespace::{Namespace, condition, enabled, text};
use test_support::operator::writer::Writer;
use test_support::operator::{NEW, OLD, Operator, eventually};
use test_support::wait::{poll, within};

use crate::operator_node::recovery::{leader, others};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

fn address(ns: &Namespace, pod: &str) -> IpAddr {
    ns.operator.cluster.pod(ns.name, pod)
}

fn link_end(ip: IpAddr) -> LinkEnd {
    etcd::block(async {
        let client = Client::new(format!("http://{ip}:2379").parse().unwrap(), None).unwrap();
        let active_peers = client.http().active_peers(REQUEST_TIMEOUT).await.unwrap();
        LinkEnd {
            id: client.status(REQUEST_TIMEOUT).await.unwrap().id,
            active_peers: Some(active_peers),
        }
    })
}

/// Waits until the disruption budget permits the eviction, as a drain does.
fn evict(ns: &Namespace, pod: &str, is_dry_run: bool) {
    eventually(&format!("{pod} can be evicted"), || {
        let admin = ns.operator.cluster.admin();
        admin.evict(ns.name, pod, is_dry_run).then_some(())
    });
}

#[test]
#[ignore = "slow: each evicted member returns only after the cached DNS record of its pod has expired"]
fn evictions_that_the_budget_permits_keep_the_quorum_with_a_dns_cache() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _alone = Operator::alone();
    let ns = Namespace::new(operator, "dns-cache");
    let mut spec = ns.spec("main");
    spec["backup"] = json!({});
    ns.ready("main", &spec);

    let leader = leader(&ns);
    let followers = others(&leader);
    let writer = Writer::start(Address::plain(ns.client("main")));

    // The cache starts empty, so it keeps the previous addresses for the longest time.
    let _dns = ns.operator.cluster.use_gardener_dns();
    for follower in &followers {
        evict(&ns, follower, false);
    }
    evict(&ns, &leader, true);

    let [one, other] = [followers[0], followers[1]].map(|pod| link_end(address(&ns, pod)));
    assert_ne!(one.link_to(&other), LinkState::Down);

    let old_pod = ns.pods("main")[&leader].uid.clone();
    evict(&ns, &leader, false);
    eventually("the leader's pod is replaced", || {
        (ns.pods("main").get(&leader)?.uid != old_pod).then_some(())
    });
    writer.await_more();
    writer.check_gap("evictions with a DNS cache");
    writer.finish();
}

/// Firewall rules on the node, which last until this is dropped.
struct Firewall<'a>(&'a Namespace);

impl<'a> Firewall<'a> {
    /// Pods reach each other through the hook `forward`, and the API server through `input` and `output`.
    fn new(ns: &'a Namespace, rules: &[(&str, String)]) -> Self {
        let chains = rules.iter().map(|(hook, rule)| {
            format!("chain {hook} {{ type filter hook {hook} priority -10; {rule}; }};")
        });
        let table = format!("table inet faults {{ {} }}", chains.collect::<String>());

        let added = ns.operator.cluster.on_node("nft", &[&table]);
        assert!(added.status.success(), "{added:?}");
        Self(ns)
    }

    fn between(ns: &'a Namespace, pods: &[&str]) -> Self {
        let both = format!("{{ {}, {} }}", address(ns, pods[0]), address(ns, pods[1]));
        Self::new(
            ns,
            &[("forward", format!("ip saddr {both} ip daddr {both} drop"))],
        )
    }

    /// Drops the packets of the connections that a pod already has to the API server. New connections work.
    fn silence_api_connections(ns: &'a Namespace, pod: &str) -> Self {
        let requests = format!("ip saddr {pod} tcp dport 6443");
        let mark_new = format!("{requests} tcp flags == syn ct mark set 1");
        let rules = [
            ("input", format!("{mark_new}; {requests} ct mark != 1 drop")),
            (
                "output",
                format!("ip daddr {pod} tcp sport 6443 ct mark != 1 drop"),
            ),
        ];
        Self::new(ns, &rules)
    }
}

impl Drop for Firewall<'_> {
    fn drop(&mut self) {
        let cluster = &self.0.operator.cluster;
        cluster.on_node("nft", &["delete table inet faults"]);
    }
}

#[test]
#[ignore = "slow: the kernel's keepalive probes end the operator's silent watches"]
fn operator_works_again_after_its_connections_have_gone_silent() {
    /// Less than the minute after which the operator renews a watch anyway.
    const LIMIT: Duration = Duration::from_secs(40);

    let Some(operator) = Operator::shared() else {
        return;
    };
    let _alone = Operator::alone();
    let ns = Namespace::new(operator, "silent-api");
    ns.ready("main", &ns.single("main"));

    let leader = ns.operator.leader().unwrap();
    let pods = ns.operator.pods();
    let pod = pods.iter().find(|pod| pod["metadata"]["name"] == leader);
    let address = text(&pod.unwrap()["status"]["podIP"]);
    let _silence = Firewall::silence_api_connections(&ns, &address);

    let started = Instant::now();
    ns.create("other", &ns.single("other"));
    within(LIMIT, "the operator creates the StatefulSet", || {
        (ns.list("statefulsets").len() == 2).then_some(())
    });
    eprintln!("the operator worked again after {:.0?}", started.elapsed());
}

fn await_link_condition(ns: &Namespace, status: &str) -> Value {
    ns.until("main", "reports the link", |etcd| {
        (condition(etcd, "MembersConnected") == status).then(|| etcd.clone())
    })
}

#[test]
#[ignore = "slow: real etcd reports a broken link, and a rollback restarts its leader without a transfer"]
fn broken_link_is_reported_and_delays_an_upgrade_but_not_its_rollback() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _alone = Operator::alone();
    let ns = Namespace::new(operator, "broken-link");
    ns.ready("main", &ns.spec("main"));
    let first_leader = leader(&ns);
    let writer = Writer::start(Address::plain(ns.client("main")));

    // No pod changes, so only the sidecars can make the operator look at the idle Etcd.
    let link = Firewall::between(&ns, &others(&first_leader));
    let etcd = await_link_condition(&ns, "False");
    assert_eq!(condition(&etcd, "AllMembersReady"), "True");

    ns.patch("main", &enabled(true));
    ns.until("main", "waits for the link", |etcd| {
        (etcd["status"]["upgrade"]["reason"] == "LinkDown").then_some(())
    });
    assert_eq!(leader(&ns), first_leader);
    assert_eq!(
        ns.versions("main", None),
        [OLD, NEW].map(str::to_owned).into()
    );

    drop(link);
    ns.await_phase("main", 1, NEW, "Succeeded");
    await_link_condition(&ns, "");
    writer.check_gap("an upgrade with a broken link");

    let last_leader = leader(&ns);
    let link = Firewall::between(&ns, &others(&last_leader));
    await_link_condition(&ns, "False");
    ns.patch("main", &enabled(false));
    poll(
        Duration::from_mins(6),
        Duration::from_secs(1),
        "the leader is rolled back",
        || {
            ns.pods("main")[&last_leader]
                .image
                .ends_with(OLD)
                .then_some(())
        },
    );

    drop(link);
    ns.await_phase("main", 2, OLD, "Succeeded");
    writer.check_gap("a rollback with a broken link");
    writer.finish();
}
