//! Readiness checks for a node.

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

/// The timeout, from the start of the kubelet. Startup takes 5 s on two idle cores.
pub(super) const WITHIN: Duration = Duration::from_mins(3);

/// Waits until containerd accepts connections.
pub(super) fn await_containerd(started: &mut Started, layout: &Layout) -> Result<(), NodeError> {
    let start = Instant::now();
    // The host path may exceed the length limit of socket paths.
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

/// Waits until the node can run pods.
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

/// Returns the first unmet readiness condition and the responsible component.
pub(crate) fn missing(layout: &Layout) -> Option<(&'static str, &'static str)> {
    let get = |path: &str| probe::get(layout, path);
    if get(&format!("/api/v1/nodes/{NODE}")).is_none_or(|node| !is_ready(&node)) {
        return Some(("the node is not Ready", "kubelet"));
    }
    if get("/api/v1/namespaces/default/serviceaccounts/default").is_none() {
        let what = "the namespace `default` has no service account";
        return Some((what, "kube-controller-manager"));
    }
    None
}

/// Checks the `Ready` condition of a `Node` in JSON.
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
