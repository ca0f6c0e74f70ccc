//! `kubectl druid replace`.

use super::args::ReplaceArgs;
use super::connect::Cluster;
use super::error::KubectlError;
use super::task;
use crate::logic::replacement_task;

pub(super) async fn run(cluster: &Cluster, args: &ReplaceArgs) -> Result<(), KubectlError> {
    let (cluster, name) = cluster.for_etcd(&args.common.etcd.name);
    let etcd = cluster.etcd(&name).await?;
    let seconds = i64::try_from(args.common.limit.0.as_secs()).unwrap_or(i64::MAX);
    let task = replacement_task(&etcd.name, &args.member, seconds);
    task::run(&cluster, &task, &args.common.waiting).await
}
