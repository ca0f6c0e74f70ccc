//! A Kubernetes cluster that runs pods inside its own Linux namespaces. Pods, Services and the API server
//! are reachable only from this machine.
//!
//! `machine` checks the prerequisites, `namespaces` creates the namespaces, `network` and `cgroup` manage the kernel
//! resources outside them, and `plan` configures the components.
//!
//! A single node shares its namespaces with the control plane. With several nodes, these namespaces hold only the
//! control plane, and each node is a `worker` with its own `volumes`.

pub(crate) mod cgroup;
mod dns;
mod handle;
mod loop_devices;
pub(crate) mod machine;
pub(crate) mod plan;
pub(crate) mod ready;
mod traces;
pub(crate) mod volumes;
mod worker;

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Output, Stdio};

use rustix::process::Signal;
use thiserror::Error;

use super::control_plane::{self, ControlPlaneError, etcd, kubectl};
use super::layout::Layout;
use super::namespaces::{self, Hold, Namespaces, NamespacesError};
use super::network::{Link, Network, NetworkError};
use super::process::{Component, Identity, ProcessError};
use super::site::Site;
use super::tools::{Tools, ToolsError};
use crate::image::{self, ImageError};
use cgroup::CgroupError;
pub use dns::DnsCache;
pub use handle::Node;
pub use machine::NoContainerSupport;
use plan::{PAUSE_IMAGE, Plan, Role, file};
pub use traces::Traces;
pub(crate) use worker::WORKERS;
pub use worker::{Partition, Storage, Worker};

#[derive(Debug, Error)]
pub enum NodeError {
    /// Callers that can work without a node should continue.
    #[error("this machine cannot run containers: {0}")]
    NoContainerSupport(#[from] NoContainerSupport),
    #[error(transparent)]
    Tools(#[from] ToolsError),
    #[error(transparent)]
    ControlPlane(#[from] ControlPlaneError),
    #[error(transparent)]
    Process(#[from] ProcessError),
    #[error(transparent)]
    Namespaces(#[from] NamespacesError),
    #[error(transparent)]
    Network(#[from] NetworkError),
    #[error(transparent)]
    Cgroup(#[from] CgroupError),
    #[error(transparent)]
    Image(#[from] ImageError),
    #[error("cannot import {} into containerd: {why}", archive.display())]
    Load { archive: PathBuf, why: String },
    #[error("cannot remove {} on the node: {why}", directory.display())]
    Remove { directory: PathBuf, why: String },
    #[error("{}: {source}; free some space or choose another directory", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("cannot apply the {what}: {why}")]
    Apply { what: &'static str, why: String },
    #[error("{component} exited before the node was ready. Last lines of {}:\n{last}", log.display())]
    Ended {
        component: &'static str,
        log: PathBuf,
        last: String,
    },
    #[error(
        "the node was not ready within {:?} ({missing}); check the machine's load. Last lines of {}:\n{last}",
        ready::WITHIN,
        log.display()
    )]
    NotReady {
        missing: &'static str,
        log: PathBuf,
        last: String,
    },
    #[error("cannot write the node's record: {0}")]
    Record(String),
    #[error("cannot start {count} workers; choose {} to {}", WORKERS.start(), WORKERS.end())]
    WorkerCount { count: u8 },
    #[error("cannot {action} {node}: {why}")]
    Worker {
        action: &'static str,
        node: String,
        why: String,
    },
    #[error("{0} is powered off; power it on first")]
    PoweredOff(String),
    #[error(
        "/dev/{0} is still in use; stop the processes that have files open on the node's volumes, and retry"
    )]
    LoopDeviceInUse(String),
    #[error("found no node-local volume for the PVC {0:?}; check that it exists and is bound")]
    NoVolume(String),
}

/// A resource of a node, recorded as soon as it exists.
#[derive(Debug)]
pub(crate) enum NodeResource {
    Process(&'static str, Identity),
    Network(Network),
    Server(String),
}

/// A running node.
#[derive(Debug)]
pub(crate) struct Started {
    /// The process that owns the namespaces, followed by the components.
    running: Vec<(&'static str, Child)>,
    /// How each component was started.
    components: Vec<Component>,
    namespaces: Namespaces,
    network: Network,
    /// Empty in a cluster with one node.
    workers: Vec<Worker>,
}

/// Records resources for later cleanup, before startup continues.
pub(crate) type ResourceRecorder<'a> = dyn FnMut(&[NodeResource]) -> Result<(), String> + 'a;

impl Started {
    fn start_component(
        &mut self,
        component: Component,
        layout: &Layout,
        remember: &mut ResourceRecorder<'_>,
    ) -> Result<(), NodeError> {
        let name = component.name;
        self.components.push(component.clone());
        let group = cgroup::system(self.namespaces.init())?;
        let component = self.namespaces.inside(component, group.as_deref());
        let child = component.detached(layout)?;
        let identity = Identity::of(&child);
        self.running.push((name, child));
        let identity = identity.map_err(file(Path::new("/proc")))?;
        remember(&[NodeResource::Process(name, identity)]).map_err(NodeError::Record)
    }

    /// Sends a signal to a component. Its `nsenter` parent stops when the component stops, so the parent also needs
    /// SIGCONT.
    fn signal(&self, name: &str, signal: Signal) -> io::Result<()> {
        let Some((_, child)) = self.running.iter().find(|(it, _)| *it == name) else {
            return Ok(());
        };
        let outside = Identity::of(child)?;
        if let Some(inside) = outside.child()? {
            inside.signal(signal)?;
        }
        if signal == Signal::CONT {
            outside.signal(signal)?;
        }
        Ok(())
    }

    /// Restarts a component that was killed.
    fn restart_component(&mut self, name: &str, layout: &Layout) -> Result<(), NodeError> {
        let was = self.running.iter().position(|(it, _)| *it == name);
        let component = self.components.iter().position(|it| it.name == name);
        if let (Some(was), Some(component)) = (was, component) {
            let (_, mut child) = self.running.remove(was);
            let _ = child.kill();
            let _ = child.wait();
            let component = self.components.remove(component);
            self.start_component(component, layout, &mut |_| Ok(()))?;
        }
        Ok(())
    }

    /// Fails if a component has exited.
    fn check(&mut self, layout: &Layout) -> Result<(), NodeError> {
        for (component, child) in &mut self.running {
            ready::require_running(component, child, layout)?;
        }
        Ok(())
    }

    /// Stops the node and waits until its resources are released.
    fn end(&mut self) -> Result<(), NodeError> {
        end(
            &mut self.running,
            self.namespaces.init(),
            Some(self.network),
        )
    }
}

fn end(
    running: &mut [(&'static str, Child)],
    init: &Identity,
    network: Option<Network>,
) -> Result<(), NodeError> {
    let link = network.and_then(|it| it.link(init));
    init.kill("the node's init process")?;
    for (_, child) in running {
        // The process that this wrapper waits for has already exited.
        let _ = child.kill();
        let _ = child.wait();
    }
    remove(init, link)
}

/// Releases the kernel resources of a node whose processes have exited.
pub(crate) fn remove(init: &Identity, link: Option<Link>) -> Result<(), NodeError> {
    if let Some(link) = link {
        link.remove()?;
    }
    let cluster = cgroup::name(init);
    cgroup::remove(&cluster)?;
    loop_devices::await_release(&loop_devices::image_prefix(&cluster))
}

/// Starts a cluster and waits until it can run pods. Each resource is recorded before it is used, so that a partially
/// started cluster can be removed.
pub(crate) fn start(
    layout: &Layout,
    tools: &Tools,
    nodes: u8,
    storage: Storage,
    hold: Hold,
    remember: &mut ResourceRecorder<'_>,
) -> Result<Started, NodeError> {
    cgroup::sweep();
    let waiting = namespaces::create(layout, tools, &etcd()?, hold)?;
    let outer = Identity::of(&waiting.outer).map_err(NamespacesError::First)?;
    remember(&[
        NodeResource::Process("node", outer),
        NodeResource::Process("init", waiting.init.clone()),
    ])
    .map_err(NodeError::Record)?;
    let (outer, namespaces) = waiting.enter()?;
    // From here on, only resources outside the namespaces need explicit cleanup.
    let connected = cgroup::create(namespaces.init())
        .map_err(NodeError::from)
        .and_then(|()| Ok(Network::connect(&namespaces)?));
    let network = match connected {
        Ok(network) => network,
        Err(error) => {
            let _ = end(&mut [("node", outer)], namespaces.init(), None);
            return Err(error);
        }
    };
    let mut started = Started {
        running: vec![("node", outer)],
        components: Vec::new(),
        namespaces,
        network,
        workers: Vec::new(),
    };
    match bring_up(&mut started, layout, tools, nodes, storage, remember) {
        Ok(()) => Ok(started),
        Err(error) => {
            let _ = started.end();
            Err(error)
        }
    }
}

fn bring_up(
    started: &mut Started,
    layout: &Layout,
    tools: &Tools,
    nodes: u8,
    storage: Storage,
    remember: &mut ResourceRecorder<'_>,
) -> Result<(), NodeError> {
    let site = Site::Node {
        network: started.network,
        nodes,
    };
    let api = control_plane::Plan::prepare(layout.clone(), tools.clone(), site)?;
    let resources = [
        NodeResource::Network(started.network),
        NodeResource::Server(api.server()),
    ];
    remember(&resources).map_err(NodeError::Record)?;
    let plan = Plan {
        sets_feature_gates: tools.sets_feature_gates,
        layout,
        network: started.network,
        cgroup: &cgroup::name(started.namespaces.init()),
        role: if nodes == 1 {
            Role::Single
        } else {
            Role::ControlPlane
        },
    };
    plan.write()?;
    if plan.role == Role::Single {
        started.start_component(plan.containerd(), layout, remember)?;
    }
    for component in api.components()? {
        started.start_component(component, layout, remember)?;
    }
    let pause = layout.directory().join("pause.tar");
    image::single_program(&tools.pause(), "pause", PAUSE_IMAGE, &pause)?;
    if plan.role == Role::Single {
        let (node, inside) = (started.namespaces.clone(), namespaces::seen());
        ready::await_containerd(&node, &inside, layout, || started.check(layout))?;
        load(&node, &inside, &pause)?;
    }
    api.await_ready(&mut started.running)?;
    for component in plan.components() {
        started.start_component(component, layout, remember)?;
    }
    if plan.role == Role::Single {
        apply(tools, layout, "StorageClass", &plan::storage_class())?;
        return ready::await_node(started, layout);
    }
    started.network.set_up_router(&started.namespaces)?;
    started.workers = Worker::all(nodes, layout, tools, &started.namespaces, started.network);
    started
        .workers
        .iter()
        .try_for_each(|it| it.create(storage, &pause))?;
    started.workers.iter().try_for_each(Worker::await_ready)?;
    ready::await_node(started, layout)?;
    apply(tools, layout, "StorageClass", &volumes::storage_class())
}

fn apply(
    tools: &Tools,
    layout: &Layout,
    what: &'static str,
    object: &serde_json::Value,
) -> Result<(), NodeError> {
    let failed = |why: String| NodeError::Apply { what, why };
    let path = layout.directory().join(format!("{what}.json"));
    std::fs::write(&path, object.to_string()).map_err(file(&path))?;
    let output = kubectl(tools, layout)
        .args(["apply", "--request-timeout=20s", "-f"])
        .arg(&path)
        .stdin(Stdio::null())
        .output();
    succeeded(output).map_err(failed)
}

/// Converts a failed command into an error with its stderr.
fn succeeded(output: io::Result<Output>) -> Result<(), String> {
    match output {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
        Err(error) => Err(error.to_string()),
    }
}

/// Imports an archive from `docker save` or [`crate::image`] into all workers, or else into the single node.
pub(crate) fn load_everywhere(
    namespaces: &Namespaces,
    workers: &[Worker],
    archive: &Path,
) -> Result<(), NodeError> {
    if workers.is_empty() {
        return load(namespaces, &namespaces::seen(), archive);
    }
    workers.iter().try_for_each(|worker| worker.load(archive))
}

fn load(namespaces: &Namespaces, inside: &Layout, archive: &Path) -> Result<(), NodeError> {
    let failed = |why: String| NodeError::Load {
        archive: archive.to_owned(),
        why,
    };
    let bytes = File::open(archive).map_err(file(archive))?;
    let output = namespaces
        .command("ctr")
        .arg(format!(
            "--address={}",
            inside.containerd_socket().display()
        ))
        .args(["--namespace=k8s.io", "images", "import", "-"])
        .stdin(bytes)
        .output();
    succeeded(output).map_err(failed)
}

/// Removes a directory on the node, if it exists.
pub(crate) fn remove_directory(namespaces: &Namespaces, directory: &Path) -> Result<(), NodeError> {
    let failed = |why: String| NodeError::Remove {
        directory: directory.to_owned(),
        why,
    };
    let output = namespaces
        .command("rm")
        .args(["-r", "-f", "--"])
        .arg(directory)
        .stdin(Stdio::null())
        .output();
    succeeded(output).map_err(failed)
}
