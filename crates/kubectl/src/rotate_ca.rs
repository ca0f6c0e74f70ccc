//! `kubectl druid rotate-ca`.

use super::args::RotateCaArgs;
use super::connect::Cluster;
use super::error::KubectlError;
use super::task;
use crate::logic::ca_rotation_task;

pub(super) async fn run(cluster: &Cluster, args: &RotateCaArgs) -> Result<(), KubectlError> {
    let (cluster, name) = cluster.for_etcd(&args.etcd.name);
    let etcd = cluster.etcd(&name).await?;
    let task = ca_rotation_task(&etcd.name, args.client_wait, args.limit);
    task::run(&cluster, &task, &args.waiting).await
}
