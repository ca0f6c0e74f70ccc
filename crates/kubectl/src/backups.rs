//! `kubectl druid backups`.

use std::process::ExitCode;

use druid_backup_core::catalog::Detail;
use druid_common::clock;
use druid_upgrade::etcd::cluster::Answered;

use super::args::{BackupsArgs, Format};
use super::connect::Cluster;
use super::error::KubectlError;
use super::output::{colours, show};
use crate::logic::backups::BackupsReport;

pub(super) async fn run(cluster: &Cluster, args: &BackupsArgs) -> Result<ExitCode, KubectlError> {
    let detail = match args.output {
        Format::Text if !args.all => Detail::Summary,
        Format::Text | Format::Json | Format::Yaml => Detail::EachSnapshot,
    };

    let (cluster, name) = cluster.for_etcd(&args.etcd.name);
    let etcd = cluster.restored_etcd(&name).await?;
    let (leases, catalog) = tokio::join!(cluster.leases(&name), cluster.catalog(&etcd, detail));

    let now = clock::now();
    let report = BackupsReport::new(&etcd, &leases, catalog, now);
    show(&report, args.output, || report.text(detail, now, colours()));

    Ok(match report.catalog {
        Answered::Known(_) => ExitCode::SUCCESS,
        Answered::Unknown(_) => ExitCode::FAILURE,
    })
}
