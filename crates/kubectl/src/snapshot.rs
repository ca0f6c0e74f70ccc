//! `kubectl druid snapshot`.

use super::args::SnapshotArgs;
use super::connect::Cluster;
use super::error::KubectlError;
use super::task;
use crate::logic::{SnapshotKind, snapshot_task};

pub(super) async fn run(cluster: &Cluster, args: &SnapshotArgs) -> Result<(), KubectlError> {
    let (cluster, name) = cluster.for_etcd(&args.etcd.name);
    // Fail early if the Etcd does not exist, instead of creating a task that the operator rejects.
    let etcd = cluster.etcd(&name).await?;
    let kind = match (args.full, args.is_final, args.compacted) {
        (true, true, _) => SnapshotKind::Final,
        (true, false, _) => SnapshotKind::Full,
        (false, _, true) => SnapshotKind::Compacted,
        (false, _, false) => SnapshotKind::Delta,
    };
    task::run(&cluster, &snapshot_task(&etcd.name, kind), &args.waiting).await
}
