//! Runs the operator on a real node.
//!
//! Concurrent tests share one node and one operator. Each test has its own namespace, and its Etcds select their
//! version in the spec, so that one test can change the feature gate without affecting the others.

pub mod api_server;
pub mod audit;
pub mod etcd;
pub mod gardener;
pub mod namespace;
mod roles;
pub mod writer;

use std::io::{Read as _, Write as _};
use std::net::{IpAddr, TcpStream};
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard, Weak};
use std::time::Duration;

use serde_json::Value;
use testbed::cluster::processes;
use testbed::deploy::{self, Build, NAME, NAMESPACE};

use crate::cluster::Cluster;
use crate::wait;

pub const OLD: &str = "3.4.34";
pub const NEW: &str = "3.5.27";
/// The maximum delay between a change and its appearance in the status.
pub const STATUS_LAG: Duration = Duration::from_secs(5);
pub const DEPLOYMENT: &str = "deployment/druid";
/// The default name of the leader election Lease, which is API.
const DEFAULT_LEASE: &str = "druid-leader-election";

/// Poisoned if a test panicked with exclusive access, and may have left the operator stopped or reconfigured.
static ACCESS: RwLock<()> = RwLock::new(());
static SHARED: Mutex<Weak<Operator>> = Mutex::new(Weak::new());

/// While held, the operator works, apart from brief restarts.
pub type SharedAccess = RwLockReadGuard<'static, ()>;
/// While held, no other test uses the operator.
pub type ExclusiveAccess = RwLockWriteGuard<'static, ()>;

/// The operator on a node.
pub struct Operator {
    pub cluster: Arc<Cluster>,
    /// Serializes installations.
    changes: Mutex<()>,
}

impl Operator {
    /// Returns the operator that concurrent tests share, installed with the feature gate disabled. Returns `None` and
    /// prints the reason if the machine cannot run containers.
    pub fn shared() -> Option<Arc<Self>> {
        let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(one) = shared.upgrade() {
            return Some(one);
        }
        let one = Arc::new(Self::on(Cluster::node()?));
        one.install(false);
        *shared = Arc::downgrade(&one);
        Some(one)
    }

    /// Returns a handle for a cluster without installing the operator.
    pub fn on(cluster: Arc<Cluster>) -> Self {
        Self {
            cluster,
            changes: Mutex::new(()),
        }
    }

    /// Waits for shared access to a working operator.
    pub fn share() -> SharedAccess {
        loop {
            if let Ok(access) = ACCESS.read() {
                return access;
            }
            // The lock is poisoned. Taking exclusive access repairs the operator.
            drop(Self::alone());
        }
    }

    /// Waits for exclusive access. Reinstalls the default operator if the previous exclusive holder panicked.
    pub fn alone() -> ExclusiveAccess {
        ACCESS.write().unwrap_or_else(|poisoned| {
            let access = poisoned.into_inner();
            let operator = SHARED
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .upgrade();
            if let Some(operator) = operator {
                operator.install(false);
            }
            ACCESS.clear_poison();
            access
        })
    }

    /// Installs or updates the operator with this feature gate value, and waits for a leader.
    pub fn install(&self, gate: impl Into<Option<bool>>) {
        self.install_with(gate, |_| {});
    }

    /// Like [`Self::install`], but applies `change` to the manifests first.
    pub fn install_with(
        &self,
        gate: impl Into<Option<bool>>,
        change: impl FnOnce(&mut Vec<Value>),
    ) {
        let _only = self.changes.lock().unwrap_or_else(PoisonError::into_inner);
        let build = Build::loaded("of-the-test".to_owned());
        let mut objects = deploy::objects(gate, Some(&build)).unwrap();
        roles::limit_if_asked(&self.cluster, &mut objects);
        change(&mut objects);
        self.cluster.apply(&objects);
        self.cluster.await_rollout(NAMESPACE, DEPLOYMENT);
        eventually("the operator leads", || self.leader());
    }

    /// Scales the operator to zero and waits until its pods are gone.
    pub fn stop(&self) {
        let of = ["--namespace", NAMESPACE];
        let scale = ["scale", DEPLOYMENT, "--replicas=0"];
        self.cluster.kubectl(&[&of[..], &scale].concat());
        eventually("the operator has stopped", || {
            self.pods().is_empty().then_some(())
        });
    }

    pub fn pods(&self) -> Vec<Value> {
        self.cluster.list(NAMESPACE, "pods")
    }

    /// Returns the pod that holds the leader Lease, unless it is terminating or gone.
    pub fn leader(&self) -> Option<String> {
        let leases = self.cluster.list(NAMESPACE, "leases");
        let lease = leases
            .into_iter()
            .find(|it| it["metadata"]["name"] == DEFAULT_LEASE)?;
        let holder = lease["spec"]["holderIdentity"].as_str()?;
        // Without POD_NAME the identity begins with the host name, which is the pod's name too.
        let (pod, _) = holder.split_once('_')?;
        let there = self.pods();
        let lives = there.iter().any(|it| {
            it["metadata"]["name"] == pod && it["metadata"]["deletionTimestamp"].is_null()
        });
        lives.then(|| pod.to_owned())
    }

    /// Sends SIGKILL to the operator. The kubelet restarts it.
    pub fn kill(&self) {
        for pod in self.pods() {
            let uid = pod["metadata"]["uid"].as_str().unwrap();
            for process in processes::of_pod(uid, NAME) {
                processes::signal(process, nix::sys::signal::Signal::SIGKILL);
            }
        }
    }

    /// Kills the operator and deletes its pod and Lease, which avoids the restart backoff and the Lease expiry.
    pub fn replace(&self) {
        let before = self.pods();
        self.kill();
        for pod in before {
            let name = pod["metadata"]["name"].as_str().unwrap().to_owned();
            let at_once = ["--force", "--grace-period=0", "--wait=false"];
            let delete = ["--namespace", NAMESPACE, "delete", "pod", &name];
            let _ = self.cluster.try_kubectl(&[&delete[..], &at_once].concat());
        }
        let lease = ["--namespace", NAMESPACE, "delete", "lease", DEFAULT_LEASE];
        self.cluster
            .kubectl(&[&lease[..], &["--ignore-not-found"]].concat());
    }

    /// Scrapes the leader's metrics.
    pub fn metrics(&self) -> Option<String> {
        let pod = self.leader()?;
        get(self.cluster.pod(NAMESPACE, &pod), 8080, "/metrics")
    }

    /// Returns the tail of the operator's log.
    pub fn says(&self) -> String {
        let of = ["--namespace", NAMESPACE, "logs", DEPLOYMENT, "--tail=60"];
        let output = self.cluster.try_kubectl(&of);
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}

/// Polls until `ask` returns a value, slowly enough to leave CPU time for the members.
pub fn eventually<T>(what: &str, ask: impl FnMut() -> Option<T>) -> T {
    let pause = Duration::from_millis(350);
    wait::poll(wait::TIMEOUT, pause, what, ask)
}

/// Sends an HTTP GET, and returns the response if its status is 200.
pub fn get(ip: IpAddr, port: u16, path: &str) -> Option<String> {
    let soon = Duration::from_secs(2);
    let mut stream = TcpStream::connect_timeout(&(ip, port).into(), soon).ok()?;
    stream.set_read_timeout(Some(soon)).unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: o\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    answer.starts_with("HTTP/1.1 200 ").then_some(answer)
}
