//! Limits how much memory large responses occupy, and for how long, when clients read slowly.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Response, StatusCode};
use http_body_util::{BodyExt as _, Collected};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use super::{ServerResponse, text};
use crate::body_budget::{ALL, SMALL, kib};

/// How long a client may take to read a large response.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a large response may wait for capacity.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(5);

/// The budget that all responses of one server share.
#[derive(Clone, Debug)]
pub(super) struct ResponseBudget(Arc<Semaphore>);

impl Default for ResponseBudget {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(ALL >> 10)))
    }
}

/// A body that holds its share of the budget until it is sent.
struct BudgetedBody {
    bytes: Bytes,
    _permit: OwnedSemaphorePermit,
    _taken: Arc<()>,
}

impl AsRef<[u8]> for BudgetedBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl ResponseBudget {
    /// Reserves capacity for a response, or returns status 503. Notifies `late` if the client does not read it in time.
    pub(super) async fn hold(&self, answer: ServerResponse, late: &Arc<Notify>) -> Response<Bytes> {
        let (head, body) = answer.into_parts();
        // The body is already in memory, so this does not wait.
        let bytes = body.collect().await.map(Collected::to_bytes);
        let bytes = bytes.unwrap_or_default();
        if bytes.len() <= SMALL {
            return Response::from_parts(head, bytes);
        }
        let permit = Arc::clone(&self.0).acquire_many_owned(kib(bytes.len()));
        let Ok(Ok(permit)) = tokio::time::timeout(ACQUIRE_TIMEOUT, permit).await else {
            let why = "too many large responses in progress; retry later\n";
            return text(StatusCode::SERVICE_UNAVAILABLE, "").map(|_| why.into());
        };
        let taken = Arc::new(());
        let (is_held, late) = (Arc::downgrade(&taken), Arc::clone(late));
        tokio::spawn(async move {
            tokio::time::sleep(SEND_TIMEOUT).await;
            if is_held.upgrade().is_some() {
                late.notify_one();
            }
        });
        let held = BudgetedBody {
            bytes,
            _permit: permit,
            _taken: taken,
        };
        Response::from_parts(head, Bytes::from_owner(held))
    }
}
