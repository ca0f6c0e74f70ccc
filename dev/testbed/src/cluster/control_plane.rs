//! Runs kube-apiserver and etcd, which provide objects, watches, authentication, authorization and admission. By
//! default, no controllers run: a `StatefulSet` gets no pods, there is no garbage collection, and a deleted
//! namespace stays `Terminating`.

use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use thiserror::Error;

use super::kubeconfig::{AUDIT_POLICY, kubeconfig};
use super::layout::{Layout, write_private};
use super::namespaces;
use super::pki::{self, PkiError};
use super::ports;
use super::probe;
use super::process::{Component, ProcessError, last_lines};
use super::site::{NODE_PORT, Site};
use super::tools::{Tools, ToolsError};

/// Startup takes 5 s on two idle cores, and over 90 s beside the containers of a busy node.
const READY_WITHIN: Duration = Duration::from_mins(4);
pub(crate) const POLL_EVERY: Duration = Duration::from_millis(300);
/// The time that a component has to exit after its stdin is closed.
const ENDED_WITHIN: Duration = Duration::from_secs(5);
const CONTROLLER_MANAGER: &str = "kube-controller-manager";

#[derive(Debug, Error)]
pub enum ControlPlaneError {
    #[error(transparent)]
    Tools(#[from] ToolsError),
    #[error("etcd 3.5.27 is not available for this platform: {0}")]
    Etcd(String),
    #[error(transparent)]
    Pki(#[from] PkiError),
    #[error(transparent)]
    Process(#[from] ProcessError),
    #[error("no free port on 127.0.0.1: {0}")]
    Ports(io::Error),
    #[error("{} is not an absolute UTF-8 path; choose another directory", .0.display())]
    Path(PathBuf),
    #[error("{}: {source}; free some space or choose another directory", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("{component} exited before the API server was ready. Last lines of {}:\n{last}", log.display())]
    Ended {
        component: &'static str,
        log: PathBuf,
        last: String,
    },
    #[error(
        "the API server was not ready within {READY_WITHIN:?}; check the machine's load. Last lines of {}:\n{last}",
        log.display()
    )]
    NotReady { log: PathBuf, last: String },
}

/// The binaries, files and ports of a control plane.
#[derive(Debug)]
pub(crate) struct Plan {
    site: Site,
    layout: Layout,
    /// The same files, as the components see them.
    seen: Layout,
    tools: Tools,
    /// The client URL of the etcd that the API server uses.
    etcd_url: String,
    peer_port: u16,
    port: u16,
}

impl Plan {
    /// Chooses ports, creates certificates and writes the configuration files.
    pub(crate) fn prepare(
        layout: Layout,
        tools: Tools,
        site: Site,
    ) -> Result<Self, ControlPlaneError> {
        let (ports, nodes) = match site {
            Site::Machine => (ports::free().map_err(ControlPlaneError::Ports)?, 0),
            Site::Node { nodes, .. } => ([2379, 2380, NODE_PORT], nodes),
        };
        let [etcd_port, peer_port, port] = ports;
        let plan = Self {
            site,
            seen: site.seen(&layout),
            layout,
            tools,
            etcd_url: format!("http://127.0.0.1:{etcd_port}"),
            peer_port,
            port,
        };
        let mut names = [
            "localhost",
            "kubernetes",
            "kubernetes.default",
            "kubernetes.default.svc",
            "127.0.0.1",
        ]
        .map(str::to_owned)
        .to_vec();
        names.extend([site.address(), site.service_of_the_api()].map(|it| it.to_string()));
        pki::create(&plan.layout, &names, nodes)?;
        let path = plan.layout.kubeconfig();
        let failed = |path| |source| ControlPlaneError::File { path, source };
        let text =
            kubeconfig(&plan.layout, &plan.server(), pki::ADMIN).map_err(failed(path.clone()))?;
        write_private(&path, &text).map_err(failed(path))?;
        let path = plan.layout.audit_policy();
        write_private(&path, AUDIT_POLICY).map_err(failed(path))?;
        Ok(plan)
    }

    pub(crate) fn server(&self) -> String {
        format!("https://{}:{}", self.site.address(), self.port)
    }

    /// Returns the components in start order.
    pub(crate) fn components(&self) -> Result<[Component; 2], ControlPlaneError> {
        let (etcd, kube_apiserver) = match self.site {
            Site::Machine => (etcd()?, self.tools.kube_apiserver()),
            Site::Node { .. } => (
                namespaces::ETCD.into(),
                namespaces::component("kube-apiserver"),
            ),
        };
        Ok([
            Component {
                name: "etcd",
                program: etcd,
                arguments: self.etcd_arguments()?,
            },
            Component {
                name: "kube-apiserver",
                program: kube_apiserver,
                arguments: self.apiserver_arguments()?,
            },
        ])
    }

    fn etcd_arguments(&self) -> Result<Vec<String>, ControlPlaneError> {
        let client = &self.etcd_url;
        let peer = format!("http://127.0.0.1:{}", self.peer_port);
        Ok(vec![
            "--name=etcd".to_owned(),
            flag("--data-dir", &self.seen.etcd())?,
            format!("--listen-client-urls={client}"),
            format!("--advertise-client-urls={client}"),
            format!("--listen-peer-urls={peer}"),
            format!("--initial-advertise-peer-urls={peer}"),
            format!("--initial-cluster=etcd={peer}"),
            // A test cluster does not need to survive a power failure.
            "--unsafe-no-fsync".to_owned(),
            // Ten thousand changing Etcds exceed the default 2 GiB between compactions.
            format!("--quota-backend-bytes={}", 8_u64 << 30),
            "--log-level=warn".to_owned(),
        ])
    }

    fn apiserver_arguments(&self) -> Result<Vec<String>, ControlPlaneError> {
        let files = &self.seen;
        let mut arguments = vec![
            format!("--etcd-servers={}", self.etcd_url),
            format!("--secure-port={}", self.port),
            format!("--advertise-address={}", self.site.address()),
            flag("--client-ca-file", &files.ca())?,
            flag("--tls-cert-file", &files.certificate(pki::API_SERVER))?,
            flag("--tls-private-key-file", &files.key(pki::API_SERVER))?,
            "--service-account-issuer=https://kubernetes.default.svc".to_owned(),
            flag(
                "--service-account-key-file",
                &files.service_account_public(),
            )?,
            flag(
                "--service-account-signing-key-file",
                &files.key(pki::SERVICE_ACCOUNT),
            )?,
            format!("--service-cluster-ip-range={}", self.site.services()),
            "--authorization-mode=Node,RBAC".to_owned(),
            "--allow-privileged".to_owned(),
            "--profiling=false".to_owned(),
            flag("--audit-policy-file", &files.audit_policy())?,
            flag("--audit-log-path", &files.audit_log())?,
            // In MB. Tests count requests in the audit log, so it must not be rotated.
            "--audit-log-maxsize=4096".to_owned(),
        ];
        if self.tools.sets_feature_gates {
            // This feature reads all objects from etcd every five minutes, only for a metric.
            arguments.push("--feature-gates=DetectCacheInconsistency=false".to_owned());
        }
        if std::env::var_os(xtask::CROWDED).is_some() {
            // Fair queueing costs CPU time, and only benchmarks send enough requests to need it.
            arguments.push("--enable-priority-and-fairness=false".to_owned());
        }
        match self.site {
            Site::Machine => arguments.extend([
                "--bind-address=127.0.0.1".to_owned(),
                // A loopback address must not be an endpoint of a service.
                "--endpoint-reconciler-type=none".to_owned(),
                // This plugin requires the `default` service account, which a controller would create.
                "--disable-admission-plugins=ServiceAccount".to_owned(),
            ]),
            Site::Node { .. } => arguments.extend([
                // All addresses of the node, which this machine alone can reach.
                "--bind-address=0.0.0.0".to_owned(),
                flag(
                    "--kubelet-client-certificate",
                    &files.certificate(pki::KUBELET_CLIENT),
                )?,
                flag("--kubelet-client-key", &files.key(pki::KUBELET_CLIENT))?,
                "--kubelet-preferred-address-types=InternalIP".to_owned(),
            ]),
        }
        if let Site::Node { nodes: 2.., .. } = self.site {
            // By default, pods stay on a failed node for five minutes.
            let taints = ["not-ready", "unreachable"];
            arguments.extend(taints.map(|it| format!("--default-{it}-toleration-seconds=10")));
        }
        Ok(arguments)
    }

    /// Waits until [`is_ready`] holds. Fails if a component exits.
    pub(crate) fn await_ready(
        &self,
        running: &mut [(&'static str, Child)],
    ) -> Result<(), ControlPlaneError> {
        let start = Instant::now();
        loop {
            for (component, child) in &mut *running {
                if !matches!(child.try_wait(), Ok(None)) {
                    let log = self.layout.log(component);
                    let last = last_lines(&log);
                    return Err(ControlPlaneError::Ended {
                        component,
                        log,
                        last,
                    });
                }
            }
            if is_ready(&self.layout) {
                return Ok(());
            }
            if start.elapsed() > READY_WITHIN {
                let log = self.layout.log("kube-apiserver");
                let last = last_lines(&log);
                return Err(ControlPlaneError::NotReady { log, last });
            }
            std::thread::sleep(POLL_EVERY);
        }
    }
}

/// Returns whether the API server is ready and the `default` namespace exists.
pub(crate) fn is_ready(layout: &Layout) -> bool {
    let paths = ["/readyz", "/api/v1/namespaces/default"];
    paths.iter().all(|path| probe::get(layout, path).is_some())
}

/// Returns a kubectl command with administrator access that does not use the home directory.
pub(crate) fn kubectl(tools: &Tools, layout: &Layout) -> Command {
    let mut command = Command::new(tools.kubectl());
    command
        .env("KUBECONFIG", layout.kubeconfig())
        .envs(xtask::go_environment())
        .env("KUBECACHEDIR", layout.kubectl_cache())
        .env("KUBERC", "off");
    command
}

/// Returns the etcd binary for the API server.
pub(crate) fn etcd() -> Result<PathBuf, ControlPlaneError> {
    etcd35::etcd_bin_path()
        .map(ToOwned::to_owned)
        .map_err(|why| ControlPlaneError::Etcd(why.to_string()))
}

pub(crate) fn flag(name: &str, path: &Path) -> Result<String, ControlPlaneError> {
    match path.to_str() {
        Some(text) if path.is_absolute() => Ok(format!("{name}={text}")),
        Some(_) | None => Err(ControlPlaneError::Path(path.to_owned())),
    }
}

/// A control plane for a test, on free ports. It stops when it is dropped or the test process exits.
#[derive(Debug)]
pub struct ControlPlane {
    layout: Layout,
    tools: Tools,
    server: String,
    running: Vec<(&'static str, Child)>,
}

impl ControlPlane {
    /// Downloads the binaries unless they are cached, as [`Self::start`] would.
    pub fn fetch() -> Result<(), ControlPlaneError> {
        Ok(Tools::find().map(drop)?)
    }

    /// Starts a control plane in `directory`, which must be absolute, and waits until it is ready. This takes about 5
    /// s, plus the download on first use.
    pub fn start(directory: &Path) -> Result<Self, ControlPlaneError> {
        let plan = Plan::prepare(Layout::new(directory), Tools::find()?, Site::Machine)?;
        Self::launch(&plan, &plan.components()?)
    }

    /// Starts only an API server, which stores its objects in the etcd at `etcd_url`.
    pub fn start_with_etcd(
        directory: &Path,
        etcd_url: String,
        flags: &[String],
    ) -> Result<Self, ControlPlaneError> {
        let mut plan = Plan::prepare(Layout::new(directory), Tools::find()?, Site::Machine)?;
        plan.etcd_url = etcd_url;
        let [_, mut api_server] = plan.components()?;
        api_server.arguments.extend_from_slice(flags);
        Self::launch(&plan, &[api_server])
    }

    /// Adds kube-controller-manager. Without a scheduler and a node, pods stay `Pending`.
    pub fn start_controllers(&mut self) -> Result<(), ControlPlaneError> {
        self.start_controllers_with(&["--leader-elect=false"])
    }

    /// Adds kube-controller-manager with these flags.
    pub fn start_controllers_with(&mut self, flags: &[&str]) -> Result<(), ControlPlaneError> {
        let name = CONTROLLER_MANAGER;
        let mut arguments = vec![
            flag("--kubeconfig", &self.layout.kubeconfig())?,
            flag(
                "--service-account-private-key-file",
                &self.layout.key(pki::SERVICE_ACCOUNT),
            )?,
            "--secure-port=0".to_owned(),
        ];
        arguments.extend(flags.iter().copied().map(str::to_owned));
        let component = Component {
            name,
            program: self.tools.kubernetes.join(name),
            arguments,
        };
        self.running
            .push((name, component.leashed(&self.tools.leash(), &self.layout)?));
        Ok(())
    }

    pub fn are_controllers_running(&mut self) -> bool {
        self.running.iter_mut().any(|(name, child)| {
            *name == CONTROLLER_MANAGER && matches!(child.try_wait(), Ok(None))
        })
    }

    fn launch(plan: &Plan, components: &[Component]) -> Result<Self, ControlPlaneError> {
        let mut control_plane = Self {
            layout: plan.layout.clone(),
            tools: plan.tools.clone(),
            server: plan.server(),
            running: Vec::new(),
        };
        for component in components {
            let child = component.leashed(&plan.tools.leash(), &plan.layout)?;
            control_plane.running.push((component.name, child));
        }
        plan.await_ready(&mut control_plane.running)?;
        Ok(control_plane)
    }

    /// Returns the API server's URL: `https://127.0.0.1:PORT`.
    pub fn server(&self) -> &str {
        &self.server
    }

    /// Returns the paths of the kubeconfig, certificates and logs.
    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Returns a kubectl command with administrator access.
    pub fn kubectl(&self) -> Command {
        kubectl(&self.tools, &self.layout)
    }
}

impl Drop for ControlPlane {
    fn drop(&mut self) {
        for (_, child) in &mut self.running {
            drop(child.stdin.take());
        }
        let start = Instant::now();
        for (_, child) in &mut self.running {
            while matches!(child.try_wait(), Ok(None)) {
                if start.elapsed() > ENDED_WITHIN {
                    let _ = child.kill();
                    let _ = child.wait();
                    break;
                }
                std::thread::sleep(Duration::from_millis(5));
            }
        }
    }
}
