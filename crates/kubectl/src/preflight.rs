//! `kubectl druid preflight`.

use std::process::ExitCode;

use druid_upgrade::etcd::version_selector::VersionSelector;

use super::args::{EtcdArg, Format};
use super::connect::Cluster;
use super::error::KubectlError;
use super::output::{colours, show};
use crate::logic::{PreflightInputs, judge};

pub(super) async fn run(
    cluster: &Cluster,
    etcd: &EtcdArg,
    to: Option<VersionSelector>,
    output: Format,
) -> Result<ExitCode, KubectlError> {
    let (cluster, name) = cluster.for_etcd(&etcd.name);
    let etcd = cluster.restored_etcd(&name).await?;
    let (stateful_set, pods) = tokio::join!(cluster.stateful_set(&name), cluster.pods(&name));
    let judged = judge(&PreflightInputs {
        etcd,
        stateful_set,
        pods,
        to,
    });
    show(&judged, output, || judged.text(colours()));
    Ok(if judged.is_clear() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}
