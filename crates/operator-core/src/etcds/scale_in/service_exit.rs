//! Delays the removal of a member until its pod has left the client Service. A removed etcd exits at once, and the Service
//! would send connections to it until the readiness probe has failed.
//!
//! The operator only marks the member Lease, and the member's sidecar then fails the probe. Released sidecars ignore the
//! mark, so the wait is limited. The state is kept in memory: losing it restarts the wait, or ends it if the pod is not ready.

use druid_sidecar_core::shutdown::PROPAGATION_SECONDS;
use druid_upgrade::etcd::member::MemberId;
use jiff::{SignedDuration, Timestamp};

/// A pod normally becomes unready within three seconds, or five if its sidecar may not watch the Lease.
const MAX_WAIT: SignedDuration = SignedDuration::from_secs(10);

/// The progress of a member that was in the Service when its removal was decided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServiceExit {
    member: MemberId,
    since: Timestamp,
    unready_since: Option<Timestamp>,
}

impl ServiceExit {
    /// Adds an observation of the member to remove. Returns `None` if its pod was not ready in the first place.
    pub fn observe(
        previous: Option<Self>,
        member: MemberId,
        is_pod_ready: bool,
        now: Timestamp,
    ) -> Option<Self> {
        let Some(previous) = previous.filter(|previous| previous.member == member) else {
            return is_pod_ready.then_some(Self {
                member,
                since: now,
                unready_since: None,
            });
        };

        let unready_since = if is_pod_ready {
            None
        } else {
            previous.unready_since.or(Some(now))
        };
        Some(Self {
            unready_since,
            ..previous
        })
    }

    /// Returns whether the member may be removed.
    pub fn is_complete(&self, now: Timestamp) -> bool {
        let propagation = SignedDuration::from_secs(PROPAGATION_SECONDS.into());
        let has_left = self
            .unready_since
            .is_some_and(|at| now.duration_since(at) >= propagation);
        // A clock that is set back must not extend the wait.
        has_left || now.duration_since(self.since).abs() >= MAX_WAIT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Observes a pod once per second, and returns the second of the removal.
    fn removal_time(mut exit: Option<ServiceExit>, unready_from: i64) -> Option<i64> {
        (0..60).find(|second| {
            let now = Timestamp::from_second(*second).unwrap();
            exit = ServiceExit::observe(exit, MemberId(1), *second < unready_from, now);
            exit.is_none_or(|exit| exit.is_complete(now))
        })
    }

    #[test]
    fn only_a_ready_pod_is_awaited_and_only_for_a_limited_time() {
        assert_eq!(removal_time(None, 0), Some(0));
        assert_eq!(removal_time(None, 3), Some(5));
        assert_eq!(removal_time(None, i64::MAX), Some(10));
    }

    #[test]
    fn wait_for_another_member_does_not_count() {
        let earlier = ServiceExit::observe(None, MemberId(2), true, Timestamp::MIN);
        assert_eq!(removal_time(earlier, 3), Some(5));
    }
}
