//! The observed cluster state, from the API server and from the members.

use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::Duration;

use serde_json::Value;

use super::client_tls::ClientTls;
use super::fault_admission::Health;

/// The last observed state of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TaskResult {
    pub name: String,
    pub state: String,
    pub reason: Option<String>,
    /// Whether the task has since been deleted.
    pub gone: bool,
}

/// The timeout for querying a member.
const TIMEOUT: Duration = Duration::from_millis(700);
/// The number of entries by which a healthy member may lag.
const MAX_LAG: f64 = 2_000.0;
pub(super) const CLIENT_PORT: u16 = 2379;

/// The objects returned by one observation.
#[derive(Clone, Debug, Default)]
pub(super) struct ObservedObjects {
    pub(super) etcd: Value,
    pub(super) tasks: Vec<Value>,
    pub(super) pods: Vec<Value>,
    pub(super) tls: Option<ClientTls>,
}

/// A member's pod.
#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) ordinal: u32,
    pub(super) uid: String,
    pub(super) ip: Option<IpAddr>,
    /// Empty until the pod is scheduled.
    pub(super) node: String,
    pub(super) image: String,
    pub(super) ready: bool,
    pub(super) terminating: bool,
}

impl Member {
    pub(super) fn name(&self) -> String {
        format!("{ETCD}-{}", self.ordinal)
    }
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

impl ObservedObjects {
    /// Returns the desired number of members.
    pub(super) fn replicas(&self) -> u32 {
        let replicas = self.etcd["spec"]["replicas"].as_u64();
        replicas.and_then(|it| u32::try_from(it).ok()).unwrap_or(0)
    }

    /// Returns the members that have a pod, in order.
    pub(super) fn members(&self) -> Vec<Member> {
        let its = |pod: &&Value| text(&pod["metadata"]["namespace"]) == NAMESPACE;
        let mut members: Vec<_> = self
            .pods
            .iter()
            .filter(its)
            .filter_map(|pod| {
                let name = text(&pod["metadata"]["name"]);
                let ordinal = name.strip_prefix(ETCD)?.strip_prefix('-')?;
                Some(Member {
                    ordinal: ordinal.parse().ok()?,
                    uid: text(&pod["metadata"]["uid"]).to_owned(),
                    ip: text(&pod["status"]["podIP"]).parse().ok(),
                    node: text(&pod["spec"]["nodeName"]).to_owned(),
                    image: text(&pod["spec"]["containers"][0]["image"]).to_owned(),
                    ready: condition(pod, "Ready") == "True",
                    terminating: !pod["metadata"]["deletionTimestamp"].is_null(),
                })
            })
            .collect();
        members.sort_by_key(|it| it.ordinal);
        members
    }

    /// Resolves a plan's member number, if that member has a pod.
    pub(super) fn member(&self, number: u32) -> Option<Member> {
        let ordinal = number % self.replicas().max(1);
        self.members().into_iter().find(|it| it.ordinal == ordinal)
    }

    /// The operator's pods.
    pub(super) fn operators(&self) -> Vec<String> {
        let its = |pod: &&Value| {
            text(&pod["metadata"]["namespace"]) == testbed::deploy::NAMESPACE
                && pod["metadata"]["deletionTimestamp"].is_null()
        };
        let uid = |pod: &Value| text(&pod["metadata"]["uid"]).to_owned();
        self.pods.iter().filter(its).map(uid).collect()
    }

    fn ask(&self, member: &Member) -> Option<Answer> {
        ask(self.tls.as_ref()?.http1(connect(member.ip?)?)?)
    }

    /// Queries each member's health directly.
    pub(super) fn health(&self) -> Vec<(u32, Health)> {
        let members = self.members();
        let answers: Vec<_> = members.iter().map(|it| self.ask(it)).collect();
        let applied = answers.iter().flatten().map(|it| it.applied);
        let farthest = applied.fold(0.0, f64::max);
        let judged = members.iter().zip(&answers).map(|(member, answer)| {
            let healthy = answer
                .as_ref()
                .is_some_and(|it| it.has_leader && it.votes && it.applied + MAX_LAG >= farthest);
            let health = if healthy && !member.terminating {
                Health::Healthy
            } else {
                Health::Unhealthy
            };
            (member.ordinal, health)
        });
        judged.collect()
    }

    /// Queries the members for the leader.
    pub(super) fn leader(&self) -> Option<Member> {
        let leads = |member: &Member| self.ask(member).is_some_and(|it| it.is_leader);
        self.members().into_iter().find(leads)
    }

    /// Returns why the Etcd is not ready according to its status.
    pub(super) fn missing(&self) -> Option<String> {
        let status = &self.etcd["status"];
        if status["observedGeneration"] != self.etcd["metadata"]["generation"] {
            return Some("the operator has not observed the latest spec".to_owned());
        }
        let wanted = self.replicas();
        if status["readyReplicas"].as_u64() != Some(wanted.into()) {
            let ready = &status["readyReplicas"];
            return Some(format!("{ready} of {wanted} members are ready"));
        }
        let unmet = ["AllMembersReady", "Ready"]
            .into_iter()
            .find(|it| condition(&self.etcd, it) != "True");
        if let Some(kind) = unmet {
            let is = condition(&self.etcd, kind);
            return Some(format!("the condition {kind} is `{is}`"));
        }
        None
    }

    /// Returns the task details that the verdict needs.
    pub(super) fn tasks(&self) -> Vec<TaskResult> {
        self.tasks.iter().map(task).collect()
    }

    /// Returns the last error or operation of a task.
    pub(super) fn reason(&self, name: &str) -> String {
        let task = self.tasks().into_iter().find(|it| it.name == name);
        task.and_then(|it| it.reason).unwrap_or_default()
    }

    /// Returns the state of a task, or `None` if it does not exist.
    pub(super) fn state(&self, name: &str) -> Option<&str> {
        let mut all = self.tasks.iter();
        let task = all.find(|it| it["metadata"]["name"] == name)?;
        Some(text(&task["status"]["state"]))
    }
}

fn condition<'a>(object: &'a Value, kind: &str) -> &'a str {
    let mut all = object["status"]["conditions"]
        .as_array()
        .into_iter()
        .flatten();
    all.find(|it| it["type"] == kind)
        .map_or("", |it| text(&it["status"]))
}

fn task(task: &Value) -> TaskResult {
    let status = &task["status"];
    let errors = status["lastErrors"]
        .as_array()
        .filter(|_| status["state"] != "Succeeded");
    let error = errors.and_then(|it| it.last()).map(|it| &it["description"]);
    let operation = &status["lastOperation"]["description"];
    let reasons = error.into_iter().chain([operation]);
    let mut reasons = reasons
        .filter_map(Value::as_str)
        .filter(|it| !it.is_empty());
    TaskResult {
        name: text(&task["metadata"]["name"]).to_owned(),
        state: text(&status["state"]).to_owned(),
        reason: reasons.next().map(str::to_owned),
        gone: false,
    }
}

/// Returns whether a task state is terminal.
pub(super) fn is_over(state: &str) -> bool {
    ["Succeeded", "Failed", "Rejected"].contains(&state)
}

/// A member's self-reported status.
struct Answer {
    has_leader: bool,
    is_leader: bool,
    votes: bool,
    applied: f64,
}

fn connect(ip: IpAddr) -> Option<TcpStream> {
    let stream = TcpStream::connect_timeout(&SocketAddr::new(ip, CLIENT_PORT), TIMEOUT).ok()?;
    stream.set_read_timeout(Some(TIMEOUT)).ok()?;
    Some(stream)
}

/// Reads the status from the metrics, because etcd has no JSON gateway when started with a configuration file.
fn ask(mut stream: impl Read + Write) -> Option<Answer> {
    write!(stream, "GET /metrics HTTP/1.0\r\nHost: {ETCD}\r\n\r\n").ok()?;
    let mut all = std::collections::BTreeMap::new();
    for line in BufReader::new(stream).lines().map_while(Result::ok) {
        if let Some((name, value)) = line.split_once(' ') {
            all.insert(name.to_owned(), value.parse::<f64>().unwrap_or(f64::NAN));
        }
        // Metrics are sorted by name, and this is the last one needed. The connection may stay open.
        if line.starts_with("etcd_server_proposals_applied_total ") {
            break;
        }
    }
    let is = |name: &str| all.get(name).map(|value| *value > 0.5);
    Some(Answer {
        has_leader: is("etcd_server_has_leader")?,
        is_leader: is("etcd_server_is_leader")?,
        votes: !is("etcd_server_is_learner")?,
        applied: *all.get("etcd_server_proposals_applied_total")?,
    })
}

pub(super) const NAMESPACE: &str = "chaos";

pub(super) const ETCD: &str = "main";

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn task_reports_its_last_error_or_operation() {
        let with = |status: Value| task(&json!({ "metadata": { "name": "t" }, "status": status }));
        let failed = with(json!({
            "state": "Failed",
            "lastErrors": [{ "description": "one" }, { "description": "two" }],
            "lastOperation": { "description": "did" },
        }));
        assert_eq!(failed.reason.as_deref(), Some("two"));
        let running = with(json!({
            "state": "InProgress", "lastOperation": { "description": "does" },
        }));
        assert_eq!(running.reason.as_deref(), Some("does"));
        assert_eq!(with(json!({})).reason, None);
    }

    /// One member per version, killed on drop.
    struct Etcd {
        child: std::process::Child,
        _directory: tempfile::TempDir,
    }

    impl Drop for Etcd {
        fn drop(&mut self) {
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }

    #[test]
    fn member_reports_its_state() {
        let programs = xtask::etcd::workspace_binaries().unwrap();
        for (index, (_, program)) in programs.into_iter().enumerate() {
            let directory = tempfile::tempdir().unwrap();
            // No other test uses these addresses.
            let own = std::process::id().to_be_bytes();
            let ip = format!("127.{}.{}.{}", own[2] | 1, own[3], index + 2);
            let urls = [format!("http://{ip}:2379"), format!("http://{ip}:2380")];
            let config = directory.path().join("config");
            let text = json!({
                "name": "default", "data-dir": directory.path().join("data"),
                "listen-client-urls": urls[0], "advertise-client-urls": urls[0],
                "listen-peer-urls": urls[1], "initial-advertise-peer-urls": urls[1],
                "initial-cluster": format!("default={}", urls[1]),
            });
            std::fs::write(&config, text.to_string()).unwrap();
            let child = std::process::Command::new(program)
                .arg("--config-file")
                .arg(config)
                .stderr(std::process::Stdio::null())
                .spawn()
                .unwrap();
            let _etcd = Etcd {
                child,
                _directory: directory,
            };
            let start = std::time::Instant::now();
            let answer = loop {
                match connect(ip.parse().unwrap()).and_then(ask) {
                    Some(answer) if answer.has_leader => break answer,
                    _ => assert!(start.elapsed() < Duration::from_secs(20)),
                }
            };
            assert!(answer.votes && answer.applied > 0.0);
        }
    }

    #[test]
    fn a_plan_counts_members_around() {
        let pod = |name: &str| json!({ "metadata": { "name": name, "namespace": NAMESPACE, "uid": name } });
        let seen = ObservedObjects {
            etcd: json!({ "spec": { "replicas": 3 } }),
            tasks: Vec::new(),
            tls: None,
            pods: vec![pod("main-2"), pod("main-0"), pod("load")],
        };
        assert_eq!(seen.member(5).unwrap().uid, "main-2");
        assert_eq!(seen.member(3).unwrap().uid, "main-0");
        assert!(seen.member(4).is_none());
    }
}
