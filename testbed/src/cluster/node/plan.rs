//! The components that run pods, and the files that they read.

use std::io;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::super::kubeconfig::kubeconfig;
use super::super::layout::{Layout, write_private};
use super::super::pki;
use super::super::process::Component;
use super::NodeError;
use super::namespaces::{component, helper, seen};
use super::network::Network;

pub(crate) const NODE: &str = "node-0";
/// The pod sandbox image. It is built locally.
pub(crate) const PAUSE_IMAGE: &str = "druid.local/pause:1";
const DOMAIN: &str = "cluster.local";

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
    pub(crate) server: &'a str,
    /// The parent cgroup of all pods.
    pub(crate) cgroup: &'a str,
    /// The directory of the CNI plugins.
    pub(crate) cni_plugins: &'a Path,
}

impl Plan<'_> {
    /// Writes the components' configuration files.
    pub(crate) fn write(&self) -> Result<(), NodeError> {
        for user in [
            pki::CONTROLLER_MANAGER,
            pki::KUBELET,
            pki::PROXY,
            pki::SCHEDULER,
        ] {
            let path = self.layout.kubeconfig_of(user);
            let text = kubeconfig(self.layout, self.server, user).map_err(file(&path))?;
            write_private(&path, &text).map_err(file(&path))?;
        }
        let kubelet = format!("{:#}\n", self.kubelet());
        let cni = format!("{:#}\n", self.cni());
        let directory = self.layout.directory();
        std::fs::create_dir_all(directory.join("cni")).map_err(file(directory))?;
        for (name, text) in [
            ("containerd.toml", self.containerd_config()),
            ("cni/druid.conflist", cni),
            ("kubelet.json", kubelet),
            ("Corefile", self.corefile()),
            // Pods must not resolve external names.
            ("resolv.conf", String::new()),
        ] {
            let path = directory.join(name);
            write_private(&path, &text).map_err(file(&path))?;
        }
        Ok(())
    }

    /// Returns containerd, which depends on no other component.
    pub(crate) fn containerd() -> Component {
        Component {
            name: "containerd",
            program: "containerd".into(),
            arguments: vec![format!("--config={}", path("containerd.toml"))],
        }
    }

    /// Returns the components that require the API server and containerd.
    pub(crate) fn components(&self) -> [Component; 6] {
        let kubeconfig = |of| format!("--kubeconfig={}", seen().kubeconfig_of(of).display());
        let named = |name, arguments| Component {
            name,
            program: component(name),
            arguments,
        };
        let host = format!("--hostname-override={NODE}");
        [
            Component {
                name: "volumes",
                program: helper("volumes"),
                arguments: Vec::new(),
            },
            named(
                "kube-controller-manager",
                vec![
                    kubeconfig(pki::CONTROLLER_MANAGER),
                    format!(
                        "--service-account-private-key-file={}",
                        seen().key(pki::SERVICE_ACCOUNT).display()
                    ),
                    format!("--root-ca-file={}", seen().ca().display()),
                    "--leader-elect=false".to_owned(),
                    "--enable-hostpath-provisioner=true".to_owned(),
                    "--profiling=false".to_owned(),
                ],
            ),
            named(
                "kube-scheduler",
                vec![
                    kubeconfig(pki::SCHEDULER),
                    kubeconfig(pki::SCHEDULER).replace("--", "--authentication-"),
                    kubeconfig(pki::SCHEDULER).replace("--", "--authorization-"),
                    "--leader-elect=false".to_owned(),
                    // Otherwise a pod whose PVC is bound during a failed scheduling attempt is not retried for five
                    // minutes.
                    "--pod-max-in-unschedulable-pods-duration=10s".to_owned(),
                    "--profiling=false".to_owned(),
                ],
            ),
            named(
                "kubelet",
                vec![
                    kubeconfig(pki::KUBELET),
                    host.clone(),
                    format!("--config={}", path("kubelet.json")),
                    format!("--node-ip={}", self.network.node()),
                ],
            ),
            named(
                "kube-proxy",
                vec![
                    kubeconfig(pki::PROXY),
                    host,
                    "--proxy-mode=iptables".to_owned(),
                    format!("--cluster-cidr={}", self.network.pods()),
                    // These settings are machine-wide, so a node must not change them.
                    "--conntrack-max-per-core=0".to_owned(),
                    "--conntrack-tcp-timeout-established=0s".to_owned(),
                    "--conntrack-tcp-timeout-close-wait=0s".to_owned(),
                ],
            ),
            named("coredns", vec![format!("-conf={}", path("Corefile"))]),
        ]
    }

    fn containerd_config(&self) -> String {
        let cni = self.cni_plugins.display();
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
            seen().containerd_socket().display(),
            path("cni"),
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
                        "ranges": [[{ "subnet": self.network.pods() }]],
                        "routes": [{ "dst": "0.0.0.0/0" }],
                    },
                },
            ],
        })
    }

    fn kubelet(&self) -> Value {
        json!({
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
            "containerRuntimeEndpoint": format!("unix://{}", seen().containerd_socket().display()),
            // The default crash loop backoff would leave tests idle for minutes.
            "featureGates": { "KubeletCrashLoopBackOffMax": true },
            "crashLoopBackOff": { "maxContainerRestartPeriod": "10s" },
            // Disk or memory pressure on the test machine must not evict pods.
            "enforceNodeAllocatable": [],
            "evictionHard": {},
            "imageGCHighThresholdPercent": 100,
            "localStorageCapacityIsolation": false,
            "failCgroupV1": false,
            "failSwapOn": false,
            "maxPods": 500,
            "resolvConf": path("resolv.conf"),
            "serializeImagePulls": false,
        })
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
            self.server,
            seen().certificate(pki::DNS).display(),
            seen().key(pki::DNS).display(),
            seen().ca().display(),
        )
    }
}

/// Returns the path of a cluster file inside the node.
fn path(name: &str) -> String {
    seen().directory().join(name).display().to_string()
}

/// Returns a `map_err` adapter that adds the path.
pub(crate) fn file(path: &Path) -> impl Fn(io::Error) -> NodeError + use<> {
    let path: PathBuf = path.to_owned();
    move |source| NodeError::File {
        path: path.clone(),
        source,
    }
}
