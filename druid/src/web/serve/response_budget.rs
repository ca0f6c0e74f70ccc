//! Answers that are taken slowly. Of larger ones only so many bytes wait at once, and none for long.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use http_body_util::{BodyExt as _, Collected, Full};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use super::{Answer, text};
use crate::body_budget::{ALL, SMALL, kib};

/// How long somebody may take for a larger answer.
const TAKEN: Duration = Duration::from_secs(30);
/// How long a larger answer may wait until others are taken.
const WAITS: Duration = Duration::from_secs(5);

/// For the answers of one server.
#[derive(Clone, Debug)]
pub(super) struct ResponseBudget(Arc<Semaphore>);

impl Default for ResponseBudget {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(ALL >> 10)))
    }
}

/// An answer that has room until it is taken.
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
    /// The same answer, or that there is no room for it. `late` is told if nobody takes it.
    pub(super) async fn hold(&self, answer: Answer, late: &Arc<Notify>) -> Answer {
        let (head, body) = answer.into_parts();
        // It is there, whole.
        let bytes = body.collect().await.map(Collected::to_bytes);
        let bytes = bytes.unwrap_or_default();
        if bytes.len() <= SMALL {
            return Answer::from_parts(head, Full::new(bytes));
        }
        let permit = Arc::clone(&self.0).acquire_many_owned(kib(bytes.len()));
        let Ok(Ok(permit)) = tokio::time::timeout(WAITS, permit).await else {
            let why = "others take their answers too slowly: try again\n";
            return text(StatusCode::SERVICE_UNAVAILABLE, why);
        };
        let taken = Arc::new(());
        let (is_held, late) = (Arc::downgrade(&taken), Arc::clone(late));
        tokio::spawn(async move {
            tokio::time::sleep(TAKEN).await;
            if is_held.upgrade().is_some() {
                late.notify_one();
            }
        });
        let held = BudgetedBody {
            bytes,
            _permit: permit,
            _taken: taken,
        };
        Answer::from_parts(head, Full::new(Bytes::from_owner(held)))
    }
}
