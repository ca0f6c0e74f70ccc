//! Reads the [`Origin`] of a running member's database, which no call of etcd returns.
//!
//! A process with access to the database file follows the tree of buckets, which costs a few pages. Any other process
//! searches a snapshot stream. To prove that there is no origin, that search must reach the tree of buckets, which can
//! be at the end of the database. Its result is therefore kept until etcd restarts, which every restore requires.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use druid_backup_core::origin::Origin;

use super::data_dir::DataDir;
use super::http::Process;
use super::live_database::{LiveReadError, MemberFile};
use super::{Client, Error, Kind};

/// Without the metrics, the search runs again, so a slow response must not delay it for long.
const METRICS_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of the last search, which the clones of a client share.
pub(super) type LastSearch = Arc<Mutex<Option<(Process, Option<Origin>)>>>;

impl Client {
    /// Returns the restore that created the member's database. `dir` is the member's data directory, if this process can
    /// read it. `deadline` applies to each chunk of the stream.
    pub async fn origin(
        &self,
        dir: Option<&DataDir>,
        deadline: Duration,
    ) -> Result<Option<Origin>, Error> {
        if let Some(dir) = dir {
            match Box::pin(self.origin_in_file(dir, deadline)).await {
                Ok(origin) => return Ok(origin),
                Err(LiveReadError::Etcd(error)) => return Err(error),
                // The file is unreadable, not the member's, or so small that the stream cannot hold its transaction open.
                Err(_) => {}
            }
        }

        // The process is identified first, so that the result of an earlier process is never kept for its successor.
        let process = self.http.process(METRICS_TIMEOUT).await;
        let last_search = || {
            self.last_origin
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
        };
        if let Some((searched, origin)) = *last_search()
            && process == Some(searched)
        {
            return Ok(origin);
        }

        let origin = self.origin_in_stream(deadline).await?;
        *last_search() = process.map(|process| (process, origin));
        Ok(origin)
    }

    async fn origin_in_file(
        &self,
        dir: &DataDir,
        deadline: Duration,
    ) -> Result<Option<Origin>, LiveReadError> {
        let mut file = MemberFile::open(self, dir, deadline).await?;
        file.read(|database| Ok(Origin::of_database(database)?))
            .await
    }

    async fn origin_in_stream(&self, deadline: Duration) -> Result<Option<Origin>, Error> {
        let invalid = |damage| self.error("Snapshot", Kind::BadAnswer(format!("{damage}")));

        let mut stream = self.snapshot(deadline).await?;
        let mut search = Origin::search();
        while !search.is_complete()
            && let Some(chunk) = stream.next(deadline).await?
        {
            search.feed(&chunk).map_err(invalid)?;
        }
        search.finish().map_err(invalid)
    }
}
