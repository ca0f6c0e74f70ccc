//! Renews the member Lease, together with the backup reports.

use std::sync::Arc;
use std::time::{Duration, Instant};

use druid_common::{build, clock};
use druid_etcd_format::data_dir::ClusterId;
use druid_sidecar_core::auth::service_gate;
use druid_sidecar_core::backup_report::{failure_patch, standing_patch};
use druid_sidecar_core::holder_version::HolderVersion;
use druid_sidecar_core::initialize::LeaseInstruction;
use druid_sidecar_core::lease::{self, Heartbeat};
use druid_sidecar_core::links;
use druid_sidecar_core::maintenance::LeaseAnnotation as _;
use druid_sidecar_core::replaced_objects::lease_uid;
use druid_sidecar_core::shared::{Mark, Shared, VolumeRecord};
use druid_upgrade::etcd::member::MemberId;
use serde_json::Value;
use thiserror::Error;
use tokio::sync::watch;

use super::api_server::{ApiError, ApiServer};
use super::clients::Clients;
use super::data::{DataError, DataVolume};
use super::leadership::Leadership;
use super::leases::{DEADLINE, Leases};
use super::links::inactive_peers;
use super::maintenance::Monitor;
use super::members::listed;
use super::mounted_config::{MountedError, Source};
use super::snapshots::MemberSnapshots;

#[derive(Debug, Error)]
enum HeartbeatError {
    #[error(transparent)]
    Mounted(#[from] MountedError),
    #[error(transparent)]
    Etcd(#[from] druid_etcd::Error),
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error(transparent)]
    Data(#[from] DataError),
}

/// What a heartbeat exchanges besides the member's role. The backup reports are thus retried without extra requests.
#[derive(Debug)]
pub(crate) struct Reports {
    pub(crate) maintenance: Arc<Monitor>,
    pub(crate) data: Arc<DataVolume>,
    pub(crate) snapshots: Option<Arc<MemberSnapshots>>,
    pub(crate) requires_authentication: bool,
    /// Receives the instruction in the Lease once per period.
    pub(crate) instruction: watch::Sender<LeaseInstruction>,
}

/// The latest error of the snapshots, and since when they have failed at every heartbeat.
#[derive(Debug, Default)]
struct BackupFailure(Option<(String, Instant)>);

impl BackupFailure {
    fn update(&mut self, error: Option<String>) {
        let since = self.0.take().map_or_else(Instant::now, |(_, since)| since);
        self.0 = error.map(|error| (error, since));
    }

    fn patch(&self) -> Value {
        let failure = self.0.as_ref();
        failure_patch(failure.map(|(error, since)| (error.as_str(), since.elapsed())))
    }
}

/// Renews the member Lease once per period.
pub(crate) async fn run(
    leases: Arc<Leases>,
    clients: Arc<Clients>,
    source: Source,
    reports: Reports,
    period: Duration,
    mut leadership: watch::Receiver<Leadership>,
) {
    let Some(api) = leases.api() else { return };
    let mut logged_failure = None;
    let mut backup_failure = BackupFailure::default();
    loop {
        // As in etcd-backup-restore, the Lease is not renewed while the member's role is unknown.
        let has_role = async {
            leadership
                .wait_for(|it| *it != Leadership::Unknown)
                .await
                .is_ok()
        };
        match tokio::time::timeout(period, has_role).await {
            Ok(true) => {}
            Ok(false) => return,
            Err(_) => {
                if let Ok(config) = source.member_config() {
                    reports
                        .instruction
                        .send_replace(leases.member(&config.name).await.instruction);
                }
                continue;
            }
        }

        backup_failure.update(reports.snapshots.as_ref().and_then(|it| it.failure()));
        let renewed = renew_member_lease(api, &clients, &source, &reports, &backup_failure).await;
        let failure = renewed.err().map(|error| error.to_string());
        if failure != logged_failure {
            if let Some(why) = &failure {
                tracing::warn!(why, "member Lease renewal failed");
            } else {
                tracing::info!("member Lease renewal resumed");
            }
            logged_failure = failure;
        }

        tokio::time::sleep(period).await;
    }
}

async fn renew_member_lease(
    api: &ApiServer,
    clients: &Clients,
    source: &Source,
    reports: &Reports,
    backup_failure: &BackupFailure,
) -> Result<(), HeartbeatError> {
    let config = source.member_config()?;
    let local = clients.local();
    let status = local.status(DEADLINE).await?;
    // A learner does not serve the member list, so fall back to the configured URLs.
    let members = local.member_list(DEADLINE).await.unwrap_or_default();
    let inactive_peers = inactive_peers(clients, status.id, &members).await;
    let members: Vec<_> = members.into_iter().map(listed).collect();
    let own = members.iter().find(|it| it.id == status.id);
    let peer_urls = own.map_or(config.peer_urls, |it| it.peer_urls.clone());
    let beat = Heartbeat {
        member: status.id,
        cluster: status.cluster,
        leads: status.leader == status.id && status.id != MemberId::NONE,
        peer_urls,
    };
    let holder = HolderVersion {
        version: build::full_version(),
        renew_time: clock::now(),
    };
    let mut patch = lease::heartbeat(&beat, holder.renew_time);
    lease::annotate(&mut patch, &HolderVersion::patch(Some(&holder)));
    reports.maintenance.report(&status, &mut patch).await;
    let authentication = service_gate::heartbeat_patch(reports.requires_authentication);
    lease::annotate(&mut patch, &authentication);
    lease::annotate(&mut patch, &links::heartbeat_patch(&inactive_peers));
    // etcd lists members only with quorum, so a member that is cut off or removed keeps its mark.
    if own.is_some() {
        let shared = Shared::observe(&config.name, ClusterId(status.cluster), &members);
        lease::annotate(&mut patch, &Mark::Observed.patch(shared.as_ref()));
        let record = shared.map(|shared| VolumeRecord {
            shared,
            is_rejoining: false,
        });
        if let Err(error) = reports.data.record_shared_cluster(record).await {
            tracing::warn!(
                error = error.to_string(),
                "recording the other Etcd's members on the volume failed"
            );
        }
    }
    let standing = reports.snapshots.as_ref().and_then(|it| it.standing());
    lease::annotate(&mut patch, &standing_patch(standing.as_ref()));
    lease::annotate(&mut patch, &backup_failure.patch());
    if let Some(corruption) = reports.data.corruption_report().await {
        lease::annotate(&mut patch, &corruption.patch());
    }
    let restore = reports.data.unpublished_restore().await;
    if let Some(restore) = &restore {
        lease::annotate(&mut patch, &restore.patch());
    }
    let lease = api.patched(&config.name.0, &patch, DEADLINE).await?;
    reports.maintenance.renewed(&status, &lease);
    reports
        .instruction
        .send_replace(LeaseInstruction::from_lease(&lease));
    if let Err(error) = reports.data.record_lease_uid(lease_uid(&lease)).await {
        tracing::warn!(
            error = error.to_string(),
            "recording the member Lease on the volume failed"
        );
    }
    // Another restore may have replaced the data during the request.
    if restore.is_some() && restore == reports.data.unpublished_restore().await {
        reports.data.clear_unpublished_restore().await?;
    }
    Ok(())
}
