//! `druid verify --endpoints`: runs a restore test against a running cluster.

use std::path::PathBuf;
use std::time::Duration;

use clap::ArgAction;
use druid_api::VerificationResult;
use druid_backup_core::listing::Listing;
use druid_backup_core::verification::{Cause, ScratchBudget, Verdict};
use druid_etcd::etcdctl::{self, LoginArgs, SettingsError};
use druid_etcd::{self as etcd, Client, Endpoint, Tls, TlsError};
use druid_store::location::Location;
use thiserror::Error;

use crate::restore::verification::RestoreTest;

const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The cluster to compare the backup with.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct ClusterArgs {
    /// Run a restore test against this cluster instead. Comma-separated client URLs or unix sockets; the first available
    /// member is used.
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

/// Compares the backup with the first member that serves a linearizable read.
pub(super) async fn run(
    clients: Vec<Client>,
    location: Location,
    listing: Listing,
    scratch: PathBuf,
) -> VerificationResult {
    let mut failures = Vec::new();
    for etcd in clients {
        if let Err(error) = etcd.revision(PROBE_TIMEOUT).await {
            failures.push(error.to_string());
            continue;
        }
        let test = RestoreTest {
            location,
            listing,
            scratch,
            budget: ScratchBudget::new(0),
            etcd,
            uploaded: None,
        };
        return test.run(()).await;
    }
    Verdict::Inconclusive(Cause::Unavailable).because(failures.join("; "))
}
