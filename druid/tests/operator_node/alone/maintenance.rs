//! Maintenance in which the operator dies at every step, and another one is elected each time.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::operator_node::maintenance::{both, fragment, is_whole};
use crate::operator_node::tasks::{create, task};
use test_support::operator::Operator;
use test_support::operator::etcd::Address;
use test_support::operator::namespace::{Namespace, text};
use test_support::operator::writer::Writer;

const TIMEOUT: Duration = Duration::from_mins(4);

#[test]
fn an_operator_that_dies_at_every_step_leaves_maintenance_to_the_next_one() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _alone = Operator::alone();
    let ns = Namespace::new(operator, "resumed");
    let mut spec = ns.spec("main");
    // Without backups, the history is not needed by anybody.
    spec["backup"] = json!({});
    ns.ready("main", &spec);
    let address = Address::plain(ns.client("main"));
    fragment(&address);
    let writer = Writer::start(address.clone());
    // On a quick disk it is over before anybody has looked: then once more.
    let status = (0..5).find_map(|round| {
        let name = format!("both-{round}");
        create(&ns, &name, &both());
        let (status, deaths) = with_deaths(&ns, &name);
        is_whole(&status, false);
        if deaths == 0 {
            fragment(&address);
        }
        (deaths > 0).then_some(status)
    });
    assert!(status.is_some(), "it was too quick for anybody to die");
    writer.finish();
}

/// The status of a task once it has succeeded, and how often the operator died meanwhile: at each step.
fn with_deaths(ns: &Namespace, name: &str) -> (Value, usize) {
    let mut seen = Vec::new();
    let began = Instant::now();
    loop {
        let status = task(ns, name)["status"].clone();
        let says = text(&status["lastOperation"]["description"]);
        if text(&status["state"]) == "Succeeded" {
            return (status, seen.len());
        }
        assert_ne!(text(&status["state"]), "Failed", "{status:#}");
        assert!(began.elapsed() < TIMEOUT, "{status:#}");
        // Once for the compaction: each new operator names a newer revision.
        let step = says.split(" up to revision").next().unwrap_or_default();
        let works = step.starts_with("Compacts") || step.starts_with("Defragments");
        if works && !seen.iter().any(|it| it == step) {
            ns.operator.replace();
            seen.push(step.to_owned());
        }
        std::thread::sleep(Duration::from_millis(30));
    }
}
