//! Measures for how long a cluster commits nothing while its members are restarted.

use std::time::Duration;

use druid_core::etcd::member::MemberName;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};

use crate::operator::relay::MemberClient;

/// No shorter gap can be seen.
const EVERY: Duration = Duration::from_millis(50);
const DEADLINE: Duration = Duration::from_secs(2);

type Members = Vec<(MemberName, MemberClient)>;

/// Runs until it is dropped.
#[derive(Debug)]
pub(super) struct WriteGap {
    members: watch::Sender<Members>,
    longest: watch::Receiver<i64>,
}

impl WriteGap {
    /// `so_far`: what an earlier operator has measured of this upgrade, ms.
    pub(super) fn start(members: Members, so_far: i64) -> Self {
        let (members, asked) = watch::channel(members);
        let (sender, longest) = watch::channel(so_far);
        tokio::spawn(measure(asked, sender));
        Self { members, longest }
    }

    /// A member whose pod was replaced has another address.
    pub(super) fn follow(&self, members: Members) {
        self.members.send_replace(members);
    }

    pub(super) fn milliseconds(&self) -> i64 {
        *self.longest.borrow()
    }
}

/// To list the alarms goes through raft like a write, and makes no revision.
async fn measure(members: watch::Receiver<Members>, longest: watch::Sender<i64>) {
    let mut ticks = tokio::time::interval(EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut requests, mut last) = (JoinSet::new(), Instant::now());
    while !longest.is_closed() {
        let committed = tokio::select! {
            Some(answer) = requests.join_next() => answer.unwrap_or(false),
            _ = ticks.tick() => {
                for (_, client) in members.borrow().clone() {
                    requests.spawn(async move { client.direct.alarms(DEADLINE).await.is_ok() });
                }
                false
            }
        };
        let gap = i64::try_from(last.elapsed().as_millis()).unwrap_or(i64::MAX);
        longest.send_modify(|it| *it = gap.max(*it));
        if committed {
            last = Instant::now();
        }
    }
}
