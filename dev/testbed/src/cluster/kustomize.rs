//! Runs `kubectl kustomize`, which needs no cluster.

use std::process::Command;

use super::tools::{Tools, ToolsError};

/// Returns a `kubectl kustomize` command. The caller appends the directory.
pub fn kustomize() -> Result<Command, ToolsError> {
    let mut kubectl = Command::new(Tools::find()?.kubectl());
    kubectl.env("KUBERC", "off").arg("kustomize");
    Ok(kubectl)
}
