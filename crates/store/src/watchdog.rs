//! A timeout that restarts whenever the work makes progress.
//!
//! A fixed timeout cannot tell a slow link from a dead one, and each retry of a slow transfer would fail again.

use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use druid_backup_core::access::Access;
use tokio::sync::{Notify, mpsc};

use crate::encryption::Keys;
use crate::{Body, ErrorKind, Listed, Piece, Store, StoreFuture};

/// The limit for a job that consists of many requests. It also ends a request whose retries transfer nothing for this long.
const MAX_JOB_STALL: Duration = Duration::from_mins(10);

tokio::task_local! {
    /// The watchdog of the job for which the current request runs. On a slow link, one request can outlast the job's limit,
    /// so the job must also see the progress within a request.
    static JOB: Option<Watchdog>;
}

fn current_job() -> Option<Watchdog> {
    JOB.try_with(Clone::clone).ok().flatten()
}

/// Keeps `work` in the caller's job when it is spawned as another task.
pub(crate) fn in_current_job<F: Future>(work: F) -> impl Future<Output = F::Output> {
    JOB.scope(current_job(), work)
}

/// Cancels work that reports no progress for too long. Clones report to the same watchdog.
#[derive(Clone, Debug)]
pub struct Watchdog {
    limit: Duration,
    progress: Arc<Notify>,
    /// The `progress` of the job that the work belongs to.
    job_progress: Option<Arc<Notify>>,
}

impl Watchdog {
    pub(crate) fn new(limit: Duration) -> Self {
        Self {
            limit,
            progress: Arc::default(),
            job_progress: current_job().map(|job| job.progress),
        }
    }

    /// Returns the watchdog for a job such as a garbage collection. The job must use a store from [`Self::watch`].
    pub fn for_job() -> Self {
        Self::new(MAX_JOB_STALL)
    }

    pub(crate) fn report_progress(&self) {
        self.progress.notify_one();
        if let Some(job_progress) = &self.job_progress {
            job_progress.notify_one();
        }
    }

    /// Runs `work` to its end.
    ///
    /// # Errors
    /// Returns [`ErrorKind::TimedOut`] if the work has stalled.
    pub async fn run<T>(&self, work: impl Future<Output = T>) -> Result<T, ErrorKind> {
        let mut work = pin!(work);
        loop {
            tokio::select! {
                biased;
                result = &mut work => return Ok(result),
                () = self.progress.notified() => {}
                () = tokio::time::sleep(self.limit) => {
                    return Err(ErrorKind::TimedOut { seconds: self.limit.as_secs(), tries: 1 });
                }
            }
        }
    }

    /// Wraps a store, so that each response and each transferred piece counts as progress.
    pub fn watch(&self, store: Arc<dyn Store>) -> Arc<dyn Store> {
        Arc::new(WatchedStore {
            inner: store,
            watchdog: self.clone(),
        })
    }
}

#[derive(Debug)]
struct WatchedStore {
    inner: Arc<dyn Store>,
    watchdog: Watchdog,
}

impl WatchedStore {
    fn report_response<'a, T: 'a>(&'a self, request: StoreFuture<'a, T>) -> StoreFuture<'a, T> {
        Box::pin(async move {
            let response = JOB.scope(Some(self.watchdog.clone()), request).await;
            self.watchdog.report_progress();
            response
        })
    }
}

impl Store for WatchedStore {
    fn list<'a>(&'a self, prefix: &'a str) -> StoreFuture<'a, Vec<Listed>> {
        self.report_response(self.inner.list(prefix))
    }

    fn is_excluded<'a>(&'a self, key: &'a str) -> StoreFuture<'a, bool> {
        self.report_response(self.inner.is_excluded(key))
    }

    fn head<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Option<Listed>> {
        self.report_response(self.inner.head(key))
    }

    fn get<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
        self.report_response(self.inner.get(key, range))
    }

    fn put<'a>(&'a self, key: &'a str, body: Body) -> StoreFuture<'a, u64> {
        let (sender, pieces) = mpsc::channel(1);
        let upload = self.inner.put(key, Body { pieces, ..body });

        let mut source = body.pieces;
        let forward = async move {
            while let Some(piece) = source.recv().await {
                // The writer may keep its end of the channel open until the upload returns.
                let is_last = piece == Piece::End;
                if sender.send(piece).await.is_err() || is_last {
                    break;
                }
                self.watchdog.report_progress();
            }
        };
        self.report_response(Box::pin(async move { tokio::join!(upload, forward).0 }))
    }

    fn delete<'a>(&'a self, key: &'a str) -> StoreFuture<'a, ()> {
        self.report_response(self.inner.delete(key))
    }

    fn access<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Access> {
        self.report_response(self.inner.access(key))
    }

    fn keys(&self) -> Option<&Keys> {
        self.inner.keys()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn slow_work_finishes_and_stalled_work_times_out() {
        let watchdog = Watchdog::new(Duration::from_secs(30));
        let work_with_pauses_of = async |seconds| {
            for _ in 0..100 {
                sleep(Duration::from_secs(seconds)).await;
                watchdog.report_progress();
            }
        };

        assert_eq!(watchdog.run(work_with_pauses_of(29)).await, Ok(()));
        assert!(matches!(
            watchdog.run(work_with_pauses_of(31)).await,
            Err(ErrorKind::TimedOut { seconds: 30, .. })
        ));
    }
}
