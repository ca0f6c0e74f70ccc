//! The role of the local member, and on-demand refreshes of it.

use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Leadership {
    /// The member does not respond or has no leader.
    #[default]
    Unknown,
    Follows,
    Leads,
}

/// Requests an immediate poll of the local member.
#[derive(Clone, Debug)]
pub(crate) struct Refresh(mpsc::Sender<oneshot::Sender<()>>);

/// The callers that wait for the next poll. Dropping a sender wakes its caller.
pub(crate) type RefreshRequests = mpsc::Receiver<oneshot::Sender<()>>;

impl Refresh {
    /// The maximum number of waiting callers. Further callers use the last known role.
    pub(crate) const WAITERS: usize = 16;
    /// Keeps `/healthz` below one second even if the member hangs.
    const DEADLINE: Duration = Duration::from_millis(500);

    pub(crate) fn channel() -> (Self, RefreshRequests) {
        let (sender, requests) = mpsc::channel(Self::WAITERS);
        (Self(sender), requests)
    }

    /// Returns whether a poll has ended in time. Otherwise the known role is older than this call.
    pub(crate) async fn now(&self) -> bool {
        let (waiter, done) = oneshot::channel();
        self.0.try_send(waiter).is_ok() && tokio::time::timeout(Self::DEADLINE, done).await.is_ok()
    }
}

/// Returns once the role has been unknown for `period` without interruption, or is no longer polled.
pub(crate) async fn stays_unknown(mut leadership: watch::Receiver<Leadership>, period: Duration) {
    let is_unknown = |role: &Leadership| *role == Leadership::Unknown;
    while leadership.wait_for(is_unknown).await.is_ok() {
        let known_again = leadership.wait_for(|role| !is_unknown(role));
        if !matches!(tokio::time::timeout(period, known_again).await, Ok(Ok(_))) {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn refresh_reports_whether_the_poll_has_ended() {
        let (refresh, mut requests) = Refresh::channel();

        let poll = async { drop(requests.recv().await) };
        let (is_current, ()) = tokio::join!(refresh.now(), poll);
        assert!(is_current);

        assert!(!refresh.now().await, "the member hangs");
    }
}
