//! `kubectl druid restore`.

use druid_api::RestoreConfig;

use super::args::RestoreArgs;
use super::connect::Cluster;
use super::error::KubectlError;
use super::task;
use crate::logic::restore_task;

pub(super) async fn run(cluster: &Cluster, args: &RestoreArgs) -> Result<(), KubectlError> {
    let (cluster, name) = cluster.for_etcd(&args.etcd.name);
    let etcd = cluster.etcd(&name).await?;
    if !args.confirm {
        return Err(KubectlError::RestoreUnconfirmed {
            name: etcd.name,
            namespace: etcd.namespace,
        });
    }
    let config = RestoreConfig {
        revision: args.to_revision,
        time: args.to_time.map(|it| it.to_string()),
        timeline: args.timeline.map(|it| it.to_string()),
        timeouts: args.timeouts.config(),
    };
    task::run(&cluster, &restore_task(&etcd.name, config), &args.waiting).await
}
