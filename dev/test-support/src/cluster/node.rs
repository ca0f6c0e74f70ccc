//! Helpers for a cluster that runs pods.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, OnceLock};

use testbed::cluster::{DnsCache, Node, NodeError, Storage, Traces, Worker};
use testbed::image;

use super::{Cluster, Running};
use crate::wait::TIMEOUT;

/// Cluster DNS has Gardener's cache of 30 s until this is dropped.
#[must_use]
pub struct GardenerDns<'a>(&'a Node);

impl Drop for GardenerDns<'_> {
    fn drop(&mut self) {
        // A second panic would abort the other tests.
        if let Err(error) = self.0.set_dns_cache(DnsCache::Off) {
            eprintln!("{error}");
        }
    }
}

impl Cluster {
    /// Starts a cluster with a node and druid's images. Startup takes 10 s, or minutes if the components must be built
    /// first. Returns `None` and prints the reason if the machine cannot run containers.
    pub fn node() -> Option<Arc<Self>> {
        let cluster = Self::start_node()?;
        cluster.load_images(&image::RELEASES);
        Some(Arc::new(cluster))
    }

    /// Like [`Self::node`], with three nodes.
    pub fn three_nodes() -> Option<Arc<Self>> {
        let cluster = Self::from_started(Node::start_with_workers(3, Storage::OnDisk))?;
        cluster.load_images(&image::RELEASES);
        Some(Arc::new(cluster))
    }

    /// Loads druid's images for these etcd versions.
    pub fn load_images(&self, releases: &[&str]) {
        let archive = self.layout().directory().join("druid.tar");
        image::druid(crate::druid_binary(), releases, &archive).unwrap();
        self.the_node().load(&archive).unwrap();
        std::fs::remove_file(archive).unwrap();
    }

    /// Loads the image [`Self::image`] of `label`, with the etcd binary of `release` in it.
    pub fn load_mislabelled_image(&self, label: &str, release: &str) {
        self.load_image_with(crate::druid_binary(), label, release);
    }

    /// Loads the image [`Self::image`] of `label`, with the binary `druid` and the etcd of `release`. Returns its name.
    pub fn load_image_with(&self, druid: &Path, label: &str, release: &str) -> String {
        let archive = self.layout().directory().join(format!("{label}.tar"));
        let etcd = [(label, image::development_etcd(release).unwrap())];
        image::druid_with(druid, &etcd, &archive).unwrap();
        self.the_node().load(&archive).unwrap();
        std::fs::remove_file(archive).unwrap();
        Self::image(label)
    }

    /// Starts a node without druid's images.
    pub fn start_node() -> Option<Self> {
        Self::from_started(Node::start())
    }

    fn from_started(node: Result<Node, NodeError>) -> Option<Self> {
        match node {
            Ok(node) => Some(Self {
                running: Running::Node(Box::new(node)),
                admin: OnceLock::new(),
            }),
            Err(NodeError::NoContainerSupport(why)) => {
                crate::skip(format!("this machine cannot run containers: {why}"));
                None
            }
            Err(error) => panic!("no node for a test: {error}"),
        }
    }

    fn the_node(&self) -> &Node {
        match &self.running {
            Running::Node(node) => node,
            Running::ControlPlane { .. } => panic!("this cluster has no node"),
        }
    }

    /// The image with this etcd: `3.4.34` or `3.5.27`.
    pub fn image(release: &str) -> String {
        image::name(release)
    }

    /// Changes the DNS settings of the whole cluster, so the test must have the cluster to itself.
    pub fn use_gardener_dns(&self) -> GardenerDns<'_> {
        self.the_node().set_dns_cache(DnsCache::Gardener).unwrap();
        GardenerDns(self.the_node())
    }

    /// Returns the address of the DNS server, which listens on port 53.
    pub fn name_server(&self) -> Ipv4Addr {
        self.the_node().address()
    }

    /// Returns the host's address as seen from pods.
    pub fn machine(&self) -> Ipv4Addr {
        self.the_node().machine()
    }

    /// Returns a listener that only the node's own processes can reach.
    pub fn listen_on_node(&self) -> std::net::TcpListener {
        self.the_node().listen().unwrap()
    }

    /// Returns the directory that has one subdirectory per volume.
    pub fn volumes(&self) -> PathBuf {
        self.the_node().volumes()
    }

    /// Returns each node's directory of container logs.
    pub fn pod_log_directories(&self) -> Vec<PathBuf> {
        let node = self.the_node();
        let layouts = match node.workers() {
            [] => vec![node.layout().clone()],
            workers => workers.iter().map(Worker::layout).collect(),
        };
        let directories = layouts.iter().map(|it| it.directory().join("var/log/pods"));
        directories.collect()
    }

    /// Runs a command on the node without checking the exit code.
    pub fn on_node(&self, program: &str, args: &[&str]) -> std::process::Output {
        let mut command = self.the_node().command(program);
        command.args(args).stdin(Stdio::null()).output().unwrap()
    }

    /// Returns the host resources that the node uses.
    pub fn traces(&self) -> Traces {
        self.the_node().traces().unwrap()
    }

    /// Waits until all pods of a `StatefulSet` or a `Deployment` are ready.
    pub fn await_rollout(&self, namespace: &str, of: &str) {
        let timeout = format!("--timeout={}s", TIMEOUT.as_secs());
        let wait = ["rollout", "status", of, "--namespace", namespace, &timeout];
        // Longer than a request may take.
        let output = self.try_kubectl(&[&wait[..], &["--request-timeout=0"]].concat());
        if !output.status.success() {
            let text = String::from_utf8_lossy(&output.stderr);
            let pods = self.kubectl(&["--namespace", namespace, "get", "pods", "-o", "wide"]);
            let events = self.kubectl(&["--namespace", namespace, "get", "events"]);
            panic!("{of} is not ready: {text}\n{pods}\n{events}");
        }
    }

    /// The address of a Service. It can be reached from this machine.
    pub fn service(&self, namespace: &str, name: &str) -> IpAddr {
        let service = self.get(namespace, "service", name);
        service["spec"]["clusterIP"]
            .as_str()
            .unwrap()
            .parse()
            .unwrap()
    }

    /// The address of a pod. It can be reached from this machine.
    pub fn pod(&self, namespace: &str, name: &str) -> IpAddr {
        let pod = self.get(namespace, "pod", name);
        pod["status"]["podIP"].as_str().unwrap().parse().unwrap()
    }

    /// Returns a container's log.
    pub fn logs(&self, namespace: &str, pod: &str, container: &str) -> String {
        self.kubectl(&[
            "--namespace",
            namespace,
            "logs",
            pod,
            "--container",
            container,
        ])
    }

    /// Runs a command in a container without checking the exit code.
    pub fn exec(
        &self,
        namespace: &str,
        pod: &str,
        container: &str,
        command: &[&str],
    ) -> std::process::Output {
        let args = [
            "--namespace",
            namespace,
            "exec",
            pod,
            "--container",
            container,
            "--",
        ];
        self.try_kubectl(&[&args[..], command].concat())
    }
}
