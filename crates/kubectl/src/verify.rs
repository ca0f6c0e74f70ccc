//! `kubectl druid verify`.

use druid_core::kubectl::verification_task;

use super::args::VerifyArgs;
use super::connect::Cluster;
use super::error::KubectlError;
use super::task;

pub(super) async fn run(cluster: &Cluster, args: &VerifyArgs) -> Result<(), KubectlError> {
    let (cluster, name) = cluster.for_etcd(&args.etcd.name);
    let etcd = cluster.etcd(&name).await?;
    let task = verification_task(&etcd.name, args.full, args.limit);
    task::run(&cluster, &task, &args.waiting).await
}
