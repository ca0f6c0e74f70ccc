//! The node-local volumes of a cluster with workers.

use std::fs::File;

use serde_json::{Value, json};

use super::super::layout::Layout;
use super::super::probe;
use super::super::process::Component;
use super::{NodeError, Worker};

pub(super) const CLASS: &str = "local";
const PROVISIONER: &str = "druid.local/volumes";

pub(super) fn storage_class() -> Value {
    json!({
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {
            "name": CLASS,
            "annotations": { "storageclass.kubernetes.io/is-default-class": "true" },
        },
        "provisioner": PROVISIONER,
        "volumeBindingMode": "WaitForFirstConsumer",
    })
}

pub(super) fn provisioner() -> Component {
    let arguments = ["-c", include_str!("provision.sh"), "provision", PROVISIONER];
    Component {
        name: "volumes",
        program: "sh".into(),
        arguments: arguments.map(str::to_owned).into(),
    }
}

/// Whether a new pod can mount a volume.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Mounts {
    Delayed,
    Allowed,
}

/// Renames the directory of a PVC's volume. A running pod keeps its bind mount, and the kubelet retries a new mount
/// until the directory is back.
pub(crate) fn set_mounts(
    layout: &Layout,
    workers: &[Worker],
    namespace: &str,
    claim: &str,
    mounts: Mounts,
) -> Result<(), NodeError> {
    let missing = || NodeError::NoVolume(format!("{namespace}/{claim}"));
    let path = format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims/{claim}");
    let object = probe::get(layout, &path).and_then(|it| serde_json::from_str(&it).ok());
    let object: Value = object.ok_or_else(missing)?;
    let volume = object["spec"]["volumeName"].as_str().ok_or_else(missing)?;
    for worker in workers {
        let allowed = worker.volumes().join(volume);
        let delayed = allowed.with_extension("delayed");
        let (from, to) = match mounts {
            Mounts::Delayed => (allowed, delayed),
            Mounts::Allowed => (delayed, allowed),
        };
        if to.exists() {
            return Ok(());
        }
        if from.exists() {
            // Without the sync, a power failure would undo the rename.
            return std::fs::rename(&from, to)
                .and_then(|()| File::open(worker.volumes())?.sync_all())
                .map_err(|source| NodeError::File { path: from, source });
        }
    }
    Err(missing())
}
