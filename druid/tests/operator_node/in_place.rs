//! Members get another release in the pods that they have.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use serde_json::json;
use testbed::cluster::processes;

use crate::common_operator::etcd::{self, Address};
use crate::common_operator::space::{Space, enabled};
use crate::common_operator::writer::Writer;
use crate::common_operator::{NEW, OLD, Operator, get};
use crate::edits::upgrade;

#[test]
fn a_member_whose_new_etcd_keeps_ending_is_put_back_in_a_new_pod() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _works = Operator::works();
    let space = Space::new(operator, "in-place");
    let mut spec = space.spec("main");
    spec["replicas"] = json!(1);
    space.ready("main", &spec);
    let writer = Writer::start(Address::plain(space.client("main")));
    let uid = space.pods("main")["main-0"].uid.clone();
    let old = processes::of_pod(&uid, "etcd");
    space.patch("main", &enabled(true));
    std::thread::scope(|scope| {
        let put_back = scope.spawn(|| space.await_phase("main", 1, NEW, "RolledBack"));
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
    assert_ne!(space.pods("main")["main-0"].uid, uid);
    assert_eq!(space.versions("main", None), [OLD.to_owned()].into());
    writer.finish();
}

/// Seconds since `began` until all members say this at `/version`.
fn until_all_say(space: &Space, what: &str, began: Instant) -> f32 {
    loop {
        let pods = space.member_pods().into_iter();
        let said = pods.filter_map(|it| {
            get(
                it["status"]["podIP"].as_str()?.parse().ok()?,
                2379,
                "/version",
            )
        });
        if said.filter(|it| it.contains(what)).count() == 3 {
            return began.elapsed().as_secs_f32();
        }
        assert!(began.elapsed() < Duration::from_mins(3), "{what}");
        std::thread::sleep(Duration::from_millis(200));
    }
}

#[test]
#[ignore = "a benchmark, see BENCHMARKS.md"]
fn in_place_beside_replacement() {
    let space = Space::new(Operator::shared().unwrap(), "in-place-timed");
    space.ready("main", &space.spec("main"));
    let address = Address::plain(space.client("main"));
    let writer = Writer::start(address.clone());
    let runs = std::env::var("DRUID_RUNS").map_or(5, |it| it.parse().unwrap());
    let rolls = [(false, NEW), (false, OLD), (true, NEW), (true, OLD)];
    for (attempt, (replace, to)) in (1..).zip(rolls.repeat(runs)) {
        let term = etcd::term(&address).unwrap();
        space.patch(
            "main",
            &upgrade(&json!({ "enabled": to == NEW, "replacePods": replace })),
        );
        writer.gap();
        let began = Instant::now();
        let members = until_all_say(&space, to, began);
        let cluster = until_all_say(&space, &format!("\"{}.0\"", &to[..3]), began);
        space.await_phase("main", attempt, to, "Succeeded");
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
