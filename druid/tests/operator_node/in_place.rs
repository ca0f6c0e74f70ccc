//! Members get another release in the pods that they have.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use serde_json::json;
use testbed::cluster::processes;

use crate::common_operator::etcd::{self, Address};
use crate::common_operator::namespace::{Namespace, enabled};
use crate::common_operator::writer::Writer;
use crate::common_operator::{NEW, OLD, Operator, get};
use crate::edits::upgrade;

#[test]
fn a_member_whose_new_etcd_keeps_ending_is_put_back_in_a_new_pod() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "in-place");
    let mut spec = ns.spec("main");
    spec["replicas"] = json!(1);
    ns.ready("main", &spec);
    let writer = Writer::start(Address::plain(ns.client("main")));
    let uid = ns.pods("main")["main-0"].uid.clone();
    let old = processes::of_pod(&uid, "etcd");
    ns.patch("main", &enabled(true));
    std::thread::scope(|scope| {
        let put_back = scope.spawn(|| ns.await_phase("main", 1, NEW, "RolledBack"));
        while !put_back.is_finished() {
            for new in processes::of_pod(&uid, "etcd")
                .into_iter()
                .filter(|it| !old.contains(it))
            {
                processes::signal(new, Signal::SIGKILL);
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    });
    assert_ne!(ns.pods("main")["main-0"].uid, uid);
    assert_eq!(ns.versions("main", None), [OLD.to_owned()].into());
    writer.finish();
}

/// Seconds since `began` until all members say this at `/version`.
fn until_all_say(ns: &Namespace, what: &str, began: Instant) -> f32 {
    loop {
        let pods = ns.member_pods().into_iter();
        let output = pods.filter_map(|it| {
            get(
                it["status"]["podIP"].as_str()?.parse().ok()?,
                2379,
                "/version",
            )
        });
        if output.filter(|it| it.contains(what)).count() == 3 {
            return began.elapsed().as_secs_f32();
        }
        assert!(began.elapsed() < Duration::from_mins(3), "{what}");
        std::thread::sleep(Duration::from_millis(200));
    }
}

#[test]
#[ignore = "a benchmark, see BENCHMARKS.md"]
fn in_place_beside_replacement() {
    let ns = Namespace::new(Operator::shared().unwrap(), "in-place-timed");
    ns.ready("main", &ns.spec("main"));
    let address = Address::plain(ns.client("main"));
    let writer = Writer::start(address.clone());
    let runs = std::env::var("DRUID_RUNS").map_or(5, |it| it.parse().unwrap());
    let rolls = [(false, NEW), (false, OLD), (true, NEW), (true, OLD)];
    for (attempt, (replace, to)) in (1..).zip(rolls.repeat(runs)) {
        let term = etcd::term(&address).unwrap();
        ns.patch(
            "main",
            &upgrade(&json!({ "enabled": to == NEW, "replacePods": replace })),
        );
        writer.gap();
        let began = Instant::now();
        let members = until_all_say(&ns, to, began);
        let cluster = until_all_say(&ns, &format!("\"{}.0\"", &to[..3]), began);
        ns.await_phase("main", attempt, to, "Succeeded");
        let (gap, elections) = (
            writer.gap().as_millis(),
            etcd::term(&address).unwrap() - term,
        );
        println!(
            "replace {replace}, to {to}: members {members:.1} s, cluster version {cluster:.1} s, gap {gap} ms, elections {elections}"
        );
    }
    writer.finish();
}
