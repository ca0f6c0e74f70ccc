//! `kubectl druid etcdctl`: runs the user's etcdctl against an Etcd.
//!
//! `credentials` provides the TLS files, `forward` the endpoint, and `process` runs etcdctl with both.

mod credentials;
mod forward;
mod process;

use std::process::ExitCode;

use self::credentials::Credentials;
use self::forward::PortForward;
use crate::args::EtcdctlArgs;
use crate::connect::Cluster;
use crate::error::KubectlError;
use crate::logic::etcdctl::{ClientAccess, EtcdctlProblem};
use crate::permissions;
use crate::signals::Signals;

/// Verbs and resources. A port-forward over a WebSocket is a `get`, and Kubernetes 1.35 and later also require `create`.
const PERMISSIONS: [(&str, &str); 3] = [
    ("list", "pods"),
    ("create", "pods/portforward"),
    ("get", "pods/portforward"),
];

pub(super) async fn run(cluster: &Cluster, args: &EtcdctlArgs) -> Result<ExitCode, KubectlError> {
    let (cluster, name) = cluster.for_etcd(&args.etcd.name);
    let access = ClientAccess::from_etcd(&cluster.etcd_with_optional_state(&name).await?)?;
    require_permissions(&cluster).await?;

    let credentials = Credentials::fetch(&cluster, &access, &args.arguments).await?;
    let forward = PortForward::listen(&cluster, &name, &access).await?;

    // From here on, a signal must not end the plugin before it has removed the files.
    let signals = Signals::install().map_err(KubectlError::Signals)?;
    let files = credentials.write()?;

    let etcdctl = process::run(&forward.endpoint, &files.flags, &args.arguments, signals);
    tokio::select! {
        code = etcdctl => Ok(code?),
        error = forward.serve() => Err(error.into()),
    }
}

/// etcdctl would report a denied port-forward only as a timeout.
async fn require_permissions(cluster: &Cluster) -> Result<(), EtcdctlProblem> {
    let missing = permissions::missing(cluster, &PERMISSIONS).await;
    if missing.is_empty() {
        return Ok(());
    }
    Err(EtcdctlProblem::Forbidden {
        namespace: cluster.namespace.clone(),
        missing,
    })
}
