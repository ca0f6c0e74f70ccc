//! Creates a node's PID, mount, network, UTS and IPC namespaces. When the init process exits, the kernel removes the
//! namespaces with all their processes, mounts and routes.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use thiserror::Error;

use super::layout::{Layout, write_private};
use super::process::{Component, Identity, ProcessError, last_lines};
use super::tools::Tools;
use crate::debian::search_path;

/// The init script, which sets up the namespaces and keeps them alive.
const ENTER: &str = include_str!("enter.sh");
/// Setup normally takes tens of milliseconds.
const ENTERED_WITHIN: Duration = Duration::from_secs(20);
const POLL_EVERY: Duration = Duration::from_millis(10);

/// The path of etcd inside a node.
pub(crate) const ETCD: &str = "/etcd";

/// Returns the cluster's file layout inside a node.
pub(crate) fn seen() -> Layout {
    Layout::new(Path::new("/node"))
}

/// Returns the path of a Kubernetes binary inside a node.
pub(crate) fn component(name: &str) -> PathBuf {
    Path::new("/components").join(name)
}

/// Returns the path of a helper binary inside a node.
pub(crate) fn helper(name: &str) -> PathBuf {
    Path::new("/processes").join(name)
}

#[derive(Debug, Error)]
pub enum NamespacesError {
    #[error(transparent)]
    Process(#[from] ProcessError),
    /// An I/O error while controlling or inspecting the init process.
    #[error("cannot start the node's init process: {0}; retry the command")]
    First(io::Error),
    #[error("cannot set up the node's root file system; check that mounts can be created. Last lines of {}:\n{last}", log.display())]
    NotEntered { log: PathBuf, last: String },
}

/// The lifetime of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hold {
    /// Until the process that started the node exits.
    WhileWeRun,
    /// Until `cargo xtask cluster down`.
    UntilDown,
}

#[derive(Clone, Debug)]
pub(crate) struct Namespaces {
    init: Identity,
}

/// Namespaces whose init process waits for [`Self::enter`]. The process exits if this value is dropped.
#[derive(Debug)]
pub(crate) struct Waiting {
    /// The `unshare` process. The namespaces are removed when it exits.
    pub(crate) outer: Child,
    /// PID 1 of the namespaces.
    pub(crate) init: Identity,
    hold: Hold,
    layout: Layout,
}

pub(crate) fn create(
    layout: &Layout,
    tools: &Tools,
    etcd: &Path,
    hold: Hold,
) -> Result<Waiting, NamespacesError> {
    let script = layout.directory().join("enter.sh");
    write_private(&script, ENTER).map_err(NamespacesError::First)?;
    let words = [
        "--fork",
        "--pid",
        "--mount",
        "--net",
        "--uts",
        "--ipc",
        "--propagation=private",
        "--kill-child=KILL",
        "sh",
    ];
    let paths = [
        &script,
        layout.directory(),
        &tools.kubernetes,
        &tools.processes,
        etcd,
    ]
    .map(|it| it.display().to_string());
    let held = match hold {
        Hold::WhileWeRun => Some("--held".to_owned()),
        Hold::UntilDown => None,
    };
    let unshare = Component {
        name: "node",
        program: "unshare".into(),
        arguments: words
            .map(str::to_owned)
            .into_iter()
            .chain(paths)
            .chain(held)
            .collect(),
    };
    let mut outer = unshare.held(layout)?;
    match await_child(&mut outer, layout) {
        Ok(init) => Ok(Waiting {
            outer,
            init,
            hold,
            layout: layout.clone(),
        }),
        Err(error) => {
            drop(outer.stdin.take());
            let _ = outer.kill();
            let _ = outer.wait();
            Err(error)
        }
    }
}

fn await_child(outer: &mut Child, layout: &Layout) -> Result<Identity, NamespacesError> {
    let it = Identity::of(outer).map_err(NamespacesError::First)?;
    let start = Instant::now();
    loop {
        match it.child() {
            Ok(Some(init)) => return Ok(init),
            Err(error) if start.elapsed() > ENTERED_WITHIN => {
                return Err(NamespacesError::First(error));
            }
            Ok(None) | Err(_) => {}
        }
        if start.elapsed() > ENTERED_WITHIN || !matches!(outer.try_wait(), Ok(None)) {
            return Err(not_entered(layout));
        }
        std::thread::sleep(POLL_EVERY);
    }
}

/// Waits until a worker has set up its namespaces. `outer` is `nsenter`, whose child `unshare` starts the init process.
pub(crate) fn await_worker(
    outer: &mut Child,
    layout: &Layout,
) -> Result<Namespaces, NamespacesError> {
    let unshare = await_child(outer, layout)?;
    let start = Instant::now();
    while start.elapsed() < ENTERED_WITHIN && unshare.is_running() {
        if let Some(namespaces) = unshare.child().ok().flatten().map(Namespaces::of)
            && namespaces.path(Path::new("/run/booted")).exists()
        {
            return Ok(namespaces);
        }
        std::thread::sleep(POLL_EVERY);
    }
    unshare.kill("unshare")?;
    Err(not_entered(layout))
}

fn not_entered(layout: &Layout) -> NamespacesError {
    let log = layout.log("node");
    let last = last_lines(&log);
    NamespacesError::NotEntered { log, last }
}

impl Waiting {
    /// Resumes the init process, which the caller has recorded, and waits for its root file system. The returned child
    /// keeps the node alive according to [`Hold`].
    pub(crate) fn enter(mut self) -> Result<(Child, Namespaces), NamespacesError> {
        let namespaces = Namespaces {
            init: self.init.clone(),
        };
        match self.resume(&namespaces) {
            Ok(()) => Ok((self.outer, namespaces)),
            Err(error) => {
                let _ = self.outer.kill();
                let _ = self.outer.wait();
                Err(error)
            }
        }
    }

    fn resume(&mut self, namespaces: &Namespaces) -> Result<(), NamespacesError> {
        if let Some(stdin) = &mut self.outer.stdin {
            stdin.write_all(b"go\n").map_err(NamespacesError::First)?;
        }
        match self.hold {
            Hold::WhileWeRun => {}
            Hold::UntilDown => drop(self.outer.stdin.take()),
        }
        // The script creates this file last, inside the new root.
        let ready = namespaces.path(Path::new("/run/entered"));
        let start = Instant::now();
        while !ready.exists() {
            if start.elapsed() > ENTERED_WITHIN || !matches!(self.outer.try_wait(), Ok(None)) {
                return Err(not_entered(&self.layout));
            }
            std::thread::sleep(POLL_EVERY);
        }
        Ok(())
    }
}

impl Namespaces {
    /// Returns the namespaces of an existing node.
    pub(crate) fn of(init: Identity) -> Self {
        Self { init }
    }

    pub(crate) fn init(&self) -> &Identity {
        &self.init
    }

    /// Returns the path at which this machine reaches a file inside the node.
    pub(crate) fn path(&self, inside: &Path) -> PathBuf {
        let root = PathBuf::from(format!("/proc/{}/root", self.init.pid()));
        root.join(inside.strip_prefix("/").unwrap_or(inside))
    }

    fn nsenter_args(&self) -> Vec<String> {
        let target = format!("--target={}", self.init.pid());
        let rest = ["--pid", "--mount", "--net", "--uts", "--ipc", "--"];
        std::iter::once(target)
            .chain(rest.map(str::to_owned))
            .collect()
    }

    /// Returns a command that runs inside the node.
    pub(crate) fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command
            .args(self.nsenter_args())
            .arg(program)
            .env("PATH", search_path());
        command
    }

    /// Wraps a component so that it runs inside the node and in the given cgroup.
    pub(crate) fn inside(&self, component: Component, group: Option<&Path>) -> Component {
        let program = component.program.display().to_string();
        let group = group.unwrap_or(Path::new("/dev/null")).display();
        let join = [
            "-c".to_owned(),
            r#"echo $$ >"$0"; exec nsenter "$@""#.to_owned(),
            group.to_string(),
        ];
        Component {
            name: component.name,
            program: "sh".into(),
            arguments: join
                .into_iter()
                .chain(self.nsenter_args())
                .chain([program])
                .chain(component.arguments)
                .collect(),
        }
    }
}
