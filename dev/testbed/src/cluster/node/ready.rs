//! Readiness checks for a node.

use std::os::unix::net::UnixStream;
use std::process::Child;
use std::time::{Duration, Instant};

use serde::Deserialize;

use super::super::control_plane::POLL_EVERY;
use super::super::layout::Layout;
use super::super::probe;
use super::super::process::last_lines;
use super::plan::NODE;
use super::{NodeError, Started, volumes};
use crate::cluster::namespaces::Namespaces;

/// The timeout, from the start of the kubelet. Startup takes 5 s on two idle cores.
pub(super) const WITHIN: Duration = Duration::from_mins(3);

pub(super) const NOT_READY: &str = "the node is not Ready";

pub(super) fn require_running(
    component: &'static str,
    child: &mut Child,
    layout: &Layout,
) -> Result<(), NodeError> {
    if matches!(child.try_wait(), Ok(None)) {
        return Ok(());
    }
    let log = layout.log(component);
    let last = last_lines(&log);
    Err(NodeError::Ended {
        component,
        log,
        last,
    })
}

/// Waits until containerd accepts connections or `check` fails. `inside` is `layout` as the node sees it.
pub(super) fn await_containerd(
    namespaces: &Namespaces,
    inside: &Layout,
    layout: &Layout,
    mut check: impl FnMut() -> Result<(), NodeError>,
) -> Result<(), NodeError> {
    let start = Instant::now();
    // The host path may exceed the length limit of socket paths.
    let socket = namespaces.path(&inside.containerd_socket());
    while UnixStream::connect(&socket).is_err() {
        check()?;
        if start.elapsed() > WITHIN {
            return Err(not_ready("containerd", layout, "containerd"));
        }
        std::thread::sleep(POLL_EVERY);
    }
    Ok(())
}

pub(super) fn not_ready(missing: &'static str, layout: &Layout, component: &str) -> NodeError {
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
    if !is_node_ready(layout, NODE) {
        return Some((NOT_READY, "kubelet"));
    }
    if probe::get(layout, "/api/v1/namespaces/default/serviceaccounts/default").is_none() {
        let what = "the namespace `default` has no service account";
        return Some((what, "kube-controller-manager"));
    }
    None
}

/// Returns whether all workers have been `Ready` once. Their storage class is created last.
pub(crate) fn have_workers_started(layout: &Layout) -> bool {
    let path = format!("/apis/storage.k8s.io/v1/storageclasses/{}", volumes::CLASS);
    probe::get(layout, &path).is_some()
}

pub(super) fn is_node_ready(layout: &Layout, name: &str) -> bool {
    probe::get(layout, &format!("/api/v1/nodes/{name}")).is_some_and(|node| is_ready(&node))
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
