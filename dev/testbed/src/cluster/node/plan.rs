//! The components that run pods, and the files that they read.

use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::super::kubeconfig::kubeconfig;
use super::super::layout::{Layout, write_private};
use super::super::pki;
use super::super::process::Component;
use super::super::site::NODE_PORT;
use super::{NoContainerSupport, NodeError, machine, volumes};
use crate::cluster::namespaces::{component, helper, seen};
use crate::cluster::network::{Network, node_name};

pub(crate) const NODE: &str = "node-0";
/// The pod sandbox image. It is built locally.
pub(crate) const PAUSE_IMAGE: &str = "druid.local/pause:1";
const DOMAIN: &str = "cluster.local";

/// With workers, a silent node is `NotReady` after 20 s instead of 50 s, and evictions are not rate limited.
const NODE_MONITOR: [&str; 3] = [
    "--node-monitor-period=2s",
    "--node-monitor-grace-period=20s",
    "--node-eviction-rate=10",
];

/// What runs in one set of namespaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// The control plane and the only node.
    Single,
    /// The control plane of a cluster with workers. It has no kubelet.
    ControlPlane,
    Worker(u8),
}

impl Role {
    /// Returns the part of a cluster's directory that has this role's configuration and logs.
    pub(crate) fn files(self, cluster: &Layout) -> Layout {
        match self {
            Self::Single | Self::ControlPlane => cluster.clone(),
            Self::Worker(index) => {
                Layout::new(&cluster.directory().join("nodes").join(node_name(index)))
            }
        }
    }

    fn node_name(self) -> String {
        match self {
            // The control plane's kube-proxy would wait for a `Node` of its own for half a minute.
            Self::Single | Self::ControlPlane => NODE.to_owned(),
            Self::Worker(index) => node_name(index),
        }
    }
}

/// Returns the default storage class, which provisions a directory on the node for each PVC.
pub(crate) fn storage_class() -> Value {
    json!({
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {
            "name": "host-path",
            "annotations": { "storageclass.kubernetes.io/is-default-class": "true" },
        },
        "provisioner": "kubernetes.io/host-path",
    })
}

/// The configuration of a node's components other than the API server and etcd.
#[derive(Debug)]
pub(crate) struct Plan<'a> {
    pub(crate) layout: &'a Layout,
    pub(crate) network: Network,
    /// The parent cgroup of all pods.
    pub(crate) cgroup: &'a str,
    pub(crate) role: Role,
    pub(crate) sets_feature_gates: bool,
}

impl Plan<'_> {
    /// Writes the components' configuration files.
    pub(crate) fn write(&self) -> Result<(), NodeError> {
        match self.role {
            Role::Single => self.write_control_plane().and_then(|()| self.write_node()),
            Role::ControlPlane => self.write_control_plane(),
            Role::Worker(_) => self.write_node(),
        }
    }

    fn write_control_plane(&self) -> Result<(), NodeError> {
        for user in [pki::CONTROLLER_MANAGER, pki::PROXY, pki::SCHEDULER] {
            self.write_kubeconfig(user)?;
        }
        let path = self.layout.directory().join("Corefile");
        write_private(&path, &self.corefile()).map_err(file(&path))
    }

    fn write_node(&self) -> Result<(), NodeError> {
        self.write_kubeconfig(&pki::kubelet(&self.role.node_name()))?;
        let cni_plugins = machine::cni_plugins()
            .ok_or(NoContainerSupport::Packages(vec![machine::CNI_PACKAGE]))?;
        let files = self.role.files(self.layout);
        let directory = files.directory();
        std::fs::create_dir_all(directory.join("cni")).map_err(file(directory))?;
        for (name, text) in [
            ("containerd.toml", self.containerd_config(&cni_plugins)),
            ("cni/druid.conflist", format!("{:#}\n", self.cni())),
            ("kubelet.json", format!("{:#}\n", self.kubelet_config())),
            // Pods must not resolve external names.
            ("resolv.conf", String::new()),
        ] {
            let path = directory.join(name);
            write_private(&path, &text).map_err(file(&path))?;
        }
        Ok(())
    }

    fn write_kubeconfig(&self, user: &str) -> Result<(), NodeError> {
        let path = self.layout.kubeconfig_of(user);
        let text = kubeconfig(self.layout, &self.server(), user).map_err(file(&path))?;
        write_private(&path, &text).map_err(file(&path))
    }

    fn server(&self) -> String {
        format!("https://{}:{NODE_PORT}", self.network.node())
    }

    fn address(&self) -> Ipv4Addr {
        match self.role {
            Role::Single | Role::ControlPlane => self.network.node(),
            Role::Worker(index) => self.network.worker(index),
        }
    }

    fn pods(&self) -> String {
        match self.role {
            Role::Single | Role::ControlPlane => self.network.pods(),
            Role::Worker(index) => self.network.pods_of(index),
        }
    }

    /// Returns the path of a configuration file inside the node.
    fn path(&self, name: &str) -> String {
        let files = self.role.files(&seen());
        files.directory().join(name).display().to_string()
    }

    fn containerd_socket(&self) -> PathBuf {
        self.role.files(&seen()).containerd_socket()
    }

    /// Returns containerd, which depends on no other component.
    pub(crate) fn containerd(&self) -> Component {
        Component {
            name: "containerd",
            program: "containerd".into(),
            arguments: vec![format!("--config={}", self.path("containerd.toml"))],
        }
    }

    /// Returns the components that require the API server and containerd.
    pub(crate) fn components(&self) -> Vec<Component> {
        let dns = kubernetes("coredns", vec![format!("-conf={}", self.path("Corefile"))]);
        match self.role {
            Role::Single => vec![
                Component {
                    name: "volumes",
                    program: helper("volumes"),
                    arguments: Vec::new(),
                },
                controller_manager(&["--enable-hostpath-provisioner=true"]),
                scheduler(),
                self.kubelet(),
                self.proxy(),
                dns,
            ],
            Role::ControlPlane => vec![
                volumes::provisioner(),
                controller_manager(&NODE_MONITOR),
                scheduler(),
                self.proxy(),
                dns,
            ],
            Role::Worker(_) => vec![self.kubelet(), self.proxy()],
        }
    }

    fn kubelet(&self) -> Component {
        let name = self.role.node_name();
        let mut arguments = vec![
            kubeconfig_flag(&pki::kubelet(&name)),
            format!("--hostname-override={name}"),
            format!("--config={}", self.path("kubelet.json")),
            format!("--node-ip={}", self.address()),
        ];
        if let Role::Worker(index) = self.role {
            arguments.extend([
                format!("--node-labels=topology.kubernetes.io/zone=zone-{index}"),
                // Nothing reads container statistics.
                "--housekeeping-interval=5m".to_owned(),
            ]);
        }
        kubernetes("kubelet", arguments)
    }

    fn proxy(&self) -> Component {
        let arguments = vec![
            kubeconfig_flag(pki::PROXY),
            format!("--hostname-override={}", self.role.node_name()),
            "--proxy-mode=iptables".to_owned(),
            format!("--cluster-cidr={}", self.network.pods()),
            // These settings are machine-wide, so a node must not change them.
            "--conntrack-max-per-core=0".to_owned(),
            "--conntrack-tcp-timeout-established=0s".to_owned(),
            "--conntrack-tcp-timeout-close-wait=0s".to_owned(),
        ];
        kubernetes("kube-proxy", arguments)
    }

    fn containerd_config(&self, cni_plugins: &Path) -> String {
        let cni = cni_plugins.display();
        format!(
            r#"version = 2
root = "/var/lib/containerd"
state = "/run/containerd"
[grpc]
  address = "{}"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "{PAUSE_IMAGE}"
  disable_apparmor = true
  restrict_oom_score_adj = true
[plugins."io.containerd.grpc.v1.cri".cni]
  bin_dir = "{cni}"
  conf_dir = "{}"
[plugins."io.containerd.grpc.v1.cri".containerd]
  snapshotter = "overlayfs"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
  runtime_type = "io.containerd.runc.v2"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc.options]
  # Starts a container with a fraction of the processor time that runc takes.
  BinaryName = "crun"
  SystemdCgroup = false
"#,
            self.containerd_socket().display(),
            self.path("cni"),
        )
    }

    /// Gives each pod a point-to-point link. On a bridge, replies between pods would bypass the Service rules unless
    /// `br_netfilter` is loaded.
    fn cni(&self) -> Value {
        json!({
            "cniVersion": "0.4.0",
            "name": "druid",
            "plugins": [
                {
                    "type": "ptp",
                    "ipMasq": false,
                    "ipam": {
                        "type": "host-local",
                        "ranges": [[{ "subnet": self.pods() }]],
                        "routes": [{ "dst": "0.0.0.0/0" }],
                    },
                },
            ],
        })
    }

    fn kubelet_config(&self) -> Value {
        let mut config = json!({
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "authentication": {
                "anonymous": { "enabled": false },
                "webhook": { "enabled": true },
                "x509": { "clientCAFile": seen().ca() },
            },
            "authorization": { "mode": "Webhook" },
            "cgroupDriver": "cgroupfs",
            "cgroupRoot": format!("/{}", self.cgroup),
            "clusterDNS": [self.network.node()],
            "clusterDomain": DOMAIN,
            "containerRuntimeEndpoint": format!("unix://{}", self.containerd_socket().display()),
            // Disk or memory pressure on the test machine must not evict pods.
            "enforceNodeAllocatable": [],
            "evictionHard": {},
            "imageGCHighThresholdPercent": 100,
            "localStorageCapacityIsolation": false,
            "failCgroupV1": false,
            "failSwapOn": false,
            "maxPods": 500,
            "resolvConf": self.path("resolv.conf"),
            "serializeImagePulls": false,
        });
        if self.sets_feature_gates {
            // The default crash loop backoff would leave tests idle for minutes.
            config["featureGates"] = json!({ "KubeletCrashLoopBackOffMax": true });
            config["crashLoopBackOff"] = json!({ "maxContainerRestartPeriod": "10s" });
        }
        if let Role::Worker(_) = self.role {
            // The kubelet renews its Lease four times per duration, so five times per grace period.
            config["nodeLeaseDurationSeconds"] = 16.into();
        }
        config
    }

    fn corefile(&self) -> String {
        format!(
            ".:53 {{
    bind {}
    errors
    ready
    kubernetes {DOMAIN} in-addr.arpa ip6.arpa {{
        endpoint {}
        tls {} {} {}
        ttl 1
    }}
}}
",
            self.network.node(),
            self.server(),
            seen().certificate(pki::DNS).display(),
            seen().key(pki::DNS).display(),
            seen().ca().display(),
        )
    }
}

fn controller_manager(flags: &[&str]) -> Component {
    let key = seen().key(pki::SERVICE_ACCOUNT);
    let mut arguments = vec![
        kubeconfig_flag(pki::CONTROLLER_MANAGER),
        format!("--service-account-private-key-file={}", key.display()),
        format!("--root-ca-file={}", seen().ca().display()),
        "--leader-elect=false".to_owned(),
        "--profiling=false".to_owned(),
    ];
    arguments.extend(flags.iter().copied().map(str::to_owned));
    kubernetes("kube-controller-manager", arguments)
}

fn scheduler() -> Component {
    let arguments = vec![
        kubeconfig_flag(pki::SCHEDULER),
        kubeconfig_flag(pki::SCHEDULER).replace("--", "--authentication-"),
        kubeconfig_flag(pki::SCHEDULER).replace("--", "--authorization-"),
        "--leader-elect=false".to_owned(),
        // Otherwise a pod whose PVC is bound during a failed scheduling attempt is not retried for five minutes.
        "--pod-max-in-unschedulable-pods-duration=10s".to_owned(),
        "--profiling=false".to_owned(),
    ];
    kubernetes("kube-scheduler", arguments)
}

fn kubernetes(name: &'static str, arguments: Vec<String>) -> Component {
    Component {
        name,
        program: component(name),
        arguments,
    }
}

fn kubeconfig_flag(user: &str) -> String {
    format!("--kubeconfig={}", seen().kubeconfig_of(user).display())
}

/// Returns a `map_err` adapter that adds the path.
pub(crate) fn file(path: &Path) -> impl Fn(io::Error) -> NodeError + use<> {
    let path: PathBuf = path.to_owned();
    move |source| NodeError::File {
        path: path.clone(),
        source,
    }
}
