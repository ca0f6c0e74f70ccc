//! `kubectl druid status`.

use druid_common::clock;

use super::args::EtcdStatusArgs;
use super::connect::Cluster;
use super::error::KubectlError;
use super::output::{colours, show};
use crate::logic::status::StatusReport;

pub(super) async fn run(cluster: &Cluster, args: &EtcdStatusArgs) -> Result<(), KubectlError> {
    let (cluster, name) = cluster.for_etcd(&args.etcd.name);
    let subject = cluster.doctor_subject(&name).await?;
    let etcd = &subject.etcd;

    let observed = Box::pin(cluster.doctor_inputs(&subject, cluster.members(etcd), None)).await;

    let now = clock::now();
    let report = StatusReport::new(&observed, now);
    show(&report, args.output, || report.text(now, colours()));
    Ok(())
}
