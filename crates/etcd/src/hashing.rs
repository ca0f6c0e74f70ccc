//! Hashes the data of one member without stalling its clients.
//!
//! etcd applies no write during `HashKV`, and reads pages that are not cached one by one, which can take minutes. A
//! process with access to the database file therefore computes the same hash from the file, and other processes request
//! it from the member's sidecar. If neither is possible, etcd loads the database first, so that it blocks writes only
//! for the computation.
//!
//! That fallback waits until etcd's metrics show no running hash, and loads the database with the non-blocking `Hash`
//! call.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use druid_common::web::HttpClient;
use druid_etcd_format::Revision;
use druid_etcd_format::offline_hash::hash_kv;
use druid_upgrade::etcd::member::MemberId;
use druid_util::routes::SidecarRoute;
use tokio::time::{Instant, sleep, timeout};

use super::data_dir::DataDir;
use super::live_database::{LiveReadError, MIN_PAUSED_BYTES, TURN, Transaction};
use super::{Client, Error, HashKv, Kind, MemberStatus};

/// etcd hashes a smaller database itself. It needs milliseconds, and its snapshot stream could end within the buffers.
pub const MIN_OFFLOADED_BYTES: u64 = MIN_PAUSED_BYTES;

const CALL: &str = "HashKV";
/// A member that has lost writes never reaches the revision of an idle cluster.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(20);
const BUSY_INTERVAL: Duration = Duration::from_secs(1);

/// What computes a member's hash instead of etcd.
#[derive(Debug)]
pub(super) enum Hasher {
    /// This process, from the database file.
    File(DataDir),
    /// The sidecar at this base URL.
    Sidecar(Box<HttpClient>, String),
}

impl Client {
    /// Computes hashes, and reads the auth state, from the member's database file.
    #[must_use]
    pub fn with_data_dir(mut self, dir: DataDir) -> Self {
        self.hasher = Some(Arc::new(Hasher::File(dir)));
        self
    }

    /// Requests hashes from the member's sidecar.
    #[must_use]
    pub fn with_sidecar(mut self, http: HttpClient, base: String) -> Self {
        self.hasher = Some(Arc::new(Hasher::Sidecar(Box::new(http), base)));
        self
    }

    /// Returns the member's `HashKV` at a revision that it may not have reached yet. Revision 0 is its latest.
    pub async fn hash(&self, revision: i64, deadline: Duration) -> Result<HashKv, Error> {
        let hash = timeout(
            deadline,
            Box::pin(self.hash_by_best_method(revision, deadline)),
        )
        .await;
        hash.unwrap_or_else(|_| Err(self.error(CALL, Kind::DeadlineExceeded(deadline))))
    }

    async fn hash_by_best_method(
        &self,
        revision: i64,
        deadline: Duration,
    ) -> Result<HashKv, Error> {
        let status = self.await_revision(revision, deadline).await?;
        if status.db_size < MIN_OFFLOADED_BYTES {
            return self.hash_kv(revision, deadline).await;
        }
        if let Some(hasher) = &self.hasher {
            let offloaded = match hasher.as_ref() {
                Hasher::File(dir) => {
                    let revision = if revision == 0 {
                        status.revision
                    } else {
                        revision
                    };
                    hash_file(self, &status, dir, revision, deadline).await
                }
                Hasher::Sidecar(http, base) => {
                    request(http, base, status.id, revision, deadline).await
                }
            };
            match offloaded {
                Ok(hash) => return Ok(hash),
                Err(NoHash::Member(kind)) => return Err(self.error(CALL, kind)),
                Err(NoHash::Hasher(why)) => tracing::warn!(
                    endpoint = %self.endpoint,
                    why,
                    "cannot hash the database file; etcd computes the hash, which delays the member's clients"
                ),
            }
        }
        // A member may serve HTTP on another port only.
        while self
            .http
            .is_serving(&["Hash"], deadline)
            .await
            .unwrap_or(false)
        {
            sleep(BUSY_INTERVAL).await;
        }
        self.read_database(deadline).await?;
        self.hash_kv(revision, deadline).await
    }

    async fn await_revision(
        &self,
        revision: i64,
        deadline: Duration,
    ) -> Result<MemberStatus, Error> {
        let until = Instant::now() + CATCH_UP_TIMEOUT.min(deadline / 2);
        loop {
            let status = self.status(deadline).await?;
            if status.revision >= revision {
                return Ok(status);
            }
            if Instant::now() > until {
                return Err(self.error(CALL, Kind::FutureRevision));
            }
            sleep(CATCH_UP_INTERVAL).await;
        }
    }
}

/// Why a [`Hasher`] has no result.
#[derive(Debug)]
enum NoHash {
    /// etcd's own `HashKV` would fail too.
    Member(Kind),
    /// The file or the sidecar is unusable.
    Hasher(String),
}

impl From<Error> for NoHash {
    fn from(error: Error) -> Self {
        Self::Member(error.kind)
    }
}

impl From<LiveReadError> for NoHash {
    fn from(error: LiveReadError) -> Self {
        if let LiveReadError::Etcd(error) = error {
            return error.into();
        }
        Self::hasher(error)
    }
}

impl NoHash {
    fn hasher(why: impl std::fmt::Display) -> Self {
        Self::Hasher(why.to_string())
    }
}

/// Hashes a revision that the member has applied. Dropping the future stops the work.
async fn hash_file(
    client: &Client,
    status: &MemberStatus,
    dir: &DataDir,
    revision: i64,
    deadline: Duration,
) -> Result<HashKv, NoHash> {
    let compacted = || NoHash::Member(Kind::Compacted(None));
    let at = Revision::new(revision).ok_or_else(compacted)?;

    let _turn = TURN.lock().await;
    let mut transaction = Transaction::begin(client, status, dir, deadline).await?;
    let hashed = transaction.read(move |database| {
        database.prefetch()?;
        Ok(hash_kv(database, at)?)
    });
    let found = hashed.await?.ok_or_else(compacted)?;

    Ok(HashKv {
        hash: found.hash,
        compact_revision: found.compact_revision,
        revision,
    })
}

/// The request names the member, because the hash of another member would hide a difference.
async fn request(
    http: &HttpClient,
    base: &str,
    member: MemberId,
    revision: i64,
    deadline: Duration,
) -> Result<HashKv, NoHash> {
    let route = SidecarRoute::Hash;
    let url = format!("{base}{route}?member={member}&revision={revision}");
    let answer = http.get(&url, deadline).await.map_err(NoHash::hasher)?;
    if !answer.status.is_success() {
        return Err(NoHash::Hasher(format!("{url} returned {}", answer.status)));
    }
    let hash: Result<_, Kind> = serde_json::from_slice(&answer.body).map_err(NoHash::hasher)?;
    if let Err(denial @ (Kind::Unauthenticated(_) | Kind::PermissionDenied(_))) = hash {
        // The rolling update that gives the sidecar its credentials needs this hash.
        return Err(NoHash::hasher(denial));
    }
    hash.map_err(NoHash::Member)
}
