//! `kubectl druid recover`.

use druid_api::{RecoverFromQuorumLoss, RecoveryTimeouts};

use super::args::{RecoverArgs, RecoveryTimeoutArgs};
use super::connect::Cluster;
use super::error::KubectlError;
use super::task;
use crate::logic::recovery_task;

pub(super) async fn run(cluster: &Cluster, args: &RecoverArgs) -> Result<(), KubectlError> {
    let (cluster, name) = cluster.for_etcd(&args.etcd.name);
    let etcd = cluster.etcd(&name).await?;
    if !args.confirm {
        return Err(KubectlError::Unconfirmed {
            name: etcd.name,
            namespace: etcd.namespace,
        });
    }
    let wanted = RecoverFromQuorumLoss {
        allow_data_loss: args.allow_data_loss.then_some(true),
        remove_volumes: args.remove_volumes.then_some(true),
        abandon_other_etcd: args.abandon_other_etcd.then_some(true),
        timeouts: args.timeouts.config(),
    };
    task::run(&cluster, &recovery_task(&etcd.name, wanted), &args.waiting).await
}

impl RecoveryTimeoutArgs {
    pub(super) fn config(&self) -> RecoveryTimeouts {
        RecoveryTimeouts {
            scale_down: self.stop.to_string(),
            pod_ready: self.pod.to_string(),
            etcd_ready: self.ready.to_string(),
        }
    }
}
