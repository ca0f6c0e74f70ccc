//! Answers concurrent requests for a listing of the store from one result.
//!
//! The routes need no authentication, and a listing takes time and memory in proportion to the snapshots. Each route therefore
//! runs one listing at a time, away from the thread that renews the Leases and answers the probes.
//!
//! A request never gets a listing that began before it arrived, which could lack a snapshot that the caller has just taken.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use druid_common::web::serve::ServerResponse;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::OnceCell;

use super::internal_error;

type Work = BoxFuture<'static, ServerResponse>;

#[derive(Debug, Default)]
pub(super) struct SharedResponse {
    /// The response that the waiting requests will get. It is dropped with the last of them.
    next: Mutex<Weak<OnceCell<ServerResponse>>>,
    /// Held while the work runs, even if its caller has disconnected.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl SharedResponse {
    /// Returns the result of `work`, or of the same work of another request.
    pub(super) async fn get(&self, work: Work) -> ServerResponse {
        let response = self.join_next();
        response.get_or_init(|| self.run(work)).await.clone()
    }

    fn join_next(&self) -> Arc<OnceCell<ServerResponse>> {
        let mut next = self.next.lock().unwrap_or_else(PoisonError::into_inner);
        let response = next.upgrade().unwrap_or_default();
        *next = Arc::downgrade(&response);
        response
    }

    async fn run(&self, work: Work) -> ServerResponse {
        let turn = Arc::clone(&self.turn).lock_owned().await;
        // Requests that arrive from now on wait for the following turn.
        *self.next.lock().unwrap_or_else(PoisonError::into_inner) = Weak::new();

        let runtime = Handle::current();
        let finished = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            runtime.block_on(work)
        });
        finished.await.unwrap_or_else(internal_error)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU16, Ordering};

    use druid_common::web::serve;
    use futures_util::future::join_all;
    use http::StatusCode;

    use super::*;

    #[tokio::test]
    async fn requests_during_a_listing_share_the_next_one() {
        static NEXT_STATUS: AtomicU16 = AtomicU16::new(200);
        let listing = || async {
            let status = NEXT_STATUS.fetch_add(1, Ordering::Relaxed);
            serve::empty(StatusCode::from_u16(status).unwrap())
        };
        let shared = SharedResponse::default();

        // The first listing blocks its thread until all other requests wait.
        let (release, released) = std::sync::mpsc::channel();
        let first = shared.get(Box::pin(async move {
            released.recv().unwrap();
            listing().await
        }));
        let others = join_all((0..20).map(|_| shared.get(Box::pin(listing()))));
        let (first, others, ()) =
            tokio::join!(biased; first, others, async { release.send(()).unwrap() });

        assert_eq!(first.status(), 200);
        assert!(others.iter().all(|response| response.status() == 201));
        assert_eq!(shared.get(Box::pin(listing())).await.status(), 202);
    }
}
