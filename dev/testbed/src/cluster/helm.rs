//! Runs Helm, offline or against a test cluster.

use std::path::Path;
use std::process::Command;

use super::layout::Layout;
use super::tools::{HELM_4, Tools, ToolsError};

/// Returns a Helm command without cluster access, and downloads Helm if it is missing. Helm keeps its state in
/// `state_dir` and ignores the home directory and `HELM_*` variables.
pub fn helm(state_dir: &Path) -> Result<Command, ToolsError> {
    Ok(offline(&Tools::find()?.helm(), state_dir))
}

/// Returns a Helm command with administrator access to a cluster.
pub fn helm_in(layout: &Layout) -> Result<Command, ToolsError> {
    Ok(connected(&Tools::find()?.helm(), layout))
}

/// Like [`helm_in`], with Helm 4.
pub fn helm_4_in(layout: &Layout) -> Result<Command, ToolsError> {
    Ok(connected(&HELM_4.directory()?.join("helm"), layout))
}

fn offline(program: &Path, state_dir: &Path) -> Command {
    let mut helm = Command::new(program);
    for (variable, _) in std::env::vars_os() {
        if variable.as_encoded_bytes().starts_with(b"HELM_") {
            helm.env_remove(variable);
        }
    }
    helm.env("HELM_CACHE_HOME", state_dir.join("cache"))
        .env("HELM_CONFIG_HOME", state_dir.join("config"))
        .env("HELM_DATA_HOME", state_dir.join("data"))
        .env("KUBECONFIG", state_dir.join("no-kubeconfig"));
    helm
}

fn connected(program: &Path, layout: &Layout) -> Command {
    let mut helm = offline(program, &layout.helm());
    helm.env("KUBECONFIG", layout.kubeconfig())
        .env("KUBECACHEDIR", layout.kubectl_cache());
    helm
}
