//! A real Kubernetes for tests, in a directory of its own, gone when it is dropped or the test ends
//! in any other way: an API server with etcd behind it on free ports, where no controller runs, or
//! with a node that runs pods.

mod admin;
mod node;

#[allow(unused_imports, reason = "each test file uses its part")]
pub use node::{TIMEOUT, eventually, poll, within};

use std::collections::BTreeMap;
use std::panic::Location;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use serde_json::Value;
use tempfile::TempDir;
use testbed::cluster::{ControlPlane, ControlPlaneError, Layout, Node};

use self::admin::Admin;

/// The name of the administrator's certificate and key.
const ADMIN: &str = "admin";

pub struct Cluster {
    running: Running,
    admin: OnceLock<Admin>,
}

enum Running {
    ControlPlane {
        // Dropped before the directory that it writes to.
        control_plane: ControlPlane,
        _dir: TempDir,
    },
    Node(Box<Node>),
}

/// What is in a static is never dropped. This process sees its input end when ours does, as the servers' do.
fn remove_at_exit(directory: &Path) -> Child {
    Command::new("sh")
        .args(["-c", r#"cat; sleep 1; rm -rf "$0""#])
        .arg(directory)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap()
}

impl Cluster {
    /// One of its own: 5 s, and some minutes when the components are not built yet.
    pub fn start() -> Self {
        let dir = tempfile::Builder::new()
            .prefix("druid-kubernetes-")
            .tempdir()
            .unwrap();
        let control_plane = ControlPlane::start(dir.path())
            .unwrap_or_else(|error: ControlPlaneError| panic!("no Kubernetes for a test: {error}"));
        Self {
            running: Running::ControlPlane {
                control_plane,
                _dir: dir,
            },
            admin: OnceLock::new(),
        }
    }

    /// One for all tests of a file, until the process ends. Each test should use a namespace of its own.
    #[track_caller]
    pub fn shared() -> Arc<Self> {
        static BY_FILE: Mutex<BTreeMap<&str, (Arc<Cluster>, Child)>> = Mutex::new(BTreeMap::new());
        let mut all = BY_FILE.lock().unwrap_or_else(PoisonError::into_inner);
        let (cluster, _) = all.entry(Location::caller().file()).or_insert_with(|| {
            let cluster = Self::start();
            let remover = remove_at_exit(cluster.layout().directory());
            (Arc::new(cluster), remover)
        });
        Arc::clone(cluster)
    }

    /// Its files.
    pub fn layout(&self) -> &Layout {
        match &self.running {
            Running::ControlPlane { control_plane, .. } => control_plane.layout(),
            Running::Node(node) => node.layout(),
        }
    }

    /// `https://ADDRESS:PORT`.
    pub fn server(&self) -> &str {
        match &self.running {
            Running::ControlPlane { control_plane, .. } => control_plane.server(),
            Running::Node(node) => node.server(),
        }
    }

    pub fn kubeconfig(&self) -> PathBuf {
        self.layout().kubeconfig()
    }

    /// One line of JSON for each request that was answered.
    pub fn audit_log(&self) -> PathBuf {
        self.layout().audit_log()
    }

    /// Who signed the API server's certificate, in PEM.
    pub fn ca(&self) -> PathBuf {
        self.layout().ca()
    }

    /// The administrator's certificate, in PEM.
    pub fn certificate(&self) -> PathBuf {
        self.layout().certificate(ADMIN)
    }

    /// The administrator's key, in PEM.
    pub fn key(&self) -> PathBuf {
        self.layout().key(ADMIN)
    }

    /// kubectl as the administrator, without a word yet.
    pub fn kubectl_alone(&self) -> Command {
        match &self.running {
            Running::ControlPlane { control_plane, .. } => control_plane.kubectl(),
            Running::Node(node) => node.kubectl(),
        }
    }

    /// Runs kubectl as the administrator, whatever comes of it.
    pub fn try_kubectl(&self, args: &[&str]) -> Output {
        let mut kubectl = self.kubectl_alone();
        kubectl.arg("--request-timeout=20s");
        kubectl.args(args).stdin(Stdio::null()).output().unwrap()
    }

    /// Makes or changes these objects.
    pub fn apply(&self, objects: &[Value]) {
        for object in objects {
            self.admin().apply(object);
        }
    }

    /// What kubectl prints; it has to succeed.
    pub fn kubectl(&self, args: &[&str]) -> String {
        let output = self.try_kubectl(args);
        assert!(
            output.status.success(),
            "kubectl {}: {}",
            args.join(" "),
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).unwrap()
    }

    pub fn admin(&self) -> &Admin {
        self.admin.get_or_init(|| Admin::new(self.layout().clone()))
    }

    /// One object; it has to be there.
    pub fn get(&self, namespace: &str, kind: &str, name: &str) -> Value {
        self.admin().get(namespace, kind, name)
    }

    /// All objects of a kind in a namespace.
    pub fn list(&self, namespace: &str, kind: &str) -> Vec<Value> {
        self.admin().list(namespace, kind)
    }

    /// A token of a service account, which is made if it is not there. No controller makes
    /// `default` here.
    pub fn token(&self, namespace: &str, account: &str) -> String {
        let of = ["--namespace", namespace];
        if !self
            .try_kubectl(&[&of[..], &["get", "serviceaccount", account]].concat())
            .status
            .success()
        {
            self.kubectl(&[&of[..], &["create", "serviceaccount", account]].concat());
        }
        let token = self.kubectl(&[&of[..], &["create", "token", account]].concat());
        token.trim_end().to_owned()
    }
}
