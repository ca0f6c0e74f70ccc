//! Connects to the API server with kubectl's precedence: `--kubeconfig`, the files in `KUBECONFIG`, `~/.kube/config`,
//! and then the pod's service account.

use std::path::{Path, PathBuf};
use std::time::Duration;

use druid_common::kubeconfig::{ApiRoute, RouteError};
use kube::client::ClientBuilder;
use kube::config::Kubeconfig;
use kube::{Client, Config};

use super::error::KubectlError;
use crate::logic::Name;

/// The timeout of one request.
pub(super) const DEADLINE: Duration = Duration::from_secs(15);
/// Covers reading the kubeconfig and running its credential plugin, which may prompt the user.
const LOGIN_TIMEOUT: Duration = Duration::from_mins(3);
/// A connection that is idle for this long is dead. Watches time out earlier.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(40);

/// The API server and the namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args)]
#[command(next_help_heading = "Cluster")]
pub(super) struct Connection {
    /// The kubeconfig file. Default: the files in KUBECONFIG, or ~/.kube/config.
    #[arg(long, value_name = "FILE", global = true)]
    kubeconfig: Option<PathBuf>,
    /// The kubeconfig context. Default: the current context.
    #[arg(long, global = true)]
    pub(super) context: Option<String>,
    /// The namespace. Default: the context's namespace, or `default`.
    #[arg(long, short, global = true)]
    pub(super) namespace: Option<String>,
}

/// A connection to an API server.
#[derive(Clone)]
pub(super) struct Cluster {
    pub(super) client: Client,
    pub(super) server: String,
    pub(super) namespace: String,
    route: ApiRoute,
}

impl Cluster {
    /// Returns this connection for another namespace.
    pub(super) fn at(&self, namespace: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            ..self.clone()
        }
    }

    /// Returns this connection for the namespace of the kubeconfig context, regardless of `-n`.
    pub(super) fn at_context_namespace(&self) -> Self {
        self.at(&self.route.config.default_namespace)
    }

    /// Returns this connection for the Etcd's namespace, and the Etcd's name.
    pub(super) fn for_etcd(&self, etcd: &Name) -> (Self, String) {
        let Name { namespace, name } = etcd;
        let namespace = namespace.as_ref().unwrap_or(&self.namespace);
        (self.at(namespace), name.clone())
    }

    /// Returns a client for proxied requests. It does not retry, because 503 is the normal response of a follower's
    /// sidecar. The caller sets the timeout.
    pub(super) async fn direct(&self) -> Result<Client, KubectlError> {
        let mut route = self.route.clone();
        route.config.default_retry = false;
        route.config.read_timeout = None;
        login(route, &self.server).await
    }
}

/// Creates the client on a blocking thread, because that may run a credential plugin.
async fn login(route: ApiRoute, server: &str) -> Result<Client, KubectlError> {
    let login = tokio::task::spawn_blocking(|| route.client_builder().map(ClientBuilder::build));
    match tokio::time::timeout(LOGIN_TIMEOUT, login).await {
        Ok(Ok(Ok(client))) => Ok(client),
        Ok(Ok(Err(source))) => Err(KubectlError::Login {
            server: server.to_owned(),
            source: Box::new(source),
        }),
        Ok(Err(_)) | Err(_) => Err(KubectlError::LoginDeadline(LOGIN_TIMEOUT)),
    }
}

impl Connection {
    /// Sets a connection flag by name, and ignores other flags.
    pub(super) fn set(&mut self, flag: &str, value: &str) {
        match flag {
            "kubeconfig" => self.kubeconfig = Some(value.into()),
            "context" => self.context = Some(value.to_owned()),
            "namespace" => self.namespace = Some(value.to_owned()),
            _ => {}
        }
    }

    /// Reads the kubeconfig and logs in.
    pub(super) async fn open(&self) -> Result<Cluster, KubectlError> {
        let mut route = tokio::time::timeout(LOGIN_TIMEOUT, self.route())
            .await
            .map_err(|_| KubectlError::LoginDeadline(LOGIN_TIMEOUT))??;
        let config = &mut route.config;
        config.connect_timeout = Some(DEADLINE);
        config.read_timeout = Some(IDLE_TIMEOUT);
        config.write_timeout = Some(IDLE_TIMEOUT);
        config.reset_reader_on_write = true;
        let server = config.cluster_url.to_string();
        let server = server.trim_end_matches('/').to_owned();
        let chosen = self.namespace.clone().filter(|it| !it.is_empty());
        let namespace = chosen.unwrap_or_else(|| config.default_namespace.clone());
        let client = login(route.clone(), &server).await?;
        Ok(Cluster {
            client,
            server,
            namespace,
            route,
        })
    }

    async fn route(&self) -> Result<ApiRoute, KubectlError> {
        let named = self.kubeconfig.clone();
        let read = tokio::task::spawn_blocking(move || read(named.as_deref()));
        let read = read
            .await
            .map_err(|_| KubectlError::LoginDeadline(LOGIN_TIMEOUT))?;
        let mut kubeconfig = match read? {
            Read::Kubeconfig(kubeconfig) => *kubeconfig,
            Read::Nothing(searched) => {
                if std::env::var_os("KUBERNETES_SERVICE_HOST").is_none() {
                    return Err(KubectlError::NoKubeconfig { searched });
                }
                let config = Config::incluster().map_err(KubectlError::InCluster)?;
                return Ok(ApiRoute::in_cluster(config));
            }
        };
        let contexts = kubeconfig.contexts.iter().map(|it| it.name.clone());
        let contexts: Vec<_> = contexts.collect();
        let chosen = self.context.clone().or(kubeconfig.current_context.take());
        let Some(name) = chosen.filter(|it| !it.is_empty()) else {
            return Err(KubectlError::NoCurrentContext { contexts });
        };
        if !contexts.contains(&name) {
            return Err(KubectlError::NoContext { name, contexts });
        }
        kubeconfig.current_context = Some(name);
        ApiRoute::from_kubeconfig(&kubeconfig).map_err(|error| match error {
            RouteError::Proxy(invalid) => KubectlError::Proxy(invalid),
            RouteError::Kubeconfig(_)
            | RouteError::InvalidCa
            | RouteError::InvalidPem { .. }
            | RouteError::Identity(_) => KubectlError::Kubeconfig(error),
        })
    }
}

enum Read {
    Kubeconfig(Box<Kubeconfig>),
    /// None of these files exists.
    Nothing(Vec<PathBuf>),
}

/// Reads the kubeconfig. An explicit file must exist; missing default files are skipped.
fn read(named: Option<&Path>) -> Result<Read, KubectlError> {
    let files = match named {
        Some(file) => vec![file.to_owned()],
        None => default_paths(),
    };
    let existing = files
        .iter()
        .filter(|it| named.is_some() || it.exists())
        .collect::<Vec<_>>();
    if existing.is_empty() {
        return Ok(Read::Nothing(files));
    }
    let merged = existing
        .into_iter()
        .try_fold(Kubeconfig::default(), |all, file| {
            all.merge(Kubeconfig::read_from(file)?)
        });
    let merged = merged.map_err(|error| KubectlError::Kubeconfig(error.into()))?;
    Ok(Read::Kubeconfig(Box::new(merged)))
}

fn default_paths() -> Vec<PathBuf> {
    let listed = std::env::var_os("KUBECONFIG").unwrap_or_default();
    let listed: Vec<_> = std::env::split_paths(&listed)
        .filter(|it| !it.as_os_str().is_empty())
        .collect();
    if !listed.is_empty() {
        return listed;
    }
    let home = std::env::home_dir();
    home.map(|home| home.join(".kube/config"))
        .into_iter()
        .collect()
}
