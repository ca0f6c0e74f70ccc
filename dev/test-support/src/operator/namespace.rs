//! A test's namespace, with helpers to create and observe its Etcds.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use testbed::cluster::processes;

use super::audit::{self, Mark};
use super::etcd::{self, Address};
use super::{Operator, eventually};
use crate::cluster::Cluster;

const KIND: &str = "etcds.druid.gardener.cloud";
pub const TASKS: &str = "etcdopstasks.druid.gardener.cloud";
const COPY_TASKS: &str = "etcdcopybackupstasks.druid.gardener.cloud";

/// The fields of a pod that tests compare.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pod {
    pub uid: String,
    /// The sum over all containers.
    pub restarts: u64,
    /// The image of the etcd container.
    pub image: String,
}

pub struct Namespace {
    pub operator: Arc<Operator>,
    pub name: &'static str,
}

/// Returns a patch that sets `spec.upgrade.enabled`, which overrides the feature gate.
pub fn enabled(yes: bool) -> Value {
    json!({ "spec": { "upgrade": { "enabled": yes } } })
}

impl Namespace {
    pub fn new(operator: Arc<Operator>, name: &'static str) -> Self {
        let namespace = json!({
            "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": name },
        });
        operator.cluster.apply(&[namespace]);
        Self { operator, name }
    }

    fn cluster(&self) -> &Cluster {
        &self.operator.cluster
    }

    /// Returns a spec for three members on the old version, without TLS, and with a local backup store on the node.
    pub fn spec(&self, etcd: &str) -> Value {
        json!({
            "replicas": 3,
            "labels": { "app": etcd },
            "etcd": {},
            "backup": { "store": {
                "provider": "Local",
                "container": self.container(etcd),
                "prefix": format!("{}--{etcd}", self.name),
            } },
            "tls": { "managed": false },
            "upgrade": { "enabled": false },
        })
    }

    /// Like [`Self::spec`], without the fields that etcd-druid's CRD lacks.
    pub fn gardener_spec(&self, etcd: &str) -> Value {
        let mut spec = self.spec(etcd);
        let fields = spec.as_object_mut().unwrap();
        fields.remove("tls");
        fields.remove("upgrade");
        spec
    }

    /// Like [`Self::spec`], with one member.
    pub fn single(&self, etcd: &str) -> Value {
        let mut spec = self.spec(etcd);
        spec["replicas"] = json!(1);
        spec
    }

    fn container(&self, etcd: &str) -> String {
        format!("{}-{etcd}", self.name)
    }

    /// The directory of a store, on this machine.
    pub fn bucket(&self, etcd: &str) -> PathBuf {
        let stores = "var/gardener/local-backupbuckets";
        let directory = self.cluster().layout().directory().join(stores);
        directory.join(self.container(etcd))
    }

    pub fn create(&self, etcd: &str, spec: &Value) {
        let object = json!({
            "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "Etcd",
            "metadata": { "name": etcd, "namespace": self.name },
            "spec": spec,
        });
        self.cluster().apply(&[object]);
    }

    /// Creates an Etcd and waits until it is ready.
    pub fn ready(&self, etcd: &str, spec: &Value) {
        self.create(etcd, spec);
        self.await_ready(etcd);
    }

    /// Waits until the status of the current generation reports all members ready. Also checks the pods, because the
    /// status can lag by a few seconds.
    pub fn await_ready(&self, etcd: &str) {
        self.until(etcd, "is ready", |it| {
            let status = &it["status"];
            let seen = status["observedGeneration"] == it["metadata"]["generation"];
            let well = condition(it, "AllMembersReady") == "True";
            let agrees = |pod: Value| {
                !pod["metadata"]["deletionTimestamp"].is_null()
                    || condition(&pod, "Ready") == "True"
            };
            (seen && well && status["ready"] == true && self.pod_objects(etcd).all(agrees))
                .then_some(())
        });
    }

    pub fn kubectl(&self, args: &[&str]) -> String {
        let of = ["--namespace", self.name];
        self.cluster().kubectl(&[&of[..], args].concat())
    }

    pub fn etcd(&self, etcd: &str) -> Value {
        self.cluster().get(self.name, KIND, etcd)
    }

    pub fn patch(&self, etcd: &str, patch: &Value) {
        self.cluster().admin().merge(self.name, KIND, etcd, patch);
    }

    /// Polls an Etcd until `ask` returns a value.
    pub fn until<T>(&self, etcd: &str, what: &str, mut ask: impl FnMut(&Value) -> Option<T>) -> T {
        let what = format!("{}/{etcd} {what}", self.name);
        eventually(&what, || ask(&self.etcd(etcd)))
    }

    /// Waits until the given upgrade attempt reaches `phase`. Panics if it ends in another phase.
    pub fn await_phase(&self, etcd: &str, attempt: i64, to: &str, phase: &str) -> Value {
        self.until(etcd, &format!("{phase} {to}"), |it| {
            let upgrade = &it["status"]["upgrade"];
            let this = upgrade["record"]["attempt"] == attempt && upgrade["to"] == to;
            let is = upgrade["phase"].as_str().unwrap_or_default();
            if this && is == phase {
                return Some(upgrade.clone());
            }
            let ended = ["Succeeded", "Blocked", "RolledBack"].contains(&is);
            assert!(!(this && ended), "{upgrade:#}");
            None
        })
    }

    /// Waits until an upgrade to this version has succeeded, in any attempt.
    pub fn await_release(&self, etcd: &str, to: &str) {
        self.until(etcd, &format!("runs {to}"), |it| {
            let upgrade = &it["status"]["upgrade"];
            (upgrade["to"] == to && upgrade["phase"] == "Succeeded").then_some(())
        });
    }

    /// Waits until an upgrade is refused or waiting because of `member`. Returns `status.upgrade`.
    pub fn await_refusal(&self, etcd: &str, member: &str) -> Value {
        self.until(etcd, "reports why it waits", |it| {
            let upgrade = &it["status"]["upgrade"];
            let refused = upgrade["phase"] == "Refused" || upgrade["phase"] == "Waiting";
            let named = text(&upgrade["message"]).contains(member);
            (refused && named).then(|| upgrade.clone())
        })
    }

    /// Waits until a pod is not ready.
    pub fn await_unready(&self, pod: &str) {
        eventually(&format!("{pod} is not ready"), || {
            let object = self.cluster().get(self.name, "pod", pod);
            (condition(&object, "Ready") == "False").then_some(())
        });
    }

    fn pod_objects(&self, etcd: &str) -> impl Iterator<Item = Value> {
        self.list("pods").into_iter().filter(move |it| {
            let labels = &it["metadata"]["labels"];
            labels["app.kubernetes.io/part-of"] == etcd
                && labels["app.kubernetes.io/component"] == "etcd-statefulset"
        })
    }

    /// The pods of an Etcd by name.
    pub fn pods(&self, etcd: &str) -> BTreeMap<String, Pod> {
        self.pod_objects(etcd)
            .map(|it| {
                let containers = it["spec"]["containers"].as_array().unwrap();
                let image = containers.iter().find(|it| it["name"] == "etcd");
                let statuses = it["status"]["containerStatuses"].as_array();
                let restarts = statuses.into_iter().flatten();
                let pod = Pod {
                    uid: text(&it["metadata"]["uid"]),
                    restarts: restarts.filter_map(|it| it["restartCount"].as_u64()).sum(),
                    image: text(&image.unwrap()["image"]),
                };
                (text(&it["metadata"]["name"]), pod)
            })
            .collect()
    }

    /// Returns the etcd versions that the members report.
    pub fn versions(&self, etcd: &str, tls: Option<&etcd::Tls>) -> BTreeSet<String> {
        let pods = self.pods(etcd);
        let addresses = pods.keys().map(|pod| Address {
            ip: self.cluster().pod(self.name, pod),
            tls: tls.cloned(),
        });
        addresses.map(|it| etcd::version(&it).unwrap()).collect()
    }

    /// Returns the address of the client Service.
    pub fn client(&self, etcd: &str) -> IpAddr {
        self.cluster().service(self.name, &format!("{etcd}-client"))
    }

    pub fn list(&self, kind: &str) -> Vec<Value> {
        self.cluster().list(self.name, kind)
    }

    /// Returns the pods that do not belong to a Job.
    pub fn member_pods(&self) -> Vec<Value> {
        let mut pods = self.list("pods");
        pods.retain(|it| it["metadata"]["labels"]["job-name"].is_null());
        pods
    }

    /// The tasks by name, and their states.
    pub fn tasks(&self) -> BTreeMap<String, String> {
        let tasks = self.list(TASKS).into_iter();
        tasks
            .map(|it| (text(&it["metadata"]["name"]), text(&it["status"]["state"])))
            .collect()
    }

    /// Waits for an Event with this type and reason.
    pub fn await_event(&self, kind: &str, reason: &str) -> Value {
        eventually(&format!("an Event {reason}"), || {
            let mut all = self.list("events.events.k8s.io").into_iter();
            all.find(|it| it["type"] == kind && it["reason"] == reason)
        })
    }

    pub fn mark(&self) -> Mark {
        audit::now(self.cluster())
    }

    /// Returns how often each member pod was created or had its images patched since the mark.
    pub fn restarts_since(&self, since: Mark) -> BTreeMap<String, usize> {
        let mut created = BTreeMap::new();
        for it in audit::writes(self.cluster(), since, self.name) {
            let pod = it.resource == "pods" && it.subresource.is_empty();
            // The create request for a Job's pod has no name.
            let member = pod && !it.name.is_empty() && !it.name.contains("-images-");
            if it.patches_images || member && it.verb == "create" && it.code == 201 {
                *created.entry(it.name).or_default() += 1;
            }
        }
        created
    }

    /// When the operator first restarted a member.
    pub fn first_restart(&self, since: Mark) -> Option<String> {
        let mut all = audit::of_operator(self.cluster(), since, self.name).into_iter();
        let it =
            all.find(|it| it.patches_images || it.resource == "pods" && it.verb == "delete")?;
        Some(it.at)
    }

    /// Asserts that the operator makes no API write in this namespace for 30 seconds.
    pub fn is_idle(&self) {
        // Let pending status updates finish.
        std::thread::sleep(Duration::from_secs(5));
        let since = self.mark();
        std::thread::sleep(Duration::from_secs(30));
        let written = audit::of_operator(self.cluster(), since, self.name);
        assert!(written.is_empty(), "{written:#?}");
    }

    /// Asserts that each member was restarted once, either by pod replacement or in place.
    pub fn restarted_once(&self, etcd: &str, before: &BTreeMap<String, Pod>, since: Mark) {
        let after = self.pods(etcd);
        assert!(after.keys().eq(before.keys()), "{after:?}");
        let created = self.restarts_since(since);
        for (name, pod) in &after {
            let in_place = pod.uid == before[name].uid;
            let restarts = if in_place {
                before[name].restarts + 2
            } else {
                0
            };
            assert_eq!(pod.restarts, restarts, "{name}: {pod:?}");
            assert_eq!(created.get(name), Some(&1), "{name}: {created:?}");
        }
    }

    /// Sends a signal to the etcd of a pod.
    pub fn signal_etcd(&self, pod: &str, signal: nix::sys::signal::Signal) {
        self.signal(pod, "etcd", None, signal);
    }

    /// Sends a signal to the sidecar of a pod.
    pub fn signal_sidecar(&self, pod: &str, signal: nix::sys::signal::Signal) {
        self.signal(pod, "druid", Some("server"), signal);
    }

    fn signal(
        &self,
        pod: &str,
        program: &str,
        command: Option<&str>,
        signal: nix::sys::signal::Signal,
    ) {
        let object = self.cluster().get(self.name, "pod", pod);
        let its = processes::of_pod(object["metadata"]["uid"].as_str().unwrap(), program);
        let its: Vec<_> = its
            .into_iter()
            .filter(|it| command.is_none_or(|command| processes::runs(*it, command)))
            .collect();
        assert_eq!(its.len(), 1, "{pod}");
        processes::signal(its[0], signal);
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let of = ["--namespace", self.name, "get"];
            for what in [
                &["pods", "-o", "wide"][..],
                &[KIND, "-o", "yaml"],
                &[TASKS, "-o", "yaml"],
                &["events"],
            ] {
                let output = self.cluster().try_kubectl(&[&of[..], what].concat());
                eprintln!("{}", String::from_utf8_lossy(&output.stdout));
            }
            let its = "app.kubernetes.io/component=etcd-statefulset";
            let logs = ["logs", "--selector", its, "--container=etcd", "--tail=15"];
            let output = self.cluster().try_kubectl(&[&of[..2], &logs].concat());
            eprintln!("{}", String::from_utf8_lossy(&output.stdout));
            eprintln!("{}", self.operator.says());
        }
        // Free resources for other tests. Keep the namespace: deleting it makes Kubernetes list every kind repeatedly.
        for kind in [KIND, TASKS, COPY_TASKS] {
            self.cluster().admin().delete_all(self.name, kind);
        }
    }
}

/// The status of a condition.
pub fn condition(etcd: &Value, kind: &str) -> String {
    let all = etcd["status"]["conditions"].as_array();
    let mut all = all.into_iter().flatten();
    let found = all.find(|it| it["type"] == kind);
    found.map_or_else(String::new, |it| text(&it["status"]))
}

pub fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
