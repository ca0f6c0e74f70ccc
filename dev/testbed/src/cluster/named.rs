//! Clusters that run until `cargo xtask cluster down`. Each has a name, a directory under `target/cluster/` and a
//! record of its processes.

use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::process::Child;

use thiserror::Error;

use super::control_plane::{ControlPlaneError, Plan, is_ready};
use super::layout::Layout;
use super::name::ClusterName;
use super::namespaces::{Hold, Namespaces};
use super::node::{self, NodeError, NodeResource, Storage, Worker, machine};
use super::process::{Identity, ProcessError};
use super::record::{self, Kind, Process, Record, RecordError, read};
use super::site::Site;
use super::tools::{Tools, ToolsError};

#[derive(Debug, Error)]
pub(crate) enum NamedError {
    #[error(
        "the cluster {name} is not up; bring it up with `{}`",
        up_command(name, None)
    )]
    NotUp { name: ClusterName },
    #[error(
        "{process} of the cluster {name} has exited; recreate the cluster with `{}`",
        up_command(name, Some(*kind))
    )]
    Broken {
        name: ClusterName,
        kind: Kind,
        process: String,
    },
    #[error(
        "the cluster {name} is up {}; take it down first, or choose another --name",
        kind.words()
    )]
    OtherKind { name: ClusterName, kind: Kind },
    #[error(
        "the cluster {name} has no node; take it down and bring it up with `{}`",
        up_command(name, Some(Kind::Node))
    )]
    NoNode { name: ClusterName },
    #[error(
        "faults require several nodes; take the cluster {name} down and bring it up with `{}`",
        up_command(name, Some(Kind::Workers(3)))
    )]
    NoWorkers { name: ClusterName },
    #[error("there is no node {node:?}; choose one of {}", known.join(", "))]
    UnknownNode { node: String, known: Vec<String> },
    #[error(transparent)]
    Tools(#[from] ToolsError),
    #[error(transparent)]
    Start(#[from] ControlPlaneError),
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error(transparent)]
    Process(#[from] ProcessError),
    #[error("{}: {source}; check disk space and permissions", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Record(#[from] RecordError),
}

fn up_command(name: &ClusterName, kind: Option<Kind>) -> String {
    let flag = match kind {
        Some(Kind::ControlPlane) => " --control-plane-only".to_owned(),
        Some(Kind::Workers(count)) => format!(" --nodes {count}"),
        Some(Kind::Node) | None => String::new(),
    };
    format!("cargo xtask cluster up{flag}{}", name.flag())
}

impl Kind {
    fn words(self) -> String {
        match self {
            Self::ControlPlane => "without a node".to_owned(),
            Self::Node => "with a node".to_owned(),
            Self::Workers(count) => format!("with {count} nodes"),
        }
    }

    /// Prepares the tools that this kind of cluster requires.
    fn tools(self) -> Result<Tools, NamedError> {
        let prepared = match self {
            Self::ControlPlane => Ok(()),
            Self::Node => machine::prepare(),
            Self::Workers(_) => machine::prepare_for_workers(),
        };
        prepared.map_err(NodeError::from)?;
        Ok(Tools::find()?)
    }

    /// Returns the first unmet readiness condition.
    pub(crate) fn missing(self, layout: &Layout) -> Option<&'static str> {
        if !is_ready(layout) {
            return Some("the API server is not ready");
        }
        match self {
            Self::ControlPlane => None,
            Self::Node => node::ready::missing(layout).map(|(what, _)| what),
            // A node that is off or partitioned is no reason to recreate the cluster.
            Self::Workers(_) => {
                (!node::ready::have_workers_started(layout)).then_some("the nodes have not started")
            }
        }
    }
}

/// Whether a cluster was started or was already running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Up {
    Now,
    Before,
}

/// The clusters of one directory.
#[derive(Debug)]
pub(crate) struct Clusters {
    directory: PathBuf,
}

impl Clusters {
    /// Returns the clusters that `cargo xtask cluster` manages.
    pub(crate) fn of_the_repository() -> Self {
        Self::in_directory(crate::root().join(xtask::CLUSTERS))
    }

    fn in_directory(directory: PathBuf) -> Self {
        Self { directory }
    }

    pub(crate) fn layout(&self, name: &ClusterName) -> Layout {
        Layout::new(&self.directory.join(name.to_string()))
    }

    /// Starts a cluster unless it is running. The remains of a broken cluster are removed first.
    pub(crate) fn up(&self, name: &ClusterName, kind: Kind) -> Result<Up, NamedError> {
        let tools = kind.tools()?;
        let _lock = self.lock()?;
        let layout = self.layout(name);
        if let Some(record) = read(&layout)?
            && record.ended().is_none()
        {
            if record.kind != kind {
                let (name, kind) = (name.clone(), record.kind);
                return Err(NamedError::OtherKind { name, kind });
            }
            if kind.missing(&layout).is_none() {
                return Ok(Up::Before);
            }
        }
        remove(&layout)?;
        let directory = layout.directory();
        let created = DirBuilder::new().mode(0o700).create(directory);
        created.map_err(file(directory))?;
        let started = match kind {
            Kind::ControlPlane => start_control_plane(&layout, tools),
            Kind::Node => start_nodes(&layout, &tools, kind, 1),
            Kind::Workers(count) => start_nodes(&layout, &tools, kind, count),
        };
        if started.is_err() {
            // Keep the logs until the next start.
            kill(&layout)?;
        }
        started.map(|()| Up::Now)
    }

    /// Stops a cluster and removes its directory. Returns whether the cluster existed.
    pub(crate) fn down(&self, name: &ClusterName) -> Result<bool, NamedError> {
        let layout = self.layout(name);
        if !layout.directory().exists() {
            return Ok(false);
        }
        let _lock = self.lock()?;
        remove(&layout)?;
        Ok(true)
    }

    /// Returns the record of a running cluster.
    pub(crate) fn find(&self, name: &ClusterName) -> Result<Record, NamedError> {
        let record =
            read(&self.layout(name))?.ok_or_else(|| NamedError::NotUp { name: name.clone() })?;
        match record.ended() {
            None => Ok(record),
            Some(process) => Err(NamedError::Broken {
                name: name.clone(),
                kind: record.kind,
                process: process.to_owned(),
            }),
        }
    }

    /// Returns the workers of a cluster with several nodes.
    pub(crate) fn workers(
        &self,
        name: &ClusterName,
        record: &Record,
    ) -> Result<Vec<Worker>, NamedError> {
        let (Kind::Workers(count), Some(network)) = (record.kind, record.network) else {
            return Ok(Vec::new());
        };
        let (layout, control_plane) = (self.layout(name), namespaces(name, record)?);
        Ok(Worker::all(
            count,
            &layout,
            &Tools::find()?,
            &control_plane,
            network,
        ))
    }

    /// Loads an image archive into a running cluster's nodes.
    pub(crate) fn load(&self, name: &ClusterName, archive: &Path) -> Result<(), NamedError> {
        let record = self.find(name)?;
        let workers = self.workers(name, &record)?;
        Ok(node::load_everywhere(
            &namespaces(name, &record)?,
            &workers,
            archive,
        )?)
    }

    /// Removes a directory on all nodes that are running.
    pub(crate) fn remove_on_node(
        &self,
        name: &ClusterName,
        directory: &Path,
    ) -> Result<(), NamedError> {
        let record = self.find(name)?;
        let workers = self.workers(name, &record)?;
        let running = workers.iter().filter_map(|it| it.namespaces().ok());
        for namespaces in running.chain([namespaces(name, &record)?]) {
            node::remove_directory(&namespaces, directory)?;
        }
        Ok(())
    }

    /// Lists all recorded clusters, running or not.
    pub(crate) fn all(&self) -> Result<Vec<(ClusterName, Record)>, NamedError> {
        let entries = match std::fs::read_dir(&self.directory) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(file(&self.directory)(error)),
        };
        let mut all = Vec::new();
        for entry in entries {
            let entry = entry.map_err(file(&self.directory))?;
            let Some(name) = entry.file_name().to_str().and_then(|it| it.parse().ok()) else {
                continue;
            };
            if let Some(record) = read(&self.layout(&name))? {
                all.push((name, record));
            }
        }
        all.sort_by(|(one, _), (other, _)| one.cmp(other));
        Ok(all)
    }

    /// Serializes starting and stopping clusters across processes.
    fn lock(&self) -> Result<File, NamedError> {
        let failed = file(&self.directory);
        std::fs::create_dir_all(&self.directory)
            .and_then(|()| File::open(&self.directory))
            .and_then(|directory| directory.lock().map(|()| directory))
            .map_err(failed)
    }
}

fn namespaces(name: &ClusterName, record: &Record) -> Result<Namespaces, NamedError> {
    let namespaces = record.init().cloned().map(Namespaces::of);
    namespaces.ok_or_else(|| NamedError::NoNode { name: name.clone() })
}

/// Starts the components, each recorded as soon as it runs, and waits until all is ready.
fn start_control_plane(layout: &Layout, tools: Tools) -> Result<(), NamedError> {
    let plan = Plan::prepare(layout.clone(), tools, Site::Machine)?;
    let mut record = Record::new(Kind::ControlPlane);
    record.server = Some(plan.server());
    let mut running = Vec::new();
    for component in plan.components()? {
        let mut child = component.detached(layout)?;
        if let Err(error) = remember(&mut record, component.name, &child, layout) {
            // `down` could not stop an unrecorded process.
            let _ = child.kill();
            let _ = child.wait();
            return Err(error);
        }
        running.push((component.name, child));
    }
    Ok(plan.await_ready(&mut running)?)
}

fn remember(
    record: &mut Record,
    name: &str,
    child: &Child,
    layout: &Layout,
) -> Result<(), NamedError> {
    record.processes.push(Process {
        name: name.to_owned(),
        identity: Identity::of(child).map_err(file(&record::path(layout)))?,
    });
    Ok(record.write(layout)?)
}

fn start_nodes(layout: &Layout, tools: &Tools, kind: Kind, nodes: u8) -> Result<(), NamedError> {
    let mut record = Record::new(kind);
    let mut remember = |resources: &[NodeResource]| {
        for resource in resources {
            match resource {
                NodeResource::Process(name, identity) => record.processes.push(Process {
                    name: (*name).to_owned(),
                    identity: identity.clone(),
                }),
                NodeResource::Network(network) => record.network = Some(*network),
                NodeResource::Server(server) => record.server = Some(server.clone()),
            }
        }
        record.write(layout).map_err(|error| error.to_string())
    };
    node::start(
        layout,
        tools,
        nodes,
        Storage::OnDisk,
        Hold::UntilDown,
        &mut remember,
    )?;
    Ok(())
}

/// Kills the processes in reverse start order and releases the node's kernel resources.
fn kill(layout: &Layout) -> Result<(), NamedError> {
    let Some(record) = read(layout)? else {
        return Ok(());
    };
    let link = record.init().and_then(|init| record.network?.link(init));
    for process in record.processes.iter().rev() {
        process.identity.kill(&process.name)?;
    }
    if let Some(init) = record.init() {
        node::remove(init, link)?;
    }
    Ok(())
}

fn remove(layout: &Layout) -> Result<(), NamedError> {
    kill(layout)?;
    match std::fs::remove_dir_all(layout.directory()) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(file(layout.directory())(error)),
    }
}

fn file(path: &Path) -> impl Fn(io::Error) -> NamedError + use<> {
    let path = path.to_owned();
    move |source| NamedError::File {
        path: path.clone(),
        source,
    }
}

#[cfg(test)]
mod tests;
