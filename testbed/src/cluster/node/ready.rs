//! When a node is ready, and what it still lacks.

use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde::Deserialize;

use super::super::control_plane::POLL_EVERY;
use super::super::layout::Layout;
use super::super::probe;
use super::super::process::last_lines;
use super::plan::NODE;
use super::{NodeError, Started, namespaces};

/// From the start of the kubelet. It takes 5 s on two idle cores.
pub(super) const WITHIN: Duration = Duration::from_mins(3);

/// Until images can be loaded.
pub(super) fn await_containerd(started: &mut Started, layout: &Layout) -> Result<(), NodeError> {
    let start = Instant::now();
    // From outside its path may be too long for a socket.
    let root = PathBuf::from(format!("/proc/{}/root", started.namespaces.init().pid()));
    let socket = namespaces::seen().containerd_socket();
    let socket = root.join(socket.strip_prefix("/").unwrap_or(&socket));
    while UnixStream::connect(&socket).is_err() {
        started.check(layout)?;
        if start.elapsed() > WITHIN {
            return Err(not_ready("containerd", layout, "containerd"));
        }
        std::thread::sleep(POLL_EVERY);
    }
    Ok(())
}

fn not_ready(missing: &'static str, layout: &Layout, component: &str) -> NodeError {
    let log = layout.log(component);
    let last = last_lines(&log);
    NodeError::NotReady { missing, log, last }
}

/// Until a pod would run.
pub(super) fn await_node(started: &mut Started, layout: &Layout) -> Result<(), NodeError> {
    let start = Instant::now();
    loop {
        started.check(layout)?;
        match missing(layout) {
            None => return Ok(()),
            Some((what, component)) if start.elapsed() > WITHIN => {
                return Err(not_ready(what, layout, component));
            }
            Some(_) => std::thread::sleep(POLL_EVERY),
        }
    }
}

/// What a pod would wait for, and the component that should have seen to it.
pub(crate) fn missing(layout: &Layout) -> Option<(&'static str, &'static str)> {
    let get = |path: &str| probe::get(layout, path);
    if get(&format!("/api/v1/nodes/{NODE}")).is_none_or(|node| !is_ready(&node)) {
        return Some(("the node does not say that it is ready", "kubelet"));
    }
    if get("/api/v1/namespaces/default/serviceaccounts/default").is_none() {
        let what = "the namespace `default` has no service account";
        return Some((what, "kube-controller-manager"));
    }
    None
}

/// Of a `Node` in JSON.
fn is_ready(node: &str) -> bool {
    #[derive(Deserialize)]
    struct Node {
        status: Status,
    }
    #[derive(Deserialize)]
    struct Status {
        #[serde(default)]
        conditions: Vec<Condition>,
    }
    #[derive(Deserialize)]
    struct Condition {
        #[serde(rename = "type")]
        kind: String,
        status: String,
    }
    serde_json::from_str::<Node>(node).is_ok_and(|node| {
        let mut conditions = node.status.conditions.iter();
        conditions.any(|it| it.kind == "Ready" && it.status == "True")
    })
}
