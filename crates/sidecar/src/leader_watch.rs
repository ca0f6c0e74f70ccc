//! Polls the local member for its role, and promotes it while it is a learner.

use std::sync::Arc;
use std::time::{Duration, Instant};

use druid_backup::metrics::SharedMetrics;
use druid_etcd::{Kind, MemberStatus};
use druid_etcd_format::Revision;
use druid_sidecar_core::metrics::{Counter, Failure, Gauge, Work};
use druid_upgrade::etcd::member::MemberId;
use tokio::sync::watch;

use super::clients::Clients;
use super::initialization::Initialization;
use super::leadership::{Leadership, Refresh, RefreshRequests};
use super::maintenance::divergence::read_mark;
use super::snapshots::MemberSnapshots;

#[derive(Debug)]
pub(crate) struct LeaderWatch {
    pub(crate) clients: Arc<Clients>,
    pub(crate) metrics: SharedMetrics,
    pub(crate) initialization: Arc<Initialization>,
    pub(crate) refresh_requests: RefreshRequests,
    /// Receives the member's revision, for the RPO metric.
    pub(crate) snapshots: Option<Arc<MemberSnapshots>>,
    /// The poll interval.
    pub(crate) period: Duration,
    pub(crate) deadline: Duration,
}

/// The poll interval while the member does not respond or has no leader.
const FAST_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The number of fast polls before the normal interval applies again.
const MAX_FAST_POLLS: u32 = 8;

impl LeaderWatch {
    /// Publishes the member's role until `stop` is set.
    pub(crate) async fn run(
        mut self,
        sender: watch::Sender<Leadership>,
        mut stop: watch::Receiver<bool>,
    ) {
        let mut unknown: u32 = 0;
        let mut waiters = Vec::new();
        loop {
            let found = self.poll().await;
            unknown = match found {
                Leadership::Unknown => unknown.saturating_add(1),
                Leadership::Follows | Leadership::Leads => 0,
            };
            sender.send_if_modified(|known| {
                let changed = *known != found;
                if changed {
                    tracing::info!(was = ?known, is = ?found, "leadership changed");
                    *known = found;
                }
                changed
            });
            waiters.clear();
            let pause = if (1..=MAX_FAST_POLLS).contains(&unknown) {
                FAST_POLL_INTERVAL.min(self.period)
            } else {
                self.period
            };
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                1.. = self.refresh_requests.recv_many(&mut waiters, Refresh::WAITERS) => {}
                _ = stop.wait_for(|stop| *stop) => return,
            }
        }
    }

    async fn poll(&self) -> Leadership {
        let client = self.clients.local();
        match client.status(self.deadline).await {
            Err(error) if error.is_access_denied() || matches!(error.kind, Kind::Tls(_)) => {
                tracing::warn!(%error, "cannot authenticate with the local member; no snapshots are taken");
                self.metrics
                    .with(|it| it.add(Counter::Failed(Failure::Etcd), 1));
                Leadership::Unknown
            }
            // Newer versions require a login for the status, which a learner refuses.
            Err(error) if error.is_from_learner() => {
                self.initialization.on_etcd_started();
                self.promote().await;
                Leadership::Unknown
            }
            Err(error) => {
                tracing::debug!(%error, "local member does not respond");
                Leadership::Unknown
            }
            Ok(status) => {
                self.initialization.on_etcd_started();
                let learner = if status.learner { 1.0 } else { 0.0 };
                self.metrics.with(|it| it.set(Gauge::IsLearner, learner));
                if status.learner {
                    self.promote().await;
                }
                let leadership = self.role(&status).await;
                if let (Some(snapshots), Some(revision)) =
                    (&self.snapshots, Revision::new(status.revision))
                {
                    snapshots.sample(revision, &leadership);
                }
                leadership
            }
        }
    }

    /// A diverged member does none of a leader's work, such as taking snapshots, even before it has yielded leadership.
    async fn role(&self, status: &MemberStatus) -> Leadership {
        let role = leadership(status);
        let dir = &self.initialization.initializer().seed.dir;
        if role == Leadership::Leads && matches!(read_mark(dir).await, Ok(Some(_))) {
            return Leadership::Follows;
        }
        role
    }

    /// Requests the learner's promotion. etcd rejects it until the learner has caught up, and the next poll retries.
    async fn promote(&self) {
        let began = Instant::now();
        let done = self.initialization.initializer().promote().await;
        match &done {
            Ok(member) => tracing::info!(%member, "learner promoted to voting member"),
            Err(error) => tracing::info!(%error, "learner promotion failed; retrying"),
        }
        self.metrics.with(|it| {
            it.took(Work::Promote, done.is_ok(), began.elapsed());
            it.add(Counter::Promoted(done.is_ok()), 1);
        });
    }
}

fn leadership(status: &MemberStatus) -> Leadership {
    if status.leader == MemberId::NONE {
        Leadership::Unknown
    } else if status.leader == status.id {
        Leadership::Leads
    } else {
        Leadership::Follows
    }
}
