//! A cluster that runs pods and is owned by a test.

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use nix::sched::{CloneFlags, setns};
use rustix::process::Signal;
use xtask::packages::Packages;

use super::super::control_plane::kubectl;
use super::super::layout::Layout;
use super::super::process::Identity;
use super::super::tools::Tools;
use super::plan::file;
use super::volumes::{Mounts, set_mounts};
use super::{
    NodeError, NodeResource, Started, Storage, Traces, WORKERS, Worker, load_everywhere, machine,
    start,
};
use crate::cluster::namespaces::Hold;

/// A single-node cluster, or the control plane of several [`Worker`]s. It stops when it is dropped or the test process
/// exits. After an abnormal exit, the next node to start removes the files.
#[derive(Debug)]
pub struct Node {
    layout: Layout,
    tools: Tools,
    server: String,
    started: Started,
}

impl Node {
    /// Starts a node and waits until it can run pods: about 15 s, plus a few minutes on first use. Returns
    /// [`NodeError::NoContainerSupport`] if the machine cannot run containers.
    pub fn start() -> Result<Self, NodeError> {
        machine::prepare()?;
        Self::start_nodes(1, Storage::OnDisk, None)
    }

    /// Like [`Self::start`], with the binaries of another Kubernetes version and `coredns`.
    pub fn start_with_kubernetes(packages: &Packages) -> Result<Self, NodeError> {
        machine::prepare()?;
        Self::start_nodes(1, Storage::OnDisk, Some(packages))
    }

    /// Starts a control plane that runs no pods, and `count` nodes that do. The control plane, DNS and this machine's
    /// access to Services survive the loss of any of them.
    pub fn start_with_workers(count: u8, storage: Storage) -> Result<Self, NodeError> {
        if !WORKERS.contains(&count) {
            return Err(NodeError::WorkerCount { count });
        }
        machine::prepare_for_workers()?;
        Self::start_nodes(count, storage, None)
    }

    fn start_nodes(
        nodes: u8,
        storage: Storage,
        kubernetes: Option<&Packages>,
    ) -> Result<Self, NodeError> {
        let tools = kubernetes.map_or_else(Tools::find, Tools::with_kubernetes)?;
        let layout = Layout::new(&fresh_directory()?);
        let mut server = String::new();
        let mut remember_server = |resources: &[NodeResource]| {
            for resource in resources {
                if let NodeResource::Server(it) = resource {
                    server.clone_from(it);
                }
            }
            Ok(())
        };
        let started = start(
            &layout,
            &tools,
            nodes,
            storage,
            Hold::WhileWeRun,
            &mut remember_server,
        )?;
        Ok(Self {
            layout,
            tools,
            server,
            started,
        })
    }

    /// Returns the API server's URL: `https://ADDRESS:PORT`.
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

    /// Imports an image archive from [`crate::image`] or `docker save`.
    pub fn load(&self, archive: &Path) -> Result<(), NodeError> {
        load_everywhere(&self.started.namespaces, self.workers(), archive)
    }

    /// Returns the nodes of [`Self::start_with_workers`], including those that are off or lost.
    pub fn workers(&self) -> &[Worker] {
        &self.started.workers
    }

    pub fn worker(&self, name: &str) -> Option<&Worker> {
        self.workers().iter().find(|it| it.name() == name)
    }

    /// Keeps new pods from mounting the volume of a bound PVC on a worker. A running pod is not affected.
    pub fn delay_volume(&self, namespace: &str, pvc: &str) -> Result<(), NodeError> {
        set_mounts(
            &self.layout,
            self.workers(),
            namespace,
            pvc,
            Mounts::Delayed,
        )
    }

    /// Ends [`Self::delay_volume`]. The kubelet's backoff can take as long again as the pod has waited.
    pub fn resume_volume(&self, namespace: &str, pvc: &str) -> Result<(), NodeError> {
        set_mounts(
            &self.layout,
            self.workers(),
            namespace,
            pvc,
            Mounts::Allowed,
        )
    }

    /// Returns the node's address, where cluster DNS listens on port 53.
    pub fn address(&self) -> Ipv4Addr {
        self.started.network.node()
    }

    /// Returns the address at which pods reach test servers on this machine.
    pub fn machine(&self) -> Ipv4Addr {
        self.started.network.machine()
    }

    /// Returns the directory that has one subdirectory per volume of a single node. See also [`Worker::volumes`].
    pub fn volumes(&self) -> PathBuf {
        self.layout.directory().join("tmp/hostpath_pv")
    }

    /// Returns a command that runs as root inside the node.
    pub fn command(&self, program: &str) -> Command {
        self.started.namespaces.command(program)
    }

    /// Listens on a free port of the node's 127.0.0.1, from which containerd pulls without TLS.
    pub fn listen(&self) -> io::Result<TcpListener> {
        self.in_network(|| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))
    }

    /// Calls `open` in the node's network namespace. Threads that it starts stay there.
    pub fn in_network<T: Send + 'static>(
        &self,
        open: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let init = self.started.namespaces.init().pid();
        let network = File::open(format!("/proc/{init}/ns/net"))?;
        // `setns` affects only this thread. The socket stays in the node's network namespace.
        let thread = std::thread::spawn(move || {
            setns(network, CloneFlags::CLONE_NEWNET)?;
            open()
        });
        let panicked = |_| io::Error::other("a thread has panicked");
        thread.join().map_err(panicked)?
    }

    /// Sends a signal to a component, such as `kube-apiserver`.
    pub fn signal(&self, component: &str, signal: Signal) -> Result<(), NodeError> {
        let sent = self.started.signal(component, signal);
        sent.map_err(file(Path::new("/proc")))
    }

    /// Restarts a component that has exited, and truncates its log.
    pub fn start_again(&mut self, component: &str) -> Result<(), NodeError> {
        self.started.restart_component(component, &self.layout)
    }

    /// Returns the running node's resources that are visible on the host.
    pub fn traces(&self) -> io::Result<Traces> {
        let device = self.started.network.device();
        let init = self.started.namespaces.init().pid();
        Traces::of(init, Some(&device), self.layout.directory())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let ended = self.started.end();
        let removed = std::fs::remove_dir_all(self.layout.directory());
        if let Err(error) = ended {
            eprintln!("node cleanup failed: {error}");
        } else if let Err(error) = removed {
            eprintln!("{}: {error}", self.layout.directory().display());
        }
    }
}

/// Creates a unique directory named after this process, and removes the directories of exited processes.
fn fresh_directory() -> Result<PathBuf, NodeError> {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    let all = crate::root().join("target/cluster-tests");
    std::fs::create_dir_all(&all).map_err(file(&all))?;
    for entry in std::fs::read_dir(&all).map_err(file(&all))?.flatten() {
        let name = entry.file_name();
        let owner = name.to_str().and_then(|it| it.split('.').next());
        if owner.and_then(Identity::runs_by_name) == Some(false) {
            // Another process may be doing the same.
            let _ = std::fs::remove_dir_all(entry.path());
        }
    }
    let pid = i32::try_from(std::process::id()).unwrap_or(i32::MAX);
    let owner = Identity::read(pid).map_err(file(Path::new("/proc/self/stat")))?;
    let count = COUNT.fetch_add(1, Ordering::Relaxed);
    let directory = all.join(format!("{}.{count}", owner.name()));
    std::fs::create_dir(&directory).map_err(file(&directory))?;
    Ok(directory)
}
