//! Maintenance while the operator is killed and replaced at every step.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::operator_node::maintenance::{assert_maintained, both, fragment};
use crate::operator_node::tasks::{create, task};
use test_support::operator::Operator;
use test_support::operator::etcd::Address;
use test_support::operator::namespace::{Namespace, text};
use test_support::operator::writer::Writer;

const TIMEOUT: Duration = Duration::from_mins(4);

#[test]
#[ignore = "slow: etcd continues a compaction or defragmentation whose operator was killed"]
fn maintenance_resumes_after_an_operator_crash_at_every_step() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _alone = Operator::alone();
    let ns = Namespace::new(operator, "resumed");
    let mut spec = ns.spec("main");
    // Without backups, no delta snapshot needs the history.
    spec["backup"] = json!({});
    ns.ready("main", &spec);
    let address = Address::plain(ns.client("main"));
    fragment(&address);
    let writer = Writer::start(address.clone());
    // Retry if the task finishes before the test observes a step, as it can on a fast disk.
    let status = (0..5).find_map(|round| {
        let name = format!("both-{round}");
        create(&ns, &name, &both());
        let (status, deaths) = with_deaths(&ns, &name);
        assert_maintained(&status, false);
        if deaths == 0 {
            fragment(&address);
        }
        (deaths > 0).then_some(status)
    });
    assert!(status.is_some(), "no maintenance step was observed");
    writer.finish();
}

/// Kills the operator at each step until the task succeeds. Returns the task's status and the number of kills.
fn with_deaths(ns: &Namespace, name: &str) -> (Value, usize) {
    let mut seen = Vec::new();
    let began = Instant::now();
    loop {
        let status = task(ns, name)["status"].clone();
        let description = text(&status["lastOperation"]["description"]);
        if text(&status["state"]) == "Succeeded" {
            return (status, seen.len());
        }
        assert_ne!(text(&status["state"]), "Failed", "{status:#}");
        assert!(began.elapsed() < TIMEOUT, "{status:#}");
        // Count compaction as one step, although each new operator reports a newer revision.
        let step = description
            .split(" up to revision")
            .next()
            .unwrap_or_default();
        let works = step.starts_with("Compacting") || step.starts_with("Defragmenting");
        if works && !seen.iter().any(|it| it == step) {
            ns.operator.replace();
            seen.push(step.to_owned());
        }
        std::thread::sleep(Duration::from_millis(30));
    }
}
