//! Whether the member beside this sidecar leads.

use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

/// What is known of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Leadership {
    /// It does not answer, or knows no leader.
    #[default]
    Unknown,
    /// Another leads.
    Follows,
    Leads,
}

/// Has the member asked now, and not when its period is over.
#[derive(Clone, Debug)]
pub(crate) struct Refresh(mpsc::Sender<oneshot::Sender<()>>);

/// Those who wait for the member's next answer. Each goes on when its sender is dropped.
pub(crate) type RefreshRequests = mpsc::Receiver<oneshot::Sender<()>>;

impl Refresh {
    /// So many wait at once; more take what is known.
    pub(crate) const WAITERS: usize = 16;
    /// Health is answered within a second, also beside a member that hangs.
    const DEADLINE: Duration = Duration::from_millis(500);

    pub(crate) fn channel() -> (Self, RefreshRequests) {
        let (sender, requests) = mpsc::channel(Self::WAITERS);
        (Self(sender), requests)
    }

    pub(crate) async fn now(&self) {
        let (waiter, done) = oneshot::channel();
        if self.0.try_send(waiter).is_ok() {
            let _ = tokio::time::timeout(Self::DEADLINE, done).await;
        }
    }
}
