//! A temporary Kubernetes cluster: either an API server without controllers, or a full node that runs pods. It is
//! removed when dropped or when the test process dies.

mod admin;
mod node;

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

/// Spawns a process that removes the directory when the test process exits, because statics are never dropped.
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
    /// Starts a dedicated API server. Takes 5 s, or minutes if the components must be built first.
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

    /// Returns the API server that the tests of a file share until the process exits. Use one namespace per test.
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

    /// Returns the paths of the cluster's files.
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

    /// Returns the path of the audit log, which has one JSON line per completed request.
    pub fn audit_log(&self) -> PathBuf {
        self.layout().audit_log()
    }

    /// The API server's CA certificate, in PEM.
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

    /// Returns a kubectl command with administrator credentials and no subcommand.
    pub fn kubectl_alone(&self) -> Command {
        match &self.running {
            Running::ControlPlane { control_plane, .. } => control_plane.kubectl(),
            Running::Node(node) => node.kubectl(),
        }
    }

    /// Runs kubectl as the administrator without checking the exit code.
    pub fn try_kubectl(&self, args: &[&str]) -> Output {
        let mut kubectl = self.kubectl_alone();
        kubectl.arg("--request-timeout=60s");
        kubectl.args(args).stdin(Stdio::null()).output().unwrap()
    }

    /// Creates or updates the objects.
    pub fn apply(&self, objects: &[Value]) {
        for object in objects {
            self.admin().apply(object);
        }
    }

    /// Runs kubectl, asserts that it succeeds, and returns stdout.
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

    /// Returns an object. Panics if it does not exist.
    pub fn get(&self, namespace: &str, kind: &str, name: &str) -> Value {
        self.admin().get(namespace, kind, name)
    }

    /// All objects of a kind in a namespace.
    pub fn list(&self, namespace: &str, kind: &str) -> Vec<Value> {
        self.admin().list(namespace, kind)
    }

    /// Returns a token for a service account, creating the account if needed. No controller creates `default` here.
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
