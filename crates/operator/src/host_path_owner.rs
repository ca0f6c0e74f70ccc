//! Reserves the host paths of a pod template before the operator writes it.
//! [`druid_operator_core::host_path_owner`] decides.

use druid_operator_core::host_path_owner::HostPathUse;
use druid_operator_core::render::{HostPaths, SpecError, host_paths_of};
use druid_upgrade::problem::Diagnostic as _;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Volume;
use kube::api::PostParams;
use kube::{Api, Client};
use thiserror::Error;

use crate::request::{ApiError, with_timeout};

#[derive(Debug, Error)]
pub(crate) enum ReservationError {
    #[error("{}", .0.with_remedy())]
    Refused(SpecError),
    #[error(transparent)]
    Api(#[from] ApiError),
}

/// Reserves the host paths among `volumes` for a namespace, and fails if another namespace has reserved one of them.
pub(crate) async fn reserve(
    client: &Client,
    host_paths: &HostPaths,
    namespace: &str,
    volumes: &[Volume],
) -> Result<(), ReservationError> {
    let Some(operator_namespace) = &host_paths.reservations_in else {
        return Ok(());
    };
    let leases = Api::namespaced(client.clone(), operator_namespace);

    for path in host_paths_of(volumes) {
        let request = HostPathUse {
            path,
            namespace,
            operator_namespace,
        };
        let lease = get_or_create(&leases, request).await?;
        // Namespaces that shared a path before the setting was enabled must keep their backups.
        if !host_paths.mounted.contains(path) {
            request.check(&lease).map_err(ReservationError::Refused)?;
        }
    }
    Ok(())
}

pub(crate) async fn reserve_for_job(
    client: &Client,
    host_paths: &HostPaths,
    job: &Job,
) -> Result<(), ReservationError> {
    let namespace = job.metadata.namespace.as_deref().unwrap_or_default();
    let pod = job
        .spec
        .as_ref()
        .and_then(|spec| spec.template.spec.as_ref());
    let volumes = pod.and_then(|pod| pod.volumes.as_deref());
    reserve(client, host_paths, namespace, volumes.unwrap_or_default()).await
}

async fn get_or_create(leases: &Api<Lease>, request: HostPathUse<'_>) -> Result<Lease, ApiError> {
    const GET: &str = "get the Lease of a host path";
    let name = request.lease_name();
    if let Some(lease) = with_timeout(GET, leases.get_opt(&name)).await? {
        return Ok(lease);
    }

    let params = PostParams::default();
    let reservation = request.reservation();
    match with_timeout("reserve a host path", leases.create(&params, &reservation)).await {
        // Another reconcile has reserved the path meanwhile.
        Err(error) if error.is_conflict() => with_timeout(GET, leases.get(&name)).await,
        created => created,
    }
}
