//! `kubectl druid verify`.

use super::args::VerifyArgs;
use super::connect::Cluster;
use super::error::KubectlError;
use super::task;
use crate::logic::verification_task;

pub(super) async fn run(cluster: &Cluster, args: &VerifyArgs) -> Result<(), KubectlError> {
    let (cluster, name) = cluster.for_etcd(&args.etcd.name);
    let etcd = cluster.etcd(&name).await?;
    let task = verification_task(&etcd.name, args.full, args.limit);
    task::run(&cluster, &task, &args.waiting).await
}
