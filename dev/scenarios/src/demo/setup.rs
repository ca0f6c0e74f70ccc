//! Creates and removes the demo's resources: the operator unless already installed, a namespace with an Etcd and the
//! load generator, and the backups on the node.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use druid_operator_core::render::BUCKETS;
use druid_upgrade::etcd::version::Version;
use jiff::Timestamp;
use serde_json::{Value, json};
use testbed::install::{self, Images, Installed, Installer};
use testbed::target::Target;
use testbed::{deploy, image};
use thiserror::Error;
use xtask::command::output;
use xtask::root;

use super::MEMBERS;
use super::audit;

pub(crate) const NAMESPACE: &str = "druid-demo";
/// Marks the namespace as created by the demo.
const LABEL: &str = "app.kubernetes.io/managed-by=cargo-xtask-demo";
/// The name of the Etcd.
pub(crate) const ETCD: &str = "main";
const LOAD: &str = "load";
/// The load generator stops after this many seconds, even if the demo was killed.
const LONGEST: u32 = 900;
const REQUEST: &str = "--request-timeout=20s";

#[derive(Debug, Error)]
enum SetupError {
    #[error(
        "the feature gate would also upgrade other Etcds in this cluster: {}; delete them, or start \
         another cluster (`cargo xtask cluster up --name demo`, and --name demo here)",
        .0.join(", ")
    )]
    Others(Vec<String>),
    #[error("namespace {NAMESPACE} exists but was not created by the demo; delete it")]
    Namespace,
    #[error("{} has {} Etcds; the demo requires exactly one", .0.display(), .1)]
    Etcds(PathBuf, u32),
    #[error("{}: the demo requires spec.replicas to be {MEMBERS}", .0.display())]
    Replicas(PathBuf),
    #[error("{}: the demo requires spec.backup.store for the pre-upgrade snapshot", .0.display())]
    Store(PathBuf),
    #[error("the operator is not running; see the diagnostics above")]
    NotReady,
    #[error("the operator is not installed; please report this")]
    NotInstalled,
}

/// Tracks the created resources for cleanup.
pub(crate) struct Setup {
    cluster: Target,
    by: Installer,
    installed: Option<Installed>,
    namespace: bool,
    bucket: Option<String>,
}

/// Returns the old and new etcd versions of the images.
pub(super) fn releases() -> Result<[Version; 2], Box<dyn Error>> {
    let [old, new] = image::RELEASES;
    Ok([old.parse()?, new.parse()?])
}

impl Setup {
    /// Checks that the cluster is available. Creates nothing yet.
    pub(crate) fn new(cluster: Target, by: Installer) -> Result<Self, Box<dyn Error>> {
        cluster.kubectl()?;
        Ok(Self {
            cluster,
            by,
            installed: None,
            namespace: false,
            bucket: None,
        })
    }

    /// Returns a non-interactive kubectl command for the demo's namespace.
    pub(crate) fn kubectl(&self) -> Result<Command, Box<dyn Error>> {
        let mut kubectl = self.cluster.kubectl()?;
        kubectl
            .args(["--namespace", NAMESPACE])
            .stdin(Stdio::null());
        Ok(kubectl)
    }

    /// Returns a non-interactive command of the kubectl plugin for the demo's namespace.
    pub(crate) fn plugin(&self, druid: &Path) -> Result<Command, Box<dyn Error>> {
        let kubectl = self.cluster.kubectl()?;
        let mut plugin = Command::new(druid);
        plugin.arg("kubectl").args(kubectl.get_args());
        for (name, value) in kubectl.get_envs() {
            plugin.envs(value.map(|value| (name, value)));
        }
        plugin.args(["--namespace", NAMESPACE]).stdin(Stdio::null());
        Ok(plugin)
    }

    /// Installs the operator with the feature gate disabled.
    pub(crate) fn install(&mut self, images: &Images) -> Result<(), Box<dyn Error>> {
        // Check before changing anything.
        let others = self.etcds()?;
        if !others.is_empty() {
            return Err(SetupError::Others(others).into());
        }
        let installed = install::install(
            &self.cluster,
            self.by,
            images,
            Some(false),
            &mut self.installed,
        )?;
        if !installed {
            return Err(SetupError::NotReady.into());
        }
        Ok(())
    }

    /// Lists the Etcds outside the demo's namespace.
    fn etcds(&self) -> Result<Vec<String>, Box<dyn Error>> {
        let mut kubectl = self.kubectl()?;
        kubectl.args(["get", "crd", "etcds.druid.gardener.cloud", "--output=name"]);
        kubectl.args(["--ignore-not-found", REQUEST]);
        if output(&mut kubectl)?.trim().is_empty() {
            return Ok(Vec::new());
        }
        let mut kubectl = self.kubectl()?;
        kubectl.args(["get", "etcds", "--all-namespaces", REQUEST]);
        kubectl.arg("--output=jsonpath={range .items[*]}{.metadata.namespace}/{.metadata.name}{\"\\n\"}{end}");
        let names = output(&mut kubectl)?;
        let ours = format!("{NAMESPACE}/");
        let others = names.lines().filter(|it| !it.starts_with(&ours));
        Ok(others.map(str::to_owned).collect())
    }

    /// Creates the namespace, first removing one left by a killed demo.
    pub(crate) fn create_namespace(&mut self) -> Result<(), Box<dyn Error>> {
        let find = |selector: &[&str]| -> Result<bool, Box<dyn Error>> {
            let mut kubectl = self.kubectl()?;
            kubectl.args(["get", "namespaces", "--output=name", REQUEST]);
            let names = output(kubectl.args(selector))?;
            Ok(names
                .lines()
                .any(|it| it == format!("namespace/{NAMESPACE}")))
        };
        if find(&["--selector", LABEL])? {
            self.namespace = true;
            self.remove_namespace()?;
        } else if find(&[])? {
            return Err(SetupError::Namespace.into());
        }
        let (key, value) = LABEL.split_once('=').unwrap_or((LABEL, ""));
        let namespace = json!({
            "apiVersion": "v1", "kind": "Namespace",
            "metadata": { "name": NAMESPACE, "labels": { key: value } },
        });
        self.namespace = true;
        install::apply(&self.cluster, &[namespace])
    }

    /// Creates the Etcd from a file, or from `deploy/example.yaml` with a unique backup directory. `adjust_spec` can
    /// change its spec.
    pub(crate) fn create_etcd(
        &mut self,
        file: Option<&Path>,
        adjust_spec: impl Fn(&mut Value),
        started: Timestamp,
    ) -> Result<(), Box<dyn Error>> {
        let path = file.map_or_else(|| root().join("deploy/example.yaml"), Path::to_owned);
        let text = std::fs::read_to_string(&path)
            .map_err(|error| format!("{}: {error}", path.display()))?;
        let mut objects: Vec<Value> = serde_saphyr::from_multiple(&text)
            .map_err(|error| format!("{}: {error}", path.display()))?;
        let mut etcds = 0;
        for object in &mut objects {
            object["metadata"]["namespace"] = NAMESPACE.into();
            if object["kind"] == "Etcd" {
                object["metadata"]["name"] = ETCD.into();
                etcds += 1;
                if object["spec"]["replicas"] != MEMBERS {
                    return Err(SetupError::Replicas(path).into());
                }
                if object["spec"]["backup"]["store"].is_null() {
                    return Err(SetupError::Store(path).into());
                }
                // The load of the demo has no client certificate.
                object["spec"]["tls"]["managed"] = false.into();
                adjust_spec(&mut object["spec"]);
                if file.is_none() {
                    let bucket = format!("{NAMESPACE}-{}", started.as_millisecond());
                    let store = &mut object["spec"]["backup"]["store"];
                    store["container"] = bucket.clone().into();
                    store["prefix"] = format!("{NAMESPACE}--{ETCD}").into();
                    self.bucket = Some(bucket);
                }
            }
        }
        if etcds != 1 {
            return Err(SetupError::Etcds(path, etcds).into());
        }
        install::apply(&self.cluster, &objects)
    }

    /// Creates the load generator's pod and returns the command that connects to it.
    pub(super) fn create_load(&self, started: Timestamp) -> Result<Command, Box<dyn Error>> {
        let members = (0..MEMBERS)
            .map(|it| format!("{ETCD}-{it}=http://{ETCD}-{it}.{ETCD}-peer.{NAMESPACE}.svc:2379"));
        let members: Vec<_> = members.collect();
        let build = &self
            .installed
            .as_ref()
            .ok_or(SetupError::NotInstalled)?
            .build;
        let seed = started.subsec_nanosecond().unsigned_abs();
        let mut arguments = vec![
            "load".to_owned(),
            format!("--members={}", members.join(",")),
            format!("--seed={seed}"),
            format!("--origin={started}"),
        ];
        arguments.extend(xtask::light_load_if_crowded().map(str::to_owned));
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": { "name": LOAD, "namespace": NAMESPACE },
            "spec": {
                "restartPolicy": "Never",
                "activeDeadlineSeconds": LONGEST,
                "terminationGracePeriodSeconds": 5,
                "automountServiceAccountToken": false,
                "containers": [{
                    "name": LOAD,
                    "image": build.image(image::RELEASES[1]),
                    "imagePullPolicy": "IfNotPresent",
                    "stdin": true,
                    "stdinOnce": true,
                    "args": arguments,
                }],
            },
        });
        install::apply(&self.cluster, &[pod])?;
        let mut kubectl = self.kubectl()?;
        kubectl.args([
            "wait",
            "--for=condition=Ready",
            "pod",
            LOAD,
            "--timeout=60s",
        ]);
        output(&mut kubectl)?;
        let mut kubectl = self.kubectl()?;
        kubectl.args(["attach", "--stdin", "--quiet", LOAD]);
        Ok(kubectl)
    }

    /// Sets the feature gate in the configuration and makes the operator read it.
    pub(super) fn switch(&self, gate: bool) -> Result<(), Box<dyn Error>> {
        let installed = self.installed.as_ref().ok_or(SetupError::NotInstalled)?;
        install::switch(&self.cluster, Some(gate), installed)
    }

    /// Returns the operator's writes in the demo's namespace per window, if an audit log is available.
    pub(super) fn audited(
        &self,
        windows: &[(Timestamp, Timestamp)],
    ) -> Result<Option<Vec<audit::Counts>>, Box<dyn Error>> {
        let Some(log) = self.cluster.audit_log()? else {
            return Ok(None);
        };
        let log = std::fs::read(log)?;
        let log = String::from_utf8_lossy(&log);
        let user = format!(
            "system:serviceaccount:{}:{}",
            deploy::NAMESPACE,
            deploy::NAME
        );
        Ok(Some(audit::count(log.lines(), &user, NAMESPACE, windows)))
    }

    /// Removes all created resources. Continues after failures and reports them.
    pub(crate) fn remove(&mut self) -> Result<(), Box<dyn Error>> {
        let mut failed = Vec::new();
        let mut note = |done: Result<(), Box<dyn Error>>| {
            if let Err(error) = done {
                failed.push(error.to_string());
            }
        };
        note(self.remove_namespace());
        note(self.remove_bucket());
        note(self.restore());
        if failed.is_empty() {
            return Ok(());
        }
        Err(format!(
            "cleanup is incomplete{}: {}",
            match self.cluster {
                Target::Ours(_) => ", `cargo xtask cluster down` removes the rest",
                Target::Theirs { .. } => "",
            },
            failed.join("; ")
        )
        .into())
    }

    /// Delete the Etcd first, so that the operator can remove the objects it owns.
    fn remove_namespace(&mut self) -> Result<(), Box<dyn Error>> {
        if !self.namespace {
            return Ok(());
        }
        let of = ["--namespace", NAMESPACE];
        for args in [
            [&of[..], &["delete", "pod", LOAD, "--grace-period=1"]].concat(),
            [&of[..], &["delete", "etcd", ETCD]].concat(),
            ["delete", "namespace", NAMESPACE].to_vec(),
        ] {
            let mut kubectl = self.cluster.kubectl()?;
            kubectl.args(args).stdin(Stdio::null());
            output(kubectl.args(["--ignore-not-found", "--timeout=90s"]))?;
        }
        self.namespace = false;
        Ok(())
    }

    fn remove_bucket(&mut self) -> Result<(), Box<dyn Error>> {
        if let Some(bucket) = self.bucket.take() {
            let directory = Path::new(BUCKETS).join(bucket);
            if !self.cluster.remove_on_node(&directory)? {
                println!("  left on the nodes: {}", directory.display());
            }
        }
        Ok(())
    }

    /// Restores the operator's previous state, or uninstalls it if the demo installed it.
    fn restore(&mut self) -> Result<(), Box<dyn Error>> {
        let Some(installed) = self.installed.take() else {
            return Ok(());
        };
        if installed.there {
            install::switch(&self.cluster, installed.gate, &installed)
        } else {
            install::uninstall(&self.cluster, installed.by)
        }
    }
}
