//! The sidecar's etcd clients. They are rebuilt when the certificates are renewed.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use druid_common::files::stamp::Stamp;
use druid_etcd::data_dir::DataDir;
use druid_etcd::endpoint::ParseEndpointError;
use druid_etcd::{self as etcd, Client, Endpoint, Login, Tls, TlsConfig, TlsError};
use thiserror::Error;

/// The minimum interval between checks for changed certificate files.
const RELOAD_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The local member returns its member list without a quorum.
const MEMBER_LIST_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Error)]
pub enum ClientsError {
    #[error("{flag}: {source}")]
    Endpoint {
        flag: &'static str,
        source: ParseEndpointError,
    },
    #[error("--endpoints is empty; specify the client URL of the local member")]
    None,
    #[error("a member has no client URL")]
    NoClientUrl,
    #[error("--etcd-username and --etcd-password must be set together")]
    Login,
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("--endpoints, --service-endpoints: {0}")]
    Client(#[from] etcd::Error),
}

/// Clients for the local member and for the cluster.
#[derive(Debug)]
pub(crate) struct Clients {
    local: Endpoint,
    service: Vec<Endpoint>,
    tls: Tls,
    pub(crate) login: Option<Login>,
    /// The data directory of the local member.
    data_dir: Option<DataDir>,
    cached: Mutex<CachedClients>,
}

#[derive(Debug)]
struct CachedClients {
    local: Client,
    service: Vec<Client>,
    config: Option<TlsConfig>,
    stamp: Vec<Option<Stamp>>,
    checked_at: Instant,
}

impl Clients {
    /// Creates the clients. If `service` is empty, cluster requests go to the local member.
    pub(crate) fn new(
        local: Endpoint,
        service: Vec<Endpoint>,
        tls: Tls,
        login: Option<Login>,
    ) -> Result<Self, ClientsError> {
        let cached = build_clients(&local, &service, &tls, login.as_ref())?;
        Ok(Self {
            local,
            service,
            tls,
            login,
            data_dir: None,
            cached: Mutex::new(cached),
        })
    }

    /// Makes the local client compute hashes from the database in this directory.
    pub(crate) fn with_data_dir(mut self, dir: DataDir) -> Self {
        self.data_dir = Some(dir);
        self
    }

    /// Returns the database file of the local member.
    pub(crate) fn database(&self) -> Option<PathBuf> {
        self.data_dir.as_ref().map(DataDir::database)
    }

    /// Returns the client for the local member.
    pub(crate) fn local(&self) -> Client {
        let local = self.with(|cached| cached.local.clone());
        match &self.data_dir {
            Some(dir) => local.with_data_dir(dir.clone()),
            None => local,
        }
    }

    /// Returns whether the clients of the local member can move to another. The mounted configuration cannot show that:
    /// it lags behind scaling, and it also lists members that have not joined.
    pub(crate) async fn has_other_voters(&self) -> Result<bool, etcd::Error> {
        let members = self.local().member_list(MEMBER_LIST_TIMEOUT).await?;
        let voters = members.iter().filter(|member| !member.learner);
        Ok(voters.count() > 1)
    }

    /// Returns one client per cluster endpoint.
    pub(crate) fn service(&self) -> Vec<Client> {
        self.with(|cached| {
            if cached.service.is_empty() {
                vec![cached.local.clone()]
            } else {
                cached.service.clone()
            }
        })
    }

    /// Returns the clients for the cluster endpoints, and for those of `urls` that are valid.
    pub(crate) fn service_and(&self, urls: &[String]) -> Vec<Client> {
        let mut all = self.service();
        for client in urls.iter().filter_map(|url| self.at(url).ok()) {
            if all
                .iter()
                .all(|known| known.endpoint() != client.endpoint())
            {
                all.push(client);
            }
        }
        all
    }

    /// Creates a client for `url`.
    pub(crate) fn at(&self, url: &str) -> Result<Client, ClientsError> {
        let endpoint: Endpoint = url.parse().map_err(|source| ClientsError::Endpoint {
            flag: "a member's client URL",
            source,
        })?;
        let config = self.with(|cached| cached.config.clone());
        Ok(Client::new(endpoint, config.as_ref())?.with_login(self.login.as_ref()))
    }

    /// Returns a client for the first of a member's URLs that responds, or for the last URL if none does. Not every
    /// advertised URL is reachable from this pod.
    pub(crate) async fn one_of(
        &self,
        urls: &[String],
        deadline: Duration,
    ) -> Result<Client, ClientsError> {
        let mut last = Err(ClientsError::NoClientUrl);
        for url in urls {
            let client = self.at(url)?;
            if urls.len() == 1 || client.status(deadline).await.is_ok() {
                return Ok(client);
            }
            last = Ok(client);
        }
        last
    }

    pub(crate) fn local_endpoint(&self) -> &Endpoint {
        &self.local
    }

    /// Returns the path of etcd's CA certificate.
    pub(crate) fn ca(&self) -> Option<&Path> {
        self.tls.ca.as_deref()
    }

    fn with<T>(&self, take: impl FnOnce(&CachedClients) -> T) -> T {
        let mut cached = self.cached.lock().unwrap_or_else(PoisonError::into_inner);
        if cached.checked_at.elapsed() >= RELOAD_CHECK_INTERVAL {
            cached.checked_at = Instant::now();
            if cached.stamp != stamp(&self.tls) {
                match build_clients(&self.local, &self.service, &self.tls, self.login.as_ref()) {
                    Ok(new) => {
                        tracing::info!("etcd client certificates reloaded");
                        *cached = new;
                    }
                    Err(error) => {
                        tracing::warn!(%error, "reloading etcd client certificates failed; keeping the old ones");
                    }
                }
            }
        }
        take(&cached)
    }
}

fn build_clients(
    local: &Endpoint,
    service: &[Endpoint],
    tls: &Tls,
    login: Option<&Login>,
) -> Result<CachedClients, ClientsError> {
    let stamp = stamp(tls);
    let config = tls.read()?;
    let client = |endpoint: &Endpoint| {
        let client = Client::new(endpoint.clone(), config.as_ref());
        client.map(|it| it.with_login(login))
    };
    Ok(CachedClients {
        local: client(local)?,
        service: service.iter().map(client).collect::<Result<_, _>>()?,
        config,
        stamp,
        checked_at: Instant::now(),
    })
}

fn stamp(tls: &Tls) -> Vec<Option<Stamp>> {
    let files: [&Option<PathBuf>; 3] = [&tls.ca, &tls.cert, &tls.key];
    files.map(|path| Stamp::of(path.as_deref()?)).into()
}
