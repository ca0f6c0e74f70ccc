//! `druid verify --endpoints`: runs a restore test against a running cluster.

use std::path::PathBuf;
use std::time::Duration;

use clap::ArgAction;
use druid_api::VerificationResult;
use druid_backup_core::listing::Listing;
use druid_backup_core::verification::ScratchBudget;
use druid_etcd::etcdctl::{self, LoginArgs, SettingsError};
use druid_etcd::{self as etcd, Client, Endpoint, Tls, TlsError};
use druid_store::location::Location;
use thiserror::Error;

use crate::restore::verification::{ComparedMember, RestoreTest};

const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The cluster to compare the backup with.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct ClusterArgs {
    /// Run a restore test against this cluster instead. Comma-separated client URLs or unix sockets; with several, two
    /// members must agree.
    #[arg(long, action = ArgAction::Set, value_delimiter = ',', value_parser = Endpoint::url_or_socket,
        value_name = "URL")]
    endpoints: Vec<Endpoint>,
    /// CA certificate that verifies the member (PEM). Default: `ETCDCTL_CACERT`
    #[arg(long, value_name = "FILE", requires = "endpoints")]
    cacert: Option<PathBuf>,
    /// Client certificate (PEM). Default: `ETCDCTL_CERT`
    #[arg(long, value_name = "FILE", requires = "endpoints")]
    cert: Option<PathBuf>,
    /// Private key of the client certificate (PEM). Default: `ETCDCTL_KEY`
    #[arg(long, value_name = "FILE", requires = "endpoints")]
    key: Option<PathBuf>,
    #[command(flatten)]
    login: LoginArgs,
}

#[derive(Debug, Error)]
pub(super) enum ConnectError {
    #[error(transparent)]
    Settings(#[from] SettingsError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Etcd(#[from] etcd::Error),
}

impl ClusterArgs {
    /// `ETCDCTL_ENDPOINTS` does not count, because it would silently replace the verification of every snapshot.
    pub(super) fn is_specified(&self) -> bool {
        !self.endpoints.is_empty()
    }

    pub(super) fn clients(&self) -> Result<Vec<Client>, ConnectError> {
        etcdctl::warn_unsupported();
        let login = self.login.login()?;
        let tls = etcdctl::tls(Tls {
            ca: self.cacert.clone(),
            cert: self.cert.clone(),
            key: self.key.clone(),
        });
        let tls = tls.read()?;
        let client =
            |it: &Endpoint| Ok(Client::new(it.clone(), tls.as_ref())?.with_login(login.as_ref()));
        self.endpoints.iter().map(client).collect()
    }
}

/// Compares the backup with the members that `clients` reach.
pub(super) async fn run(
    clients: Vec<Client>,
    location: Location,
    listing: Listing,
    scratch: PathBuf,
) -> VerificationResult {
    let clients = match sole_voter(&clients).await {
        Some(client) => vec![client],
        None => clients,
    };
    let members = clients.into_iter().map(|client| ComparedMember {
        name: client.endpoint().to_string(),
        client,
    });

    let test = RestoreTest {
        location,
        listing,
        scratch,
        budget: ScratchBudget::new(0),
        members: members.collect(),
        uploaded: None,
    };
    test.run(()).await
}

/// Returns the first client that lists the members, if it lists only one voter. The other endpoints then cannot provide a
/// second member.
async fn sole_voter(clients: &[Client]) -> Option<Client> {
    for client in clients {
        if let Ok(members) = client.member_list(PROBE_TIMEOUT).await {
            let voters = members.iter().filter(|member| !member.learner).count();
            return (voters == 1).then(|| client.clone());
        }
    }
    None
}
