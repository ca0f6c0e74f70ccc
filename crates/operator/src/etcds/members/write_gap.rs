//! Measures the longest time without a commit during an upgrade.

use std::time::Duration;

use druid_upgrade::etcd::member::MemberName;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};
use tracing::Instrument as _;

use crate::relay::MemberClient;

/// The probe interval, which is also the resolution of the measurement.
const PROBE_INTERVAL: Duration = Duration::from_millis(50);
const DEADLINE: Duration = Duration::from_secs(2);

type Members = Vec<(MemberName, MemberClient)>;

/// Measures the write gap until dropped.
#[derive(Debug)]
pub(crate) struct WriteGap {
    members: watch::Sender<Members>,
    gaps: watch::Receiver<Gaps>,
}

#[derive(Debug)]
struct Gaps {
    /// In milliseconds, including a gap that has not ended.
    longest: i64,
    is_open: bool,
}

impl WriteGap {
    /// Starts measuring. `so_far` is the longest gap, in milliseconds, that was already recorded for this upgrade.
    pub(crate) fn start(members: Members, so_far: i64) -> Self {
        let (members, probed) = watch::channel(members);
        let (sender, gaps) = watch::channel(Gaps {
            longest: so_far,
            is_open: false,
        });
        tokio::spawn(measure(probed, sender).in_current_span());
        Self { members, gaps }
    }

    /// Updates the clients, because a replaced pod has a new address.
    pub(crate) fn follow(&self, members: Members) {
        self.members.send_replace(members);
    }

    pub(crate) fn milliseconds(&self) -> i64 {
        self.gaps.borrow().longest
    }

    /// Returns whether the cluster currently commits nothing.
    pub(crate) fn is_open(&self) -> bool {
        self.gaps.borrow().is_open
    }
}

/// Probes by listing alarms, which goes through raft like a write but creates no revision.
async fn measure(members: watch::Receiver<Members>, gaps: watch::Sender<Gaps>) {
    let mut ticks = tokio::time::interval(PROBE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut requests, mut last) = (JoinSet::new(), Instant::now());
    while !gaps.is_closed() {
        let committed = tokio::select! {
            Some(answer) = requests.join_next() => answer.unwrap_or(false),
            _ = ticks.tick() => {
                for (_, client) in members.borrow().clone() {
                    let probe = async move { client.direct.alarms(DEADLINE).await.is_ok() };
                    requests.spawn(probe.in_current_span());
                }
                false
            }
        };
        let gap = i64::try_from(last.elapsed().as_millis()).unwrap_or(i64::MAX);
        gaps.send_modify(|it| {
            it.longest = gap.max(it.longest);
            it.is_open = last.elapsed() > DEADLINE;
        });
        if committed {
            last = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn gap_counts_before_it_ends() {
        let gap = WriteGap::start(Vec::new(), 70);
        assert_eq!((gap.milliseconds(), gap.is_open()), (70, false));
        let mut updates = gap.gaps.clone();
        let open = updates.wait_for(|it| it.is_open);
        drop(tokio::time::timeout(5 * DEADLINE, open).await.unwrap());
        assert!(gap.milliseconds() >= 2000);
    }
}
