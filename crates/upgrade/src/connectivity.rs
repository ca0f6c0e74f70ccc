//! Requires that the other members can reach each other before a member is stopped or made the leader. The module
//! [`crate::etcd::links`] explains why health does not imply that.
//!
//! | The worst link | A planned change | A rollback, or a restart under NOSPACE |
//! |---|---|---|
//! | is down | waits for the link | waits for [`SETTLE_TIME`] |
//! | is unconfirmed | waits for [`SETTLE_TIME`] | waits for [`SETTLE_TIME`] |
//!
//! A rollback waits too, because its own restarts give the pods new addresses. The restart of an unhealthy member, and
//! the revert of a member, do not wait.

use super::{Round, Step, WaitReason};
use crate::etcd::cluster::AlarmKind;
use crate::etcd::links::{Link, SETTLE_TIME};
use crate::etcd::member::MemberName;
use crate::etcd::version::Direction;

impl Round<'_> {
    /// Returns the worst link that the quorum can depend on while `member` is stopped.
    pub(super) fn worst_link_without(&self, member: &MemberName) -> Option<Link> {
        let links = self.observed.etcd.links_not_up();
        links.into_iter().find(|link| !link.has_end(member))
    }

    /// Returns the worst link of all. A new leader needs its own links, and the restart of the previous one all others.
    pub(super) fn worst_link(&self) -> Option<Link> {
        self.observed.etcd.links_not_up().into_iter().next()
    }

    /// Returns `None` once the attempt may continue although `link` is not known to be up.
    pub(super) fn await_link(&mut self, link: Link) -> Option<Step> {
        if link.is_down() && !self.is_repair() {
            // If the metrics become unreadable, the limited wait starts again.
            self.record.links_awaited = None;
            return Some(self.wait(WaitReason::LinkDown(link)));
        }

        // The record keeps the start of the wait, so that the second observation before an action has the same result.
        let since = *self.record.links_awaited.get_or_insert(self.now);
        if self.now.duration_since(since) >= SETTLE_TIME {
            return None;
        }
        Some(self.wait(WaitReason::LinkSettling(link)))
    }

    /// A higher quota ends NOSPACE, and takes effect only with a restart.
    fn is_repair(&self) -> bool {
        self.record.direction() == Direction::Downgrade
            || self.observed.etcd.has_alarm(AlarmKind::NoSpace)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::etcd::cluster::Observation;
    use crate::etcd::version::Version;
    use crate::tests::{Changed as _, NEW, NOW, OLD, after, name, ready, restart, seen, want, why};
    use crate::{Act, Record, decide};

    /// Returns an attempt that has updated these followers. The leader is `m1`.
    fn halfway(from: Version, to: Version, updated: &[u64]) -> (Record, Observation) {
        let mut record = ready(from, to);
        record.touched = true;

        let mut cluster = seen(from);
        cluster.template.version = to;
        for member in updated {
            cluster.runs(*member, to, 2);
        }
        (record, cluster)
    }

    /// Returns the steps now, just before the end of the limited wait, and at its end.
    fn steps(mut record: Record, cluster: &Observation) -> [Step; 3] {
        let want = want(record.to.version);
        [NOW, after(44), after(45)].map(|now| {
            let decision = decide(&want, &record, cluster, now);
            record = decision.record;
            decision.step
        })
    }

    fn transfer() -> Step {
        Step::Act(Act::MoveLeader {
            from: name(1),
            to: name(3),
        })
    }

    #[test]
    fn upgrade_transfers_no_leadership_while_a_link_is_down() {
        let (record, mut cluster) = halfway(OLD, NEW, &[2, 3]);
        assert_eq!(steps(record.clone(), &cluster)[0], transfer());

        cluster.cut(2, 3);
        for step in steps(record, &cluster) {
            assert_eq!(why(&step).code(), "LinkDown");
        }
    }

    #[test]
    fn follower_at_the_end_of_a_broken_link_restarts_first() {
        let (record, mut cluster) = halfway(OLD, NEW, &[]);
        cluster.cut(1, 2);
        assert_eq!(steps(record, &cluster)[0], restart(2, 1));

        let (record, mut cluster) = halfway(OLD, NEW, &[2]);
        cluster.cut(1, 2);
        assert_eq!(why(&steps(record, &cluster)[2]).code(), "LinkDown");
    }

    #[test]
    fn unconfirmed_link_delays_an_upgrade_for_a_limited_time() {
        let (record, mut one_ended) = halfway(OLD, NEW, &[2, 3]);
        let mut unreadable = one_ended.clone();
        one_ended.deactivate(2, 3);
        unreadable.status(2).active_peers = None;

        for cluster in [one_ended, unreadable] {
            let [first, last, next] = steps(record.clone(), &cluster);
            assert_eq!(why(&first).code(), "LinkSettling");
            assert_eq!(why(&last).code(), "LinkSettling");
            assert_eq!(next, transfer());
        }
    }

    #[test]
    fn unreadable_metrics_do_not_end_the_wait_for_a_broken_link_at_once() {
        let (mut record, mut cluster) = halfway(OLD, NEW, &[2, 3]);
        record.links_awaited = Some(after(-100));
        cluster.cut(2, 3);
        let record = decide(&want(NEW), &record, &cluster, NOW).record;

        cluster.status(2).active_peers = None;
        assert_eq!(why(&steps(record, &cluster)[0]).code(), "LinkSettling");
    }

    #[test]
    fn rollback_continues_after_the_limited_wait_without_a_transfer() {
        let (record, mut cluster) = halfway(NEW, OLD, &[2, 3]);
        cluster.cut(2, 3);

        let [first, _, next] = steps(record, &cluster);
        assert_eq!(why(&first).code(), "LinkSettling");
        assert_eq!(next, restart(1, 1));
    }
}
