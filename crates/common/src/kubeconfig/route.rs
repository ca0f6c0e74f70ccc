//! The route to an API server, and the client that uses it.
//!
//! The default client of `kube` cannot set socket options, and thus notices a silent connection only when a watch times
//! out. This module assembles the same layers around [`tcp_connector`], and around the proxy that kubectl would use.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderValue, Request, Response, Uri};
use hyper::body::Incoming;
use hyper::rt::{Read, Write};
use hyper_timeout::TimeoutConnector;
use hyper_util::client::legacy::connect::Connection;
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::rt::TokioExecutor;
use kube::Config;
use kube::client::retry::RetryPolicy;
use kube::client::{Body, ClientBuilder, ConfigExt as _};
use kube::config::{AuthInfo, Cluster, Context, Kubeconfig, KubeconfigError};
use rustls::sign::SingleCertAndKey;
use thiserror::Error;
use tower::retry::RetryLayer;
use tower::util::BoxService;
use tower::{BoxError, Service, ServiceBuilder};

use super::proxy::{InvalidProxy, Protocol, Proxy};
use super::{tls, with_valid_token};
use crate::web::certificates::{Unreadable, Unusable};
use crate::web::tcp_connector;

/// The layers of a client, from authentication to the connection.
pub type ApiService = BoxService<Request<Body>, Response<Incoming>, BoxError>;

#[derive(Debug, Error)]
pub enum RouteError {
    #[error(transparent)]
    Kubeconfig(#[from] KubeconfigError),
    #[error("the CA certificate is not valid PEM")]
    InvalidCa,
    #[error("cannot use the {what}: {why}")]
    InvalidPem { what: &'static str, why: Unreadable },
    #[error("cannot use the client certificate: {0}")]
    Identity(#[from] Unusable),
    #[error(transparent)]
    Proxy(#[from] InvalidProxy),
}

/// An API server, the credentials for it, and the proxy in between.
#[derive(Clone)]
pub struct ApiRoute {
    /// Its `proxy_url` is not used, and it has no client certificate.
    pub config: Config,
    identity: Option<Arc<SingleCertAndKey>>,
    proxy: Option<Proxy>,
}

impl ApiRoute {
    /// A pod reaches its own API server directly. An injected `NO_PROXY` often lacks the address of that Service.
    pub fn in_cluster(config: Config) -> Self {
        Self {
            config,
            identity: None,
            proxy: None,
        }
    }

    /// Uses the current context. [`Config::from_custom_kubeconfig`] would fail on proxy variables that kubectl accepts.
    pub fn from_kubeconfig(kubeconfig: &Kubeconfig) -> Result<Self, RouteError> {
        let context = current_context(kubeconfig)?;
        let cluster = cluster_of(kubeconfig, context)?;

        let server = cluster.server.as_deref();
        let server = server.ok_or(KubeconfigError::MissingClusterUrl)?;
        let server: Uri = server.parse().map_err(KubeconfigError::ParseClusterUrl)?;

        let variable = |name: &str| std::env::var(name).ok();
        let proxy = Proxy::select(&server, cluster.proxy_url.as_deref(), variable)?;

        let mut config = Config::new(server);
        if let Some(namespace) = context.namespace.as_ref().filter(|it| !it.is_empty()) {
            config.default_namespace.clone_from(namespace);
        }
        config.root_cert = tls::certificate_authorities(cluster)?;
        config.accept_invalid_certs = cluster.insecure_skip_tls_verify == Some(true);
        config.tls_server_name.clone_from(&cluster.tls_server_name);
        config.auth_info = user_of(kubeconfig, context, cluster)?;
        let identity = tls::take_identity(&mut config.auth_info)?;
        Ok(Self {
            config,
            identity,
            proxy,
        })
    }

    /// May run a credential plugin, and then blocks.
    pub fn client_builder(self) -> Result<ClientBuilder<ApiService>, kube::Error> {
        // `kube` uses the default provider of the process, which may already be installed.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();

        let config = with_valid_token(self.config)?;
        let identity = self.identity.as_ref();
        let tcp = tcp_connector();
        let service = match self.proxy {
            None => service(&config, identity, tcp),
            Some(proxy) => match proxy.protocol {
                Protocol::Http => service(&config, identity, tunnel(proxy, tcp)),
                // Like kubectl, this verifies the proxy with the TLS settings of the cluster.
                Protocol::Https => {
                    let tls = tls::connector(&config, identity, tcp)?;
                    service(&config, identity, tunnel(proxy, tls))
                }
                Protocol::Socks5 => service(&config, identity, socks(proxy, tcp)),
            },
        };
        Ok(ClientBuilder::new(service?, config.default_namespace))
    }
}

fn current_context(kubeconfig: &Kubeconfig) -> Result<&Context, KubeconfigError> {
    let name = kubeconfig.current_context.as_ref();
    let name = name.ok_or(KubeconfigError::CurrentContextNotSet)?;

    let named = kubeconfig.contexts.iter().find(|it| it.name == *name);
    named
        .and_then(|it| it.context.as_ref())
        .ok_or_else(|| KubeconfigError::LoadContext(name.clone()))
}

fn cluster_of<'a>(
    kubeconfig: &'a Kubeconfig,
    context: &Context,
) -> Result<&'a Cluster, KubeconfigError> {
    let mut clusters = kubeconfig.clusters.iter();
    clusters
        .find(|it| it.name == context.cluster)
        .and_then(|it| it.cluster.as_ref())
        .ok_or_else(|| KubeconfigError::LoadClusterOfContext(context.cluster.clone()))
}

/// A context without a user is anonymous.
fn user_of(
    kubeconfig: &Kubeconfig,
    context: &Context,
    cluster: &Cluster,
) -> Result<AuthInfo, KubeconfigError> {
    let mut users = kubeconfig.auth_infos.iter();
    let named = users.find(|it| Some(&it.name) == context.user.as_ref());
    let mut user = named
        .and_then(|it| it.auth_info.clone())
        .unwrap_or_default();

    if let Some(plugin) = &mut user.exec
        && plugin.provide_cluster_info
    {
        plugin.cluster = Some(cluster.try_into()?);
    }
    Ok(user)
}

fn tunnel<C>(proxy: Proxy, connector: C) -> Tunnel<C> {
    let tunnel = Tunnel::new(proxy.address, connector);
    let Some((user, password)) = proxy.login else {
        return tunnel;
    };

    let credentials = STANDARD.encode(format!("{user}:{password}"));
    match HeaderValue::try_from(format!("Basic {credentials}")) {
        Ok(header) => tunnel.with_auth(header),
        // Base64 is always a valid header value.
        Err(_) => tunnel,
    }
}

fn socks<C>(proxy: Proxy, connector: C) -> SocksV5<C> {
    let socks = SocksV5::new(proxy.address, connector);
    match proxy.login {
        Some((user, password)) => socks.with_auth(user, password),
        None => socks,
    }
}

fn service<C>(
    config: &Config,
    identity: Option<&Arc<SingleCertAndKey>>,
    connector: C,
) -> Result<ApiService, kube::Error>
where
    C: Service<Uri> + Clone + Send + Sync + 'static,
    C::Response: Connection + Read + Write + Send + Unpin + 'static,
    C::Future: Send + 'static,
    C::Error: std::error::Error + Send + Sync + 'static,
{
    let authentication = config.auth_layer()?;

    let tls = tls::connector(config, identity, connector)?;
    let mut connector = TimeoutConnector::new(tls);
    connector.set_connect_timeout(config.connect_timeout);
    connector.set_read_timeout(config.read_timeout);
    connector.set_write_timeout(config.write_timeout);
    connector.set_reset_reader_on_write(config.reset_reader_on_write);
    let client = hyper_util::client::legacy::Builder::new(TokioExecutor::new()).build(connector);

    let retries = RetryLayer::new(RetryPolicy::server_retry());
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.default_retry.then_some(retries))
        .option_layer(authentication)
        .layer(config.extra_headers_layer()?)
        .map_err(BoxError::from)
        .service(client);
    Ok(BoxService::new(service))
}
