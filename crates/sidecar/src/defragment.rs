//! Scheduled defragmentation of the cluster. Only the leader's sidecar starts a round, and it leaves the round to the
//! operator if possible.

pub(crate) mod request;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use druid_backup::metrics::SharedMetrics;
use druid_common::clock;
use druid_common::files::volume::VolumeSpace;
use druid_common::schedule::Cron;
use druid_etcd::Client;
use druid_etcd::defragment::{DefragmentError, defragment};
use druid_etcd::observe;
use druid_sidecar_core::defragment::{
    Answered, DefragmentBlocker, DefragmentScope, Next, Round, may_continue, require_healthy,
    require_links, require_same_version,
};
use druid_sidecar_core::maintenance::DefragmentRequest;
use druid_sidecar_core::recovery::test_restore::Capacity;
use druid_upgrade::etcd::cluster::ClusterState;
use druid_upgrade::etcd::member::{MemberId, MemberName};
use druid_util::routes::SidecarRoute;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use thiserror::Error;
use tokio::sync::watch;

use super::clients::{Clients, ClientsError};
use super::delegate::Delegate;
use super::leadership::Leadership;
use super::links::read_probes;

pub(super) use request::OperatorRequests;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The poll interval while the members learn of a new leader.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_INTERVAL: Duration = Duration::from_mins(1);
/// Long sleeps are split, because the wall clock may change.
const MAX_SLEEP: Duration = Duration::from_mins(1);
/// After this many failures, the round is abandoned until the next scheduled time.
const MAX_ATTEMPTS: u32 = 30;
/// A rolling update that keeps the etcd version shows only in recent restarts, and all members are healthy between two.
pub(super) const MIN_UPTIME: Duration = Duration::from_mins(5);

#[derive(Debug, Error)]
#[error(
    "--defragmentation-schedule {text:?}: {why}; use a five-field cron expression such as \"0 3 * * *\""
)]
pub struct ScheduleError {
    text: String,
    why: druid_common::schedule::CronError,
}

/// Why a round is postponed.
#[derive(Debug, Error)]
enum RoundError {
    #[error("this member is no longer the leader")]
    NotLeader,
    #[error("member {0} is no longer in the cluster")]
    MemberRemoved(MemberId),
    #[error("member {0} has just started; a rolling update may be in progress")]
    RecentStart(MemberName),
    #[error(transparent)]
    Unhealthy(#[from] HealthError),
    #[error(transparent)]
    Etcd(#[from] druid_etcd::Error),
    #[error(transparent)]
    Defragment(#[from] DefragmentError),
}

/// Why the cluster is not known to be healthy.
#[derive(Debug, Error)]
pub(crate) enum HealthError {
    #[error("member {0} has not started yet")]
    NotStarted(MemberId),
    #[error(transparent)]
    Blocked(#[from] DefragmentBlocker),
    #[error(transparent)]
    Client(#[from] ClientsError),
    #[error(transparent)]
    Etcd(#[from] druid_etcd::Error),
}

/// A cron schedule in local time.
#[derive(Clone, Debug)]
pub(crate) struct Schedule(Cron);

impl Schedule {
    pub(crate) fn parse(text: &str) -> Result<Self, ScheduleError> {
        let failed = |why| ScheduleError {
            text: text.to_owned(),
            why,
        };
        Cron::parse(text).map(Self).map_err(failed)
    }

    /// Returns the first scheduled time after `after`, if any.
    pub(crate) fn next(&self, after: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
        self.0.next_after(after, zone)
    }
}

#[derive(Debug)]
pub(crate) struct Defragmenter {
    pub(crate) sidecars: Arc<Delegate>,
    /// `None` if the member has no Lease.
    pub(crate) operator: Option<OperatorRequests>,
    /// The data directory of the local member.
    pub(crate) data_dir: PathBuf,
    pub(crate) metrics: SharedMetrics,
    pub(crate) schedule: Schedule,
    /// The timeout for one member.
    pub(crate) deadline: Duration,
    pub(crate) min_uptime: Duration,
}

impl Defragmenter {
    /// Runs a round at each scheduled time at which the local member is the leader.
    pub(crate) async fn run(self, leadership: watch::Receiver<Leadership>) {
        let zone = TimeZone::system();
        loop {
            let Some(slot) = self.schedule.next(clock::now(), &zone) else {
                tracing::warn!("--defragmentation-schedule has no future run");
                return;
            };
            sleep_until(slot).await;
            if *leadership.borrow() == Leadership::Leads {
                self.round(slot, &leadership).await;
            }
        }
    }

    async fn round(&self, slot: Timestamp, leadership: &watch::Receiver<Leadership>) {
        let mut round = Round::new(DefragmentScope::Worthwhile);
        let mut operator = self.operator.as_ref();
        for _ in 0..MAX_ATTEMPTS {
            let attempt = async {
                if let Some(requests) = operator
                    && self.leave_to_operator(requests, slot, &round).await?
                {
                    return Ok(());
                }
                operator = None;
                self.continue_round(&mut round).await
            };
            match attempt.await {
                Ok(()) => return,
                Err(why) => tracing::warn!(why = why.to_string(), "defragmentation postponed"),
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
            if *leadership.borrow() != Leadership::Leads {
                tracing::info!("leadership lost; the new leader defragments on its schedule");
                return;
            }
        }
        tracing::error!("defragmentation abandoned until the next scheduled run");
    }

    /// Returns whether this sidecar has nothing left to do. A cluster without free pages causes no request.
    async fn leave_to_operator(
        &self,
        operator: &OperatorRequests,
        slot: Timestamp,
        round: &Round,
    ) -> Result<bool, RoundError> {
        let (_, seen) = healthy_cluster(&self.sidecars.clients).await?;
        let answered = Answered::all(&seen);
        let request = DefragmentRequest {
            slot: slot.as_second().unsigned_abs(),
            timeout_seconds: self.deadline.as_secs(),
        };
        Ok(round.next(&answered) == Next::Finished || operator.is_accepted(request).await)
    }

    /// Returns the free bytes on the volume of another member, if its sidecar reports them.
    async fn free_space_of(&self, member: &Client) -> Option<u64> {
        let (http, base) = self.sidecars.at(member.endpoint().as_str()).ok()?;
        let answer = http
            .get(
                &format!("{base}{}", SidecarRoute::Capacity),
                REQUEST_TIMEOUT,
            )
            .await
            .ok()?;
        Some(serde_json::from_slice::<Capacity>(&answer.body).ok()?.free)
    }

    /// Defragments the remaining members, and stops at the first error.
    async fn continue_round(&self, round: &mut Round) -> Result<(), RoundError> {
        loop {
            let members = self.healthy_members().await?;
            let answered: Vec<_> = members.iter().map(|(it, _)| it.clone()).collect();
            let next = round.next(&answered);
            let own = self
                .sidecars
                .clients
                .local()
                .status(REQUEST_TIMEOUT)
                .await?
                .id;
            if !may_continue(own, next, &answered) {
                return Err(RoundError::NotLeader);
            }
            let id = match next {
                Next::Finished => return Ok(()),
                Next::Defragment(id) | Next::TransferLeadership { from: id, .. } => id,
            };
            let Some((before, client)) = members.into_iter().find(|(it, _)| it.id == id) else {
                return Err(RoundError::MemberRemoved(id));
            };
            if let Next::TransferLeadership { from, to } = next {
                client.move_leader(to, REQUEST_TIMEOUT).await?;
                tracing::info!(%from, %to, "leadership transferred for defragmentation");
                self.wait_for_leader().await;
                continue;
            }
            let free = if id == own {
                VolumeSpace::at(&self.data_dir).ok().map(|it| it.free)
            } else {
                self.free_space_of(&client).await
            };
            let began = Instant::now();
            let done = defragment(&client, before.in_use, free, self.deadline).await;
            record(&self.metrics, &client, done.as_ref().err(), began);
            done?;
            round.done(id);
            tracing::info!(
                member = %id, took = ?began.elapsed(), bytes = before.size, in_use = before.in_use,
                "member defragmented"
            );
        }
    }

    /// Waits until all members know the new leader. After the transfer, a failed round would not be retried.
    async fn wait_for_leader(&self) {
        let began = Instant::now();
        while self.healthy_members().await.is_err() && began.elapsed() < REQUEST_TIMEOUT {
            tokio::time::sleep(LEADER_POLL_INTERVAL).await;
        }
    }

    /// Returns the status and client of every member. Fails if a member is unhealthy, because a task or another sidecar
    /// may be defragmenting it.
    async fn healthy_members(&self) -> Result<Vec<(Answered, Client)>, RoundError> {
        let (members, mut seen) = healthy_cluster(&self.sidecars.clients).await?;
        for (name, client) in members.iter().filter(|_| members.len() > 1) {
            let started = client.http().start_time(REQUEST_TIMEOUT).await?;
            let now = clock::now().as_second().unsigned_abs();
            if started.is_some_and(|it| now.abs_diff(it) < self.min_uptime.as_secs()) {
                return Err(RoundError::RecentStart(name.clone()));
            }
        }

        if let Some(api) = self.operator.as_ref().and_then(|it| it.leases.api()) {
            let local = self.sidecars.clients.local();
            let listed = local.member_list(REQUEST_TIMEOUT).await?;
            seen.correct_links(&read_probes(api, &listed).await);
        }
        require_links(&seen).map_err(HealthError::from)?;

        let responses = Answered::all(&seen);
        let answered = |(name, client): (MemberName, Client)| {
            let id = seen.members.get(&name)?.status()?.id;
            let response = responses.iter().find(|member| member.id == id)?;
            Some((response.clone(), client))
        };
        Ok(members.into_iter().filter_map(answered).collect())
    }
}

/// Counts a defragmentation in the metrics, unless it was only postponed.
pub(super) fn record(
    metrics: &SharedMetrics,
    member: &Client,
    error: Option<&DefragmentError>,
    began: Instant,
) {
    if !matches!(error, Some(DefragmentError::OpenRead)) {
        metrics.with(|it| {
            it.defragmented(member.endpoint().as_str(), error.is_none(), began.elapsed());
        });
    }
}

/// Returns a client for every listed member, and their state. Fails unless all are healthy and run the same version.
pub(super) async fn healthy_cluster(
    clients: &Clients,
) -> Result<(Vec<(MemberName, Client)>, ClusterState), HealthError> {
    let local = clients.local();
    let listed = local.member_list(REQUEST_TIMEOUT).await?;
    let mut members = Vec::new();
    for member in listed {
        if member.client_urls.is_empty() {
            return Err(HealthError::NotStarted(member.id));
        }
        let client = clients.one_of(&member.client_urls, REQUEST_TIMEOUT).await?;
        members.push((MemberName(member.id.to_string()), client));
    }
    let seen = observe::etcd(&members, REQUEST_TIMEOUT).await;
    require_healthy(&seen)?;
    require_same_version(&seen)?;
    Ok((members, seen))
}

async fn sleep_until(slot: Timestamp) {
    loop {
        let left = slot.duration_since(clock::now());
        let Ok(left) = Duration::try_from(left) else {
            return;
        };
        if left.is_zero() {
            return;
        }
        tokio::time::sleep(left.min(MAX_SLEEP)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use test_support::etcd::{Cluster, Release};

    fn next(schedule: &str, after: &str) -> String {
        let after: Timestamp = after.parse().unwrap();
        let schedule = Schedule::parse(schedule).unwrap();
        schedule.next(after, &TimeZone::UTC).unwrap().to_string()
    }

    #[test]
    fn slots_follow_the_cron_schedule() {
        let at = "2026-11-24T05:30:00Z";
        assert_eq!(next("0 0 */3 * *", at), "2026-11-25T00:00:00Z");
        assert_eq!(next("*/5 * * * *", at), "2026-11-24T05:35:00Z");
        assert_eq!(next("0 3 * * 6", at), "2026-11-28T03:00:00Z");
        assert_eq!(next("@daily", at), "2026-11-25T00:00:00Z");
    }

    const D: Duration = Duration::from_secs(20);

    fn clients(cluster: &Cluster) -> Arc<Clients> {
        let urls = cluster
            .nodes
            .iter()
            .map(|it| it.client_url.parse().unwrap());
        let urls: Vec<druid_etcd::Endpoint> = urls.collect();
        let local = urls[0].clone();
        Arc::new(Clients::new(local, urls, druid_etcd::Tls::default(), None).unwrap())
    }

    fn without_sidecars(clients: &Arc<Clients>) -> Arc<Delegate> {
        Arc::new(Delegate {
            clients: Arc::clone(clients),
            port: 1,
            certificate: None,
            own: None,
            deadline: D,
        })
    }

    /// Makes the local member the leader.
    async fn lead(clients: &Clients) {
        let own = clients.local().status(D).await.unwrap();
        for client in clients.service() {
            let id = client.status(D).await.unwrap().id;
            if id == own.leader && id != own.id {
                client.move_leader(own.id, D).await.unwrap();
            }
        }
    }

    /// Writes 20 MB of history, and compacts it.
    async fn fragment(client: &Client) {
        let value = vec![b'x'; 100 << 10];
        let mut last = 0;
        for i in 0..200 {
            let key = format!("k{}", i % 4);
            last = client.put(key.as_bytes(), &value, None, D).await.unwrap();
        }
        client.compact(last, true, D).await.unwrap();
    }

    #[tokio::test]
    #[ignore = "long: waits for real etcd"]
    async fn each_member_is_defragmented_once_and_only_if_all_respond() {
        let mut cluster = Cluster::start(&[Release::V3_5_27; 3]);
        let clients = clients(&cluster);
        let local = clients.local();
        lead(&clients).await;
        fragment(&local).await;
        let sizes = async || {
            let mut sizes = Vec::new();
            for client in clients.service() {
                sizes.push(client.status(D).await.unwrap().db_size);
            }
            sizes
        };
        let metrics = SharedMetrics::new([]);
        let mut defragmenter = Defragmenter {
            sidecars: without_sidecars(&clients),
            operator: None,
            data_dir: std::env::temp_dir(),
            metrics: metrics.clone(),
            schedule: Schedule::parse("0 0 * * *").unwrap(),
            deadline: D,
            min_uptime: MIN_UPTIME,
        };
        assert!(defragmenter.healthy_members().await.is_err());
        defragmenter.min_uptime = Duration::ZERO;
        cluster.nodes[2].stop();
        let mut round = Round::new(DefragmentScope::Worthwhile);
        assert!(defragmenter.continue_round(&mut round).await.is_err());
        assert_eq!(
            round,
            Round::new(DefragmentScope::Worthwhile),
            "no member was defragmented"
        );
        cluster.restart(2, Release::V3_5_27);
        // Compaction frees pages in the background. The reported size changes only with the next write.
        for client in clients.service() {
            let free = async || {
                let status = client.status(D).await.unwrap();
                status.db_size - status.db_size_in_use
            };
            let began = Instant::now();
            while free().await < 10 << 20 {
                assert!(began.elapsed() < D, "{}", client.endpoint());
                local.put(b"k0", b"x", None, D).await.unwrap();
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
        let before = sizes().await;
        // The restarted member briefly has no leader.
        for _ in 0..50 {
            if defragmenter.continue_round(&mut round).await.is_ok() {
                break;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let after = sizes().await;
        for (before, after) in before.iter().zip(&after) {
            assert!(*after < before / 2, "{before} to {after}");
        }
        let text = metrics.text();
        let done = |line: &&str| {
            line.starts_with("etcdbr_defragmentation_duration_seconds_count")
                && line.contains("succeeded=\"true\"")
                && line.ends_with(" 1")
        };
        assert_eq!(text.lines().filter(done).count(), 3, "{text}");
        let mut again = Round::new(DefragmentScope::Worthwhile);
        defragmenter.continue_round(&mut again).await.unwrap();
        assert_eq!(
            metrics.text().lines().filter(done).count(),
            3,
            "nothing to gain any more"
        );
    }

    #[test]
    fn invalid_schedule_is_rejected() {
        for text in ["", "* * * *", "* * * * * *", "61 * * * *", "a b c d e"] {
            assert!(Schedule::parse(text).is_err(), "{text:?}");
        }
    }
}
