//! Connects to the members that `--endpoints` lists, and queries their state.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use druid_upgrade::etcd::cluster::{Answer, ClusterState};
use druid_upgrade::etcd::member::MemberName;
use jiff::SignedDuration;
use thiserror::Error;

use crate::observe::{self, Survey};
use crate::{Client, Endpoint, Http, Login, Member, Tls, TlsError};

/// Options for connecting to the members.
#[derive(Clone, Debug, clap::Args)]
pub struct ConnectionArgs {
    /// CA certificate for verifying etcd's server certificates (PEM)
    #[arg(long, value_name = "FILE")]
    cacert: Option<PathBuf>,
    /// Client certificate for etcd (PEM)
    #[arg(long, value_name = "FILE")]
    cert: Option<PathBuf>,
    /// Private key for --cert (PEM)
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// HTTP URLs of the members, in the order of --endpoints. Default: the same as --endpoints
    ///
    /// Set it if the members set `listen-client-http-urls`, because their client URLs then serve only gRPC.
    #[arg(long, value_delimiter = ',', value_name = "URL", value_parser = Endpoint::url_or_socket)]
    http_endpoints: Vec<Endpoint>,
    /// Timeout for each request to a member
    #[arg(long, default_value = "5s", value_name = "DURATION", value_parser = duration)]
    pub timeout: Duration,
}

impl ConnectionArgs {
    pub fn tls(&self) -> Tls {
        Tls {
            ca: self.cacert.clone(),
            cert: self.cert.clone(),
            key: self.key.clone(),
        }
    }
}

/// Invalid connection flags.
#[derive(Debug, Error)]
pub enum MembersError {
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("--endpoints lists {0} twice; specify each member once")]
    Twice(Endpoint),
    #[error(
        "--http-endpoints has {http} URLs but --endpoints has {grpc}; specify one of each for every member"
    )]
    Http { http: usize, grpc: usize },
    #[error("--endpoints {0}")]
    Endpoint(#[from] crate::Error),
}

/// The clients of the members, named by endpoint.
#[derive(Debug)]
pub struct Members(Vec<(MemberName, Client)>);

impl Members {
    /// Reads the certificates and creates the clients, without connecting.
    pub fn new(endpoints: &[Endpoint], reach: &ConnectionArgs) -> Result<Self, MembersError> {
        Self::with_credentials(endpoints, reach, &reach.tls(), None)
    }

    /// Like [`Self::new`], with credentials that need not come from the flags.
    pub fn with_credentials(
        endpoints: &[Endpoint],
        reach: &ConnectionArgs,
        tls: &Tls,
        login: Option<&Login>,
    ) -> Result<Self, MembersError> {
        let tls = tls.read()?;
        let (http, grpc) = (reach.http_endpoints.len(), endpoints.len());
        if http != 0 && http != grpc {
            return Err(MembersError::Http { http, grpc });
        }
        let mut members: Vec<(MemberName, Client)> = Vec::new();
        for (at, endpoint) in endpoints.iter().enumerate() {
            let mut client = Client::new(endpoint.clone(), tls.as_ref())?.with_login(login);
            let endpoint = client.endpoint().clone();
            let mut known = members.iter();
            if known.any(|(_, known)| known.endpoint() == &endpoint) {
                return Err(MembersError::Twice(endpoint));
            }
            if let Some(http) = reach.http_endpoints.get(at) {
                client = client.with_http(Http::new(http.clone(), tls.as_ref())?);
            }
            members.push((endpoint.as_str().into(), client));
        }
        Ok(Self(members))
    }

    /// Queries a member over gRPC alone if its HTTP routes do not respond, as in k3s and RKE2. Its status then has no
    /// active peers, and may lack the cluster version and the quota.
    #[must_use]
    pub fn with_optional_http(mut self) -> Self {
        for (_, client) in &mut self.0 {
            client.is_http_optional = true;
        }
        self
    }

    /// Returns the cluster state by member name, or `None` if no endpoints were specified.
    pub async fn query(self, deadline: Duration) -> Option<ClusterState> {
        if self.0.is_empty() {
            return None;
        }
        Some(self.survey(deadline).await.1.etcd)
    }

    /// Queries the members. Returns their clients and responses by member name.
    pub async fn survey(&self, deadline: Duration) -> (Vec<(MemberName, Client)>, Survey) {
        let mut seen = observe::survey(&self.0, deadline).await;
        let members = named(self.0.clone(), &seen.etcd, &seen.listed);
        seen.etcd.members = renamed(seen.etcd.members, &members);
        (members, seen)
    }
}

/// Resolves each endpoint to its name in the member list: by ID if the member responded, otherwise by client URL. An
/// endpoint that matches neither way remains its own name.
fn named(
    members: Vec<(MemberName, Client)>,
    etcd: &ClusterState,
    listed: &[Member],
) -> Vec<(MemberName, Client)> {
    let mut found: Vec<(MemberName, Client)> = Vec::new();
    for (endpoint, client) in members {
        let line = match etcd.members.get(&endpoint).and_then(Answer::status) {
            Some(status) => listed.iter().find(|line| line.id == status.id),
            None => listed
                .iter()
                .find(|line| line.client_urls.contains(&endpoint.0)),
        };
        let free = |name: &&MemberName| {
            !name.0.is_empty() && !found.iter().any(|(taken, _)| taken == *name)
        };
        let name = line.map(|line| &line.name).filter(free);
        found.push((name.unwrap_or(&endpoint).clone(), client));
    }
    found
}

fn renamed(
    mut answers: BTreeMap<MemberName, Answer>,
    members: &[(MemberName, Client)],
) -> BTreeMap<MemberName, Answer> {
    let pairs = members.iter().filter_map(|(name, client)| {
        let answer = answers.remove(&client.endpoint().as_str().into())?;
        Some((name.clone(), answer))
    });
    pairs.collect()
}

fn duration(text: &str) -> Result<Duration, String> {
    let parsed: SignedDuration = text
        .parse()
        .map_err(|_| "use a duration such as 5s or 500ms")?;
    match Duration::try_from(parsed) {
        Ok(duration) if !duration.is_zero() => Ok(duration),
        Ok(_) | Err(_) => Err("the duration must be positive".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed() {
        assert_eq!(duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(duration("1m30s"), Ok(Duration::from_secs(90)));
        for bad in ["5", "-5s", "0s", "soon"] {
            assert!(duration(bad).is_err(), "{bad}");
        }
    }
}
