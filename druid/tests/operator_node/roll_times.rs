//! Benchmarks the phases of a rolling update, in place and by pod replacement.

use std::collections::BTreeMap;
use std::io::BufReader;
use std::process::{Child, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

use serde_json::{Deserializer, Value, json};

use crate::operator_node::edits::upgrade;
use test_support::operator::etcd::{self, Address};
use test_support::operator::namespace::{Namespace, condition, text};
use test_support::operator::writer::Writer;
use test_support::operator::{NEW, OLD, Operator, get};

/// Every change of the members' pods, with the time at which it was seen.
struct PodWatch {
    kubectl: Child,
    changes: Receiver<(Instant, Value)>,
}

/// The interval from patching or deleting a pod until it is Ready with a new etcd container.
#[derive(Clone, Copy)]
struct Restart {
    began: Instant,
    ended: Instant,
}

impl PodWatch {
    fn start(ns: &Namespace) -> Self {
        let mut command = ns.operator.cluster.kubectl_alone();
        command
            .args(["--namespace", ns.name, "get", "pods", "--watch", "-ojson"])
            .arg("--selector=app.kubernetes.io/component=etcd-statefulset");
        let mut kubectl = command.stdout(Stdio::piped()).spawn().unwrap();
        let output = BufReader::new(kubectl.stdout.take().unwrap());
        let (sender, changes) = mpsc::channel();
        std::thread::spawn(move || {
            let pods = Deserializer::from_reader(output).into_iter::<Value>();
            pods.map_while(Result::ok)
                .try_for_each(|pod| sender.send((Instant::now(), pod)))
        });
        Self { kubectl, changes }
    }

    /// Returns the restarts to version `to` since the previous call, in order.
    fn restarts(&self, to: &str) -> Vec<Restart> {
        let mut begun = BTreeMap::new();
        let mut restarts = BTreeMap::new();
        for (at, pod) in self.changes.try_iter() {
            let is_deleted = !pod["metadata"]["deletionTimestamp"].is_null();
            if !is_deleted && !text(&pod["spec"]["containers"][0]["image"]).contains(to) {
                continue;
            }
            let name = text(&pod["metadata"]["name"]);
            let container = etcd_container(&pod);
            let (began, old) = begun.entry(name.clone()).or_insert((at, container.clone()));
            if container != *old && condition(&pod, "Ready") == "True" {
                let began = *began;
                restarts.entry(name).or_insert(Restart { began, ended: at });
            }
        }
        let mut restarts: Vec<_> = restarts.into_values().collect();
        restarts.sort_by_key(|it| it.began);
        restarts
    }
}

impl Drop for PodWatch {
    fn drop(&mut self) {
        let _ = self.kubectl.kill();
        let _ = self.kubectl.wait();
    }
}

/// The ID of the container that runs etcd.
fn etcd_container(pod: &Value) -> Option<String> {
    let statuses = pod["status"]["containerStatuses"].as_array()?;
    let status = statuses.iter().find(|it| it["name"] == "etcd")?;
    Some(text(&status["containerID"]))
}

/// Returns the time at which every member's `/version` contains `what`.
fn until_all_say(ns: &Namespace, what: &str) -> Instant {
    let began = Instant::now();
    loop {
        let pods = ns.member_pods().into_iter();
        let addresses = pods.filter_map(|it| it["status"]["podIP"].as_str()?.parse().ok());
        let output = addresses.filter_map(|it| get(it, 2379, "/version"));
        if output.filter(|it| it.contains(what)).count() == 3 {
            return Instant::now();
        }
        assert!(began.elapsed() < Duration::from_mins(3), "{what}");
        std::thread::sleep(Duration::from_millis(200));
    }
}

#[test]
#[ignore = "a benchmark, see docs/development.md"]
fn in_place_beside_replacement() {
    let ns = Namespace::new(Operator::shared().unwrap(), "in-place-timed");
    ns.ready("main", &ns.spec("main"));
    let pods = PodWatch::start(&ns);
    let address = Address::plain(ns.client("main"));
    let writer = Writer::start(address.clone());
    let runs = std::env::var("DRUID_RUNS").map_or(5, |it| it.parse().unwrap());
    let rolls = [(false, NEW), (false, OLD), (true, NEW), (true, OLD)];
    for (attempt, (replace, to)) in (1..).zip(rolls.repeat(runs)) {
        let term = etcd::term(&address).unwrap();
        let change = json!({ "enabled": to == NEW, "replacePods": replace });
        ns.patch("main", &upgrade(&change));
        writer.gap();
        let began = Instant::now();
        let members = until_all_say(&ns, to) - began;
        let cluster = until_all_say(&ns, &format!("\"{}.0\"", &to[..3])) - began;
        ns.await_phase("main", attempt, to, "Succeeded");
        let gap = writer.gap().as_millis();
        let elections = etcd::term(&address).unwrap() - term;
        let [first, second, last] = pods.restarts(to)[..] else {
            panic!("not three members were restarted");
        };
        let preparation = first.began - began;
        let restarts = [first, second, last].map(|it| it.ended - it.began);
        let between = [second.began - first.ended, last.began - second.ended];
        println!(
            "replace {replace}, to {to}: members {members:.1?}, cluster version {cluster:.1?}, gap {gap} ms, \
             elections {elections}; preparation {preparation:.1?}, restarts {restarts:.1?}, between them {between:.1?}"
        );
    }
    writer.finish();
}
