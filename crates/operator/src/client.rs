//! Clients for the API server.

use std::path::{Path, PathBuf};
use std::time::Duration;

use druid_common::kubeconfig::{why, with_valid_token};
use druid_operator_core::config::Client as Limits;
use kube::client::ClientBuilder;
use kube::config::{InClusterError, KubeConfigOptions, Kubeconfig, KubeconfigError};
use kube::{Client, Config};
use thiserror::Error;
use tower::limit::RateLimitLayer;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Error)]
pub(super) enum ClientError {
    #[error("--kubeconfig {}: {}", path.display(), why(source))]
    File {
        path: PathBuf,
        source: KubeconfigError,
    },
    #[error("KUBECONFIG: {}", why(.0))]
    Environment(KubeconfigError),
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
pub(super) async fn clients(
    kubeconfig: Option<&Path>,
    limits: Limits,
) -> Result<Clients, ClientError> {
    let mut config = with_valid_token(config(kubeconfig).await?)?;
    config.connect_timeout = Some(CONNECT_TIMEOUT);
    Ok(Clients {
        lease: Client::try_from(config.clone())?,
        work: limited(config, limits)?,
    })
}

async fn config(kubeconfig: Option<&Path>) -> Result<Config, ClientError> {
    let default = KubeConfigOptions::default();
    if let Some(path) = kubeconfig {
        let wrong = |source| ClientError::File {
            path: path.to_owned(),
            source,
        };
        let file = Kubeconfig::read_from(path).map_err(wrong)?;
        let config = Config::from_custom_kubeconfig(file, &default).await;
        return config.map_err(wrong);
    }
    match Kubeconfig::from_env().map_err(ClientError::Environment)? {
        None => Ok(Config::incluster()?),
        Some(file) => Config::from_custom_kubeconfig(file, &default)
            .await
            .map_err(ClientError::Environment),
    }
}

/// Returns a client that sends at most `burst` requests in each window of `burst / per_second` seconds.
fn limited(config: Config, limits: Limits) -> Result<Client, ClientError> {
    let builder = ClientBuilder::try_from(config)?;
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
