//! Leader election: acquires and renews a Lease. The rules are in [`druid_operator_core::election`].

use std::time::{Duration, Instant};

use druid_common::{build, clock};
use druid_operator_core::election::{Campaign, LeaderRecord, Moment, Step, Terms};
use druid_sidecar_core::holder_version::HolderVersion;
use druid_sidecar_core::maintenance::LeaseAnnotation as _;
use jiff::SignedDuration;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use kube::api::{Api, PostParams};
use serde_json::json;
use thiserror::Error;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// Short enough for a leader to make two requests before its renew deadline.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);

/// The longest interval at which a standby replica reads the Lease. Nothing is reconciled during a failover.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// This replica's part in the election.
#[derive(Debug)]
pub(crate) struct Election {
    /// Whether this replica is the leader. It never returns to `false`: a replica that loses the Lease restarts.
    pub(crate) leads: watch::Receiver<bool>,
    /// Ends when this replica must stop leading.
    pub(crate) task: JoinHandle<ElectionEnd>,
}

/// The reason why leader election ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ElectionEnd {
    /// A stop was requested, and the Lease was released.
    Stopped,
    /// Another replica holds the Lease, or the renewal timed out.
    Lost,
}

/// Starts the election. The identity `me` must be unique among all replicas.
pub(crate) fn start(
    api: Api<Lease>,
    name: String,
    me: String,
    terms: Terms,
    stop: watch::Receiver<bool>,
) -> Election {
    let (sender, leads) = watch::channel(false);
    let candidate = Candidate {
        api,
        name,
        campaign: Campaign::new(me, terms),
        began: Instant::now(),
        sender,
    };
    let task = tokio::spawn(candidate.run(terms.retry, stop));
    Election { leads, task }
}

#[derive(Debug, Error)]
enum LeaseRequestError {
    #[error(transparent)]
    Api(Box<kube::Error>),
    #[error("no response within {} s", REQUEST_TIMEOUT.as_secs())]
    TimedOut,
}

struct Candidate {
    api: Api<Lease>,
    name: String,
    campaign: Campaign,
    began: Instant,
    sender: watch::Sender<bool>,
}

impl Candidate {
    async fn run(mut self, retry: SignedDuration, mut stop: watch::Receiver<bool>) -> ElectionEnd {
        let retry = Duration::try_from(retry).unwrap_or(REQUEST_TIMEOUT);
        loop {
            if self.round().await == Step::Lost {
                return ElectionEnd::Lost;
            }
            let wait = if self.campaign.leads() {
                retry
            } else {
                retry.min(POLL_INTERVAL)
            };
            let stopped = tokio::select! {
                () = tokio::time::sleep(wait) => false,
                _ = stop.wait_for(|it| *it) => true,
            };
            if stopped {
                self.release().await;
                return ElectionEnd::Stopped;
            }
        }
    }

    async fn round(&mut self) -> Step {
        let begun = self.moment();
        let read = match within(self.api.get_opt(&self.name)).await {
            Ok(read) => read,
            Err(error) => return self.failed(&error),
        };
        let version = read
            .as_ref()
            .and_then(|it| it.metadata.resource_version.clone());
        let step = self.campaign.read(read.map(held), begun);
        let Step::Write(lease) = &step else {
            return step;
        };
        match self.write(lease, version).await {
            Ok(()) => {
                self.campaign.written(lease.clone(), begun);
                if !self.sender.send_replace(true) {
                    tracing::info!(lease = %self.name, "became the leader");
                }
                step
            }
            Err(error) => self.failed(&error),
        }
    }

    fn failed(&self, error: &LeaseRequestError) -> Step {
        tracing::warn!(lease = %self.name, why = error.to_string(), "failed to acquire or renew the leader election Lease");
        let over = self.campaign.failed(self.moment());
        over.unwrap_or(Step::Stand)
    }

    /// Creates the Lease, or replaces it if it still has the resource version that was read.
    async fn write(
        &self,
        held: &LeaderRecord,
        version: Option<String>,
    ) -> Result<(), LeaseRequestError> {
        let lease = lease(&self.name, held, version);
        let params = PostParams::default();
        if lease.metadata.resource_version.is_some() {
            within(self.api.replace(&self.name, &params, &lease)).await
        } else {
            within(self.api.create(&params, &lease)).await
        }
        .map(drop)
    }

    async fn release(&self) {
        let Some(free) = self.campaign.released(self.moment()) else {
            return;
        };
        let read = within(self.api.get_opt(&self.name)).await;
        let version = match read {
            Ok(Some(lease)) => {
                let version = lease.metadata.resource_version.clone();
                if !self.campaign.is_ours(&held(lease)) {
                    return;
                }
                version
            }
            Ok(None) => return,
            Err(error) => {
                return tracing::warn!(
                    why = error.to_string(),
                    "failed to release the leader election Lease"
                );
            }
        };
        if let Err(error) = self.write(&free, version).await {
            tracing::warn!(
                why = error.to_string(),
                "failed to release the leader election Lease"
            );
        }
    }

    fn moment(&self) -> Moment {
        Moment {
            wall: clock::now(),
            steady: SignedDuration::try_from(self.began.elapsed()).unwrap_or(SignedDuration::MAX),
        }
    }
}

async fn within<T>(call: impl Future<Output = kube::Result<T>>) -> Result<T, LeaseRequestError> {
    match tokio::time::timeout(REQUEST_TIMEOUT, call).await {
        Ok(answer) => answer.map_err(|error| LeaseRequestError::Api(Box::new(error))),
        Err(_) => Err(LeaseRequestError::TimedOut),
    }
}

fn held(lease: Lease) -> LeaderRecord {
    let spec = lease.spec.unwrap_or_default();
    let at = |time: Option<MicroTime>| time.map_or(jiff::Timestamp::UNIX_EPOCH, |it| it.0);
    LeaderRecord {
        holder: spec.holder_identity.unwrap_or_default(),
        acquired: at(spec.acquire_time),
        renewed: at(spec.renew_time),
        transitions: spec.lease_transitions.unwrap_or(0),
        lease: SignedDuration::from_secs(spec.lease_duration_seconds.unwrap_or(0).into()),
    }
}

fn lease(name: &str, held: &LeaderRecord, version: Option<String>) -> Lease {
    let seconds = i32::try_from(held.lease.as_secs()).unwrap_or(i32::MAX);
    let holder = HolderVersion {
        version: build::full_version(),
        renew_time: held.renewed,
    };
    Lease {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            annotations: Some([(HolderVersion::NAME.to_owned(), json!(holder).to_string())].into()),
            resource_version: version,
            ..ObjectMeta::default()
        },
        spec: Some(LeaseSpec {
            holder_identity: Some(held.holder.clone()),
            acquire_time: Some(MicroTime(held.acquired)),
            renew_time: Some(MicroTime(held.renewed)),
            lease_transitions: Some(held.transitions),
            lease_duration_seconds: Some(seconds),
            ..LeaseSpec::default()
        }),
    }
}

#[cfg(test)]
mod tests;
