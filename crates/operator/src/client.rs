//! Clients for the API server.

use std::path::{Path, PathBuf};
use std::time::Duration;

use druid_common::kubeconfig::{ApiRoute, RouteError, why};
use druid_operator_core::config::Client as Limits;
use kube::config::{InClusterError, Kubeconfig};
use kube::{Client, Config};
use thiserror::Error;
use tower::limit::RateLimitLayer;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Error)]
pub(super) enum ClientError {
    #[error("--kubeconfig {}: {}", path.display(), why(source))]
    File { path: PathBuf, source: RouteError },
    #[error("KUBECONFIG: {}", why(.0))]
    Environment(RouteError),
    #[error(
        "no in-cluster configuration ({0}); outside a pod, specify a kubeconfig with --kubeconfig or KUBECONFIG"
    )]
    NotInAPod(#[from] InClusterError),
    #[error("invalid API server address, certificate or token: {}", why(.0))]
    Unusable(#[from] kube::Error),
}

/// Two clients, so that Lease renewals never queue behind other requests.
pub(super) struct Clients {
    /// Has the configured rate limit.
    pub(super) work: Client,
    /// Has no rate limit.
    pub(super) lease: Client,
}

/// Creates the clients from `--kubeconfig`, `KUBECONFIG` or the in-cluster configuration, in that order.
pub(super) fn clients(kubeconfig: Option<&Path>, limits: Limits) -> Result<Clients, ClientError> {
    let mut route = route(kubeconfig)?;
    route.config.connect_timeout = Some(CONNECT_TIMEOUT);
    Ok(Clients {
        lease: route.clone().client_builder()?.build(),
        work: limited(route, limits)?,
    })
}

fn route(kubeconfig: Option<&Path>) -> Result<ApiRoute, ClientError> {
    if let Some(path) = kubeconfig {
        return route_from_file(path).map_err(|source| ClientError::File {
            path: path.to_owned(),
            source,
        });
    }

    match route_from_variable().map_err(ClientError::Environment)? {
        Some(route) => Ok(route),
        None => Ok(ApiRoute::in_cluster(Config::incluster()?)),
    }
}

fn route_from_file(path: &Path) -> Result<ApiRoute, RouteError> {
    ApiRoute::from_kubeconfig(&Kubeconfig::read_from(path)?)
}

fn route_from_variable() -> Result<Option<ApiRoute>, RouteError> {
    let kubeconfig = Kubeconfig::from_env()?;
    kubeconfig
        .as_ref()
        .map(ApiRoute::from_kubeconfig)
        .transpose()
}

/// Returns a client that sends at most `burst` requests in each window of `burst / per_second` seconds.
fn limited(route: ApiRoute, limits: Limits) -> Result<Client, ClientError> {
    let builder = route.client_builder()?;
    #[cfg(debug_assertions)]
    let builder = builder.with_layer(&super::crash_injection::CrashInjection::from_env());
    let Some(per_second) = limits.per_second else {
        return Ok(builder.build());
    };
    let burst = f64::from(limits.burst);
    // A very small rate overflows the duration.
    let window = Duration::try_from_secs_f64(burst / per_second).unwrap_or(Duration::MAX);
    let layer = RateLimitLayer::new(limits.burst.into(), window);
    Ok(builder.with_layer(&layer).build())
}
