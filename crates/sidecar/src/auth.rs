//! Watches the users in the member's database, reports them in the member Lease, and applies `spec.auth` on the leader.
//! [`druid_sidecar_core::auth`] decides.
//!
//! Only the database file shows an empty password while authentication is disabled, and reading it adds no raft entry.

pub(crate) mod service_gate;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use druid_backup_core::CopyError;
use druid_backup_core::auth::StoredUsers;
use druid_common::files::read_at::FileAt;
use druid_sidecar_core::auth::{
    AuthBlocker, AuthProgress, AuthReport, AuthStep, Credentials, DesiredAuth, OWN_USER, Password,
    REPORT, ROOT, empty_passwords, next_step,
};
use druid_sidecar_core::lease::{LeaseState, RunHistory, START};
use serde_json::json;
use thiserror::Error;
use tokio::task::JoinError;
use tokio::time::{Instant, sleep};

use super::Shared;
use super::api_server::ApiError;
use super::blocking::blocking;
use super::leadership::Leadership;
use super::leases::DEADLINE;
use super::mounted_config::MountedError;

const INTERVAL: Duration = Duration::from_secs(5);
/// etcd commits its database every 100 ms.
const INTERVAL_AFTER_STEP: Duration = Duration::from_millis(300);
/// An unchanged report is repeated, because the Lease may have been recreated.
const REPORT_INTERVAL: Duration = Duration::from_mins(1);

/// Why a round could not check or report the users.
#[derive(Debug, Error)]
enum AuthError {
    #[error("the users are changing")]
    UsersChanging,
    #[error("several members require Leases")]
    NoLeases,
    #[error(transparent)]
    OpenDatabase(#[from] io::Error),
    #[error(transparent)]
    ReadDatabase(#[from] CopyError<io::Error, Infallible>),
    #[error(transparent)]
    Etcd(#[from] druid_etcd::Error),
    #[error(transparent)]
    Mounted(#[from] MountedError),
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error(transparent)]
    Panicked(#[from] JoinError),
}

#[derive(Clone, Debug, clap::Args)]
#[expect(clippy::struct_field_names, reason = "the names of flags")]
pub(crate) struct AuthArgs {
    /// Keep etcd's authentication enabled or disabled. Default: leave it unchanged
    #[arg(long, value_name = "BOOL", requires = "auth_passwords")]
    auth_enabled: Option<bool>,
    /// Directory with the passwords of the etcd users `root` and `druid-system`, in files of those names
    #[arg(long, value_name = "DIR", conflicts_with = "etcd_username")]
    auth_passwords: Option<PathBuf>,
    /// etcd user from which --auth-enabled=true revokes the root role
    #[arg(long, value_name = "NAME")]
    auth_application_user: Option<String>,
}

impl AuthArgs {
    pub(super) fn is_required(&self) -> bool {
        self.auth_enabled == Some(true)
    }

    pub(super) fn credentials(&self) -> Option<Credentials> {
        let directory = self.auth_passwords.as_ref()?;
        let read = |name: &str| {
            Some((
                name.to_owned(),
                Password::parse(
                    druid_common::files::bounded::read_small(&directory.join(name)).ok()?,
                )
                .ok()?,
            ))
        };
        Some([OWN_USER, ROOT].into_iter().filter_map(read).collect())
    }
}

/// The results of comparing hashes with passwords. Each comparison takes about 50 ms.
type Verified = BTreeMap<(Vec<u8>, Password), bool>;

struct Inspection {
    stored: StoredUsers,
    empty_passwords: Option<String>,
    step: Result<Option<AuthStep>, AuthBlocker>,
    verified: Verified,
}

impl Inspection {
    /// Blocks.
    fn read(
        database: &Path,
        desired: Option<&DesiredAuth>,
        earlier: &Verified,
    ) -> Result<Self, AuthError> {
        // Database pages have no checksums, so a page that was reused during the read is detected by reading twice.
        let stored = read_users(database)?;
        if stored != read_users(database)? {
            return Err(AuthError::UsersChanging);
        }

        let mut verified = Verified::new();
        let mut verify = |hash: &[u8], password: &Password| {
            let compute =
                || bcrypt::verify(&password.0, &String::from_utf8_lossy(hash)).unwrap_or(false);
            *verified
                .entry((hash.to_vec(), password.clone()))
                .or_insert_with_key(|key| earlier.get(key).copied().unwrap_or_else(compute))
        };
        Ok(Self {
            empty_passwords: empty_passwords(&stored, &mut verify),
            step: desired.map_or(Ok(None), |it| next_step(it, &stored, verify)),
            stored,
            verified,
        })
    }
}

fn read_users(database: &Path) -> Result<StoredUsers, AuthError> {
    Ok(StoredUsers::of_database(&FileAt::open(database)?)?)
}

pub(super) async fn run(shared: Shared, args: AuthArgs) {
    let mut leadership = shared.leadership.clone();
    let mut watcher = AuthWatcher {
        shared,
        args,
        verified: Verified::new(),
        published: None,
    };
    loop {
        let pause = watcher.round().await.unwrap_or_else(|error| {
            tracing::debug!(%error, "checking etcd's users failed");
            INTERVAL
        });
        tokio::select! { () = sleep(pause) => {} Ok(()) = leadership.changed() => {} }
    }
}

struct AuthWatcher {
    shared: Shared,
    args: AuthArgs,
    verified: Verified,
    published: Option<(Option<AuthReport>, Instant)>,
}

impl AuthWatcher {
    /// Executes at most one step, and returns the pause before the next round.
    async fn round(&mut self) -> Result<Duration, AuthError> {
        let found = self.inspect().await?;
        let local = self.shared.clients.local();
        if found.stored.users.is_empty() && self.args.auth_enabled.is_none() {
            return self.publish(None).await.map(|()| INTERVAL);
        }
        let mut report = AuthReport {
            desired: self.args.auth_enabled,
            version: local.http().version(DEADLINE).await?.server,
            has_users: !found.stored.users.is_empty(),
            empty_passwords: found.empty_passwords,
            progress: AuthProgress::Pending,
        };
        match (local.local_revision(DEADLINE).await, found.step) {
            (Err(error), _) if error.is_access_denied() => report.progress = AuthProgress::Denied,
            (Err(error), _) => return Err(error.into()),
            (_, Err(blocker)) => report.progress = AuthProgress::Failed(blocker.to_string()),
            (_, Ok(None)) => report.progress = AuthProgress::Applied,
            (_, Ok(Some(step))) => {
                let is_leader = *self.shared.leadership.borrow() == Leadership::Leads;
                if (is_leader || report.is_repaired_by(&step))
                    && report.permits(&step, &self.peers().await?)
                {
                    tracing::info!(?step, "changing etcd's authentication");
                    match local.change_auth(step, DEADLINE).await {
                        Ok(()) => return Ok(INTERVAL_AFTER_STEP),
                        Err(error) if error.is_retryable() => {}
                        Err(error) => {
                            report.progress = AuthProgress::Failed(error.kind.to_string());
                        }
                    }
                }
            }
        }
        self.publish(Some(report)).await.map(|()| INTERVAL)
    }

    /// Reloads the passwords, and compares the database with them.
    async fn inspect(&mut self) -> Result<Inspection, AuthError> {
        let clients = &self.shared.clients;
        let credentials = self.args.credentials();
        if let Some((login, credentials)) = clients.login.as_ref().zip(credentials.clone()) {
            login.replace(credentials);
        }
        let desired = self
            .args
            .auth_enabled
            .zip(credentials)
            .map(|(is_enabled, credentials)| DesiredAuth {
                is_enabled,
                credentials,
                application_user: self.args.auth_application_user.clone(),
            });
        let database = clients.database().unwrap_or_default();
        let earlier = self.verified.clone();
        let mut found =
            blocking(move || Inspection::read(&database, desired.as_ref(), &earlier)).await?;
        self.verified = std::mem::take(&mut found.verified);
        Ok(found)
    }

    async fn peers(&self) -> Result<Vec<Option<AuthReport>>, AuthError> {
        let config = self.shared.source.member_config()?;
        let mut reports = Vec::new();
        // During a move, the other Etcd has its own `spec.auth`, and each new leader would undo the other side's steps.
        reports.extend(
            self.shared
                .leases
                .member(&config.name)
                .await
                .sharing
                .shared
                .map(|_| None),
        );
        for name in config.file.others(&config.name, None).keys() {
            let api = self.shared.leases.api().ok_or(AuthError::NoLeases)?;
            let lease = api.lease(&name.0, DEADLINE).await?;
            if LeaseState::of(&lease).ran() == RunHistory::Before {
                reports.push(AuthReport::from_lease(&lease));
            }
        }
        Ok(reports)
    }

    async fn publish(&mut self, report: Option<AuthReport>) -> Result<(), AuthError> {
        let is_current = |(published, at): &(_, Instant)| {
            *published == report && (report.is_none() || at.elapsed() < REPORT_INTERVAL)
        };
        if self.published.as_ref().is_some_and(is_current) {
            return Ok(());
        }
        if let Some(users) = report.as_ref().and_then(|it| it.empty_passwords.as_ref()) {
            tracing::error!(
                users,
                "users have an empty password on this member; set their passwords again"
            );
        }
        if let Some(api) = self.shared.leases.api() {
            let mut patch = json!({"metadata": {"annotations": {REPORT: report.as_ref().map(|it| json!(it).to_string())}}});
            if report
                .as_ref()
                .is_some_and(|it| it.progress == AuthProgress::Denied)
            {
                // etcd has started, but there may be no heartbeat to withdraw the report of a failed start.
                patch["metadata"]["annotations"][START] = json!(null);
            }
            api.patch(
                &self.shared.source.member_config()?.name.0,
                &patch,
                DEADLINE,
            )
            .await?;
        }
        self.published = Some((report, Instant::now()));
        Ok(())
    }
}

#[cfg(test)]
mod tests;
